//! The election client, for blocking and async code on any thread.

use std::task::Waker;
use std::time::{Duration, Instant};

use cluster::call::{Attempt, CallError, Caller, Operation, Prepared, RetryDecision};
use cluster::{Epoch, NoAnswer, NodeId};

use crate::{Answer, Bully, Error, Request, Response};

/// The time to wait for a node's reply before the search for the leader tries another node.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(1);

/// A pending call on an `Election`. See [`cluster::call::Call`].
pub type Call<T> = cluster::call::Call<Result<T, ElectionError>>;

/// A client for the election nodes that a [`Caller`] connects to.
///
/// The client is cheap to clone, can be used from any thread, and supports concurrent calls.
///
/// Each method sends its request immediately and returns a [`Call`]. Block on the call with `wait()`, or `.await` it in
/// any async runtime.
#[derive(Clone, Debug)]
pub struct Election {
    caller: Caller<Bully>,
    timeout: Duration,
}

/// A leader, as confirmed by the leader itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Leader {
    /// The id of the leader.
    pub node: NodeId,
    /// The leader's epoch, which serves as a fencing token.
    pub epoch: Epoch,
}

/// A time-limited right to act as leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lead {
    /// The leader's epoch, which serves as a fencing token.
    pub epoch: Epoch,
    /// The instant until which no other node can be leader, even if this node fails.
    ///
    /// Before a leader resigns, shuts down gracefully or yields to a higher node, it waits for every lead that it
    /// granted to expire. The validity is measured from the moment the request was sent, and assumes that the client's
    /// clock also drifts by at most [`drift_ppm_max`](crate::Config::with_drift_ppm_max).
    /// [`Mode::Textbook`](crate::Mode::Textbook) gives no such guarantee, so its leads are never valid.
    pub valid_until: Instant,
}

impl Lead {
    /// Returns `true` if the node may still act as leader at `now`.
    ///
    /// The lead can expire between this check and the action. To be safe against that, the protected resource must
    /// reject any epoch below the highest that it has seen.
    pub fn is_valid(&self, now: Instant) -> bool {
        now < self.valid_until
    }
}

/// A node's view of the current leader, which may be stale.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Belief {
    /// The leader, if the node knows one.
    pub leader: Option<NodeId>,
    /// The leader's epoch or, if no leader is known, the highest epoch that the node has promised.
    pub epoch: Epoch,
}

/// The error returned by a call on an `Election`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ElectionError {
    /// The node rejected the request. The request had no effect.
    #[error(transparent)]
    Refused(#[from] Error),
    /// No node replied. The inner error states whether the request may have had an effect.
    #[error(transparent)]
    NoAnswer(#[from] CallError),
    /// The node's reply does not match the request, because the node is faulty or runs a different version.
    #[error("the node's reply does not match the request; the effect of the request is unknown")]
    Mismatch,
}

impl ElectionError {
    /// Returns `true` if the request has not taken effect and never will.
    pub fn is_without_effect(&self) -> bool {
        match self {
            Self::Refused(_) | Self::NoAnswer(CallError::Unavailable { .. }) => true,
            Self::NoAnswer(CallError::TooLong(error)) => NoAnswer::from(*error).is_without_effect(),
            Self::NoAnswer(CallError::Unknown { .. }) | Self::Mismatch => false,
        }
    }
}

impl Election {
    /// Creates a client for the nodes that `caller` connects to. Each call fails if it takes longer than `timeout`.
    pub fn new(caller: Caller<Bully>, timeout: Duration) -> Self {
        Self { caller, timeout }
    }

    /// Returns a clone of this client whose calls time out after `timeout`.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Returns the ids of the cluster's nodes.
    pub fn members(&self) -> &[NodeId] {
        self.caller.members()
    }

    /// Finds the leader by querying the nodes in turn until a node confirms that it is the leader.
    ///
    /// The search requests no [`Lead`], so it does not delay a handover. Dropping the call stops the search.
    ///
    /// # Errors
    /// Returns `ElectionError::NoAnswer` if no leader is found before the timeout, and `ElectionError::Mismatch` if a
    /// reply does not match the request.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(election: bully::Election, node: bully::cluster::NodeId) -> Result<(), bully::ElectionError> {
    /// let leader = election.leader().await?.node;
    /// # Ok(()) }
    /// ```
    pub fn leader(&self) -> Call<Leader> {
        // Awaiting the search starts its timers, so that it skips a hung node even before the caller waits.
        Call::run(self.caller.start(None, self.timeout, LeaderSearch { lacks_leader: false }))
    }

    /// Requests the right to act as leader from `node`, and returns its epoch and expiry time.
    ///
    /// A leader's application should call this on its own node before each action that requires leadership. Dropping
    /// the call discards the result, but the node may still grant the lead.
    ///
    /// # Errors
    /// Returns [`ElectionError::Refused`] if `node` is not the leader. That error names the leader if `node` knows it.
    /// Returns `ElectionError::NoAnswer` if `node` does not reply in time, and `ElectionError::Mismatch` if the reply
    /// does not match the request.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(election: bully::Election, node: bully::cluster::NodeId) -> Result<(), bully::ElectionError> {
    /// let fencing_token = election.lead(node).await?.epoch;
    /// # Ok(()) }
    /// ```
    pub fn lead(&self, node: NodeId) -> Call<Lead> {
        let asked = platform::now();
        let read = move |answer| {
            let (epoch, valid_for) = leading(answer)?;
            Some(Lead { epoch, valid_until: asked.checked_add(valid_for)? })
        };
        self.by(node, Request::Lead, read)
    }

    /// Returns the leader as currently known to `node`.
    ///
    /// Dropping the call discards the result.
    ///
    /// # Errors
    /// Returns `ElectionError::NoAnswer` if `node` does not reply in time, and `ElectionError::Mismatch` if the reply
    /// does not match the request.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(election: bully::Election, node: bully::cluster::NodeId) -> Result<(), bully::ElectionError> {
    /// let leader = election.belief(node).await?.leader;
    /// # Ok(()) }
    /// ```
    pub fn belief(&self, node: NodeId) -> Call<Belief> {
        self.by(node, Request::Leader, |answer| match answer {
            Answer::Leader { leader, epoch } => Some(Belief { leader, epoch }),
            Answer::Leading { .. } | Answer::Resigned => None,
        })
    }

    /// Makes `node` step down and stay out of elections for [`REST_TIMEOUTS`](crate::REST_TIMEOUTS) timeouts.
    ///
    /// The call completes when the last [`Lead`] granted by the node has expired, which takes at most one timeout. If
    /// the call is dropped, the node may or may not resign.
    ///
    /// # Errors
    /// Returns `ElectionError::Refused` if `node` is not the leader, `ElectionError::NoAnswer` if it does not reply in
    /// time, and `ElectionError::Mismatch` if the reply does not match the request.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(election: bully::Election, node: bully::cluster::NodeId) -> Result<(), bully::ElectionError> {
    /// election.resign(node).await?;
    /// # Ok(()) }
    /// ```
    pub fn resign(&self, node: NodeId) -> Call<()> {
        self.by(node, Request::Resign, |answer| match answer {
            Answer::Resigned => Some(()),
            Answer::Leader { .. } | Answer::Leading { .. } => None,
        })
    }

    fn by<T: Send + 'static>(
        &self,
        node: NodeId,
        request: Request,
        read: impl FnOnce(Answer) -> Option<T> + Send + 'static,
    ) -> Call<T> {
        self.caller.call_with(node, request, self.timeout, move |outcome| answered(outcome, read))
    }
}

/// Follows the nodes' views of the leader until a node names itself.
struct LeaderSearch {
    /// Whether the last node that replied knows no leader.
    lacks_leader: bool,
}

impl Operation<Bully> for LeaderSearch {
    type Output = Result<Leader, ElectionError>;

    fn prepare(&mut self, _: Attempt, _: &dyn Fn() -> Waker) -> Prepared<Request, Self::Output> {
        Prepared::Send(Request::Leader)
    }

    fn on_response(&mut self, response: Response, attempt: Attempt) -> RetryDecision<Self::Output> {
        match response {
            _ if attempt.is_late => RetryDecision::Unknown,
            Ok(Answer::Leader { leader: Some(node), epoch }) if node == attempt.node => {
                RetryDecision::Done(Ok(Leader { node, epoch }))
            }
            Ok(Answer::Leader { leader, .. }) | Err(Error::NotLeader { leader }) => {
                self.lacks_leader = leader.is_none();
                RetryDecision::Redirect(leader)
            }
            Ok(Answer::Leading { .. } | Answer::Resigned) => {
                RetryDecision::Done(Err(ElectionError::Mismatch))
            }
        }
    }

    fn on_error(&mut self, mut error: CallError, _: Attempt) -> Self::Output {
        if let CallError::Unavailable { obstacles, .. } | CallError::Unknown { obstacles, .. } =
            &mut error
            && self.lacks_leader
        {
            *obstacles = obstacles.clone().without_leader();
        }
        Err(error.into())
    }

    fn silence_max(&self, _: u32) -> Option<Duration> {
        Some(SILENCE_MAX)
    }

    fn has_effect(&self) -> bool {
        false
    }
}

fn answered<T>(
    outcome: Result<Response, CallError>,
    read: impl FnOnce(Answer) -> Option<T>,
) -> Result<T, ElectionError> {
    read(outcome??).ok_or(ElectionError::Mismatch)
}

fn leading(answer: Answer) -> Option<(Epoch, Duration)> {
    match answer {
        Answer::Leading { epoch, valid_for } => Some((epoch, valid_for)),
        Answer::Leader { .. } | Answer::Resigned => None,
    }
}
