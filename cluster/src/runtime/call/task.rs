//! Futures that are polled by the threads that wake them.

use std::cell::Cell;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use async_task::{Runnable, ScheduleInfo, WithInfo};

thread_local! {
    /// The task that was woken while this thread was polling it.
    static AGAIN: Cell<Option<Runnable>> = const { Cell::new(None) };
}

/// A self-driving future, with a function that converts the output. Dropping the task drops the future.
pub(super) struct Task<T, R> {
    task: async_task::Task<T>,
    taken: fn(T) -> R,
}

impl<T: Send + 'static, R> Task<T, R> {
    pub(super) fn start(
        future: impl Future<Output = T> + Send + 'static,
        taken: fn(T) -> R,
    ) -> Self {
        Self { task: start(future), taken }
    }
}

impl<T, R> Future for Task<T, R> {
    type Output = R;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<R> {
        let polled = Pin::new(&mut self.task).poll(context);
        polled.map(self.taken)
    }
}

/// Runs `future` in the background. Like [`Call::run`](super::Call::run), but the future cannot be cancelled.
pub fn spawn(future: impl Future<Output = ()> + Send + 'static) {
    start(future).detach();
}

fn start<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> async_task::Task<T> {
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
