//! The runtimes for real time, with their clients and storage. This module builds on the contract alone.

pub mod call;
pub(crate) mod disk;
#[cfg(feature = "journal")]
pub mod embed;
#[cfg(feature = "journal")]
pub mod encoding;
pub mod many;
#[cfg(feature = "net")]
pub mod net;
pub(crate) mod oneshot;
pub(crate) mod store;
pub mod threads;

pub(crate) use platform::sync::lock;
pub(crate) use platform::thread::spawn as spawn_thread;

/// Returns a randomly seeded generator for values that need not be reproducible, such as ids and backoff jitter.
#[cfg(feature = "net")]
pub(crate) fn jitter() -> crate::Rng {
    crate::Rng::from_seed(platform::random())
}
