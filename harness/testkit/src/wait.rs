//! Polls a condition with a deadline.

use std::time::{Duration, Instant};

/// A timeout that should never expire in a test.
pub const LONG: Duration = Duration::from_secs(60);
/// The polling interval.
const MOMENT: Duration = Duration::from_millis(5);

/// Polls `look` until it returns a value. Panics with the given message after `LONG`.
#[track_caller]
pub fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + LONG;
    loop {
        if let Some(seen) = look() {
            return seen;
        }
        assert!(Instant::now() < deadline, "{what}");
        std::thread::sleep(MOMENT);
    }
}
