//! The system's wall clock.

use std::time::{Duration, Instant};

use crate::WallTime;
use crate::contract::time::nanos;

/// Tracks the system's wall clock, which can be set at any time and keeps running while the machine is suspended.
#[derive(Clone, Copy, Debug)]
pub(super) struct SystemClock {
    begun: Instant,
    wall: WallTime,
}

impl SystemClock {
    pub(super) fn new() -> Self {
        Self { begun: platform::now(), wall: system_wall() }
    }

    /// Returns the wall-clock time at which this value was created.
    pub(super) fn begun(&self) -> WallTime {
        self.wall
    }

    /// Returns `wall`, adjusted by the total of all jumps of the system clock since this value was created.
    pub(super) fn correct(&self, wall: WallTime) -> WallTime {
        self.corrected(wall, platform::since(self.begun), system_wall())
    }

    fn corrected(&self, wall: WallTime, passed: Duration, shown: WallTime) -> WallTime {
        let expected = i128::from(self.wall.as_nanos()) + i128::from(nanos(passed));
        let corrected = i128::from(wall.as_nanos()) + i128::from(shown.as_nanos()) - expected;
        WallTime::from_nanos(u64::try_from(corrected.max(0)).unwrap_or(u64::MAX))
    }
}

fn system_wall() -> WallTime {
    let since = platform::unix_time();
    WallTime::from_nanos(nanos(since))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_time_follows_jumps_of_the_system_clock() {
        let at = |seconds: u64| WallTime::from_nanos(1_000_000_000 * seconds);
        let clock = SystemClock { begun: Instant::now(), wall: at(100) };
        let passed = Duration::from_secs(5);
        // The node's clock is one second ahead of the system clock, and keeps that offset.
        assert_eq!(clock.corrected(at(106), passed, at(105)), at(106));
        assert_eq!(clock.corrected(at(106), passed, at(3_705)), at(3_706), "the machine slept");
        assert_eq!(clock.corrected(at(106), passed, at(45)), at(46), "the clock was set back");
        assert_eq!(clock.corrected(at(1), passed, at(0)), at(0));
    }
}
