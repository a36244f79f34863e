//! Bugs that can be planted in a simulated disk and its host, to verify that the checkers detect them.
//!
//! Bugs can be planted only with the feature `mutants`. Otherwise [`Planted`] is zero-sized, every check returns
//! `false`, and the compiler removes the buggy code.

/// A realistic bug in the runtime, usually in the disk or the store.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
pub enum Mutant {
    /// The disk reports a sync as complete when the sync starts, so a crash loses acknowledged writes.
    SyncsTooSoon,
    /// Gated effects are released without waiting for the sync.
    GatesOpen,
    /// A crash loses the last durable record.
    LosesLastDurable,
    /// A crash loses the first unsynced record but keeps later records.
    KeepsLaterWrites,
    /// A torn record is not truncated at boot, so later writes turn it into corruption in the middle of the log.
    KeepsTornTails,
    /// The store has no checksums or sequence numbers, and silently skips damaged records at boot.
    SkipsDamage,
}

impl Mutant {
    /// All variants.
    #[cfg(feature = "mutants")]
    pub const ALL: [Self; 6] = [
        Self::SyncsTooSoon,
        Self::GatesOpen,
        Self::LosesLastDurable,
        Self::KeepsLaterWrites,
        Self::KeepsTornTails,
        Self::SkipsDamage,
    ];
}

crate::planted!(pub Mutant);
