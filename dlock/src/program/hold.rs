//! A held lock, on either a cluster or a backend.

use std::time::{Duration, Instant};

use anyhow::Context;
use dlock::client::ErrorKind;
use dlock::reentrant::{Lease, LockError, Lost};
use dlock::{Error, FencingToken};

/// The reason for a loss that the lock service has not confirmed.
pub(crate) const NOT_RENEWED: &str = "the lease was not renewed in time";

pub(crate) enum Hold {
    /// The lock counts as lost `margin` before the end of its lease. A backend's guard has its own margin.
    Cluster {
        guard: dlock::reentrant::Guard,
        margin: Duration,
        /// Renews the lease, also after it has run out locally.
        renew: Box<dyn FnOnce() -> Result<Lease, LockError> + Send>,
    },
    Backend(dlock::client::Guard),
}

/// The outcome of a release.
pub(crate) enum Release {
    Confirmed,
    /// The lock was held to the end, but stays held until its lease expires.
    Failed(anyhow::Error),
    /// Another owner may have held the lock before the release.
    Lost,
}

impl Hold {
    pub(crate) fn token(&self) -> FencingToken {
        match self {
            Self::Cluster { guard, .. } => guard.token(),
            Self::Backend(guard) => guard.token(),
        }
    }

    /// Returns the end of the lease, or the reason why the lock is lost.
    pub(crate) fn valid_until(&self) -> anyhow::Result<Instant> {
        match self {
            Self::Cluster { guard, margin, .. } => {
                let end = guard.lease().map_err(|lost| lost.why)?.valid_until.checked_sub(*margin);
                end.filter(|&end| platform::now() < end).context(NOT_RENEWED)
            }
            Self::Backend(guard) => Ok(guard.check()?),
        }
    }

    pub(crate) fn release(self) -> Release {
        match self {
            Self::Cluster { guard, renew, .. } => {
                let lease = match guard.lease() {
                    // Only a renewal proves that no other owner has held the lock. A repeated release succeeds anyway.
                    Err(Lost { is_certain: false, .. }) => renew().ok(),
                    lease => lease.ok(),
                };
                let Some(lease) = lease else { return Release::Lost };
                match guard.release().wait() {
                    Ok(()) => Release::Confirmed,
                    // The lease cannot have expired, so the lock was taken away, for example by a recovery.
                    Err(LockError::Refused(Error::NotHolder | Error::StaleToken { .. }))
                        if platform::now() < lease.valid_until =>
                    {
                        Release::Lost
                    }
                    Err(error) => Release::Failed(error.into()),
                }
            }
            Self::Backend(guard) => match guard.release().wait() {
                Ok(()) => Release::Confirmed,
                Err(error) if error.kind() == ErrorKind::Lost => Release::Lost,
                Err(error) => Release::Failed(error.into()),
            },
        }
    }
}
