//! Simulated drills in which running nodes learn of new machines.

use super::Drill;

pub(super) fn drills() -> Vec<Drill> {
    Vec::new()
}

#[cfg(feature = "mutants")]
pub(super) fn planted() -> Vec<super::Planted> {
    Vec::new()
}
