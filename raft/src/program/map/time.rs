//! Advancing and rewinding the map's clock.

use bytes::Bytes;

use super::item::{Held, Item};
use super::{Map, Millis};

impl Map {
    /// Advances the clock to `now`, unless the clock is already later.
    ///
    /// A forward jump at least as large as the last rewind may mean that the clocks that caused the rewind were wrong
    /// and have been corrected. The rewind is then undone. If that much time has really passed, keys expire late, which
    /// is the safer error.
    pub(super) fn advance(&mut self, now: Millis) {
        if self.rewound > 0 && now.saturating_sub(self.now) >= self.rewound {
            let to = self.now + std::mem::take(&mut self.rewound);
            self.set_clock(to);
        }
        self.now = self.now.max(now);
    }

    /// Sets the clock back to `to` if it still equals `from`. Several nodes may request the same rewind concurrently.
    pub(super) fn rewind(&mut self, from: Millis, to: Millis) {
        if self.now == from && to < from {
            self.set_clock(to);
            self.rewound = from - to;
        }
    }

    /// Corrects the clock without treating the change as elapsed time.
    ///
    /// The map does not record whether an expiry was given as a duration or as a timestamp. Keys that expire within the
    /// size of the correction keep their remaining time to live, and all other keys keep their timestamp.
    fn set_clock(&mut self, to: Millis) {
        let from = std::mem::replace(&mut self.now, to);
        let horizon = from.saturating_add(from.abs_diff(to));
        let later = self.deadlines.split_off(&(horizon, Bytes::new()));
        for (until, key) in std::mem::replace(&mut self.deadlines, later) {
            self.touched.touch(&key);
            if let Some(held) = self.held.remove(&key).filter(|_| until > from) {
                let until = to.saturating_add(until - from);
                self.held.insert(Item::new(&key, Held { until: Some(until), ..held }));
                self.deadlines.insert((until, key));
            }
        }
    }
}
