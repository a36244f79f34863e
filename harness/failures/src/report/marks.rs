//! The symbols of the verdicts, which mean the same in the terminal and in the report.

pub(super) const HOLDS: &str = "✓";
pub(super) const BROKEN: &str = "✗";
/// The guarantee is not claimed, and a run violated it.
pub(super) const COUNTEREXAMPLE: &str = "○";
/// The guarantee is not claimed, and no run violated it.
pub(super) const NOT_CLAIMED: &str = "·";
/// A run violated the guarantee under a fault that the claim excludes.
pub(super) const BEYOND: &str = "△";
/// No run reached a verdict.
pub(super) const UNDECIDED: &str = "?";
pub(super) const NOT_APPLICABLE: &str = "–";
