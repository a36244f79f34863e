//! Futures that are polled by the threads that wake them.

use std::cell::Cell;
use std::future::Future;

use async_task::{Runnable, ScheduleInfo, Task, WithInfo};

thread_local! {
    /// The task that was woken while this thread was polling it.
    static AGAIN: Cell<Option<Runnable>> = const { Cell::new(None) };
}

/// Runs `future` in the background. Like [`Call::run`](super::Call::run), but the future cannot be cancelled.
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    start(future).detach();
}

/// Starts polling `future`. Dropping the task drops the future.
pub(crate) fn start<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> Task<T> {
    let (runnable, task) = async_task::spawn(future, WithInfo(poll_here));
    runnable.schedule();
    task
}

fn poll_here(runnable: Runnable, info: ScheduleInfo) {
    if info.woken_while_running {
        // The enclosing call of `run` returns to the loop below, which polls the task again.
        return AGAIN.set(Some(runnable));
    }
    let mut next = Some(runnable);
    while let Some(runnable) = next {
        runnable.run();
        next = AGAIN.take();
    }
}
