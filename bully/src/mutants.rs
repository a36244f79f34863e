//! Planted bugs, used to verify that the tests detect real faults.
//!
//! Without the `mutants` feature, [`Planted::is`] always returns `false`.

/// A bug that can be planted. The first four variants break liveness, and the other bugs break safety.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
pub enum Mutant {
    /// Textbook mode: a higher node keeps following a lower leader instead of taking over.
    CoordinatorFromLowerId,
    /// A candidate that received an `Answer` waits forever for a `Coordinator` message, even if the higher node has
    /// crashed.
    NoElectionAfterLostAnswer,
    /// Textbook mode: a leader ignores other leaders, so two leaders remain after a partition heals.
    TwoLeadersKeptAfterHealing,
    /// Guarded mode: a higher node that rejoins never challenges the lower leader.
    ReturnedHighestNeverChallenges,
    /// A node accepts a `Coordinator` message from an earlier epoch.
    StaleCoordinatorBelieved,
    /// Guarded mode: a candidate whose ballot times out becomes leader without a majority.
    SilenceIsVictory,
    /// Guarded mode: a voter replies without persisting its promise.
    PromiseNotDurable,
    /// Guarded mode: a voter grants the same epoch to several candidates.
    EpochGrantedTwice,
    /// Guarded mode: the lease starts when an acknowledgement arrives instead of when the round was sent.
    LeaseFromReply,
    /// Guarded mode: any acknowledgement in the epoch counts for the latest round, even if it is late or a duplicate.
    StaleAckCounts,
    /// Guarded mode: a restarted node votes and campaigns immediately, although it may have been bound before the
    /// crash.
    ForgetsBindingOnBoot,
    /// Guarded mode: a voter that is bound to a leader votes for another node anyway.
    BoundVoterVotes,
    /// Guarded mode: the lease is not shortened to allow for clock drift.
    DriftForgotten,
    /// Guarded mode: a leader that steps down releases its voters while clients still hold valid leads.
    ReleasesTooSoon,
    /// Guarded mode: a voter persists its own id instead of the id of the node that it promised the epoch to.
    PromiseToItself,
    /// Guarded mode: a restarted node ignores the last promise on its disk.
    LastPromiseUnread,
    /// Guarded mode: a leader that is stepping down still grants leads of full length.
    GrantsWhileLeaving,
    /// Guarded mode: a leader that receives `Resign` does not wait for its granted leads to expire.
    ResignsAtOnce,
    /// Harmless: a higher node replies to a candidate twice.
    AnswersTwice,
}

impl Mutant {
    /// All bugs in this enum, excluding the harmless changes.
    #[cfg(feature = "mutants")]
    pub const ALL: [Self; 18] = [
        Self::CoordinatorFromLowerId,
        Self::NoElectionAfterLostAnswer,
        Self::TwoLeadersKeptAfterHealing,
        Self::ReturnedHighestNeverChallenges,
        Self::StaleCoordinatorBelieved,
        Self::SilenceIsVictory,
        Self::PromiseNotDurable,
        Self::EpochGrantedTwice,
        Self::LeaseFromReply,
        Self::StaleAckCounts,
        Self::ForgetsBindingOnBoot,
        Self::BoundVoterVotes,
        Self::DriftForgotten,
        Self::ReleasesTooSoon,
        Self::PromiseToItself,
        Self::LastPromiseUnread,
        Self::GrantsWhileLeaving,
        Self::ResignsAtOnce,
    ];

    /// Harmless changes, which no checker may report as bugs.
    #[cfg(feature = "mutants")]
    pub const HARMLESS: [Self; 1] = [Self::AnswersTwice];
}

/// A known bug that is not listed in [`Mutant`], which is exhaustive and cannot grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
#[non_exhaustive]
pub enum Bug {
    /// Guarded mode: the backoff between failed challenges doubles without limit.
    BacksOffWithoutLimit,
    /// A restarted node uses the initial voters instead of the voters on its disk.
    ForgetsVoters,
    /// A leader treats a set of voters as confirmed before a majority has stored it.
    SkipsConfirmation,
}

#[cfg(feature = "mutants")]
impl Bug {
    /// Every bug in this enum.
    pub const ALL: &[Self] =
        &[Self::BacksOffWithoutLimit, Self::ForgetsVoters, Self::SkipsConfirmation];
}

cluster::planted!(pub(crate) Mutant, Bug);
