//! Time types for runtimes and nodes. "True time" is the runtime's reference clock, which nodes cannot observe.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

/// A reading of a monotonic clock, in nanoseconds since that clock's origin.
///
/// Unlike `Instant`, a `Timestamp` can be constructed from a number, which makes virtual time possible. The clocks of
/// different nodes are unrelated. Never compare timestamps from different nodes, store a timestamp on disk, or send a
/// timestamp to another node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(u64);

impl Timestamp {
    /// The clock's origin.
    pub const ZERO: Self = Self(0);
    /// The largest timestamp, about 584 years after the origin.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the timestamp `nanos` nanoseconds after the origin.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the timestamp `millis` milliseconds after the origin, saturating at [`Timestamp::MAX`].
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000_000))
    }

    /// Returns the number of nanoseconds since the origin.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Returns the time elapsed from `earlier` to `self`, or zero if `earlier` is later than `self`.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Timestamp {
    type Output = Self;

    /// Saturates at [`Timestamp::MAX`].
    fn add(self, span: Duration) -> Self {
        Self(self.0.saturating_add(nanos(span)))
    }
}

impl AddAssign<Duration> for Timestamp {
    fn add_assign(&mut self, span: Duration) {
        *self = *self + span;
    }
}

impl Sub<Duration> for Timestamp {
    type Output = Self;

    /// Saturates at [`Timestamp::ZERO`].
    fn sub(self, span: Duration) -> Self {
        Self(self.0.saturating_sub(nanos(span)))
    }
}

impl fmt::Debug for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}ms", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// A reading of a wall clock, in nanoseconds since the Unix epoch. Wall clocks can be wrong and can jump.
///
/// Suitable for labels and for last-write-wins versions with weak guarantees. No safety guarantee may depend on wall
/// time.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct WallTime(u64);

impl WallTime {
    /// Returns the time `nanos` nanoseconds after the Unix epoch.
    pub const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    /// Returns the number of nanoseconds since the Unix epoch.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }
}

/// Simultaneous readings of a node's two clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    /// The monotonic clock. It never goes backwards while the node runs, but may drift, and starts at an arbitrary
    /// value at each boot.
    pub monotonic: Timestamp,
    /// The wall clock. It may be skewed, and may jump in either direction at any time.
    pub wall: WallTime,
}

/// A node's clocks as a function of true time (the runtime's reference clock), defined by an offset and a rate.
///
/// A runtime keeps a `Clock` for each node and applies [`ClockFault`](crate::ClockFault)s to it.
#[derive(Clone, Debug)]
pub struct Clock {
    /// The true time at which `monotonic` and `wall` were recorded.
    since: Timestamp,
    monotonic: Timestamp,
    wall: i128,
    drift_ppm: i32,
}

impl Clock {
    /// Creates a clock without drift that reads `monotonic` and `wall` at true time `at`.
    pub fn new(at: Timestamp, monotonic: Timestamp, wall: WallTime) -> Self {
        Self { since: at, monotonic, wall: i128::from(wall.0), drift_ppm: 0 }
    }

    /// Returns the readings at true time `at`. If `at` precedes the last adjustment, returns the readings at that
    /// adjustment.
    #[inline]
    pub fn read(&self, at: Timestamp) -> Now {
        let passed = self.passed(at);
        let wall = self.wall + i128::from(passed);
        Now {
            monotonic: Timestamp(self.monotonic.0.saturating_add(passed)),
            wall: WallTime(u64::try_from(wall.max(0)).unwrap_or(u64::MAX)),
        }
    }

    /// Returns the earliest true time at which the monotonic clock reaches `reading`, at the current rate.
    ///
    /// Returns the time of the last adjustment if the clock had already reached `reading` by then. Returns
    /// [`Timestamp::MAX`] if the clock will never reach it.
    #[inline]
    pub fn true_time(&self, reading: Timestamp) -> Timestamp {
        let ahead = reading.0.saturating_sub(self.monotonic.0);
        let passed = if self.drift_ppm == 0 {
            ahead
        } else {
            let rate = self.rate();
            // Spans of up to a few hours fit into 64 bits, where division is ten times faster.
            ahead.checked_mul(MILLION).map_or_else(
                || {
                    let scaled = u128::from(ahead) * u128::from(MILLION);
                    u64::try_from(scaled.div_ceil(u128::from(rate))).unwrap_or(u64::MAX)
                },
                |scaled| scaled.div_ceil(rate),
            )
        };
        Timestamp(self.since.0.saturating_add(passed))
    }

    /// Makes the clock run fast by `ppm` parts per million from true time `at`. A negative value slows the clock.
    ///
    /// `ppm` is clamped to ±500,000, which is between 0.5 and 1.5 times the true rate.
    pub fn drift(&mut self, at: Timestamp, ppm: i32) {
        self.rebase(at);
        self.drift_ppm = ppm.clamp(-500_000, 500_000);
    }

    /// Shifts the wall clock by `nanos` at true time `at`.
    pub fn jump_wall(&mut self, at: Timestamp, nanos: i64) {
        self.rebase(at);
        self.wall += i128::from(nanos);
    }

    /// Resets the monotonic clock to `monotonic` at true time `at`, as a reboot does.
    pub fn reboot(&mut self, at: Timestamp, monotonic: Timestamp) {
        self.rebase(at);
        self.monotonic = monotonic;
    }

    fn rebase(&mut self, at: Timestamp) {
        let passed = self.passed(at);
        self.monotonic = Timestamp(self.monotonic.0.saturating_add(passed));
        self.wall += i128::from(passed);
        self.since = at;
    }

    /// Returns the nanoseconds that this clock counts between `self.since` and `at`.
    #[inline]
    fn passed(&self, at: Timestamp) -> u64 {
        let passed = at.0.saturating_sub(self.since.0);
        if self.drift_ppm == 0 {
            return passed;
        }
        let rate = self.rate();
        passed.checked_mul(rate).map_or_else(
            || {
                let scaled = u128::from(passed) * u128::from(rate) / u128::from(MILLION);
                u64::try_from(scaled).unwrap_or(u64::MAX)
            },
            |scaled| scaled / MILLION,
        )
    }

    /// Returns the local nanoseconds per million true nanoseconds. This is at least 500,000; see [`Clock::drift`].
    fn rate(&self) -> u64 {
        MILLION.saturating_add_signed(i64::from(self.drift_ppm))
    }
}

const MILLION: u64 = 1_000_000;

/// Converts `span` to nanoseconds, saturating at [`u64::MAX`].
///
/// This avoids the 128-bit arithmetic of [`Duration::as_nanos`], because nodes set timers on every message.
pub(crate) fn nanos(span: Duration) -> u64 {
    span.as_secs().saturating_mul(1_000_000_000).saturating_add(u64::from(span.subsec_nanos()))
}

/// Returns `start + span`, or a year after `start` if the sum overflows.
pub(crate) fn after(start: Instant, span: Duration) -> Instant {
    const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);
    start.checked_add(span).unwrap_or_else(|| start + YEAR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unlimited_timeout_ends_after_a_year() {
        let start = platform::now();
        assert_eq!((after(start, Duration::MAX) - start).as_secs(), 31_536_000);
    }
}
