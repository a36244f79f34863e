//! Bugs to plant on purpose, so that the tests of this crate can be tested.
//!
//! Without the feature `mutants` every question [`Planted::is`] is a constant no.

/// A bug that can be planted. The first ones break liveness, the others safety.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
pub enum Mutant {
    /// Textbook: a higher node follows a lower leader for good instead of bullying it.
    CoordinatorFromLowerId,
    /// A candidate that was answered waits for the Coordinator for ever, though the node that
    /// answered may have died since.
    NoElectionAfterLostAnswer,
    /// Textbook: a leader takes no notice of another leader, so both stay after a partition heals.
    TwoLeadersKeptAfterHealing,
    /// Guarded: a higher node that returns never challenges the lower leader.
    ReturnedHighestNeverChallenges,
    /// A Coordinator of a past epoch is believed.
    StaleCoordinatorBelieved,
    /// Guarded: a candidate that meets no objection within its patience leads without a majority.
    SilenceIsVictory,
    /// Guarded: a voter answers before it has written down which candidate it promised the epoch.
    PromiseNotDurable,
    /// Guarded: a voter grants one epoch to every candidate that asks.
    EpochGrantedTwice,
    /// Guarded: the lease counts from the moment an acknowledgement arrived, not from the moment
    /// the round was sent.
    LeaseFromReply,
    /// Guarded: any acknowledgement of the epoch counts for the latest round, late and doubled ones
    /// too.
    StaleAckCounts,
    /// Guarded: a node that boots votes and stands at once, though it may have been bound when it
    /// crashed.
    ForgetsBindingOnBoot,
    /// Guarded: a voter that is bound to a leader votes for another all the same.
    BoundVoterVotes,
    /// Guarded: the lease is as long as the bond, as if all clocks ran alike.
    DriftForgotten,
    /// Guarded: a leader that gives way lets its voters go while clients still hold leads that it granted.
    ReleasesTooSoon,
    /// Guarded: a voter that promises another node an epoch writes down that it has promised it to itself.
    PromiseToItself,
    /// Guarded: a node that boots does not read the last promise on its disk.
    LastPromiseUnread,
    /// Guarded: a leader that is about to resign lets clients lead for as long as ever.
    GrantsWhileLeaving,
    /// Guarded: a leader that a client has resign does not wait for the leads that it has granted.
    ResignsAtOnce,
    /// No bug: a higher node answers a candidate twice.
    AnswersTwice,
}

impl Mutant {
    /// All of them.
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

    /// Changes that break nothing, and that no judge may take for a bug.
    #[cfg(feature = "mutants")]
    pub const HARMLESS: [Self; 1] = [Self::AnswersTwice];
}

/// A known bug that is not listed in [`Mutant`], which is exhaustive and cannot grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
#[non_exhaustive]
pub enum Bug {
    /// Guarded: the wait between failed challenges doubles without limit.
    BacksOffWithoutLimit,
}

#[cfg(feature = "mutants")]
impl Bug {
    /// Every bug in this enum.
    pub const ALL: &[Self] = &[Self::BacksOffWithoutLimit];
}

cluster::planted!(pub(crate) Mutant, Bug);
