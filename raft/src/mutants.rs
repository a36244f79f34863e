//! Planted bugs, which tests enable to show that the checkers detect them.
//!
//! Without the `mutants` feature, no bug can be planted. [`Planted`] is then zero-sized and always returns `false`, so
//! the compiler removes the buggy code.

/// Declares [`Mutant`] and lists its bugs in `Mutant::ALL`. The variants after `@harmless` are not bugs.
macro_rules! mutants {
    ($($(#[$doc:meta])* $bug:ident,)* @harmless $($harmless:tt)*) => {
        /// A planted bug: a mistake that a Raft implementation has made, or could plausibly make.
        #[derive(Clone, Copy, Debug, Hash, PartialEq, Eq)]
        #[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
        pub enum Mutant {
            $($(#[$doc])* $bug,)*
            $($harmless)*
        }

        #[cfg(feature = "mutants")]
        impl Mutant {
            /// All planted bugs in this enum, excluding the harmless changes.
            pub const ALL: [Self; 93] = [$(Self::$bug),*];
        }
    };
}

mutants! {
    /// A voter grants its vote to every up-to-date candidate in its term.
    VotesTwice,
    /// A vote is sent before it is durable.
    VotesBeforeDurable,
    /// A voter does not compare logs (§5.4.1).
    NoUpToDateCheck,
    /// A voter compares log lengths before it compares last terms.
    LengthBeforeTerm,
    /// A leader ignores higher terms.
    IgnoresHigherTerm,
    /// A leader commits entries of earlier terms by counting replicas (figure 8).
    CommitsOldTerms,
    /// A leader treats half of the nodes, rounded down, as a majority.
    CommitsWithoutMajority,
    /// A follower adopts the leader's commit index from an append that it rejects.
    CommitsOnRefusal,
    /// A follower truncates its log after an append's entries, even without a conflict.
    TruncatesAlways,
    /// A follower acknowledges its own last index instead of the last index that the append verified.
    AcknowledgesOwnLast,
    /// A follower does not check the term of the entry that precedes an append.
    NoPreviousCheck,
    /// After a rejected append, a leader backs up by one entry and ignores the follower's hint.
    BacktracksByOne,
    /// After a rejected append, a leader does not back up, so lost entries are never resent.
    NeverProbes,
    /// A leader counts acknowledgements from an earlier term.
    CountsOldAnswers,
    /// A follower that rejects an append hints only one entry back.
    HintsByOne,
    /// Lost appends occupy the leader's in-flight window forever.
    WindowStaysShut,
    /// A leader backs off exponentially from an unresponsive follower, without an upper bound.
    BacksOffForEver,
    /// A follower acknowledges entries before they are durable.
    AcknowledgesBeforeDurable,
    /// A leader counts its own entries towards a majority before they are durable.
    CountsItselfBeforeDurable,
    /// A follower advances its commit index beyond the entries that the append verified.
    CommitsBeyondVerified,
    /// A leader answers reads without confirming its leadership.
    ReadsWithoutQuorum,
    /// A leader answers reads before an entry of its term is committed.
    ReadsBeforeNoop,
    /// A leader confirms a read with a round that began before the read arrived.
    ReusesRounds,
    /// Election timeouts are not randomized, and always equal the minimum.
    FixedTimeouts,
    /// A candidate does not accept the leader of its own term.
    CandidateIgnoresLeader,
    /// After a restart, a node treats its whole log as committed.
    CommitsAllAtBoot,
    /// A node applies each batch of committed commands in reverse order.
    AppliesBackwards,
    /// A node adopts the term of a pre-vote request.
    PreVoteRaisesTerm,
    /// A node resets its election timer when it grants a pre-vote.
    PreVoteResetsTimer,
    /// A voter rejects a pre-vote without reporting its higher term.
    PreVoteHidesTerm,
    /// Leader stickiness makes a follower reject its own leader after that leader has stepped down.
    RefusesItsOwnLeader,
    /// A voter does not send catch-up entries to a pre-candidate.
    LendsNothing,
    /// A leader does not step down after losing contact with a majority.
    LeadsWithoutQuorum,
    /// A leader does not step down when its disk stalls.
    LeadsOnAHungDisk,
    /// A follower counts its own disk latency against its election timeout.
    SlowDiskStands,
    /// Voters apply leader stickiness to the target of a leadership transfer.
    TransferRespectsLoyalty,
    /// A leader sends TimeoutNow before the target has the whole log.
    TransfersToALaggard,
    /// A leader accepts commands during a leadership transfer.
    ProposesDuringTransfer,
    /// A leader serves lease reads after it has sent TimeoutNow.
    KeepsLeaseAfterTransfer,
    /// A leader's lease never expires.
    LeaseNeverEnds,
    /// A lease lasts the full minimum election timeout, although followers may have faster clocks.
    LeaseIgnoresDrift,
    /// A node votes immediately after booting, although it may have granted a lease before the restart.
    ForgetsLeaseAtBoot,
    /// A leader sends a follower a read index without confirming its leadership.
    FollowerReadsUnconfirmed,
    /// A follower answers a read before it has applied the log up to the read index.
    FollowerReadsUnapplied,
    /// A follower uses the response to an earlier read index request for the current request.
    OldReadIndex,
    /// A command in a session is applied again each time that it is resent (§6.3 of the thesis).
    AppliesRetries,
    /// A session is closed only on the node that received the client's request.
    ClosesWhereAsked,
    /// Each node evicts sessions according to a different limit.
    ExpiresByOwnLimit,
    /// A snapshot omits the sessions.
    ForgetsSessions,
    /// A node discards old records once its snapshot is written, before the snapshot is durable.
    ForgetsBeforeDurable,
    /// A follower rejects an append that begins before its snapshot.
    RefusesBelowSnapshot,
    /// After installing a snapshot, a follower keeps the later entries of a conflicting log.
    KeepsConflictAfterInstall,
    /// A follower does not check a snapshot's bytes against its id.
    UnverifiedSnapshot,
    /// A follower acknowledges a snapshot before it is durable.
    AcknowledgesSnapshotBeforeDurable,
    /// A leader resends the whole snapshot when a chunk is lost.
    ResendsSnapshots,
    /// A leader retains no entries for followers that are installing a snapshot.
    CompactsPastInstalls,
    /// In a joint configuration, only the outgoing voters count (§6: "separate majorities from both").
    CountsOutgoingOnly,
    /// Learners count towards majorities.
    CountsLearners,
    /// A learner starts elections.
    LearnersStand,
    /// A leader changes the configuration before an entry of its term is committed.
    ChangesBeforeNoop,
    /// A leader changes the configuration before the last change is committed.
    ChangesTwiceAtOnce,
    /// A leader changes several voters at once, without a joint configuration.
    ChangesManyAtOnce,
    /// A leader leaves a joint configuration before that configuration is committed.
    LeavesJointEarly,
    /// A leader does not leave a joint configuration that an earlier leader entered.
    StaysJoint,
    /// A node becomes a voter before it has caught up.
    AddsWithoutCatchUp,
    /// A leader that is not a voter counts itself towards a majority.
    RemovedCountsItself,
    /// A leader that is not a voter does not step down.
    RemovedLeadsOn,
    /// A node keeps the configuration of an entry that was overwritten.
    KeepsTruncatedConfiguration,
    /// A node ignores the configuration in a snapshot that it restores.
    ForgetsConfiguration,
    /// Votes and acknowledgements count regardless of the sender's disk id.
    CountsAnyDisk,
    /// An initial voter votes even if the other initial voters have recorded a different disk id for it.
    WipedFounderVotes,
    /// An initial voter confirms another node's disk id before its record of that id is durable.
    KnowsFoundersUnsaved,
    /// A voter's disk id is changed without a joint configuration.
    RenewsInOneStep,
    /// A leader keeps a follower's progress after the follower returns with a different disk.
    KeepsProgressOfAnotherDisk,
    /// A node accepts messages from a copy or an old backup of a disk.
    HearsOlderLives,
    /// A leader steps down because a non-voter has a higher term.
    GuestsDepose,
    /// A leader starts its re-election above a non-voter's term while commands are still pending.
    RenewsTooSoon,
    /// A leader sends a read index to a node outside the configuration.
    AnswersOutsiders,
    /// A follower acts on a hint that the leader has exited, although the leader may still hold a lease.
    HintsBreakLeases,
    /// A witness starts elections.
    WitnessStands,
    /// A change may make more than half of the voters witnesses.
    AnyNumberOfWitnesses,
    /// A witness votes for the first candidate without comparing logs.
    WitnessVotesForAll,
    /// A leader sends witnesses entries that no other full replica has.
    WitnessesFirst,
    /// A leader sends witnesses entries that are not durable on any full replica.
    WitnessesBeforeDisks,
    /// A witness becomes a full replica on the same disk, which lacks the commands.
    PromotesInPlace,
    /// A checkpoint omits the node's vote.
    CheckpointForgetsVote,
    /// A checkpoint omits the entries after its snapshot.
    CheckpointForgetsTail,
    /// Leadership is transferred to the most up-to-date follower instead of the requested target.
    TransfersElsewhere,
    /// A session keeps only the output of its last command, although earlier commands may be resent.
    RemembersOneAnswer,
    /// With an even number of voters, half of the votes win an election.
    HalfIsMajority,
    /// An initial voter sends Hello only once, and waits forever if that message is lost.
    GreetsOnce,
    /// From a node's fourth snapshot onward, its checkpoints omit the entries after the snapshot.
    LaterCheckpointsForgetTail,
    /// A `Follower` read is served as a `Local` read.
    IgnoresReadLevel,

    @harmless
    /// Not a bug: a leader sends heartbeats twice as often.
    HeartbeatsTwiceAsOften,
    /// Not a bug: a new leader begins its term with two no-op entries.
    NoopTwice,
}

impl Mutant {
    /// The planted bugs that rarely or never violate a property of figure 3 in a random run. This crate's own tests look
    /// for each of them.
    ///
    /// Some only cost time or stability, and others need a rare situation, such as a damaged snapshot or a copied disk. The
    /// failure suite detects about half of them with stricter rules.
    #[cfg(feature = "mutants")]
    pub const OWN: [Self; 50] = [
        Self::CountsOldAnswers,
        Self::HintsByOne,
        Self::WindowStaysShut,
        Self::ReusesRounds,
        Self::ExpiresByOwnLimit,
        Self::ResendsSnapshots,
        Self::BacktracksByOne,
        Self::NeverProbes,
        Self::PreVoteRaisesTerm,
        Self::PreVoteResetsTimer,
        Self::PreVoteHidesTerm,
        Self::RefusesItsOwnLeader,
        Self::LendsNothing,
        Self::LeadsWithoutQuorum,
        Self::LeadsOnAHungDisk,
        Self::SlowDiskStands,
        Self::TransfersToALaggard,
        Self::ProposesDuringTransfer,
        Self::KeepsLeaseAfterTransfer,
        Self::LeaseIgnoresDrift,
        Self::ForgetsLeaseAtBoot,
        Self::OldReadIndex,
        Self::ClosesWhereAsked,
        Self::ForgetsSessions,
        Self::RefusesBelowSnapshot,
        Self::KeepsConflictAfterInstall,
        Self::UnverifiedSnapshot,
        Self::AcknowledgesSnapshotBeforeDurable,
        Self::CompactsPastInstalls,
        Self::CountsLearners,
        Self::LearnersStand,
        Self::AddsWithoutCatchUp,
        Self::RemovedCountsItself,
        Self::RemovedLeadsOn,
        Self::CountsAnyDisk,
        Self::WipedFounderVotes,
        Self::KnowsFoundersUnsaved,
        Self::RenewsInOneStep,
        Self::KeepsProgressOfAnotherDisk,
        Self::HearsOlderLives,
        Self::GuestsDepose,
        Self::RenewsTooSoon,
        Self::AnswersOutsiders,
        Self::HintsBreakLeases,
        Self::WitnessStands,
        Self::AnyNumberOfWitnesses,
        Self::WitnessVotesForAll,
        Self::WitnessesFirst,
        Self::WitnessesBeforeDisks,
        Self::PromotesInPlace,
    ];

    /// Returns all planted bugs except [`OWN`](Self::OWN).
    #[cfg(feature = "mutants")]
    pub fn judged() -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(|mutant| !Self::OWN.contains(mutant))
    }

    /// Harmless changes, which no checker may report as a bug.
    #[cfg(feature = "mutants")]
    pub const HARMLESS: [Self; 2] = [Self::HeartbeatsTwiceAsOften, Self::NoopTwice];
}

/// A known bug that is not listed in [`Mutant`], which is exhaustive and cannot grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
#[non_exhaustive]
pub enum Bug {
    /// A durable machine commits the client sessions without the commands that they have applied.
    CommitsWithoutOutputs,
    /// The log is compacted before the durable machine has committed the entries.
    CompactsBeforeCommit,
    /// A watch returns commands that were skipped as duplicates.
    WatchRepeatsRetries,
    /// A watch that has fallen behind continues after the compacted entries, without an error.
    WatchHidesCompaction,
    /// Without pre-vote, a candidate forgets that it has voted for itself.
    ForgetsOwnVoteWithoutPreVote,
    /// When a snapshot is due while another is being written, the older snapshot is given the newer position.
    RelabelsPendingSnapshot,
    /// A replacement machine counts towards majorities immediately, before its empty disk is renewed.
    #[cfg(feature = "mutants")]
    CountsBeforeRenewal,
    /// When the member list changes, a leader attributes the progress of each follower to the node that now has that
    /// follower's index.
    KeepsProgressByIndex,
}

#[cfg(feature = "mutants")]
impl Bug {
    /// Every bug in this enum.
    pub const ALL: &[Self] = &[
        Self::CommitsWithoutOutputs,
        Self::CompactsBeforeCommit,
        Self::WatchRepeatsRetries,
        Self::WatchHidesCompaction,
        Self::ForgetsOwnVoteWithoutPreVote,
        Self::RelabelsPendingSnapshot,
        Self::CountsBeforeRenewal,
        Self::KeepsProgressByIndex,
    ];
}

cluster::planted!(pub(crate) Mutant, Bug);

#[cfg(feature = "mutants")]
impl<S> crate::Config<S> {
    /// Plants `bug`, replacing any bug planted before.
    #[must_use]
    pub fn plant_bug(mut self, bug: Bug) -> Self {
        self.planted = Planted::of_bug(bug);
        self.trusts_disks |= bug == Bug::CountsBeforeRenewal;
        self
    }
}
