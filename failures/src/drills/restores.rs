//! Drills that back up and restore `raft` and `dlock`.

use super::Drill;

pub(super) fn drills() -> Vec<Drill> {
    Vec::new()
}

#[cfg(feature = "mutants")]
pub(super) fn planted() -> Vec<super::Planted> {
    Vec::new()
}
