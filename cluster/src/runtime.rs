//! The runtimes for real time, with their clients and storage. This module builds on the contract alone.

pub mod call;
pub(crate) mod disk;
#[cfg(feature = "journal")]
pub mod encoding;
pub mod many;
#[cfg(feature = "net")]
pub mod net;
pub(crate) mod oneshot;
mod spinner;
pub(crate) mod store;
pub mod threads;

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

/// Starts a named thread. The task is boxed so that the spawning code is compiled once, not once per node type.
pub(crate) fn spawn_thread(
    name: &str,
    task: Box<dyn FnOnce() + Send>,
) -> io::Result<JoinHandle<()>> {
    thread::Builder::new().name(name.to_owned()).spawn(task)
}

/// Locks `mutex` even if it is poisoned, so that a panic on one thread does not spread to the others.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a randomly seeded generator for values that need not be reproducible, such as ids and backoff jitter.
#[cfg(feature = "net")]
pub(crate) fn jitter() -> crate::Rng {
    use std::hash::{BuildHasher, RandomState};
    crate::Rng::from_seed(RandomState::new().hash_one(0))
}
