//! A result that can be awaited or blocked on.

use std::cell::RefCell;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::Thread;
use std::time::{Duration, Instant};

use crate::spinner::Spinner;
use crate::task;

/// A call in progress. Block on the result with [`wait`](Call::wait), or `.await` the call in any async runtime.
///
/// The request is sent when the call is created, and the call makes progress without being polled.
///
/// Dropping a call cancels further retries. The request may or may not take effect, unless the method that created the
/// call documents a stronger guarantee.
#[must_use = "dropping a call cancels it"]
pub struct Call<R> {
    stage: Stage<R>,
}

enum Stage<R> {
    Ready(R),
    Running(Arc<dyn Running<R>>),
    Task(Pin<Box<dyn Future<Output = R> + Send + Sync>>),
    Over,
}

/// The interface through which a `Call` polls or cancels the underlying work.
pub trait Running<R>: Send + Sync {
    /// Returns the result, or registers `waker` to be woken later. Not called again after returning a result.
    fn poll(self: Arc<Self>, waker: &Waker) -> Poll<R>;

    /// Called when the caller drops the call. The result may already have been taken.
    fn cancel(&self);
}

impl<R> Call<R> {
    #[doc(hidden)]
    pub fn running(running: Arc<dyn Running<R>>) -> Self {
        Self { stage: Stage::Running(running) }
    }

    /// Creates a call that has already completed with `result`.
    pub fn ready(result: R) -> Self {
        Self { stage: Stage::Ready(result) }
    }

    /// Runs `future` as a call. Dropping the call drops the future.
    ///
    /// The future is polled first by the current thread and then by each thread that wakes it. Such a thread may be
    /// running a node, so the future must not block or panic.
    pub fn run(future: impl Future<Output = R> + Send + 'static) -> Self
    where
        R: Send + 'static,
    {
        Self::run_then(future, |result| result)
    }

    /// Like `run`, but applies `taken` to the output of `future` when the caller retrieves the result. If the result is
    /// never retrieved, the output is dropped unconverted.
    pub fn run_then<T: Send + 'static>(
        future: impl Future<Output = T> + Send + 'static,
        taken: fn(T) -> R,
    ) -> Self
    where
        R: 'static,
    {
        let task = task::start(future);
        Self { stage: Stage::Task(Box::pin(async move { taken(task.await) })) }
    }

    /// Applies `convert` to the result, on the thread that retrieves it.
    pub fn map_result<T>(self, convert: impl FnOnce(R) -> T + Send + Sync + 'static) -> Call<T>
    where
        R: Send + Sync + 'static,
    {
        Call { stage: Stage::Task(Box::pin(async move { convert(self.await) })) }
    }

    /// Blocks the current thread until the call completes. If its last wait was short, the thread spins briefly
    /// before parking.
    ///
    /// # Panics
    /// Panics if the call has already returned its result.
    pub fn wait(mut self) -> R {
        self.wait_until(None).expect("a wait without a deadline cannot time out")
    }

    /// Blocks for at most `limit`. Returns `None` if the call has not completed by then. In that case the call
    /// continues, and can be waited for again or dropped.
    ///
    /// # Panics
    /// Panics if the call has already returned its result.
    pub fn wait_for(&mut self, limit: Duration) -> Option<R> {
        self.wait_until(platform::now().checked_add(limit))
    }

    fn wait_until(&mut self, end: Option<Instant>) -> Option<R> {
        platform::local! {
            static WAKER: Arc<ThreadWaker> = Arc::new(ThreadWaker::new());
        }
        WAKER.with(|own| {
            let waker = Waker::from(Arc::clone(own));
            loop {
                match self.poll_with(&waker) {
                    Poll::Ready(result) => return Some(result),
                    Poll::Pending if own.sleep(end) => {}
                    Poll::Pending => return None,
                }
            }
        })
    }

    fn poll_with(&mut self, waker: &Waker) -> Poll<R> {
        let (poll, stage) = match std::mem::replace(&mut self.stage, Stage::Over) {
            Stage::Ready(result) => return Poll::Ready(result),
            Stage::Running(running) => (Arc::clone(&running).poll(waker), Stage::Running(running)),
            Stage::Task(mut task) => {
                (task.as_mut().poll(&mut Context::from_waker(waker)), Stage::Task(task))
            }
            Stage::Over => panic!("a call is polled after it was ready"),
        };
        if poll.is_pending() {
            self.stage = stage;
        }
        poll
    }
}

// No field is structurally pinned: the pending work is on the heap.
impl<R> Unpin for Call<R> {}

/// The output is the same as that of [`wait`](Call::wait). Polling a call after completion panics.
impl<R> Future for Call<R> {
    type Output = R;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<R> {
        self.get_mut().poll_with(context.waker())
    }
}

impl<R> Drop for Call<R> {
    fn drop(&mut self) {
        if let Stage::Running(running) = &self.stage {
            running.cancel();
        }
    }
}

impl<R> fmt::Debug for Call<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match &self.stage {
            Stage::Ready(_) => "Call(ready)",
            Stage::Running(_) | Stage::Task(_) => "Call(running)",
            Stage::Over => "Call(over)",
        })
    }
}

/// The number of times a waiting thread checks for a wakeup and yields before parking. Unparking a thread takes several
/// times as long as an in-memory call.
const LOOKS: u32 = 32;

/// A waker for a thread that blocks on calls.
struct ThreadWaker {
    thread: Thread,
    is_woken: Arc<AtomicBool>,
}

impl ThreadWaker {
    /// Creates a waker for the current thread.
    fn new() -> Self {
        Self { thread: std::thread::current(), is_woken: Arc::default() }
    }

    /// Blocks until a wakeup or until `end`. Returns `true` if there has been a wakeup since the previous return.
    fn sleep(&self, end: Option<Instant>) -> bool {
        platform::local! {
            static SPINNER: RefCell<Spinner> = RefCell::new(Spinner::new(LOOKS));
        }
        SPINNER.with(|spinner| {
            let mut spinner = spinner.borrow_mut();
            self.take_wakeup()
                || spinner.spin(|| self.take_wakeup().then_some(())).is_some()
                || spinner.sleep(|| self.park(end))
        })
    }

    fn take_wakeup(&self) -> bool {
        self.is_woken.swap(false, Ordering::Acquire)
    }

    /// Like [`sleep`](Self::sleep), but never spins.
    fn park(&self, end: Option<Instant>) -> bool {
        while !self.take_wakeup() {
            let left =
                end.map_or(Duration::MAX, |end| end.saturating_duration_since(platform::now()));
            if left.is_zero() {
                return false;
            }
            platform::thread::park(&self.is_woken, left);
        }
        true
    }
}

impl Wake for ThreadWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.thread.unpark();
    }
}
