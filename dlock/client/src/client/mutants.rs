//! Planted bugs, which show that the simulation of the client detects its faults.

/// A bug that a simulation can plant in the client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(not(feature = "mutants"), expect(unreachable_pub, reason = "public with the feature"))]
#[non_exhaustive]
pub enum Bug {
    /// A lease counts from the reply to its renewal instead of the request.
    CountsLeaseFromReply,
    /// A renewal does not read the held locks.
    SkipsVerification,
    /// A renewal reads only the first lock of each request.
    VerifiesFirstLockOnly,
    /// A holder loses its lock when its connection closes.
    EvictsDisconnectedHolders,
    /// An entry stays in its record after a failed release.
    KeepsOrphans,
    /// A semaphore admits one holder too many.
    AdmitsExtraPermit,
    /// A request takes a free lock ahead of earlier waiters.
    OvertakesWaiters,
    /// A release ends the minimum hold time.
    ReleaseEndsMinimumHold,
    /// The lock delay counts from the start of the session.
    NeverRenewsDelay,
    /// A waiter is not notified when the entry ahead of it changes.
    LeavesQueueSilently,
}

impl Bug {
    /// Every bug in this enum.
    #[cfg(feature = "mutants")]
    pub const ALL: &[Self] = &[
        Self::CountsLeaseFromReply,
        Self::SkipsVerification,
        Self::VerifiesFirstLockOnly,
        Self::EvictsDisconnectedHolders,
        Self::KeepsOrphans,
        Self::AdmitsExtraPermit,
        Self::OvertakesWaiters,
        Self::ReleaseEndsMinimumHold,
        Self::NeverRenewsDelay,
        Self::LeavesQueueSilently,
    ];

    pub(super) fn is_planted(self) -> bool {
        cfg!(feature = "mutants")
            && platform::is_simulated()
            && platform::is_planted(&format!("{self:?}"))
    }
}
