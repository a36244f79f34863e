//! Threads.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, thread};

use crate::kernel;

/// Permission to wait for a thread. Dropping the handle detaches the thread.
#[derive(Debug)]
pub struct JoinHandle<T = ()> {
    thread: thread::JoinHandle<T>,
    /// Set in the last turn of a simulated thread.
    is_finished: Option<Arc<AtomicBool>>,
}

/// Starts a named thread. The task is boxed so that this function is compiled once per type of result.
///
/// # Errors
/// Fails if the operating system cannot create the thread.
pub fn spawn<T: Send + 'static>(
    name: &str,
    task: Box<dyn FnOnce() -> T + Send>,
) -> io::Result<JoinHandle<T>> {
    let builder = thread::Builder::new().name(name.to_owned());
    let Some(kernel) = kernel::with(Arc::clone) else {
        return builder.spawn(task).map(JoinHandle::from);
    };
    let (turn, is_finished) = (kernel.new_thread(), Arc::new(AtomicBool::new(false)));
    let flag = Arc::clone(&is_finished);
    let simulated: Box<dyn FnOnce() -> T + Send> = Box::new(move || {
        kernel::enter(kernel);
        let result = catch_unwind(AssertUnwindSafe(|| {
            turn.begin();
            task()
        }));
        flag.store(true, Ordering::Relaxed);
        drop(turn);
        result.unwrap_or_else(|panic| resume_unwind(panic))
    });
    Ok(JoinHandle { thread: builder.spawn(simulated)?, is_finished: Some(is_finished) })
}

impl<T> JoinHandle<T> {
    /// Returns `true` if the thread has finished its task.
    pub fn is_finished(&self) -> bool {
        match &self.is_finished {
            Some(flag) => flag.load(Ordering::Relaxed),
            None => self.thread.is_finished(),
        }
    }

    /// Returns `true` if this is the handle of the current thread, which must not join itself.
    pub fn is_current(&self) -> bool {
        self.thread.thread().id() == thread::current().id()
    }

    /// Waits for the thread to finish.
    ///
    /// # Errors
    /// Returns the thread's panic, if any.
    pub fn join(self) -> thread::Result<T> {
        if let Some(flag) = self.is_finished {
            let is_finished = Box::new(move || flag.load(Ordering::Relaxed));
            kernel::with(|kernel| kernel.wait(is_finished, Duration::MAX));
        }
        self.thread.join()
    }

    /// Returns the standard library's handle. A simulated thread must not be joined through it.
    pub fn into_std(self) -> thread::JoinHandle<T> {
        self.thread
    }
}

impl<T> From<thread::JoinHandle<T>> for JoinHandle<T> {
    fn from(thread: thread::JoinHandle<T>) -> Self {
        Self { thread, is_finished: None }
    }
}

/// Blocks the current thread for `span`.
pub fn sleep(span: Duration) {
    kernel::with(|kernel| kernel.wait(Box::new(|| false), span))
        .unwrap_or_else(|| thread::sleep(span));
}

/// Like [`std::thread::park_timeout`]. The thread that unparks this thread must first set `is_woken`.
pub fn park(is_woken: &Arc<AtomicBool>, timeout: Duration) {
    let simulated = kernel::with(|kernel| {
        let is_woken = Arc::clone(is_woken);
        kernel.wait(Box::new(move || is_woken.load(Ordering::Relaxed)), timeout);
    });
    simulated.unwrap_or_else(|| thread::park_timeout(timeout));
}

/// Lets another thread use the processor. A simulated thread keeps its turn, so spin only a bounded number of times.
pub fn yield_now() {
    if !crate::is_simulated() {
        thread::yield_now();
    }
}
