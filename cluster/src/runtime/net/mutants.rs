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
    /// A founded cluster gets no lineage.
    NeverNamesClusters,
    /// A recovery does not record the lost nodes.
    RecoversWithoutForgetting,
    /// Empty nodes found a cluster without consulting the other listed nodes.
    FoundsUnasked,
    /// An unfinished restore leaves no marker.
    RestoresUnmarked,
    /// `members forget` does not check the voters again after it has unlisted the node.
    #[cfg_attr(
        not(any(feature = "cli", feature = "mutants")),
        expect(dead_code, reason = "a bug of a command")
    )]
    ForgetsUnchecked,
    /// An edited address of a peer changes that peer's address on all nodes.
    SpreadsEditedAddresses,
    /// A connection stays open after its node has moved.
    KeepsOldConnections,
    /// A survivor follows a recovery that has run on a survivor with an older log.
    FollowsAnySurvivor,
    /// A recovered node starts although nodes that it has declared lost are serving.
    IgnoresRivals,
    /// A replaced machine takes over the connections of its replacement.
    AdmitsDoubles,
    /// An empty node that lists only itself founds a cluster although members contact it.
    FoundsAlone,
    /// A node of another cluster with the same name can join, or be added.
    ListsForeignNodes,
    /// A recovered node looks for serving nodes only at the addresses that it knows.
    MissesUnknownRivals,
    /// A node with data starts with any list of voters, even if that list could elect a second leader.
    TrustsShortLists,
    /// Nodes accept each other although only one of them has skipped an entry.
    IgnoresSkips,
    /// Empty initial voters found a cluster although another listed node has a log.
    ConsultsOnlyFounders,
    /// A node keeps running with its data after it has learned that a recovery declared it lost.
    KeepsLostNodes,
    /// Empty nodes found a cluster although a node with data refuses their settings.
    FoundsWithOtherSettings,
    /// A node accepts writes after it has learned that it was forgotten, or is not listed.
    WritesWhenForgotten,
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
        Self::NeverNamesClusters,
        Self::RecoversWithoutForgetting,
        Self::FoundsUnasked,
        Self::RestoresUnmarked,
        Self::ForgetsUnchecked,
        Self::SpreadsEditedAddresses,
        Self::KeepsOldConnections,
        Self::FollowsAnySurvivor,
        Self::IgnoresRivals,
        Self::AdmitsDoubles,
        Self::FoundsAlone,
        Self::ListsForeignNodes,
        Self::MissesUnknownRivals,
        Self::TrustsShortLists,
        Self::IgnoresSkips,
        Self::ConsultsOnlyFounders,
        Self::KeepsLostNodes,
        Self::FoundsWithOtherSettings,
        Self::WritesWhenForgotten,
    ];
}

crate::planted!(pub(crate) Bug);

impl Planted {
    /// Returns the bug that the current simulation has planted, if any.
    pub(crate) fn ambient() -> Self {
        #[cfg(feature = "mutants")]
        if let Some(&bug) = Bug::ALL.iter().find(|bug| platform::is_planted(&format!("{bug:?}"))) {
            return Self::of(bug);
        }
        Self::default()
    }
}
