//! The client API: the method for each kind of call, the request that it sends, and the handling of the response.
//! [`cluster::call`] finds the leader and retries the request.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use cluster::call::{self, Attempt, ConnectionErrors, Operation, Prepared, RetryDecision};
use cluster::encoding::{self, round_trip};
use cluster::many::{GroupId, GroupPort, Many};
use cluster::{NodeId, Port, TooLong};

use crate::client::call::{Call, CallError};
use crate::client::leader_search::LeaderSearch;
use crate::client::{ClientState, Slot, Take, Ticket};
use crate::observe::{Kind, Meter, Span};
use crate::replication::progress::transit_time;
use crate::{
    Change, Configuration, Error, Raft, ReadLevel, Reply, Request, Response, StateMachine, Status,
    Submission, WitnessRefusal,
};

/// A client of a replicated state machine. A handle is cheap to clone, and can be used from many threads at once.
///
/// Each method sends a request and immediately returns a [`Call`]. Block on the call with `wait()`, or `.await` it in
/// any runtime. The call finds the leader, and retries until its deadline whenever a retry is safe. Concurrent calls
/// may take effect in any order. Dropping a call abandons it, but a request that was already sent may still take
/// effect.
///
/// A handle and its clones share one session, so each write takes effect once even if it is resent. The first write
/// opens the session, and the session is closed when the last handle and call are dropped. The cluster evicts a session
/// earlier if too many other sessions are open. The next write then opens a new session, and a write whose outcome can
/// no longer be determined fails with [`CallError::Unknown`].
///
/// A handle and its clones also share a limit on outstanding calls
/// ([`outstanding_max`](crate::Builder::outstanding_max)). Further calls fail with [`CallError::Overloaded`]. Dropped
/// calls do not count towards the limit.
pub struct Handle<S: StateMachine> {
    client: Arc<ClientState<S>>,
    timeout: Duration,
}

impl<S: StateMachine> Handle<S> {
    /// The default timeout of a call.
    pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
    /// The default limit on outstanding calls.
    pub(crate) const OUTSTANDING_MAX: usize = 8192;

    /// Like [`Client::over`](crate::Client::over), for nodes that run the bare protocol.
    #[doc(hidden)]
    pub fn over(port: Arc<dyn Port<Raft<S>>>) -> Self {
        Self::over_group(port, "raft")
    }

    /// Creates a handle for each of `groups` on the nodes behind `port`, in the order given. Like
    /// [`Client::over`](crate::Client::over), except that the handles share one timer thread.
    ///
    /// # Panics
    /// Panics if [`Port::timer`] panics.
    pub fn over_groups(
        port: &Arc<dyn Port<Many<Raft<S>>>>,
        groups: impl IntoIterator<Item = GroupId>,
    ) -> Vec<Self> {
        let (timer, meter) = (port.timer(), Meter::new(&Arc::from("raft")));
        let over = |group| {
            let port = Arc::new(GroupPort::new(Arc::clone(port), group));
            let client =
                ClientState::new(port, Arc::clone(&timer), meter.clone(), Self::OUTSTANDING_MAX);
            Self::new(client.remote(), Self::TIMEOUT)
        };
        groups.into_iter().map(over).collect()
    }

    /// Like [`over`](Handle::over), but uses `group` as the cluster's name in metrics and log events.
    pub(crate) fn over_group(port: Arc<dyn Port<Raft<S>>>, group: &str) -> Self {
        let (timer, meter) = (port.timer(), Meter::new(&Arc::from(group)));
        let client = ClientState::new(port, timer, meter, Self::OUTSTANDING_MAX);
        Self::new(client.remote(), Self::TIMEOUT)
    }

    pub(crate) fn new(client: ClientState<S>, timeout: Duration) -> Self {
        Self { client: Arc::new(client), timeout }
    }

    /// Returns a clone of this handle whose calls time out after `timeout`.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { client: Arc::clone(&self.client), timeout }
    }

    /// Returns all nodes that the cluster was started with. A node's [`Status`] lists the current configuration.
    pub fn members(&self) -> &[NodeId] {
        self.client.caller.members()
    }

    fn call<T: Send + 'static>(
        &self,
        target: Target,
        request: Request<S>,
        read: fn(Reply<S>) -> Option<T>,
    ) -> Call<T> {
        let (client, timeout) = (&self.client, self.timeout);
        let checked = match &request {
            _ if timeout.is_zero() => {
                let obstacles = ConnectionErrors::default();
                Err(CallError::Unavailable { waited: timeout, obstacles })
            }
            Request::Write(command) => client.check(command),
            _ => Ok(()),
        };
        if let Err(error) = checked.and_then(|()| client.admit()) {
            client.meter.ended(request.kind(), platform::now(), Some(&error));
            return Call::ready(Err(error));
        }
        client.start(target, request, timeout, read)
    }
}

// Calls.
impl<S: StateMachine> Handle<S> {
    /// Replicates `command`, and returns its output once it is committed and applied.
    ///
    /// The command takes effect at most once, even if it is resent. If the call is dropped, the command may still take
    /// effect.
    ///
    /// # Errors
    /// After `CallError::Unknown`, the command may have taken effect or may still do so. After
    /// `CallError::AnswerTooLarge`, it has taken effect. After `CallError::Unavailable`, `CallError::Overloaded` or
    /// `CallError::TooLarge`, it had no effect and never will.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(counter: raft::Handle<impl raft::StateMachine<Command = u64, Query = ()>>) -> Result<(), raft::CallError> {
    /// let total = counter.write(5).await?;
    /// # Ok(()) }
    /// ```
    pub fn write(&self, command: S::Command) -> Call<S::Output> {
        self.call(Target::Session, Request::Write(command), written)
    }

    /// Like [`write`](Handle::write), but without a session, so the log and snapshots store less data.
    ///
    /// The command is resent only if the previous attempt definitely had no effect. If the call is dropped, the command
    /// may still take effect.
    ///
    /// # Errors
    /// The same as for `write`. In addition, the call fails with [`CallError::Unknown`] whenever the leader fails while
    /// the command is in flight.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(counter: raft::Handle<impl raft::StateMachine<Command = u64, Query = ()>>) -> Result<(), raft::CallError> {
    /// let total = counter.write_sessionless(5).await?;
    /// # Ok(()) }
    /// ```
    pub fn write_sessionless(&self, command: S::Command) -> Call<S::Output> {
        self.call(Target::Leader, Request::Write(command), written)
    }

    /// Performs a linearizable read ([`ReadLevel::Index`]). The answer to `query` reflects every write that completed
    /// before this call.
    ///
    /// A read has no effects, so the call can be dropped at any time.
    ///
    /// # Errors
    /// Fails with `CallError::Unavailable` if no leader answers before the deadline, with `CallError::Overloaded` if
    /// too many calls are pending, and with `CallError::QueryPanicked` if the query panics. Fails with
    /// `CallError::TooLarge` or `CallError::AnswerTooLarge` if the query or the answer exceeds the connection's limit.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(counter: raft::Handle<impl raft::StateMachine<Command = u64, Query = ()>>) -> Result<(), raft::CallError> {
    /// let total = counter.read(()).await?;
    /// # Ok(()) }
    /// ```
    pub fn read(&self, query: S::Query) -> Call<S::Answer> {
        self.read_at(ReadLevel::Index, query)
    }

    /// Answers `query` with the consistency of `level`.
    ///
    /// The read goes to the node that served the previous call, which is usually the leader. With
    /// [`ReadLevel::Follower`], each handle starts at a random node, and moves to the next node only when that node
    /// stops answering. This spreads many clients over all nodes.
    ///
    /// # Errors
    /// The same as for `read`.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(counter: raft::Handle<impl raft::StateMachine<Command = u64, Query = ()>>) -> Result<(), raft::CallError> {
    /// let total = counter.read_at(raft::ReadLevel::Follower, ()).await?;
    /// # Ok(()) }
    /// ```
    pub fn read_at(&self, level: ReadLevel, query: S::Query) -> Call<S::Answer> {
        let target = match level {
            ReadLevel::Follower => Target::Any,
            ReadLevel::Index | ReadLevel::Lease | ReadLevel::Local => Target::Leader,
        };
        self.call(target, Request::ReadAt(level, query), answer)
    }

    /// Like [`read_at`](Handle::read_at), but reads only from `node`. Intended for [`ReadLevel::Local`].
    ///
    /// # Errors
    /// Fails immediately with [`CallError::Unavailable`] if `node` is down. Fails with `CallError::Witness` if `node`
    /// is a witness, and with `CallError::NoSuchMember` for a follower read on a node outside the configuration. The
    /// errors of `read` also apply.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(counter: raft::Handle<impl raft::StateMachine<Command = u64, Query = ()>>) -> Result<(), raft::CallError> {
    /// let total = counter.read_from(counter.members()[0], raft::ReadLevel::Local, ()).await?;
    /// # Ok(()) }
    /// ```
    pub fn read_from(&self, node: NodeId, level: ReadLevel, query: S::Query) -> Call<S::Answer> {
        self.call(Target::Node(node), Request::ReadAt(level, query), answer)
    }

    /// Transfers leadership to `to`, or to the most up-to-date follower if `to` is `None`, and returns the new leader.
    ///
    /// Call this before shutting down the leader. If the call is dropped, the transfer may still happen.
    ///
    /// # Errors
    /// Fails with [`CallError::Unknown`] if the transfer did not complete in time, in which case it may still complete.
    /// Fails with `CallError::NoSuchMember` if the target is not a voter, with `CallError::Witness` if the target is a
    /// witness, and with `CallError::Unavailable` if no leader is found.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(counter: raft::Handle<impl raft::StateMachine<Command = u64, Query = ()>>) -> Result<(), raft::CallError> {
    /// let leader = counter.transfer(None).await?;
    /// # Ok(()) }
    /// ```
    pub fn transfer(&self, to: Option<NodeId>) -> Call<NodeId> {
        self.call(Target::Leader, Request::Transfer { to }, |reply| match reply {
            Reply::Transferred { to } => Some(to),
            _ => None,
        })
    }

    /// Changes the membership, and returns the new configuration once it is committed.
    ///
    /// If another change is in progress, the call waits for that change to finish. If the call is dropped, the change
    /// may still be made.
    ///
    /// # Errors
    /// Fails with [`CallError::Unknown`] if the leader failed, or if a node had not caught up by the deadline, which
    /// can take minutes with a large snapshot. The change may then still be made, and the leader's [`Status`] reports
    /// its progress.
    ///
    /// Fails with `CallError::NoSuchMember`, `CallError::UnfitMember`, `CallError::LastVoter`, `CallError::NotCaughtUp`
    /// or `CallError::Witness` if the leader rejects the change, and with `CallError::Unavailable` if no leader accepts
    /// it in time.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(counter: raft::Handle<impl raft::StateMachine<Command = u64, Query = ()>>) -> Result<(), raft::CallError> {
    /// let configuration = counter.change(raft::Change::Demote(counter.members()[0])).await?;
    /// # Ok(()) }
    /// ```
    pub fn change(&self, change: Change) -> Call<Arc<Configuration>> {
        self.call(Target::Leader, Request::Change(change), |reply| match reply {
            Reply::Changed { configuration, .. } => Some(configuration),
            _ => None,
        })
    }

    /// Returns the status of `node`. The call has no effects and can be dropped at any time.
    ///
    /// # Errors
    /// Fails with [`CallError::Unavailable`] if `node` does not reply before the deadline, and immediately if `node` is
    /// down.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(counter: raft::Handle<impl raft::StateMachine<Command = u64, Query = ()>>) -> Result<(), raft::CallError> {
    /// let leader = counter.status(counter.members()[0]).await?.leader;
    /// # Ok(()) }
    /// ```
    pub fn status(&self, node: NodeId) -> Call<Status> {
        self.call(Target::Node(node), Request::Status, |reply| match reply {
            Reply::Status(status) => Some(*status),
            _ => None,
        })
    }
}

fn written<S: StateMachine>(reply: Reply<S>) -> Option<S::Output> {
    match reply {
        Reply::Written { output, .. } => Some(output),
        _ => None,
    }
}

fn answer<S: StateMachine>(reply: Reply<S>) -> Option<S::Answer> {
    match reply {
        Reply::Answer(answer) => Some(answer),
        _ => None,
    }
}

/// A clone shares the session and the limit on outstanding calls.
impl<S: StateMachine> Clone for Handle<S> {
    fn clone(&self) -> Self {
        self.with_timeout(self.timeout)
    }
}

/// The time to wait for a node's reply before retrying on another node, if a retry is safe. The wait doubles with each
/// retry, so that retries do not add more and more load to an overloaded cluster.
pub(crate) const SILENCE_MIN: Duration = Duration::from_secs(1);
/// The maximum number of times that the wait is doubled.
const DOUBLINGS_MAX: u32 = 3;

/// The nodes that may serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The leader, within the handle's session, so that a command takes effect once even if it is resent.
    Session,
    /// The leader.
    Leader,
    /// Any node.
    Any,
    /// Only the given node.
    Node(NodeId),
}

pub(crate) struct ClientRequest<S: StateMachine, T> {
    client: Arc<ClientState<S>>,
    target: Target,
    request: Request<S>,
    /// Extracts the result from a reply. Returns `None` if the reply does not match the request.
    read: fn(Reply<S>) -> Option<T>,
    /// The request's slot in the session, if it has been assigned.
    slot: Option<Slot>,
    /// Set for requests that may only be sent to a node that has just reported being the leader.
    search: Option<LeaderSearch>,
    /// Set once the request has waited for a session.
    ticket: Option<Ticket>,
    was_sent: bool,
    /// The further time before a command is sent again. Two copies of a large one would compete for a slow link.
    transit: Duration,
    span: Span,
}

impl<S: StateMachine> Request<S> {
    /// Returns the category of this request in metrics.
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Write(_) | Self::Submit(_) => Kind::Write,
            Self::Read(_) | Self::ReadLocal(_) | Self::ReadAt(..) | Self::Committed { .. } => {
                Kind::Read
            }
            Self::Transfer { .. } => Kind::Transfer,
            Self::Change(_) => Kind::Change,
            Self::Status => Kind::Status,
            Self::Open | Self::Close(_) => Kind::Session,
        }
    }
}

impl<S: StateMachine, T> ClientRequest<S, T> {
    pub(crate) fn new(
        client: &Arc<ClientState<S>>,
        target: Target,
        request: Request<S>,
        read: fn(Reply<S>) -> Option<T>,
    ) -> Self {
        let searches =
            target == Target::Leader && matches!(request.kind(), Kind::Change | Kind::Transfer);
        let bytes = if let Request::Write(command) = &request { S::size_of(command) } else { 0 };
        Self {
            transit: transit_time(bytes as u64),
            client: Arc::clone(client),
            target,
            span: client.meter.span(request.kind()),
            request,
            read,
            slot: None,
            search: searches.then(LeaderSearch::default),
            ticket: None,
            was_sent: false,
        }
    }

    /// Returns `true` if the latest attempt only checked whether its node is the leader.
    fn is_probing(&self) -> bool {
        self.search.as_ref().is_some_and(LeaderSearch::is_probing)
    }

    /// Returns an error if the request is a write whose command fails to round-trip, so that no node can accept it.
    fn unreadable(&self, waited: Duration, doubtful: bool) -> Option<CallError> {
        let Request::Write(command) = &self.request else { return None };
        let obstacles = ConnectionErrors::in_request(round_trip(command).err()?);
        Some(match doubtful {
            true => CallError::Unknown { waited, obstacles },
            false => CallError::Unavailable { waited, obstacles },
        })
    }

    /// Returns the error for a request or reply that was too large or could not be decoded.
    fn untransmitted(&self, what: TooLong, attempt: Attempt) -> CallError {
        let waited = platform::since(attempt.begun);
        if what == TooLong::UNREADABLE_REQUEST
            && let Some(error) = self.unreadable(waited, attempt.doubtful)
        {
            return error;
        }
        let undecodable = match (what, self.request.kind()) {
            (TooLong::UNREADABLE_REQUEST, Kind::Write) => {
                Some(encoding::unreadable::<S::Command>())
            }
            (TooLong::UNREADABLE_REQUEST, Kind::Read) => Some(encoding::unreadable::<S::Query>()),
            (TooLong::UNREADABLE_REQUEST, _) => Some(encoding::unreadable::<Request<S>>()),
            (TooLong::UNREADABLE_ANSWER, Kind::Read) => Some(encoding::unreadable::<S::Answer>()),
            (TooLong::UNREADABLE_ANSWER, _) if self.is_probing() => {
                Some(encoding::unreadable::<Reply<S>>())
            }
            _ => None,
        };
        if let Some(why) = undecodable {
            let obstacles = ConnectionErrors::in_request(why);
            return CallError::Unavailable { waited, obstacles };
        }
        match what {
            TooLong::Request { bytes, limit } => CallError::TooLarge { bytes, limit },
            TooLong::Answer { bytes, limit } => CallError::AnswerTooLarge { bytes, limit },
        }
    }
}

impl<S: StateMachine, T: Send + 'static> Operation<Raft<S>> for ClientRequest<S, T> {
    type Output = Result<T, CallError>;

    fn prepare(
        &mut self,
        attempt: Attempt,
        waker: &dyn Fn() -> Waker,
    ) -> Prepared<Request<S>, Self::Output> {
        if self.target == Target::Session && self.slot.is_none() {
            match self.client.session_window().take(&mut self.ticket, attempt.deadline, waker) {
                Take::Have(slot) => self.slot = Some(slot),
                Take::Wait => return Prepared::Wait(None),
                Take::Open => {
                    let client = Arc::clone(&self.client);
                    let open = move || client.open_session(attempt.deadline);
                    return Prepared::Wait(Some(Box::new(open)));
                }
                Take::Failed(CallError::Unavailable { obstacles, .. }) => {
                    let waited = platform::since(attempt.begun);
                    return Prepared::Done(Err(CallError::Unavailable { waited, obstacles }));
                }
                Take::Failed(error) => return Prepared::Done(Err(error)),
            }
        }
        if self.search.as_mut().is_some_and(|search| search.probes(attempt.node)) {
            return Prepared::Send(Request::Status);
        }
        if std::mem::replace(&mut self.was_sent, true) {
            self.client.meter.retried(self.request.kind());
        }
        Prepared::Send(match (&self.request, self.slot) {
            (Request::Write(command), Some(Slot { session, sequence, unanswered })) => {
                let command = command.clone();
                Request::Submit(Submission { session, sequence, unanswered, command })
            }
            (request, _) => request.clone(),
        })
    }

    fn on_response(
        &mut self,
        response: Response<S>,
        attempt: Attempt,
    ) -> RetryDecision<Self::Output> {
        if let (Some(search), Ok(Reply::Status(status))) = (&mut self.search, &response) {
            return search.on_status(status, attempt);
        }
        let error = match response {
            Ok(reply) => {
                return match (self.read)(reply) {
                    Some(value) => RetryDecision::Done(Ok(value)),
                    None => RetryDecision::Unknown,
                };
            }
            Err(_) if attempt.is_late => return RetryDecision::Unknown,
            Err(error) => error,
        };
        let is_for_one = matches!(self.target, Target::Node(_));
        RetryDecision::Refused(Err(match error {
            Error::NotLeader { leader } => return RetryDecision::Redirect(leader),
            Error::Transferring { to } => return RetryDecision::Redirect(Some(to)),
            Error::ChangeInProgress => return RetryDecision::Redirect(None),
            Error::Deposed | Error::NotTransferred => return RetryDecision::Unknown,
            Error::SessionExpired => {
                if let Some(slot) = self.slot.take() {
                    self.client.session_window().expired(slot.session);
                }
                return RetryDecision::Again;
            }
            // Keep retrying, because a retry may still reveal the outcome of an earlier attempt.
            Error::Overloaded if attempt.doubtful => return RetryDecision::Redirect(None),
            Error::Overloaded => CallError::Overloaded,
            Error::TooLarge { bytes, limit } => {
                match self.unreadable(platform::since(attempt.begun), attempt.doubtful) {
                    Some(error) if bytes == usize::MAX => return RetryDecision::Done(Err(error)),
                    _ => CallError::TooLarge { bytes, limit },
                }
            }
            // This node is outside the configuration, but another node can serve the read.
            Error::NoSuchMember if self.request.kind() == Kind::Read && !is_for_one => {
                return RetryDecision::Redirect(None);
            }
            Error::NoSuchMember => CallError::NoSuchMember,
            Error::NotCaughtUp => CallError::NotCaughtUp,
            Error::UnfitMember => CallError::UnfitMember,
            Error::LastVoter => CallError::LastVoter,
            Error::QueryPanicked => CallError::QueryPanicked,
            // Another node can answer.
            Error::Witness(WitnessRefusal::NoReplica { node })
                if node == attempt.node && !is_for_one =>
            {
                return RetryDecision::Redirect(None);
            }
            Error::Witness(refusal) => CallError::Witness(refusal),
        }))
    }

    fn on_lost(&mut self, attempt: Attempt) -> RetryDecision<Self::Output> {
        // Resending an undecodable command would close the next connection too.
        let unreadable = self.unreadable(platform::since(attempt.begun), true);
        unreadable.map_or(RetryDecision::Unknown, |error| RetryDecision::Done(Err(error)))
    }

    fn on_error(&mut self, error: call::CallError, attempt: Attempt) -> Self::Output {
        Err(match error {
            call::CallError::Unavailable { waited, mut obstacles } => {
                if self.search.as_ref().is_some_and(LeaderSearch::lacks_leader) {
                    obstacles = obstacles.without_leader();
                }
                CallError::Unavailable { waited, obstacles }
            }
            call::CallError::Unknown { waited, obstacles } => {
                CallError::Unknown { waited, obstacles }
            }
            call::CallError::TooLong(what) => self.untransmitted(what, attempt),
        })
    }

    fn on_end(&mut self, output: Option<&Self::Output>, last: Attempt) {
        let kind = self.request.kind();
        if let Some(output) = output {
            let error = output.as_ref().err();
            self.span.in_scope(|| self.client.meter.ended(kind, last.begun, error));
        }
        if let Some(slot) = self.slot.take() {
            self.client.session_window().answered(slot);
        } else if let Some(ticket) = self.ticket {
            self.client.session_window().leave(ticket);
        }
        if kind != Kind::Session {
            self.client.dismiss();
        }
    }

    fn silence_max(&self, silent: u32) -> Option<Duration> {
        if self.is_probing() {
            return Some(LeaderSearch::silence_max(silent));
        }
        let may_repeat = match self.target {
            Target::Session | Target::Any => true,
            Target::Leader => matches!(self.request.kind(), Kind::Read | Kind::Session),
            Target::Node(_) => false,
        };
        may_repeat.then(|| SILENCE_MIN * (1 << silent.min(DOUBLINGS_MAX)) + self.transit)
    }

    /// A query may be slow, and a large answer may take long to arrive.
    fn may_run_long(&self) -> bool {
        self.request.kind() == Kind::Read
    }

    fn has_effect(&self) -> bool {
        match self.request.kind() {
            Kind::Write => true,
            Kind::Transfer | Kind::Change => !self.is_probing(),
            // Opening a session has no visible effect until a write uses the session.
            Kind::Read | Kind::Status | Kind::Session => false,
        }
    }
}
