//! The clock, threads, files, sockets and standard streams of a process, which a simulator can replace.
//!
//! Each function calls the standard library, unless the current thread belongs to a simulated process. It then calls
//! that process's [`Kernel`](kernel::Kernel). A simulation therefore runs the same build as a real server, including
//! its threads and its blocking calls. Outside a simulation, the cost is one atomic load per call.
//!
//! This crate is internal to the workspace. Applications do not need it.

pub mod fs;
pub mod kernel;
#[cfg(feature = "metrics")]
pub mod metrics;
#[cfg(feature = "net")]
pub mod net;
pub mod process;
pub mod sync;
pub mod thread;

use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant, SystemTime};

/// Returns `true` if the current thread belongs to a simulated process.
#[inline]
pub fn is_simulated() -> bool {
    kernel::with(|_| ()).is_some()
}

/// Reads the monotonic clock, like [`Instant::now`].
#[inline]
pub fn now() -> Instant {
    kernel::with(|kernel| kernel.now()).unwrap_or_else(Instant::now)
}

/// Returns the time since `earlier`, like [`Instant::elapsed`].
#[inline]
pub fn since(earlier: Instant) -> Duration {
    now().saturating_duration_since(earlier)
}

/// Reads the wall clock, like [`SystemTime::now`].
#[inline]
pub fn wall_clock() -> SystemTime {
    kernel::with(|kernel| kernel.wall_clock()).unwrap_or_else(SystemTime::now)
}

/// Returns the time since the Unix epoch, or zero if the wall clock shows an earlier time.
#[inline]
pub fn unix_time() -> Duration {
    wall_clock().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Returns a random number for an id or a seed. It is not suitable for cryptography.
pub fn random() -> u64 {
    // The standard library seeds `RandomState` from the operating system's generator.
    kernel::with(|kernel| kernel.random()).unwrap_or_else(|| RandomState::new().hash_one(0))
}

/// Returns `true` if the current simulation has planted the bug `name`.
pub fn is_planted(name: &str) -> bool {
    kernel::with(|kernel| kernel.is_planted(name)).unwrap_or(false)
}

/// Returns `value`, which is a limit on a size or a count. A simulation draws the limit from `small` instead, once per
/// run and `name`, so that short runs reach it.
#[inline]
pub fn limit(name: &'static str, value: usize, small: RangeInclusive<usize>) -> usize {
    kernel::with(|kernel| kernel.limit(name, small)).unwrap_or(value)
}
