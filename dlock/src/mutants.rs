//! Planted bugs: typical mistakes in lock services, used to verify that the checkers detect them.
//!
//! Without the `mutants` feature, [`Planted`] is zero-sized and its checks always return `false`.

/// A bug that can be planted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
pub enum Mutant {
    /// The token counter resets whenever no lock is held.
    TokenForgottenWhenFree,
    /// A waiter that is granted the lock reuses the previous holder's token.
    TokenKeptOnRegrant,
    /// A release does not check the owner.
    ReleaseByAnyone,
    /// A release does not check the token.
    ReleaseByAnyToken,
    /// A renewal revives an expired lease if no other owner holds the lock.
    RenewalAfterExpiry,
    /// Each replica expires leases by its local clock instead of the log time.
    OwnClockExpiry,
    /// The leader replies when it proposes a command instead of when the command is committed.
    AnswersBeforeCommit,
    /// The most recent waiter is served first.
    LastComeFirstServed,
    /// A retried attempt counts as an additional hold.
    RetryCountedTwice,
    /// A new leader's log time jumps far ahead, so a failover expires every lease.
    LeasesLostOnFailover,
    /// Waiters stay in the queue after they time out, and are granted the lock later.
    GhostWaiters,
    /// Reads are served from the local table, without confirming the leadership with a majority.
    LocalReads,
    /// The leader proposes no ticks, so leases and waits expire only when a client sends a command.
    NeverTicks,
    /// A snapshot stores the highest token among the held locks instead of the last issued token.
    SnapshotForgetsToken,
    /// A snapshot omits the ended attempts, so a cancelled attempt may succeed later.
    SnapshotForgetsEnded,
    /// A renewal whose TTL is below the remaining time shortens the lease.
    RenewalShortens,
    /// A waiter that is granted the lock gets the previous holder's TTL instead of its own.
    LeaseInherited,
    /// Harmless: each tick is written to the log twice.
    TicksTwice,
}

#[cfg(feature = "mutants")]
impl Mutant {
    /// All bugs in this enum, excluding the harmless changes.
    pub const ALL: [Self; 17] = [
        Self::TokenForgottenWhenFree,
        Self::TokenKeptOnRegrant,
        Self::ReleaseByAnyone,
        Self::ReleaseByAnyToken,
        Self::RenewalAfterExpiry,
        Self::OwnClockExpiry,
        Self::AnswersBeforeCommit,
        Self::LastComeFirstServed,
        Self::RetryCountedTwice,
        Self::LeasesLostOnFailover,
        Self::GhostWaiters,
        Self::LocalReads,
        Self::NeverTicks,
        Self::SnapshotForgetsToken,
        Self::SnapshotForgetsEnded,
        Self::RenewalShortens,
        Self::LeaseInherited,
    ];

    /// Harmless changes, which no checker may report as bugs.
    pub const HARMLESS: [Self; 1] = [Self::TicksTwice];
}

/// A known bug that is not listed in [`Mutant`], which is exhaustive and cannot grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
#[non_exhaustive]
pub enum Bug {
    /// A retried acquire reports the full TTL as valid, although the lease is not extended.
    RetryReportsFullLease,
}

#[cfg(feature = "mutants")]
impl Bug {
    /// Every bug in this enum.
    pub const ALL: &[Self] = &[Self::RetryReportsFullLease];
}

cluster::planted!(pub(crate) Mutant, Bug);
