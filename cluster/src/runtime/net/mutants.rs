//! Planted bugs in the server, used to verify that the failure suite detects them.

/// A known bug in the checks that a server applies to its peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
#[non_exhaustive]
pub enum Bug {
    /// Nodes with different settings accept each other.
    IgnoresSettings,
    /// A node compares only the boot counts of its peers, and keeps them in memory.
    ForgetsDisks,
    /// A node on an empty disk is not notified that the disk replaces an earlier disk.
    HidesReplacedDisk,
    /// A node acknowledges a change of the roster without storing it.
    KeepsRosterInMemory,
    /// A node refuses a peer that was added while the node was down.
    RefusesAddedPeers,
}

#[cfg(feature = "mutants")]
impl Bug {
    /// Every bug in this enum.
    pub const ALL: &[Self] = &[
        Self::IgnoresSettings,
        Self::ForgetsDisks,
        Self::HidesReplacedDisk,
        Self::KeepsRosterInMemory,
        Self::RefusesAddedPeers,
    ];
}

crate::planted!(pub(crate) Bug);
