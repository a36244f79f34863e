//! Bugs to plant, so that tests can show that the judges find them.
//!
//! Without the feature `mutants` there is no way to plant one, and [`Planted`] is nothing: the
//! compiler drops every branch that asks for it.

/// A known bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
pub enum Mutant {
    /// An acknowledgement that the network delivers twice counts as two.
    DuplicateAcks,
    /// A read answers with the largest version without making sure that a write quorum has it.
    NoWriteBack,
    /// Of two versions with equal counters a replica keeps whichever came first.
    TiesUnbroken,
    /// A node beyond the key's replicas is written to and read from, and its answers count toward
    /// the quorums (a sloppy quorum that claims to be a strict one).
    OutsidersCount,
    /// A hint is stored whatever the replica holds by then.
    HintsOverwrite,
    /// A deletion removes the entry and leaves no tombstone.
    DeletionForgets,
    /// A replica answers for what its disk may still lose.
    AckBeforeDurable,
    /// A writer numbers its versions by a count of its own instead of asking a read quorum.
    NoTagQuery,
    /// A node comes up again with the incarnation it had, and names new versions as old ones.
    IncarnationKept,
    /// A node lets go of its old log before what it has written again is on the disk.
    ForgetsBeforeDurable,
    /// A node counts at once after its disk was emptied.
    EmptyCounts,
    /// A coordinator still counts the answers of a node after that node's disk was emptied.
    CountsLostDisks,
    /// A log that is written again lacks the hints.
    RewriteForgetsHints,
    /// A log that is written again lacks the entries from before the last boot.
    RewriteForgetsEarlierLives,
    /// A write that asks for more replicas than the store's W is answered at W.
    WritesAtStoreQuorum,
    /// A read that asks for more replicas than the store's R is answered at R.
    ReadsAtStoreQuorum,
    /// The replicas of other datacentres count towards a local quorum.
    LocalCountsAll,
    /// Keys are listed once one replica of each has answered.
    ListsOneReplica,
    /// A write that too few replicas have acknowledged in time is said not to have been written.
    TimesOutAsUnwritten,
    /// A key does not expire, though it was to.
    IgnoresTimeToLive,
    /// A replica of a cell accepts less than it has promised.
    AcceptsBelowPromise,
    /// A replica of a cell answers for a promise that its disk may still lose.
    PromisesBeforeDurable,
    /// A change of a cell that was outbid is made again, though it took effect.
    RepeatsChanges,
    /// A log that is written again lacks the promises.
    RewriteForgetsPromises,
    /// Replicas are compared by their keys, whatever the versions.
    ComparesKeys,
    /// Tombstones are dropped, and messages that are older still heard.
    CollectsWithoutFences,
    /// A replica that drops tombstones forgets how far their versions had counted.
    CollectsCounters,
    /// While the layout changes, only the quorums of the old one count.
    CountsOldLayout,
    /// A node goes by the next layout alone before all its nodes have their data.
    SettlesUnfilled,
    /// A replica answers nodes that have not heard of the next layout.
    AnswersOldLayout,
    /// A coordinator adds a sibling to what replicas hold, and not to what it has under way itself.
    ForgetsOwnSiblings,
    /// Of two states of a key of siblings a replica keeps the newer one.
    KeepsNewerSiblings,
    /// A write to a key in `latest` is acknowledged, though a replica holds a later stamp.
    AcceptsSuperseded,
    /// A node stamps writes whatever its clock shows.
    IgnoresClockDrift,
    /// A speculative read waits for the replicas that it chose first, whatever becomes of them.
    NeverAsksSpare,
    /// A replica takes a forwarded write for one of the node that passed it on.
    AnswersForwarder,
    /// A node that takes a replica's place fetches its cells without their promises.
    FetchesNoPromises,
    /// A replica that has only fetched a cell counts as one that has accepted it.
    CountsCopies,
    /// No bug: replicas are asked in the other order.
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

    /// Those that only tests of this crate find: they need one certain order of many messages, keys that are
    /// deleted, or cells; or they only make the store slow.
    const OWN: [Self; 16] = [
        Self::CountsLostDisks,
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
        Self::IgnoresClockDrift,
        Self::NeverAsksSpare,
        Self::AnswersForwarder,
        Self::FetchesNoPromises,
        Self::CountsCopies,
    ];

    /// All others.
    pub fn judged() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|mutant| !Self::OWN.contains(mutant))
    }

    /// Changes that break nothing, and that no judge may take for a bug.
    pub const HARMLESS: [Self; 1] = [Self::AsksBackwards];
}

/// A known bug that is not listed in [`Mutant`], which is exhaustive and cannot grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
#[non_exhaustive]
pub enum Bug {
    /// A replica that is missing from the member list counts as having sent all its data.
    CountsUnlistedReplicas,
    /// Empty nodes with different member lists found a store together.
    FoundsDifferentLayouts,
    /// A node uses its table although the table has lost writes that the log has dropped.
    TrustsTable,
    /// A read of siblings is reported as linearizable.
    SiblingReadsClaimLinearizable,
    /// With repair off, a read of siblings returns the newest state instead of merging all states.
    MergesSiblingsOnlyToRepair,
    /// A listing drops the keys that do not fit its page, and continues behind them.
    ListingSkipsOverflow,
    /// A node with a table lists only the keys that it has in memory.
    ListsOnlyMemory,
    /// A refused compare-and-set reports the version of the cell without its value.
    RefusalHidesValue,
    /// A replica passes on only the first write of a forwarded batch.
    ForwardsFirstOfBatch,
    /// A coordinator counts replies to operations from before its restart.
    CountsRepliesToEarlierLives,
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
    ];
}

cluster::planted!(pub(crate) Mutant, Bug);
