//! Runs a blocking shutdown on its own thread.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use super::queue;
use super::workers::Panic;
use crate::runtime::spawn_thread;

/// A future that completes when a shutdown has finished.
///
/// The shutdown runs on its own thread, and continues if the future is dropped. If the shutdown panics, the future
/// resumes the panic.
#[derive(Debug)]
#[must_use = "the process may exit before the shutdown has finished"]
pub struct Shutdown(queue::Receiver<Panic>);

impl Shutdown {
    /// Calls `shut_down` on a new thread. Types that wrap a runtime use this to make their own shutdown awaitable.
    ///
    /// # Panics
    /// Panics if a thread cannot be spawned.
    pub fn spawn(shut_down: impl FnOnce() + Send + 'static) -> Self {
        let (sender, receiver) = queue::bounded(1);
        let task = move || {
            if let Err(panic) = catch_unwind(AssertUnwindSafe(shut_down)) {
                sender.send(panic);
            }
        };
        spawn_thread("shutdown", Box::new(task)).expect("cannot spawn the shutdown thread");
        Self(receiver)
    }
}

impl Future for Shutdown {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        match ready!(self.0.poll_item(cx)) {
            Some(panic) => resume_unwind(panic),
            None => Poll::Ready(()),
        }
    }
}
