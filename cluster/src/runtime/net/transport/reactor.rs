//! The event loop thread, which polls the sockets.

use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use platform::net::{Event, Poller, Waker};
use platform::thread::JoinHandle;

use crate::contract::time::after;
use crate::runtime::{lock, spawn_thread};

/// The size of the read buffer, in bytes.
const ROOM: usize = 1 << 16;
/// The time allowed for clients to close their connections once all data has been sent. This takes a round trip, and a
/// hung client must not delay the exit any longer.
pub(crate) const LINGER: Duration = Duration::from_secs(1);

/// The progress of a graceful shutdown.
pub(crate) enum Drain {
    /// A connection still has buffered data.
    Sending,
    /// All data has been sent, but a connection is still open.
    Sent,
    /// All connections are closed.
    Closed,
}

/// The callbacks of the event loop for socket readiness and timers.
pub(crate) trait Handler: Send + 'static {
    /// Called when the socket with the event's token is readable or writable.
    fn on_ready(&mut self, cx: &mut LoopContext<'_>, event: &Event);

    /// Runs the work that is due after each round of events, and returns the deadline for the next tick.
    fn on_tick(&mut self, cx: &mut LoopContext<'_>) -> Option<Instant>;

    /// Notifies connected clients of the shutdown. Called after each round of events until the thread exits.
    fn drain(&mut self, _context: &mut LoopContext<'_>) -> Drain {
        Drain::Closed
    }

    /// Closes all connections before the thread exits.
    fn close(&mut self);
}

/// The resources that the event loop lends to its handler.
pub(crate) struct LoopContext<'a> {
    pub(crate) poller: &'a Poller,
    /// The read buffer.
    pub(crate) room: &'a mut [u8],
    /// The time at which this round started.
    pub(crate) now: Instant,
    /// The waker that other threads use to wake the event loop.
    pub(crate) waker: &'a LoopWaker,
}

/// A handle to the event loop thread. Dropping the handle stops the thread.
#[derive(Debug)]
pub(crate) struct Reactor {
    waker: LoopWaker,
    thread: Option<JoinHandle<()>>,
}

/// Wakes the event loop from another thread.
#[derive(Clone, Debug)]
pub(crate) struct LoopWaker {
    waker: Arc<Waker>,
    /// The deadline for the thread to exit, set when shutdown starts.
    end: Arc<OnceLock<Instant>>,
    /// The time at which the event loop last returned from polling, or `None` while it is polling.
    busy_since: Arc<Mutex<Option<Instant>>>,
}

impl LoopWaker {
    /// Wakes the event loop, which then runs the handler's tick.
    pub(crate) fn wake(&self) {
        self.waker.wake();
    }
}

/// An event loop that has not been started yet.
pub(crate) struct PreparedLoop {
    poller: Poller,
    waker: LoopWaker,
}

impl PreparedLoop {
    pub(crate) fn new() -> io::Result<Self> {
        let (poller, waker) = Poller::new()?;
        let waker =
            LoopWaker { waker: Arc::new(waker), end: Arc::default(), busy_since: Arc::default() };
        Ok(Self { poller, waker })
    }

    pub(crate) fn waker(&self) -> LoopWaker {
        self.waker.clone()
    }

    pub(crate) fn poller(&self) -> &Poller {
        &self.poller
    }

    pub(crate) fn start(self, name: &str, handler: Box<dyn Handler>) -> io::Result<Reactor> {
        let Self { poller, waker } = self;
        let own = waker.clone();
        let thread = spawn_thread(name, Box::new(move || run(poller, handler, &own)))?;
        Ok(Reactor { waker, thread: Some(thread) })
    }
}

fn run(mut poller: Poller, mut handler: Box<dyn Handler>, waker: &LoopWaker) {
    let mut events = Vec::new();
    let mut room = vec![0; platform::limit("read buffer", ROOM, 64..=8 << 10)];
    let mut linger_until = None;
    let is_over = |end: &Instant| *end <= platform::now();
    while !waker.end.get().into_iter().chain(&linger_until).any(is_over) {
        let now = platform::now();
        *lock(&waker.busy_since) = Some(now);
        let mut cx = LoopContext { poller: &poller, room: &mut room, now, waker };
        for event in &events {
            handler.on_ready(&mut cx, event);
        }
        let next = handler.on_tick(&mut cx);
        let end = waker.end.get().copied();
        linger_until = match end.map(|_| handler.drain(&mut cx)) {
            None | Some(Drain::Sending) => None,
            Some(Drain::Sent) => linger_until.or_else(|| Some(platform::now() + LINGER)),
            Some(Drain::Closed) => break,
        };
        let left = next
            .into_iter()
            .chain(end)
            .chain(linger_until)
            .min()
            .map(|next| next.saturating_duration_since(platform::now()));
        *lock(&waker.busy_since) = None;
        match poller.poll(&mut events, left) {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            // The thread cannot serve any connection without events. Remote input cannot cause this error.
            Err(error) => panic!("cannot poll the sockets: {error}"),
        }
    }
    handler.close();
}

impl Reactor {
    /// Returns a check for whether the thread has not polled for `span`, because it is stuck or has exited.
    #[cfg(feature = "process")]
    pub(crate) fn stall_check(&self, span: Duration) -> impl Fn() -> bool + use<> {
        let busy_since = Arc::clone(&self.waker.busy_since);
        move || lock(&busy_since).is_some_and(|since| platform::since(since) >= span)
    }

    /// Stops the event loop, allowing at most `drain` for notifying clients. Joins the thread unless called from that
    /// thread, and returns its panic, if any.
    pub(crate) fn stop(&mut self, drain: Duration) -> std::thread::Result<()> {
        self.waker.end.get_or_init(|| after(platform::now(), drain));
        self.waker.wake();
        let thread = self.thread.take().filter(|thread| !thread.is_current());
        thread.map_or(Ok(()), JoinHandle::join)
    }
}

impl Drop for Reactor {
    fn drop(&mut self) {
        // Panicking in `drop` could abort the process.
        let _ = self.stop(Duration::ZERO);
    }
}
