//! The rare states that one run has reached.

use serde::Serialize;

/// A bit set of the reached states, by catalogue index.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Marks(u64);

impl Marks {
    /// Marks the state at index `place` as reached.
    pub fn set(&mut self, place: usize) {
        self.0 |= 1 << place;
    }

    /// Marks the state at index `place` as reached if `reached` is `true`.
    pub fn set_if(&mut self, place: usize, reached: bool) {
        self.0 |= u64::from(reached) << place;
    }

    /// Returns the union of the two sets.
    pub fn and(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns `true` if the state at index `place` was reached.
    pub fn has(self, place: usize) -> bool {
        self.0 >> place & 1 == 1
    }
}
