//! The calls on a replicated machine: a method for each, what is sent for it, and what the answers mean.
//! [`cluster::call`] sends it to the leader until it has an answer.

use std::sync::Arc;
use std::task::Waker;
use std::time::{Duration, Instant};

use cluster::call::{
    self, Attempt, ConnectionErrors, Operation, Prepared, RetryDecision, TimerThread,
};
use cluster::encoding::{self, round_trip};
use cluster::many::{GroupId, GroupPort, Many};
use cluster::{NodeId, Port, TooLong};

use crate::client::call::{Call, CallError};
use crate::client::leader_search::LeaderSearch;
use crate::client::{ClientState, Slot, Take};
use crate::observe::{Kind, Meter, Span};
use crate::{
    Change, Configuration, Error, Raft, ReadLevel, Reply, Request, Response, StateMachine, Status,
    Submission, WitnessRefusal,
};

/// A handle on a replicated machine: for any thread, for many at once, and cheap to clone.
///
/// Each method sends a request and returns at once with a [`Call`]: `wait()` for it, or `.await` it in
/// any runtime. It finds the leader by itself, and asks again where that can do no harm, until the
/// call's deadline. Calls that are under way at the same time may take effect in any order.
///
/// A handle and its clones write in one session. The first write opens it, and it closes when the last handle and call
/// are gone; so each write takes effect once, however often it had to be sent. If the session ends before that, because
/// too many others are open, the next write opens another, and a write with an effect that cannot be told any more says
/// so ([`CallError::Unknown`]).
///
/// They hold a bounded number of calls under way together
/// ([`outstanding_max`](crate::Builder::outstanding_max)); one more is [`CallError::Overloaded`]. Calls
/// that were dropped do not count.
pub struct Handle<S: StateMachine> {
    client: Arc<ClientState<S>>,
    timeout: Duration,
}

impl<S: StateMachine> Handle<S> {
    /// How long a call tries, unless said otherwise.
    pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
    /// How many calls may be under way, unless said otherwise.
    pub(crate) const OUTSTANDING_MAX: usize = 8192;

    /// A handle on the cluster behind `port`, of whatever world, with the settings that a
    /// [`Builder`](crate::Builder) begins with. It has a thread of its own for what takes time, which
    /// ends when the handle, its clones and their calls are gone and its session is closed.
    ///
    /// # Panics
    /// When the system can start no more threads.
    pub fn over(port: Arc<dyn Port<Raft<S>>>) -> Self {
        Self::over_group(port, "raft")
    }

    /// One on each of `groups`, in their order, of the nodes behind `port`, of whatever world: as
    /// [`over`](Handle::over), but they share one thread.
    ///
    /// # Panics
    /// When the system can start no more threads.
    pub fn over_groups(
        port: &Arc<dyn Port<Many<Raft<S>>>>,
        groups: impl IntoIterator<Item = GroupId>,
    ) -> Vec<Self> {
        let (timer, meter) = (Arc::new(TimerThread::start()), Meter::new(&Arc::from("raft")));
        let over = |group| {
            let port = Arc::new(GroupPort::new(Arc::clone(port), group));
            let client =
                ClientState::new(port, Arc::clone(&timer), meter.clone(), Self::OUTSTANDING_MAX);
            Self::new(client.remote(), Self::TIMEOUT)
        };
        groups.into_iter().map(over).collect()
    }

    /// As [`over`](Handle::over), where figures and news call the cluster `group`.
    pub(crate) fn over_group(port: Arc<dyn Port<Raft<S>>>, group: &str) -> Self {
        let meter = Meter::new(&Arc::from(group));
        let client =
            ClientState::new(port, Arc::new(TimerThread::start()), meter, Self::OUTSTANDING_MAX);
        Self::new(client.remote(), Self::TIMEOUT)
    }

    pub(crate) fn new(client: ClientState<S>, timeout: Duration) -> Self {
        Self { client: Arc::new(client), timeout }
    }

    /// The same handle, with calls that try for at most `timeout`.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { client: Arc::clone(&self.client), timeout }
    }

    /// All nodes that the cluster was started with. Who of them takes part, their [`Status`] says.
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
            client.meter.ended(request.kind(), Instant::now(), Some(&error));
            return Call::ready(Err(error));
        }
        client.start(target, request, timeout, read)
    }
}

// Calls.
impl<S: StateMachine> Handle<S> {
    /// Replicates `command`, and returns its output once it is committed and applied: once, however
    /// often it has to be sent.
    pub fn write(&self, command: S::Command) -> Call<S::Output> {
        self.call(Target::Session, Request::Write(command), written)
    }

    /// As [`write`](Handle::write), but in no session: log and snapshots keep less of it, and it is
    /// sent again only where nothing was done, so that its effect is [`CallError::Unknown`] whenever
    /// its leader fails.
    pub fn write_sessionless(&self, command: S::Command) -> Call<S::Output> {
        self.call(Target::Leader, Request::Write(command), written)
    }

    /// Answers `query` from a state that holds every write that was answered before this call:
    /// linearizable ([`ReadLevel::Index`]).
    pub fn read(&self, query: S::Query) -> Call<S::Answer> {
        self.read_at(ReadLevel::Index, query)
    }

    /// Answers `query` as surely as `level` says, at the node that served last: the leader, as a rule. At
    /// [`ReadLevel::Follower`] each handle begins with a node that chance picks, stays there while it answers, and
    /// else goes on to the next: so many clients spread over all nodes.
    pub fn read_at(&self, level: ReadLevel, query: S::Query) -> Call<S::Answer> {
        let target = match level {
            ReadLevel::Follower => Target::Any,
            ReadLevel::Index | ReadLevel::Lease | ReadLevel::Local => Target::Leader,
        };
        self.call(target, Request::ReadAt(level, query), answer)
    }

    /// As [`read_at`](Handle::read_at), at `node` and no other: what [`ReadLevel::Local`] is for. If it is down,
    /// that is [`CallError::Unavailable`] at once.
    pub fn read_from(&self, node: NodeId, level: ReadLevel, query: S::Query) -> Call<S::Answer> {
        self.call(Target::Node(node), Request::ReadAt(level, query), answer)
    }

    /// Hands the lead over to `to`, or to the follower that has come furthest, and returns who leads:
    /// what to call before the leader is shut down. [`CallError::Unknown`] if it did not come about in
    /// time; it may yet.
    pub fn transfer(&self, to: Option<NodeId>) -> Call<NodeId> {
        self.call(Target::Leader, Request::Transfer { to }, |reply| match reply {
            Reply::Transferred { to } => Some(to),
            _ => None,
        })
    }

    /// Changes who takes part, and returns who does once that is committed. While another change is not
    /// finished it waits its turn. [`CallError::Unknown`] if its leader failed, or a node was not caught up by the
    /// deadline, which a large snapshot may take minutes for: it may yet be made, and the leader's
    /// [`Status`] tells how far it is.
    pub fn change(&self, change: Change) -> Call<Arc<Configuration>> {
        self.call(Target::Leader, Request::Change(change), |reply| match reply {
            Reply::Changed { configuration, .. } => Some(configuration),
            _ => None,
        })
    }

    /// How `node` is doing. If it is down, that is [`CallError::Unavailable`] at once.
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

/// The clone shares the session, and the limit of calls under way.
impl<S: StateMachine> Clone for Handle<S> {
    fn clone(&self) -> Self {
        self.with_timeout(self.timeout)
    }
}

/// How long one node may be silent before the same is asked of another, where that does no harm;
/// doubled each time, lest a cluster that is slow for being overloaded be asked for more and more.
pub(crate) const SILENCE_MIN: Duration = Duration::from_secs(1);
/// How often it is doubled at most.
const DOUBLINGS_MAX: u32 = 3;

/// Where a request may be served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// At the leader, in the session of the handle: a command takes effect once, however often it is sent.
    Session,
    /// At the leader.
    Leader,
    /// At any node.
    Any,
    /// At this node and no other.
    Node(NodeId),
}

/// One request of a handle.
pub(crate) struct ClientRequest<S: StateMachine, T> {
    client: Arc<ClientState<S>>,
    target: Target,
    request: Request<S>,
    /// What is wanted of the reply. None: it is no reply to this.
    read: fn(Reply<S>) -> Option<T>,
    /// Its place in the session, if it has one.
    slot: Option<Slot>,
    /// For the requests that are sent only to a node which has just said that it leads.
    search: Option<LeaderSearch>,
    has_waited: bool,
    was_sent: bool,
    span: Span,
}

impl<S: StateMachine> Request<S> {
    /// As which it counts.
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
        Self {
            client: Arc::clone(client),
            target,
            span: client.meter.span(request.kind()),
            request,
            read,
            slot: None,
            search: searches.then(LeaderSearch::default),
            has_waited: false,
            was_sent: false,
        }
    }

    /// Returns whether the latest attempt only asked whether its node leads.
    fn is_probing(&self) -> bool {
        self.search.as_ref().is_some_and(LeaderSearch::is_probing)
    }

    /// The error if the request itself keeps every node from taking it.
    fn unreadable(&self, waited: Duration, doubtful: bool) -> Option<CallError> {
        let Request::Write(command) = &self.request else { return None };
        let obstacles = ConnectionErrors::in_request(round_trip(command).err()?);
        Some(match doubtful {
            true => CallError::Unknown { waited, obstacles },
            false => CallError::Unavailable { waited, obstacles },
        })
    }

    /// The error if a node could not read the request, or this client the answer.
    fn untransmitted(&self, what: TooLong, attempt: Attempt) -> CallError {
        let waited = attempt.begun.elapsed();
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
            let waits_until = self.has_waited.then_some(attempt.deadline);
            match self.client.session_window().take(waits_until, waker) {
                Take::Have(slot) => self.slot = Some(slot),
                Take::Wait => {
                    self.has_waited = true;
                    return Prepared::Wait(None);
                }
                Take::Open => {
                    self.has_waited = true;
                    let client = Arc::clone(&self.client);
                    let open = move || client.open_session(attempt.deadline);
                    return Prepared::Wait(Some(Box::new(open)));
                }
                Take::Failed(CallError::Unavailable { obstacles, .. }) => {
                    let waited = attempt.begun.elapsed();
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
            // To insist may yet tell what an earlier attempt came to.
            Error::Overloaded if attempt.doubtful => return RetryDecision::Redirect(None),
            Error::Overloaded => CallError::Overloaded,
            Error::TooLarge { bytes, limit } => {
                match self.unreadable(attempt.begun.elapsed(), attempt.doubtful) {
                    Some(error) if bytes == usize::MAX => return RetryDecision::Done(Err(error)),
                    _ => CallError::TooLarge { bytes, limit },
                }
            }
            // The node takes no part itself, and others do.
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
        // Sent again, what cannot be read would take the next connection down, too.
        let unreadable = self.unreadable(attempt.begun.elapsed(), true);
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
        may_repeat.then(|| SILENCE_MIN * (1 << silent.min(DOUBLINGS_MAX)))
    }

    fn has_effect(&self) -> bool {
        match self.request.kind() {
            Kind::Write => true,
            Kind::Transfer | Kind::Change => !self.is_probing(),
            // A session matters only once something is written in it.
            Kind::Read | Kind::Status | Kind::Session => false,
        }
    }
}
