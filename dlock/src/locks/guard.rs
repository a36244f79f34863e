//! A guard that renews a lock in the background.

use std::fmt;
use std::future::{Future as _, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use cluster::call::{Caller, ConnectionErrors, spawn};

use super::{Call, Lease, LockError, Locks};
use crate::{Error, FencingToken, LockNode};

/// The delay after a failed renewal. A node may reject a renewal immediately, so this prevents a busy loop.
const REST: Duration = Duration::from_millis(50);

/// A guard that renews a lock in the background and releases it on drop. Created by [`Locks::keep`].
///
/// The lock can still be lost if the service is unreachable for longer than the lease. Code that works in steps should
/// check [`lease`](Guard::lease) before each step, and async code should stop when [`lost`](Guard::lost) completes. In
/// both cases, pass the [`token`](Guard::token) to the protected resource:
///
/// ```text
/// tokio::select! {
///     done = work(guard.token()) => done?,
///     lost = guard.lost() => return Err(lost.into()),
/// }
/// ```
#[must_use = "the lock is released when its guard is dropped"]
pub struct Guard {
    locks: Locks,
    hold: Arc<Hold>,
    /// The renewal task, which runs until it is dropped or the lock is definitely lost.
    renewing: Option<cluster::call::Call<()>>,
    /// Whether the service may still consider the lock held, in which case it must be released on drop.
    open: bool,
}

/// The reason why a holder cannot rely on its lock any more.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the lock is lost: {why}")]
pub struct Lost {
    /// The error of the last renewal, or [`Error::NotHolder`] if the guard was released or dropped.
    pub why: LockError,
    /// Whether the loss is final, because the service confirmed it, or the guard or its timer is gone. If `false`, the
    /// lease ran out locally, and the service may still confirm that the lock was held throughout.
    pub is_certain: bool,
}

/// The state shared by a guard, its renewal task, and the calls that wait for the lock's loss.
struct Hold {
    ttl: Duration,
    caller: Caller<LockNode>,
    state: Mutex<State>,
}

struct State {
    lease: Lease,
    /// The error of the last renewal, if it failed.
    failure: Option<LockError>,
    /// The reason for the loss, once the loss is final.
    end: Option<LockError>,
    /// The tasks to wake when the loss becomes final. A task that has stopped waiting has dropped its waker.
    waiting: Vec<Weak<Waker>>,
}

impl Locks {
    /// Returns a guard that renews `lease` in the background and releases it on drop.
    ///
    /// The guard renews the lease for `ttl` each time a third of `ttl` has passed, and keeps retrying during outages.
    /// `ttl` should be the TTL with which the lock was acquired. The guard needs no async runtime and no thread of its
    /// own.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(locks: dlock::Locks, lease: dlock::Lease) -> Result<(), dlock::LockError> {
    /// let guard = locks.keep(lease, std::time::Duration::from_secs(10));
    /// # Ok(()) }
    /// ```
    pub fn keep(&self, lease: Lease, ttl: Duration) -> Guard {
        let state = State { lease, failure: None, end: None, waiting: Vec::new() };
        let hold = Arc::new(Hold { ttl, caller: self.caller.clone(), state: Mutex::new(state) });
        // Limit each renewal to a third of the TTL, so that a failed renewal leaves time for a retry.
        let renewing = Arc::clone(&hold).renew(self.with_timeout(ttl / 3));
        let renewing = Some(cluster::call::Call::run(renewing));
        Guard { locks: self.clone(), hold, renewing, open: true }
    }
}

impl Guard {
    /// Returns the fencing token to send to the protected resource. Renewals do not change the token.
    pub fn token(&self) -> FencingToken {
        self.hold.state().lease.token
    }

    /// Returns the most recently renewed lease, if it is still valid.
    ///
    /// # Errors
    /// Fails if the lock is lost. Unless the loss is [certain](Lost::is_certain), the guard keeps trying to renew the
    /// lease. If a later call succeeds, no other owner has held the lock in the meantime.
    pub fn lease(&self) -> Result<Lease, Lost> {
        self.hold.lease()
    }

    /// Waits until the lock is lost, and returns the reason. Completes immediately if the lock is already lost.
    ///
    /// Block on the call with `wait()` on a separate thread, or `.await` it concurrently with the work in any async
    /// runtime. The call may outlive the guard, and dropping the guard counts as a loss. Dropping the call has no
    /// effect on the lock.
    pub fn lost(&self) -> cluster::call::Call<Lost> {
        let hold = Arc::clone(&self.hold);
        cluster::call::Call::run(async move {
            loop {
                match hold.lease() {
                    Ok(lease) => hold.rest(lease.valid_until).await,
                    Err(lost) => return lost,
                }
            }
        })
    }

    /// Stops renewing and releases this hold, like [`Locks::release`].
    ///
    /// If no reply arrives or the call is dropped, the release is retried in the background, as when the guard is
    /// dropped.
    ///
    /// # Errors
    /// Fails in the same cases as `Locks::release`.
    pub fn release(self) -> Call<()> {
        let mut guard = self;
        guard.stop();
        let under_way = guard.locks.attempts.begin();
        Call::run(async move {
            // Dropped after the guard, so that `settle` also covers a background release that the guard starts.
            let _under_way = under_way;
            let mut guard = guard;
            let lease = guard.hold.state().lease.clone();
            let released = guard.locks.release(&lease).await;
            let is_answered = matches!(released, Ok(()) | Err(LockError::Refused(_)));
            guard.open = !is_answered;
            drop(guard);
            released
        })
    }

    fn stop(&mut self) {
        self.renewing = None;
        self.hold.end(Error::NotHolder.into());
    }
}

/// Releases the lock in the background, retrying until the service replies or the lease would have expired anyway. A
/// process that is about to exit should wait for the release with [`Locks::settle`].
impl Drop for Guard {
    fn drop(&mut self) {
        self.stop();
        if self.open {
            let lease = self.hold.state().lease.clone();
            let timeout = self.locks.timeout.max(self.hold.ttl);
            let locks = self.locks.with_timeout(timeout);
            let under_way = locks.attempts.begin();
            spawn(async move {
                // If the release fails, the lease expires by itself.
                let _ = locks.release(&lease).await;
                drop(under_way);
            });
        }
    }
}

impl fmt::Debug for Guard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Guard").field("lease", &self.lease()).finish_non_exhaustive()
    }
}

impl Hold {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lease(&self) -> Result<Lease, Lost> {
        let state = self.state();
        if let Some(why) = state.end.clone() {
            return Err(Lost { why, is_certain: true });
        }
        if state.lease.is_valid(platform::now()) {
            return Ok(state.lease.clone());
        }
        let unheard =
            || LockError::Unknown { waited: self.ttl, obstacles: ConnectionErrors::default() };
        Err(Lost { why: state.failure.clone().unwrap_or_else(unheard), is_certain: false })
    }

    /// Renews the lease each time a third of the TTL has passed, until the lock is definitely lost.
    async fn renew(self: Arc<Self>, locks: Locks) {
        while self.state().end.is_none() {
            let lease = self.state().lease.clone();
            if let Some(due) = lease.valid_until.checked_sub(self.ttl / 3 * 2) {
                self.rest(due).await;
            }
            match locks.renew(&lease, Some(self.ttl)).await {
                Ok(lease) => {
                    let mut state = self.state();
                    (state.lease, state.failure) = (lease, None);
                }
                Err(why @ LockError::Refused(Error::NotHolder | Error::StaleToken { .. })) => {
                    return self.end(why);
                }
                // The lease keeps its previous validity. Keep retrying, even after it has run out locally.
                Err(why) => {
                    self.state().failure = Some(why);
                    self.rest(platform::now() + REST).await;
                }
            }
        }
    }

    /// Marks the loss as final and wakes the waiting tasks. The first reason is kept.
    fn end(&self, why: LockError) {
        let waiting = {
            let mut state = self.state();
            state.end.get_or_insert(why);
            std::mem::take(&mut state.waiting)
        };
        waiting.iter().filter_map(Weak::upgrade).for_each(|waker| waker.wake_by_ref());
    }

    /// Sleeps until the given instant, or until the loss becomes final.
    async fn rest(&self, until: Instant) {
        let mut rest = pin!(self.caller.rest(until));
        let mut own = None;
        poll_fn(|context| {
            let waker = Arc::new(context.waker().clone());
            {
                let mut state = self.state();
                if state.end.is_some() {
                    return Poll::Ready(());
                }
                state.waiting.retain(|waker| waker.strong_count() > 0);
                state.waiting.push(Arc::downgrade(&waker));
            }
            own.replace(waker);
            rest.as_mut().poll(context)
        })
        .await;
        // A stopped timer also ends the sleep early. The guard could then no longer notice the end of the lease.
        if platform::now() < until {
            let obstacles = ConnectionErrors::default();
            self.end(LockError::Unknown { waited: Duration::ZERO, obstacles });
        }
    }
}
