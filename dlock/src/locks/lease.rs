//! A lock as its holder sees it.

use std::time::Instant;

use crate::{AttemptId, FencingToken, Resource};

/// The holder's view of an acquired lock.
///
/// Dropping a lease does not release the lock. Pass it to [`Locks::release`](crate::Locks::release), or let it expire. To renew it
/// automatically, pass it to [`Locks::keep`](crate::Locks::keep).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The name of the lock.
    pub resource: Resource,
    /// The fencing token, to be sent with every access to the protected resource.
    pub token: FencingToken,
    /// The attempt that acquired this hold.
    pub attempt: AttemptId,
    /// The number of holds that the owner had when this hold was granted, including this hold.
    pub holds: u32,
    /// The lock's renewal count as of this holder's last renewal, or zero if this holder has not renewed it.
    pub renewals: u64,
    /// The instant until which the owner may rely on holding the lock. It is measured from the moment the request was
    /// sent, and reduced by the allowed clock drift.
    pub valid_until: Instant,
}

impl Lease {
    /// Returns `true` if the owner may still rely on holding the lock at `now`.
    ///
    /// This does not protect a thread that stalls between the check and its next action; use a
    /// [`FencedResource`](crate::FencedResource) for that. An [`Instant`] also stops while the machine is suspended, so
    /// after a suspension this may return `true` for an expired lease.
    pub fn is_valid(&self, now: Instant) -> bool {
        now < self.valid_until
    }
}
