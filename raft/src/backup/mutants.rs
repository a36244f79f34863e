//! Planted bugs, which the drills of the failure suite must catch.

/// A planted bug in backups or restores.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[non_exhaustive]
#[cfg_attr(not(feature = "mutants"), allow(unreachable_pub))]
pub enum Bug {
    /// A leader exports its state without confirming that it is still the leader.
    SkipsReadBarrier,
    /// A resent read returns the next chunk instead of the lost chunk.
    ResentReadAdvances,
    /// A restore does not adjust the state, so a lock service repeats its fencing tokens.
    SkipsAdjustment,
    /// All restores assign the same disk ids, and therefore the same session ids.
    ReusesDiskIds,
    /// Restored nodes without the data can elect a leader among themselves.
    EmptyNodesElect,
}

cluster::planted!(pub(super) Bug);
