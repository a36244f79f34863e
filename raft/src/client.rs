//! The client of a replicated state machine. Calls can be made from any thread, and can block or be awaited.
//!
//! ```text
//!  Handle ── write, read ──▶ ClientRequest, which cluster::call sends to the leader until it has an answer
//!                                 │ a write takes its sequence number
//!                                 ▼
//!                            SessionWindow
//! ```
//! All writes of a handle and its clones belong to one replicated session. The session window tracks which sequence
//! numbers have been assigned and which have been answered, so each write takes effect once even if it is resent.

mod call;
mod handle;
mod leader_search;
mod promotion;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::{Duration, Instant};

use cluster::Port;
use cluster::call::{Caller, ConnectionErrors, RetryDecision, RoutedRequest, TimerThread, spawn};
use cluster::encoding::Readable;

use crate::observe::{Kind, Meter};
use crate::{Error, Raft, Reply, Request, Response, Sequence, SessionId, StateMachine};
pub use call::{Call, CallError, CallErrorKind};
pub use handle::Handle;
use handle::{ClientRequest, SILENCE_MIN, Target};

/// The state shared by a handle, its clones and their calls: the transport to the cluster, and the session. The session
/// is closed when the last handle and the last call are dropped.
pub(crate) struct ClientState<S: StateMachine> {
    caller: Caller<Raft<S>>,
    /// The caller for requests that any node can serve.
    reader: Caller<Raft<S>>,
    meter: Meter,
    session_window: Mutex<SessionWindow>,
    /// The number of calls that have neither completed nor been dropped.
    outstanding: AtomicUsize,
    outstanding_max: usize,
    /// Checks that a command is decodable before it is sent. Only set if nodes may run in other processes, because a
    /// node closes the connection when it cannot decode a request.
    readable: Option<Mutex<Readable>>,
}

/// The timeout for closing a session. A session that cannot be closed is eventually evicted as least recently used.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

impl<S: StateMachine> ClientState<S> {
    pub(crate) fn new(
        port: Arc<dyn Port<Raft<S>>>,
        timer: Arc<TimerThread>,
        meter: Meter,
        outstanding_max: usize,
    ) -> Self {
        let caller = Caller::with_timer(port, timer);
        // Each handle starts at a random node, to spread reads over the cluster.
        let chance = platform::random() as usize;
        let members = caller.members();
        let reader = caller.starting_at(members[chance % members.len()]);
        let session_window = Mutex::new(SessionWindow::new());
        let outstanding = AtomicUsize::new(0);
        let readable = None;
        Self { caller, reader, meter, session_window, outstanding, outstanding_max, readable }
    }

    /// Configures the client for nodes that may run in other processes.
    pub(crate) fn remote(mut self) -> Self {
        self.readable = Some(Mutex::default());
        self
    }

    /// Checks that a node will be able to decode `command`.
    fn check(&self, command: &S::Command) -> Result<(), CallError> {
        let Some(readable) = &self.readable else { return Ok(()) };
        let checked = readable.lock().unwrap_or_else(PoisonError::into_inner).check(command);
        checked.map_err(|why| CallError::Unavailable {
            waited: Duration::ZERO,
            obstacles: ConnectionErrors::in_request(why),
        })
    }

    fn session_window(&self) -> MutexGuard<'_, SessionWindow> {
        self.session_window.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a call that sends `request` and retries for at most `timeout`.
    fn start<T: Send + 'static>(
        self: &Arc<Self>,
        target: Target,
        request: Request<S>,
        timeout: Duration,
        read: fn(Reply<S>) -> Option<T>,
    ) -> Call<T> {
        let (caller, only) = match target {
            Target::Session | Target::Leader => (&self.caller, None),
            Target::Any => (&self.reader, None),
            Target::Node(node) => (&self.caller, Some(node)),
        };
        caller.start(only, timeout, ClientRequest::new(self, target, request, read))
    }

    /// Counts a new outstanding call, or fails if the limit has been reached.
    fn admit(&self) -> Result<(), CallError> {
        if self.outstanding.fetch_add(1, Ordering::Relaxed) < self.outstanding_max {
            return Ok(());
        }
        self.dismiss();
        Err(CallError::Overloaded)
    }

    /// Decrements the number of outstanding calls.
    fn dismiss(&self) {
        self.outstanding.fetch_sub(1, Ordering::Relaxed);
    }

    /// Tries until `deadline` to open a session, then wakes the calls that are waiting for it.
    fn open_session(self: Arc<Self>, deadline: Instant) {
        let timeout = deadline.saturating_duration_since(platform::now());
        let opening = self.start(Target::Leader, Request::Open, timeout, |reply| match reply {
            Reply::Opened(session) => Some(session),
            _ => None,
        });
        spawn(async move {
            let opened = opening.await;
            let waiting = match opened {
                Ok(session) => self.session_window().opened(session),
                Err(error) => self.session_window().failed(deadline, error),
            };
            waiting.into_iter().for_each(Waker::wake);
        });
    }

    fn close_session(&self, session: SessionId) {
        let closing = self.caller.send(RoutedRequest {
            request: Request::Close(session),
            timeout: CLOSE_TIMEOUT,
            silence_max: Some(SILENCE_MIN),
            heard: |response: &Response<S>| match response {
                Err(Error::Deposed) => RetryDecision::Unknown,
                response => RetryDecision::by_redirection::<Raft<S>>(response),
            },
        });
        let (meter, begun) = (self.meter.clone(), platform::now());
        spawn(async move {
            if let Ok(Ok(Reply::Closed)) = closing.await.outcome {
                meter.ended(Kind::Session, begun, None);
            }
        });
    }
}

impl<S: StateMachine> Drop for ClientState<S> {
    fn drop(&mut self) {
        let session = self.session_window().session();
        if let Some(session) = session {
            self.close_session(session);
        }
    }
}

/// A command's session and sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    pub(crate) session: SessionId,
    pub(crate) sequence: Sequence,
    /// The lowest sequence number that was neither answered nor abandoned when this slot was assigned.
    pub(crate) unanswered: Sequence,
}

/// The session that all clones of a handle share, and the calls that are waiting for it to open.
///
/// Within a session, a sequence number is never assigned twice, and is never lower than the
/// [`unanswered`](Slot::unanswered) of an earlier slot.
pub(crate) struct SessionWindow {
    phase: Phase,
    tickets_issued: u64,
}

/// Identifies a command that has waited for a session. Commands are woken in the order of their tickets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

enum Phase {
    /// No session exists, because nothing has been written yet or the session has expired.
    None,
    /// Opening a session failed. Holds the deadline of that attempt and the error.
    Failed(Instant, CallError),
    /// A session has been requested.
    Opening(BTreeMap<Ticket, Waker>),
    Open(Window),
}

struct Window {
    session: SessionId,
    /// The lowest unanswered sequence number, or the next number to assign if all are answered.
    first: u64,
    /// Whether each sequence number from `first` onward has been answered.
    answered: VecDeque<bool>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Take {
    Have(Slot),
    /// The caller must wait, because a session is being opened.
    Wait,
    /// The caller must open a session and wait for it.
    Open,
    /// The call fails, because no session could be opened.
    Failed(CallError),
}

impl SessionWindow {
    pub(crate) fn new() -> Self {
        Self { phase: Phase::None, tickets_issued: 0 }
    }

    /// Assigns a slot to a command. If no session is open, the command gets a `ticket`, and `waker` is woken when the
    /// attempt to open a session ends.
    pub(crate) fn take(
        &mut self,
        ticket: &mut Option<Ticket>,
        deadline: Instant,
        waker: impl FnOnce() -> Waker,
    ) -> Take {
        let has_waited = ticket.is_some();
        let waiter = || {
            self.tickets_issued += 1;
            (*ticket.get_or_insert(Ticket(self.tickets_issued)), waker())
        };
        match &mut self.phase {
            Phase::Open(window) => Take::Have(window.take()),
            Phase::Opening(waiting) => {
                waiting.extend([waiter()]);
                Take::Wait
            }
            // If no node was available, a command with a later deadline may try again.
            Phase::Failed(tried_until, error)
                if has_waited
                    && (deadline <= *tried_until
                        || !matches!(error, CallError::Unavailable { .. })) =>
            {
                Take::Failed(error.clone())
            }
            Phase::None | Phase::Failed(..) => {
                self.phase = Phase::Opening(BTreeMap::from([waiter()]));
                Take::Open
            }
        }
    }

    /// Records that a command has ended. Its waker would keep it in memory until a session opens.
    pub(crate) fn leave(&mut self, ticket: Ticket) {
        if let Phase::Opening(waiting) = &mut self.phase {
            waiting.remove(&ticket);
        }
    }

    /// Records that `session` is open. Returns the wakers of the waiting calls.
    pub(crate) fn opened(&mut self, session: SessionId) -> Vec<Waker> {
        self.end_opening(Phase::Open(Window { session, first: 1, answered: VecDeque::new() }))
    }

    /// Records that no session could be opened by `tried_until`. Returns the wakers of the waiting calls.
    pub(crate) fn failed(&mut self, tried_until: Instant, error: CallError) -> Vec<Waker> {
        self.end_opening(Phase::Failed(tried_until, error))
    }

    fn end_opening(&mut self, phase: Phase) -> Vec<Waker> {
        match std::mem::replace(&mut self.phase, phase) {
            Phase::Opening(waiting) => waiting.into_values().collect(),
            Phase::None | Phase::Failed(..) | Phase::Open(_) => Vec::new(),
        }
    }

    /// Records that the call in `slot` was answered or abandoned.
    pub(crate) fn answered(&mut self, slot: Slot) {
        if let Phase::Open(window) = &mut self.phase
            && window.session == slot.session
        {
            window.answered(slot.sequence);
        }
    }

    pub(crate) fn expired(&mut self, session: SessionId) {
        if matches!(&self.phase, Phase::Open(window) if window.session == session) {
            self.phase = Phase::None;
        }
    }

    pub(crate) fn session(&self) -> Option<SessionId> {
        match &self.phase {
            Phase::Open(window) => Some(window.session),
            Phase::None | Phase::Failed(..) | Phase::Opening(_) => None,
        }
    }
}

impl Window {
    fn take(&mut self) -> Slot {
        let sequence = Sequence::new(self.first + self.answered.len() as u64);
        self.answered.push_back(false);
        Slot { session: self.session, sequence, unanswered: Sequence::new(self.first) }
    }

    fn answered(&mut self, sequence: Sequence) {
        let place = sequence.get().checked_sub(self.first).and_then(|it| usize::try_from(it).ok());
        if let Some(answered) = place.and_then(|place| self.answered.get_mut(place)) {
            *answered = true;
        }
        while self.answered.front() == Some(&true) {
            self.answered.pop_front();
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cluster::call::ConnectionErrors;

    use super::*;

    const SESSION: SessionId = SessionId::new(7);

    fn take(window: &mut SessionWindow) -> Take {
        window.take(&mut None, Instant::now(), || Waker::noop().clone())
    }

    fn open() -> SessionWindow {
        let mut window = SessionWindow::new();
        assert_eq!(take(&mut window), Take::Open);
        assert_eq!(take(&mut window), Take::Wait);
        assert_eq!(window.opened(SESSION).len(), 2);
        window
    }

    #[track_caller]
    fn have(window: &mut SessionWindow, sequence: u64, unanswered: u64) -> Slot {
        let (sequence, unanswered) = (Sequence::new(sequence), Sequence::new(unanswered));
        let slot = Slot { session: SESSION, sequence, unanswered };
        assert_eq!(take(window), Take::Have(slot));
        slot
    }

    /// `unanswered` is always the lowest unanswered sequence number, regardless of the order of the replies.
    #[test]
    fn lowest_unanswered_sequence_number_is_tracked_across_reordered_answers() {
        let mut window = open();
        let slots = [(1, 1), (2, 1), (3, 1)].map(|(own, low)| have(&mut window, own, low));
        window.answered(slots[1]);
        have(&mut window, 4, 1);
        window.answered(slots[0]);
        have(&mut window, 5, 3);
        window.answered(slots[0]);
        have(&mut window, 6, 3);
    }

    /// The replacement is opened only once, and late events of the old session do not affect it.
    #[test]
    fn expired_session_is_replaced() {
        let mut window = open();
        let old = have(&mut window, 1, 1);
        window.expired(SessionId::new(6));
        have(&mut window, 2, 1);
        window.expired(SESSION);
        assert_eq!(window.session(), None);
        assert_eq!(take(&mut window), Take::Open);
        assert_eq!(window.opened(SessionId::new(8)).len(), 1);
        window.answered(old);
        window.expired(SESSION);
        let Take::Have(slot) = take(&mut window) else { panic!("the session should be open") };
        assert_eq!((slot.session, slot.unanswered), (SessionId::new(8), Sequence::new(1)));
    }

    /// A waiting command fails if the session cannot be opened, unless its deadline is later. New commands try again.
    #[test]
    fn waiting_command_fails_if_the_session_cannot_be_opened() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let fail = |error: CallError| {
            let mut window = SessionWindow::new();
            assert_eq!(take(&mut window), Take::Open);
            assert_eq!(window.failed(now, error).len(), 1);
            window
        };
        let again = |mut window: SessionWindow, waits_until: Option<Instant>| {
            window.take(&mut waits_until.map(|_| Ticket(1)), waits_until.unwrap_or(now), || {
                Waker::noop().clone()
            })
        };
        let (waited, obstacles) = (second, ConnectionErrors::default());
        let unavailable = CallError::Unavailable { waited, obstacles };
        let failed = Take::Failed(unavailable.clone());
        assert_eq!(again(fail(unavailable.clone()), Some(now)), failed);
        assert_eq!(again(fail(unavailable.clone()), Some(now + second)), Take::Open);
        assert_eq!(again(fail(unavailable), None), Take::Open);
        let refused = Take::Failed(CallError::Overloaded);
        assert_eq!(again(fail(CallError::Overloaded), Some(now + second)), refused);
    }

    #[test]
    fn commands_wait_once_each_until_they_leave() {
        let (mut window, mut tickets) = (SessionWindow::new(), [None; 3]);
        for place in [0, 1, 2, 1] {
            window.take(&mut tickets[place], Instant::now(), || Waker::noop().clone());
        }
        window.leave(tickets[0].unwrap());
        assert_eq!(window.opened(SESSION).len(), 2);
    }
}
