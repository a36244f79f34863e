//! The thread that waits for sockets.

use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use mio::event::Event;
use mio::{Events, Poll, Registry, Token, Waker};

/// The token of wake-ups; all others are the handler's.
const WAKE: Token = Token(usize::MAX);
/// How much is read from one socket at a time, in bytes.
const ROOM: usize = 1 << 16;
const EVENTS: usize = 1024;

/// What happens on the thread: sockets become ready, and time passes.
pub(super) trait Handler: Send + 'static {
    /// Something may be read from, or written to, the socket of the event's token.
    fn on_ready(&mut self, cx: &mut LoopContext<'_>, event: &Event);

    /// Does what is due, after every round of events. When to come back at the latest.
    fn on_tick(&mut self, cx: &mut LoopContext<'_>) -> Option<Instant>;

    /// The thread is to end soon: tells connected clients. Returns whether all have heard it; if not, the thread calls
    /// again after the next round of events.
    fn drain(&mut self, _context: &mut LoopContext<'_>) -> bool {
        true
    }

    /// The thread ends: closes everything.
    fn close(&mut self);
}

/// What the thread lends its handler.
pub(super) struct LoopContext<'a> {
    pub(super) registry: &'a Registry,
    /// Room for what is read.
    pub(super) room: &'a mut [u8],
    /// The time of this round.
    pub(super) now: Instant,
    /// Wakes the thread from others.
    pub(super) waker: &'a LoopWaker,
}

/// The thread, as others see it. Dropping it ends it.
#[derive(Debug)]
pub(super) struct Reactor {
    waker: LoopWaker,
    thread: Option<JoinHandle<()>>,
}

/// Wakes the thread.
#[derive(Clone, Debug)]
pub(super) struct LoopWaker {
    waker: Arc<Waker>,
    /// By when the thread ends, once that is known.
    end: Arc<OnceLock<Instant>>,
    activity: Activity,
}

/// When the thread last stopped waiting for events; none while it waits.
#[derive(Clone, Debug, Default)]
pub(super) struct Activity(Arc<Mutex<Option<Instant>>>);

impl Activity {
    fn set(&self, busy_since: Option<Instant>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = busy_since;
    }

    /// Whether the thread has not looked for events for `span`, because it hangs or has ended.
    #[cfg(feature = "process")]
    pub(super) fn is_stalled_for(&self, span: Duration) -> bool {
        let busy_since = *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        busy_since.is_some_and(|since| since.elapsed() >= span)
    }
}

impl LoopWaker {
    /// Wakes the thread, so that its handler does what is due.
    pub(super) fn wake(&self) {
        // If it fails, the thread has ended, or wakes by its next event.
        let _ = self.waker.wake();
    }
}

/// A thread to be.
pub(super) struct PreparedLoop {
    poll: Poll,
    waker: LoopWaker,
}

impl PreparedLoop {
    pub(super) fn new() -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKE)?);
        Ok(Self {
            poll,
            waker: LoopWaker { waker, end: Arc::default(), activity: Activity::default() },
        })
    }

    pub(super) fn waker(&self) -> LoopWaker {
        self.waker.clone()
    }

    pub(super) fn registry(&self) -> &Registry {
        self.poll.registry()
    }

    /// Starts it.
    pub(super) fn start(self, name: &str, handler: impl Handler) -> io::Result<Reactor> {
        let Self { poll, waker } = self;
        let own = waker.clone();
        let thread = std::thread::Builder::new().name(name.to_owned());
        let thread = thread.spawn(move || run(poll, handler, &own))?;
        Ok(Reactor { waker, thread: Some(thread) })
    }
}

fn run(mut poll: Poll, mut handler: impl Handler, waker: &LoopWaker) {
    let mut events = Events::with_capacity(EVENTS);
    let mut room = vec![0; ROOM];
    let is_over = |end: &Instant| *end <= Instant::now();
    while !waker.end.get().is_some_and(is_over) {
        let now = Instant::now();
        waker.activity.set(Some(now));
        let mut cx = LoopContext { registry: poll.registry(), room: &mut room, now, waker };
        for event in events.iter().filter(|event| event.token() != WAKE) {
            handler.on_ready(&mut cx, event);
        }
        let next = handler.on_tick(&mut cx);
        let end = waker.end.get().copied();
        if end.is_some() && handler.drain(&mut cx) {
            break;
        }
        let left = next
            .into_iter()
            .chain(end)
            .min()
            .map(|next| next.saturating_duration_since(Instant::now()));
        waker.activity.set(None);
        match poll.poll(&mut events, left) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => events.clear(),
            // Without events the thread hears no connection, and nothing from outside causes this.
            Err(error) => panic!("the system does not say which sockets are ready: {error}"),
        }
    }
    handler.close();
}

impl Reactor {
    #[cfg(feature = "process")]
    pub(super) fn activity(&self) -> &Activity {
        &self.waker.activity
    }

    /// Ends it, and waits for that, unless it is the waker. For at most so long it takes leave. What it
    /// panicked with, if it did.
    pub(super) fn stop(&mut self, drain: Duration) -> std::thread::Result<()> {
        self.waker.end.get_or_init(|| Instant::now() + drain);
        self.waker.wake();
        let own = std::thread::current().id();
        let thread = self.thread.take().filter(|thread| thread.thread().id() != own);
        thread.map_or(Ok(()), JoinHandle::join)
    }
}

impl Drop for Reactor {
    fn drop(&mut self) {
        // To panic here could abort the process.
        let _ = self.stop(Duration::ZERO);
    }
}
