//! Planted bugs, with which tests show that the checkers detect real faults.
//!
//! Without the `mutants` feature, no bug can be planted and [`Planted`] is zero-sized, so the compiler removes every
//! branch that tests for a bug.

/// A known bug that tests can plant.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
pub enum Mutant {
    /// A duplicated acknowledgement is counted twice.
    DuplicateAcks,
    /// A read returns the highest version without ensuring that a write quorum holds it.
    NoWriteBack,
    /// If two versions have equal counters, a replica keeps the version that arrived first.
    TiesUnbroken,
    /// A node outside the key's replica set serves reads and writes, and its replies count towards the quorums (a
    /// sloppy quorum that claims to be strict).
    OutsidersCount,
    /// A hint overwrites the replica's entry, even if that entry is newer.
    HintsOverwrite,
    /// A deletion removes the entry and leaves no tombstone.
    DeletionForgets,
    /// A replica replies before its state is durable.
    AckBeforeDurable,
    /// A coordinator takes versions from a local counter instead of querying a read quorum.
    NoTagQuery,
    /// A node keeps its incarnation after a restart, and so reuses versions.
    IncarnationKept,
    /// Log compaction discards the old log before the rewritten records are durable.
    ForgetsBeforeDurable,
    /// A node counts towards quorums immediately after its disk was wiped.
    EmptyCounts,
    /// A coordinator still counts a node's earlier replies after that node's disk was wiped.
    CountsLostDisks,
    /// Log compaction omits the hints.
    RewriteForgetsHints,
    /// Log compaction omits the entries written before the last boot.
    RewriteForgetsEarlierLives,
    /// A write that requests more replicas than the store's W is acknowledged after W replies.
    WritesAtStoreQuorum,
    /// A read that requests more replicas than the store's R returns after R replies.
    ReadsAtStoreQuorum,
    /// The replicas of other datacentres count towards a local quorum.
    LocalCountsAll,
    /// A listing returns once a single replica of each key has replied.
    ListsOneReplica,
    /// A write that too few replicas acknowledged in time is reported as having had no effect.
    TimesOutAsUnwritten,
    /// The time to live of a write is ignored.
    IgnoresTimeToLive,
    /// A replica of a cell accepts a ballot below its promise.
    AcceptsBelowPromise,
    /// A replica of a cell sends a promise before the promise is durable.
    PromisesBeforeDurable,
    /// A preempted change to a cell is applied again, although it already took effect.
    RepeatsChanges,
    /// Log compaction omits the promises.
    RewriteForgetsPromises,
    /// Anti-entropy compares only keys and ignores versions.
    ComparesKeys,
    /// Tombstones are dropped without fencing off older messages.
    CollectsWithoutFences,
    /// A replica that drops tombstones forgets their highest version counter.
    CollectsCounters,
    /// During a layout change, only the quorums of the old layout are required.
    CountsOldLayout,
    /// A node switches to the next layout before all nodes of that layout have their data.
    SettlesUnfilled,
    /// A replica serves coordinators that do not know of the next layout.
    AnswersOldLayout,
    /// A coordinator adds a sibling to the replicas' state without merging its own pending writes.
    ForgetsOwnSiblings,
    /// A replica keeps the newer of two sibling states instead of merging them.
    KeepsNewerSiblings,
    /// A write to a key in `latest` is acknowledged although a replica holds a later timestamp.
    AcceptsSuperseded,
    /// A node timestamps writes without checking its clock against the replicas' clocks.
    IgnoresClockDrift,
    /// A speculative read never queries its spare replicas.
    NeverAsksSpare,
    /// A replica treats the forwarding node as the coordinator of a forwarded write.
    AnswersForwarder,
    /// A node that replaces a replica fetches the cells without their promises.
    FetchesNoPromises,
    /// A replica that has only fetched a cell counts as having accepted it.
    CountsCopies,
    /// Not a bug: requests are sent to the replicas in reverse order.
    AsksBackwards,
}

#[cfg(feature = "mutants")]
impl Mutant {
    /// Every known bug.
    pub const ALL: [Self; 38] = [
        Self::DuplicateAcks,
        Self::NoWriteBack,
        Self::TiesUnbroken,
        Self::OutsidersCount,
        Self::HintsOverwrite,
        Self::DeletionForgets,
        Self::AckBeforeDurable,
        Self::NoTagQuery,
        Self::IncarnationKept,
        Self::ForgetsBeforeDurable,
        Self::EmptyCounts,
        Self::CountsLostDisks,
        Self::RewriteForgetsHints,
        Self::RewriteForgetsEarlierLives,
        Self::WritesAtStoreQuorum,
        Self::ReadsAtStoreQuorum,
        Self::TimesOutAsUnwritten,
        Self::LocalCountsAll,
        Self::ListsOneReplica,
        Self::IgnoresTimeToLive,
        Self::AcceptsBelowPromise,
        Self::PromisesBeforeDurable,
        Self::RepeatsChanges,
        Self::RewriteForgetsPromises,
        Self::ComparesKeys,
        Self::CollectsWithoutFences,
        Self::CollectsCounters,
        Self::CountsOldLayout,
        Self::SettlesUnfilled,
        Self::AnswersOldLayout,
        Self::ForgetsOwnSiblings,
        Self::KeepsNewerSiblings,
        Self::AcceptsSuperseded,
        Self::IgnoresClockDrift,
        Self::NeverAsksSpare,
        Self::AnswersForwarder,
        Self::FetchesNoPromises,
        Self::CountsCopies,
    ];

    /// The bugs that only this crate's tests detect. They require a wrong clock, or only slow the store down.
    const OWN: [Self; 2] = [Self::IgnoresClockDrift, Self::NeverAsksSpare];

    /// Returns the bugs that the harness must detect, which excludes those that only this crate's tests detect.
    pub fn judged() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|mutant| !Self::OWN.contains(mutant))
    }

    /// Harmless changes, which no checker may report as a bug.
    pub const HARMLESS: [Self; 1] = [Self::AsksBackwards];
}

/// A known bug that is not listed in [`Mutant`], which is exhaustive and cannot grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
#[non_exhaustive]
pub enum Bug {
    /// A replica that is missing from the member list counts as having sent all its data.
    CountsUnlistedReplicas,
    /// Empty nodes with different member lists bootstrap a store together.
    FoundsDifferentLayouts,
    /// A node uses its on-disk storage although the storage has lost writes that were already removed from the log.
    TrustsTable,
    /// A read of siblings is reported as linearizable.
    SiblingReadsClaimLinearizable,
    /// With repair off, a read of siblings returns the newest state instead of merging all states.
    MergesSiblingsOnlyToRepair,
    /// A listing drops the keys that do not fit into the page, and continues after them.
    ListingSkipsOverflow,
    /// A node with on-disk storage lists only the keys that it has in memory.
    ListsOnlyMemory,
    /// A refused compare-and-set reports the version of the cell without its value.
    RefusalHidesValue,
    /// A replica passes on only the first write of a forwarded batch.
    ForwardsFirstOfBatch,
    /// A coordinator counts replies to operations from before its restart.
    CountsRepliesToEarlierLives,
    /// A rebuilding node ignores pages that contain entries, so its rebuild never finishes.
    RebuildNeverFinishes,
    /// A rebuilding node stops contacting a peer that is down, so it keeps waiting after that peer has restarted.
    RebuildWaitsForever,
    /// A replica that enters the member list during a layout change counts as having sent all its data.
    SkipsRelistedReplicas,
}

#[cfg(feature = "mutants")]
impl Bug {
    /// Every bug in this enum.
    pub const ALL: &[Self] = &[
        Self::CountsUnlistedReplicas,
        Self::FoundsDifferentLayouts,
        Self::TrustsTable,
        Self::SiblingReadsClaimLinearizable,
        Self::MergesSiblingsOnlyToRepair,
        Self::ListingSkipsOverflow,
        Self::ListsOnlyMemory,
        Self::RefusalHidesValue,
        Self::ForwardsFirstOfBatch,
        Self::CountsRepliesToEarlierLives,
        Self::RebuildNeverFinishes,
        Self::RebuildWaitsForever,
        Self::SkipsRelistedReplicas,
    ];
}

cluster::planted!(pub(crate) Mutant, Bug);
