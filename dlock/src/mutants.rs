//! Planted bugs: each a mistake that lock services make, switched on to see that the judges notice.
//!
//! Without the feature `mutants` nothing of this is left: [`Planted`] has no size and its answer is
//! the constant `false`.

/// A bug that can be planted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
pub enum Mutant {
    /// The token counter is forgotten when no lock is held, and starts again.
    TokenForgottenWhenFree,
    /// A waiter that gets the lock from its predecessor gets the predecessor's token too.
    TokenKeptOnRegrant,
    /// Release does not look at the owner.
    ReleaseByAnyone,
    /// Release does not look at the token.
    ReleaseByAnyToken,
    /// A renewal brings back a lease that has ended, if no other owner holds the lock.
    RenewalAfterExpiry,
    /// Every replica expires leases by its own clock while it applies, not by the log's time.
    OwnClockExpiry,
    /// The leader answers when it proposes, not when the command is committed.
    AnswersBeforeCommit,
    /// The waiter that came last is served first.
    LastComeFirstServed,
    /// A retried attempt counts as one more hold.
    RetryCountedTwice,
    /// A new leader's time is far ahead of the old one's, so that a failover ends every lease.
    LeasesLostOnFailover,
    /// Waiters stay in the queue when their wait has ended, and are granted the lock later.
    GhostWaiters,
    /// Reads are answered from the local table, without asking a majority.
    LocalReads,
    /// The leader does not propose that time has passed: leases and waits end when a client happens to ask.
    NeverTicks,
    /// A snapshot holds no greater token than those of the locks that are held.
    SnapshotForgetsToken,
    /// A snapshot does not say which attempts have ended, so that one that was cancelled may succeed later.
    SnapshotForgetsEnded,
    /// A renewal for a shorter time than is left ends the lease sooner.
    RenewalShortens,
    /// A waiter that gets the lock from its predecessor gets a lease as long as that had asked for.
    LeaseInherited,
    /// No bug: what ends a lease is written to the log twice.
    TicksTwice,
}

#[cfg(feature = "mutants")]
impl Mutant {
    /// All of them.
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

    /// Changes that break nothing, and that no judge may take for a bug.
    pub const HARMLESS: [Self; 1] = [Self::TicksTwice];
}

/// A known bug that is not listed in [`Mutant`], which is exhaustive and cannot grow.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
#[non_exhaustive]
pub enum Bug {
    /// A repeated acquire reports the whole TTL as valid, although the lease is not extended.
    RetryReportsFullLease,
}

#[cfg(feature = "mutants")]
impl Bug {
    /// Every bug in this enum.
    pub const ALL: &[Self] = &[Self::RetryReportsFullLease];
}

cluster::planted!(pub(crate) Mutant, Bug);
