//! How the map's clock moves.

use bytes::Bytes;

use super::pair::Pair;
use super::{Map, Millis};

impl Map {
    /// Advances the clock to `now`, unless it is later already.
    ///
    /// A step as long as the last rewind may mean that the clocks which asked for the rewind were wrong, and have been
    /// corrected. The rewind is then undone. If that much time has really passed, keys expire late, which is safer.
    pub(super) fn advance(&mut self, now: Millis) {
        if self.rewound > 0 && now.saturating_sub(self.now) >= self.rewound {
            let to = self.now + std::mem::take(&mut self.rewound);
            self.set_clock(to);
        }
        self.now = self.now.max(now);
    }

    /// Sets the clock back to `to` if it still shows `from`. Several nodes may ask for this at the same time.
    pub(super) fn rewind(&mut self, from: Millis, to: Millis) {
        if self.now == from && to < from {
            self.set_clock(to);
            self.rewound = from - to;
        }
    }

    /// Corrects the clock without letting time pass.
    ///
    /// The map does not record whether an expiry was given as a span or as a date. So keys that expire within the size
    /// of the correction keep their remaining lifetime, and all other keys keep their date.
    fn set_clock(&mut self, to: Millis) {
        let from = std::mem::replace(&mut self.now, to);
        let horizon = from.saturating_add(from.abs_diff(to));
        let later = self.deadlines.split_off(&(horizon, Bytes::new()));
        for (until, key) in std::mem::replace(&mut self.deadlines, later) {
            self.touched.touch(&key);
            if let Some(held) = self.held.remove(&key).filter(|_| until > from) {
                let until = to.saturating_add(until - from);
                self.held.insert(Pair::lasting(&key, &held.value, Some(until)));
                self.deadlines.insert((until, key));
            }
        }
    }
}
