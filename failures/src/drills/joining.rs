//! Drills in which servers join a cluster and change their addresses.

use super::Drill;

pub(super) fn drills() -> Vec<Drill> {
    Vec::new()
}

#[cfg(feature = "mutants")]
pub(super) fn planted() -> Vec<super::Planted> {
    Vec::new()
}
