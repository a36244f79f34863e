//! Calls on a replicated machine, from any number of threads, waited for or awaited.
//!
//! ```text
//!  Handle ── write, read ──▶ ClientRequest, which cluster::call sends to the leader until it has an answer
//!                                 │ a write takes its sequence number
//!                                 ▼
//!                            SessionWindow
//! ```
//! All writes of a handle and its clones are made in one replicated session. Its window keeps which numbers are given
//! out, and which are answered: so each write takes effect once, however often it is sent.

mod call;
mod handle;
mod leader_search;

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::{Duration, Instant};

use cluster::Port;
use cluster::call::{Caller, ConnectionErrors, RetryDecision, RoutedRequest, TimerThread, spawn};
use cluster::encoding::Readable;

use crate::observe::{Kind, Meter};
use crate::{Error, Raft, Reply, Request, Response, Sequence, SessionId, StateMachine};
pub use call::{Call, CallError};
pub use handle::Handle;
use handle::{ClientRequest, SILENCE_MIN, Target};

/// What all calls of a handle and its clones share: the way to the cluster, and the session. That is closed when the
/// last handle and the last call are gone.
pub(crate) struct ClientState<S: StateMachine> {
    caller: Caller<Raft<S>>,
    /// For what any node may serve.
    reader: Caller<Raft<S>>,
    meter: Meter,
    session_window: Mutex<SessionWindow>,
    /// Calls that are held and not over.
    outstanding: AtomicUsize,
    outstanding_max: usize,
    /// Where nodes may be other processes, commands are checked before they are sent: what a node cannot read, it
    /// answers by closing the connection.
    readable: Option<Mutex<Readable>>,
}

/// How long it is tried to close a session. If it cannot be closed, it ends by disuse.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

impl<S: StateMachine> ClientState<S> {
    pub(crate) fn new(
        port: Arc<dyn Port<Raft<S>>>,
        timer: Arc<TimerThread>,
        meter: Meter,
        outstanding_max: usize,
    ) -> Self {
        let caller = Caller::with_timer(port, timer);
        // Another one for each handle, so that all nodes have something to do.
        let chance = RandomState::new().hash_one(0) as usize;
        let members = caller.members();
        let reader = caller.starting_at(members[chance % members.len()]);
        let session_window = Mutex::new(SessionWindow::new());
        let outstanding = AtomicUsize::new(0);
        let readable = None;
        Self { caller, reader, meter, session_window, outstanding, outstanding_max, readable }
    }

    /// The same, to nodes that may be other processes.
    pub(crate) fn remote(mut self) -> Self {
        self.readable = Some(Mutex::default());
        self
    }

    /// That a node can read `command`.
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

    /// Sends `request`, for at most `timeout`.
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

    /// Takes one more call under way, if that is not one too many.
    fn admit(&self) -> Result<(), CallError> {
        if self.outstanding.fetch_add(1, Ordering::Relaxed) < self.outstanding_max {
            return Ok(());
        }
        self.dismiss();
        Err(CallError::Overloaded)
    }

    /// One less is under way.
    fn dismiss(&self) {
        self.outstanding.fetch_sub(1, Ordering::Relaxed);
    }

    /// Opens a session for the calls that wait for one, by `deadline`.
    fn open_session(self: Arc<Self>, deadline: Instant) {
        let timeout = deadline.saturating_duration_since(Instant::now());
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
        let (meter, begun) = (self.meter.clone(), Instant::now());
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

/// A command's place in a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slot {
    pub(crate) session: SessionId,
    pub(crate) sequence: Sequence,
    /// All lower numbers were answered, or given up, when this one was given out.
    pub(crate) unanswered: Sequence,
}

/// The session that all clones of a handle share, with the calls that wait for it.
///
/// Guarantee: no number is given out twice in one session, and none is given out that is below an
/// [`unanswered`](Slot::unanswered) given out before.
pub(crate) struct SessionWindow(Phase);

enum Phase {
    /// There is none: nothing has been written yet, or it has ended.
    None,
    /// None could be opened until then, for this reason.
    Failed(Instant, CallError),
    /// One has been asked for.
    Opening(Vec<Waker>),
    Open(Window),
}

struct Window {
    session: SessionId,
    /// The lowest number that is not answered; the next one to give out if all are.
    first: u64,
    /// From there on, whether they are.
    answered: VecDeque<bool>,
}

/// What to do for a place.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Take {
    Have(Slot),
    /// Wait: a session is on its way.
    Wait,
    /// Wait, and open a session.
    Open,
    /// Give up: none could be opened.
    Failed(CallError),
}

impl SessionWindow {
    pub(crate) fn new() -> Self {
        Self(Phase::None)
    }

    /// A place for a command. If there is none yet, `waker` is woken once there is. A command that has waited already
    /// does so until `waits_until`.
    pub(crate) fn take(
        &mut self,
        waits_until: Option<Instant>,
        waker: impl FnOnce() -> Waker,
    ) -> Take {
        match &mut self.0 {
            Phase::Open(window) => Take::Have(window.take()),
            Phase::Opening(waiting) => {
                waiting.push(waker());
                Take::Wait
            }
            // Where no node was available, a command with more time may try again.
            Phase::Failed(tried_until, error)
                if waits_until.is_some_and(|until| {
                    until <= *tried_until || !matches!(error, CallError::Unavailable { .. })
                }) =>
            {
                Take::Failed(error.clone())
            }
            Phase::None | Phase::Failed(..) => {
                self.0 = Phase::Opening(vec![waker()]);
                Take::Open
            }
        }
    }

    /// A session is open. Returns the calls that waited for it.
    pub(crate) fn opened(&mut self, session: SessionId) -> Vec<Waker> {
        self.end_opening(Phase::Open(Window { session, first: 1, answered: VecDeque::new() }))
    }

    /// No session could be opened until then. Returns the calls that waited for it.
    pub(crate) fn failed(&mut self, tried_until: Instant, error: CallError) -> Vec<Waker> {
        self.end_opening(Phase::Failed(tried_until, error))
    }

    fn end_opening(&mut self, phase: Phase) -> Vec<Waker> {
        match std::mem::replace(&mut self.0, phase) {
            Phase::Opening(waiting) => waiting,
            Phase::None | Phase::Failed(..) | Phase::Open(_) => Vec::new(),
        }
    }

    /// The call in `slot` has its answer, or was abandoned.
    pub(crate) fn answered(&mut self, slot: Slot) {
        if let Phase::Open(window) = &mut self.0
            && window.session == slot.session
        {
            window.answered(slot.sequence);
        }
    }

    /// `session` has ended.
    pub(crate) fn expired(&mut self, session: SessionId) {
        if matches!(&self.0, Phase::Open(window) if window.session == session) {
            self.0 = Phase::None;
        }
    }

    /// The session, if one is open.
    pub(crate) fn session(&self) -> Option<SessionId> {
        match &self.0 {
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
        window.take(None, || Waker::noop().clone())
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

    /// What is unanswered is the lowest that is, in whatever order answers come.
    #[test]
    fn answers_come_in_any_order() {
        let mut window = open();
        let slots = [(1, 1), (2, 1), (3, 1)].map(|(own, low)| have(&mut window, own, low));
        window.answered(slots[1]);
        have(&mut window, 4, 1);
        window.answered(slots[0]);
        have(&mut window, 5, 3);
        window.answered(slots[0]);
        have(&mut window, 6, 3);
    }

    /// A session that has ended is opened anew, once, and what is left of the old one changes nothing.
    #[test]
    fn a_session_that_has_ended_is_replaced() {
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
        let Take::Have(slot) = take(&mut window) else { panic!("it is open") };
        assert_eq!((slot.session, slot.unanswered), (SessionId::new(8), Sequence::new(1)));
    }

    /// A command fails with the opening that it waited for, unless it has more time. Later ones try again.
    #[test]
    fn what_waited_in_vain_fails() {
        let (now, second) = (Instant::now(), Duration::from_secs(1));
        let fail = |error: CallError| {
            let mut window = SessionWindow::new();
            assert_eq!(take(&mut window), Take::Open);
            assert_eq!(window.failed(now, error).len(), 1);
            window
        };
        let again = |mut window: SessionWindow, waits_until| {
            window.take(waits_until, || Waker::noop().clone())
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
}
