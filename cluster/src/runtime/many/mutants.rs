//! Planted bugs in the multiplexing of groups, used to verify that the tests detect such bugs.

/// A planted bug in the sharing of disks and links between groups.
#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
pub enum Mutant {
    /// Delivers all messages of a bundle to the group of the first message.
    MixesGroups,
    /// Reports durability to a group with the shared record count instead of the group's own count.
    TellsSharedCounts,
    /// Drops records as soon as any group is done with them, even if other groups still need them.
    ForgetsForAll,
    /// Drops a group's original records before the copies are durable.
    LetsGoBeforeCopied,
    /// Sends gated messages in the ungated bundle.
    BundlesOpen,
}

impl Mutant {
    /// All planted bugs.
    #[cfg(feature = "mutants")]
    pub const ALL: [Self; 5] = [
        Self::MixesGroups,
        Self::TellsSharedCounts,
        Self::ForgetsForAll,
        Self::LetsGoBeforeCopied,
        Self::BundlesOpen,
    ];
}

crate::planted!(pub(super) Mutant);
