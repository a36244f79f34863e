//! Timeouts and retries that need no async runtime.

use std::future::{pending, poll_fn};
use std::pin::pin;
use std::sync::OnceLock;
use std::task::Poll;
use std::time::{Duration, Instant};

use calls::TimerThread;
use platform::process::Global;
pub(crate) use platform::random as random_id;
pub(crate) use platform::sync::lock as locked;

use super::error::Error;

/// The time after which the built-in backends abandon a single request.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

static TIMER: Global<OnceLock<TimerThread>> = Global::new(OnceLock::new);

/// Starts the timer thread of this process, unless it runs. Otherwise the first timeout starts it, and panics if that fails.
pub(super) fn start_timer() -> Result<(), Error> {
    if TIMER.with(|it| it.get().is_none()) {
        let timer = TimerThread::try_start().map_err(Error::no_thread)?;
        TIMER.with(|it| drop(it.set(timer)));
    }
    Ok(())
}

/// Returns the instant `span` from now, but at most a century from now.
pub(crate) fn after(span: Duration) -> Instant {
    platform::now() + span.min(Duration::from_secs(100 * 365 * 86_400))
}

/// Returns a random value for [`Backend::channel`](super::Backend::channel).
#[cfg(any(feature = "postgres", feature = "etcd", feature = "kubernetes-unpinned-0_29"))]
pub(super) fn random_channel() -> std::num::NonZeroU8 {
    std::num::NonZeroU8::MIN.saturating_add(random_id() as u8)
}

/// Runs `future` until `deadline`, and returns `None` if it has not completed by then.
///
/// The timer wakes the task that first polled this future, so the future must not move to another task.
pub(crate) async fn timeout_at<T>(deadline: Instant, future: impl Future<Output = T>) -> Option<T> {
    let (mut future, mut alarm) = (pin!(future), None);
    poll_fn(|context| match future.as_mut().poll(context) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending if platform::now() >= deadline => Poll::Ready(None),
        Poll::Pending => {
            alarm.get_or_insert_with(|| {
                TIMER.with(|it| {
                    it.get_or_init(TimerThread::start).wake_at(deadline, context.waker().clone())
                })
            });
            Poll::Pending
        }
    })
    .await
}

/// Waits for `span` without blocking the thread.
pub async fn sleep(span: Duration) {
    timeout_at(after(span), pending::<()>()).await;
}

/// Repeats `attempt` after transient errors, with randomized exponential backoff. Returns the last error at `deadline`.
pub(crate) async fn retry<T, F: Future<Output = Result<T, Error>>>(
    deadline: Instant,
    attempt: impl FnMut() -> F,
) -> Result<T, Error> {
    let mut last = None;
    // Pinning here keeps a second copy of the attempts out of this future.
    let result = timeout_at(deadline, pin!(until_final(attempt, &mut last))).await;
    result.unwrap_or_else(|| Err(last.unwrap_or_else(Error::timeout)))
}

async fn until_final<T, F: Future<Output = Result<T, Error>>>(
    mut attempt: impl FnMut() -> F,
    last: &mut Option<Error>,
) -> Result<T, Error> {
    let mut backoff_ms = 10;
    loop {
        match attempt().await {
            Err(error) if error.is_transient() => *last = Some(error),
            result => return result,
        }
        sleep(Duration::from_millis(backoff_ms + random_id() % backoff_ms)).await;
        backoff_ms = (2 * backoff_ms).min(250);
    }
}
