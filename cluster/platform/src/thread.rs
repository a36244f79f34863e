//! Threads.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::LocalKey;
use std::time::Duration;
use std::{fmt, io, thread};

use crate::kernel;

/// Permission to wait for a thread. Dropping the handle detaches the thread.
pub struct JoinHandle<T = ()>(Joinable<T>);

enum Joinable<T> {
    Real(thread::JoinHandle<T>),
    Simulated {
        id: usize,
        is_finished: Arc<AtomicBool>,
        /// A closure keeps the handle `Send` and `Sync` for every `T`, like that of the standard library.
        take_result: Box<dyn FnOnce() -> thread::Result<T> + Send + Sync>,
    },
}

/// Sets a flag when a simulated thread finishes, or is dropped before its first turn.
struct Finish(Arc<AtomicBool>);

impl Drop for Finish {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Starts a named thread. The task is boxed so that this function is compiled once per type of result.
///
/// # Errors
/// Fails if the operating system cannot create the thread. The message names the limits to raise.
pub fn spawn<T: Send + 'static>(
    name: &str,
    task: Box<dyn FnOnce() -> T + Send>,
) -> io::Result<JoinHandle<T>> {
    spawn_with(thread::Builder::new(), name, task)
}

/// Like [`spawn`], with a stack of `bytes` outside a simulation.
///
/// # Errors
/// The same as for `spawn`.
pub fn spawn_with_stack<T: Send + 'static>(
    name: &str,
    bytes: usize,
    task: Box<dyn FnOnce() -> T + Send>,
) -> io::Result<JoinHandle<T>> {
    spawn_with(thread::Builder::new().stack_size(bytes), name, task)
}

fn spawn_with<T: Send + 'static>(
    builder: thread::Builder,
    name: &str,
    task: Box<dyn FnOnce() -> T + Send>,
) -> io::Result<JoinHandle<T>> {
    let Some(kernel) = kernel::with(Arc::clone) else {
        let thread = builder.name(name.to_owned()).spawn(task);
        return thread.map(JoinHandle::from).map_err(advise);
    };
    let (result, is_finished) = (Arc::new(Mutex::new(None)), Arc::<AtomicBool>::default());
    let (slot, finish) = (Arc::clone(&result), Finish(Arc::clone(&is_finished)));
    let id = kernel
        .spawn(
            name,
            Box::new(move || {
                let _finish = finish;
                let outcome = catch_unwind(AssertUnwindSafe(task));
                *slot.lock().unwrap_or_else(PoisonError::into_inner) = Some(outcome);
            }),
        )
        .map_err(advise)?;
    let take_result = Box::new(move || {
        let outcome = result.lock().unwrap_or_else(PoisonError::into_inner).take();
        outcome.unwrap_or_else(|| Err(Box::new("the process ended before the thread started")))
    });
    Ok(JoinHandle(Joinable::Simulated { id, is_finished, take_result }))
}

fn advise(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{error}; raise the limit on threads or on memory"))
}

impl<T> JoinHandle<T> {
    /// Returns `true` if the thread has finished its task.
    pub fn is_finished(&self) -> bool {
        match &self.0 {
            Joinable::Real(thread) => thread.is_finished(),
            Joinable::Simulated { is_finished, .. } => is_finished.load(Ordering::Relaxed),
        }
    }

    /// Returns `true` if this is the handle of the current thread, which must not join itself.
    pub fn is_current(&self) -> bool {
        match &self.0 {
            Joinable::Real(thread) => thread.thread().id() == thread::current().id(),
            Joinable::Simulated { id, .. } => kernel::with(|it| it.thread_id()) == Some(*id),
        }
    }

    /// Waits for the thread to finish.
    ///
    /// # Errors
    /// Returns the thread's panic, if any.
    pub fn join(self) -> thread::Result<T> {
        match self.0 {
            Joinable::Real(thread) => thread.join(),
            Joinable::Simulated { is_finished, take_result, .. } => {
                let is_finished = Box::new(move || is_finished.load(Ordering::Relaxed));
                kernel::with(|kernel| kernel.wait(is_finished, Duration::MAX));
                take_result()
            }
        }
    }
}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinHandle").finish_non_exhaustive()
    }
}

impl<T> From<thread::JoinHandle<T>> for JoinHandle<T> {
    fn from(thread: thread::JoinHandle<T>) -> Self {
        Self(Joinable::Real(thread))
    }
}

/// Declares one [`Local`], as `static NAME: Type = value;`.
#[macro_export]
macro_rules! local {
    ($(#[$attribute:meta])* static $name:ident: $type:ty = $value:expr;) => {
        $(#[$attribute])*
        static $name: $crate::thread::Local<$type> = {
            ::std::thread_local!(static REAL: $type = $value);
            $crate::thread::Local::new(&REAL, || $value)
        };
    };
}

/// A thread-local variable for which each simulated thread has its own value. Declare it with [`local!`](crate::local).
///
/// The simulated threads of a run share the variables of [`std::thread_local`]. Those suit only caches, and values that
/// are not kept across a blocking call.
#[derive(Debug)]
pub struct Local<T: 'static> {
    real: &'static LocalKey<T>,
    initialize: fn() -> T,
}

impl<T> Local<T> {
    #[doc(hidden)]
    pub const fn new(real: &'static LocalKey<T>, initialize: fn() -> T) -> Self {
        Self { real, initialize }
    }

    /// Calls `access` with the value of the current thread.
    #[inline]
    pub fn with<R>(&'static self, access: impl FnOnce(&T) -> R) -> R {
        let Some(thread) = kernel::Thread::current() else { return self.real.with(access) };
        let key = std::ptr::from_ref(self).addr();
        let known = thread.locals.borrow().get(&key).cloned();
        let value = known.unwrap_or_else(|| {
            let value = Rc::new((self.initialize)());
            thread.locals.borrow_mut().insert(key, Rc::clone(&value) as _);
            value
        });
        access(value.downcast_ref().expect("an address belongs to one variable"))
    }
}

/// Returns `true` if the current thread is unwinding, like [`std::thread::panicking`].
pub fn is_panicking() -> bool {
    kernel::with(|kernel| kernel.is_panicking()).unwrap_or_else(thread::panicking)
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
