//! The lock client, for blocking and async code on any thread.

mod error;
pub(crate) mod guard;
mod lease;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cluster::call::{
    CallError, Caller, ConnectionErrors, RetryDecision, RoutedReply, RoutedRequest, spawn,
};
use dlock_client::attempts::{Attempts, OpenAttempt};

pub use self::error::LockError;
pub use self::lease::Lease;
use crate::{
    AttemptId, Error, Grant, LockInfo, LockNode, Owner, Reply, Request, Resource, Response,
};

/// The extra time that a client waits for a reply, beyond the requested wait and the search for the leader.
const GRACE: Duration = Duration::from_millis(200);

/// The maximum interval between retries of a waiting call. It is short enough to keep the call's position in the queue
/// even if some nodes are unresponsive.
const ASKS_AGAIN: Duration = Duration::from_secs(2);

/// A pending call on a lock service. See [`cluster::call::Call`].
pub type Call<T> = cluster::call::Call<Result<T, LockError>>;

/// A client that acquires locks on behalf of a single owner.
///
/// The client is cheap to clone, can be used from any thread, and supports concurrent calls.
///
/// Each method sends its request immediately and returns a [`Call`]. Block on the call with `wait()`, or `.await` it in
/// any async runtime. The client finds the leader and retries the request until it gets a reply or times out. A retried
/// request takes effect once.
///
/// **Handles created by separate calls to [`Locks::new`] exclude each other. Clones of a handle do not**: they share
/// its locks and their fencing tokens. Tasks in one process therefore each need their own `Locks::new`. They can share
/// a single [`Caller`], which owns a thread and, over a network, a connection to every node:
///
/// ```
/// # use std::sync::Arc;
/// # use dlock::cluster::{Port, call::Caller};
/// # use dlock::{LockNode, Locks};
/// # fn start(remote: Arc<dyn Port<LockNode>>) {
/// let caller = Caller::over(remote);
/// let each = ["worker-1", "worker-2"].map(|task| Locks::new(caller.clone(), task));
/// # }
/// ```
///
/// Dropping a call that acquires a lock cancels the attempt. If the lock was already granted but not yet returned to
/// the caller, it is released. Any other call may still take effect after it is dropped.
#[derive(Clone, Debug)]
pub struct Locks {
    caller: Caller<LockNode>,
    owner: Owner,
    /// The counter for attempt ids, shared with the clones of this handle.
    numbers: Arc<AtomicU64>,
    attempts: Attempts,
    /// The timeout for a call, including its retries.
    timeout: Duration,
    /// The time to wait for a node's reply before trying another node.
    silence_max: Duration,
    drift_ppm: u32,
}

/// An acquire attempt whose result has not been returned to the caller yet. Dropping it cancels the attempt.
struct Pending {
    locks: Locks,
    resource: Resource,
    attempt: AttemptId,
    /// Whether the attempt may hold the lock or may still be granted, and so must be cancelled on drop.
    open: bool,
    _under_way: OpenAttempt,
}

// Construction and settings.
impl Locks {
    /// Creates a client for a new owner, whose name is `name` followed by a unique suffix.
    ///
    /// Clients with the same `name` still exclude each other, such as replicas of a program, or a restarted process and
    /// its stalled predecessor.
    pub fn new(caller: Caller<LockNode>, name: &str) -> Self {
        // The process id helps an operator to find the holder. It is not unique across containers, so add a random
        // number.
        let (process, chance) = (platform::process::id(), platform::random());
        Self::sharing(caller, format!("{name}-{process}-{chance:016x}"))
    }

    /// Creates a client with exactly the given owner name. It shares its locks and their tokens with **all other
    /// clients of the same name**, in any process.
    ///
    /// Use this to share locks deliberately, or to recover locks acquired before a restart. Earlier holds still count
    /// ([`Lease::holds`]), and keep the lock held until [`Locks::release_all`] is called or the TTL expires.
    pub fn sharing(caller: Caller<LockNode>, owner: impl Into<Owner>) -> Self {
        Self {
            caller,
            owner: owner.into(),
            // Start at a random 64-bit value, so that two handles of the same owner use different attempt ids.
            numbers: Arc::new(AtomicU64::new(platform::random())),
            attempts: Attempts::default(),
            timeout: Duration::from_secs(5),
            silence_max: Duration::from_secs(1),
            drift_ppm: 500,
        }
    }

    /// Returns a clone of this client whose calls time out after `timeout`, including their retries. The default is 5 s.
    ///
    /// [`Locks::try_acquire`] may take twice as long, because it cancels an attempt that gets no reply.
    /// [`Locks::acquire`] takes its own timeout, and uses this value only to cancel an attempt.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Sets the time to wait for a node's reply before trying another node. The default is 1 s.
    ///
    /// A call that is waiting for a lock retries at least every two seconds regardless, to keep its position in the
    /// queue.
    #[must_use]
    pub fn silence_max(mut self, span: Duration) -> Self {
        self.silence_max = span;
        self
    }

    /// Sets the maximum difference in rate between the local clock and a leader's clock, in parts per million. The
    /// default is 500.
    #[must_use]
    pub fn drift_ppm(mut self, ppm: u32) -> Self {
        self.drift_ppm = ppm;
        self
    }

    /// Returns the owner name of this handle.
    pub fn owner(&self) -> &Owner {
        &self.owner
    }
}

// Acquiring and releasing.
impl Locks {
    /// Acquires the lock without waiting, if it is free or this owner already holds it.
    ///
    /// If `ttl` is `None`, the cluster's default TTL is used. Dropping the call cancels the attempt.
    ///
    /// # Errors
    /// - [`Error::Held`] if another owner holds the lock.
    /// - [`Error::InvalidTtl`] or [`Error::TooManyHolds`] if the request exceeds a configured limit.
    /// - [`Error::Cancelled`] if no reply arrived and the attempt was then cancelled, which may take a second
    ///   [timeout](Locks::with_timeout).
    /// - Another [`LockError`] if the cluster is unreachable or the outcome is unknown.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(locks: dlock::Locks, lease: dlock::Lease) -> Result<(), dlock::LockError> {
    /// let lease = locks.try_acquire("balance", None).await?;
    /// # Ok(()) }
    /// ```
    pub fn try_acquire(&self, resource: impl Into<Resource>, ttl: Option<Duration>) -> Call<Lease> {
        let mut pending = self.begin(resource.into());
        let attempt = async move {
            let (resource, owner) = (pending.resource.clone(), pending.locks.owner.clone());
            let request = Request::TryAcquire { resource, owner, attempt: pending.attempt, ttl };
            let found = pending.locks.find(request, pending.locks.timeout).await;
            match pending.lease(found) {
                Ok(lease) => Ok((pending, lease)),
                Err(unknown @ LockError::Unknown { .. }) => match pending.cancel().await {
                    Ok(()) => Err(Error::Cancelled.into()),
                    Err(_) => Err(unknown),
                },
                Err(error) => Err(pending.finish(error)),
            }
        };
        Call::run_then(attempt, |taken| taken.map(|(pending, lease)| pending.finish(lease)))
    }

    /// Acquires the lock, waiting in its queue for at most `timeout`.
    ///
    /// The TTL starts when the lock is granted. If `ttl` is `None`, the cluster's default TTL is used. Each
    /// unresponsive node that is tried before the leader adds [`silence_max`](Locks::silence_max) to the duration of
    /// the call.
    ///
    /// The call keeps its position in the queue by repeating its request. If no request reaches the service for [too
    /// long](crate::Config::with_waiter_silence_max), the call rejoins the queue at the end.
    ///
    /// An attempt that gets no reply is cancelled, so that it cannot acquire the lock later. If the cancellation gets
    /// no reply either, the call exceeds `timeout` by the handle's [timeout](Locks::with_timeout). Dropping the call
    /// also cancels the attempt.
    ///
    /// # Errors
    /// - [`Error::WaitTimedOut`] if the lock was not granted in time.
    /// - [`Error::QueueFull`], [`Error::InvalidTtl`] or [`Error::TooManyHolds`] if the request exceeds a configured
    ///   limit.
    /// - Another [`LockError`] if the cluster is unreachable or the outcome is unknown.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(locks: dlock::Locks, lease: dlock::Lease) -> Result<(), dlock::LockError> {
    /// let lease = locks.acquire("balance", None, std::time::Duration::from_secs(10)).await?;
    /// # Ok(()) }
    /// ```
    pub fn acquire(
        &self,
        resource: impl Into<Resource>,
        ttl: Option<Duration>,
        timeout: Duration,
    ) -> Call<Lease> {
        let (locks, resource) = (self.clone(), resource.into());
        let attempts = async move { locks.take_turn(resource, ttl, timeout).await };
        Call::run_then(attempts, |taken| taken.map(|(pending, lease)| pending.finish(lease)))
    }

    async fn take_turn(
        mut self,
        resource: Resource,
        ttl: Option<Duration>,
        timeout: Duration,
    ) -> Result<(Pending, Lease), LockError> {
        self.silence_max = self.silence_max.min(ASKS_AGAIN);
        let start = platform::now();
        loop {
            let mut pending = self.begin(resource.clone());
            let wait = timeout.saturating_sub(platform::since(start));
            let (owner, attempt) = (self.owner.clone(), pending.attempt);
            let request =
                Request::Acquire { resource: resource.clone(), owner, attempt, ttl, wait };
            // The cluster is available while a minority is unresponsive. Allow time to try all of those nodes first.
            let silent = u32::try_from(self.caller.members().len() / 2).unwrap_or(u32::MAX);
            let search = self.silence_max.saturating_mul(silent).saturating_add(GRACE);
            let found = self.find(request, wait.saturating_add(search)).await;
            match pending.lease(found) {
                // The reply may have been delayed, so check that the lease is still valid.
                Ok(lease) if lease.is_valid(platform::now()) => return Ok((pending, lease)),
                Ok(_) | Err(LockError::Unknown { .. }) => {
                    if let Err(obstacles) = pending.cancel().await {
                        return Err(LockError::Unknown {
                            waited: platform::since(start),
                            obstacles,
                        });
                    }
                }
                // The timeout has not elapsed, so the waiter was dropped for inactivity. Rejoin the queue.
                Err(lost @ LockError::Refused(Error::WaitTimedOut))
                    if platform::since(start) < timeout =>
                {
                    pending.finish(lost);
                }
                Err(refused) => return Err(pending.finish(refused)),
            }
            if platform::since(start) >= timeout {
                return Err(Error::WaitTimedOut.into());
            }
        }
    }

    /// Waits until this handle and its clones have no pending acquire attempts or background releases.
    ///
    /// Call this before the process exits, so that an abandoned lock or queue entry does not block other clients.
    /// Cancelling a dropped call may take up to the handle's [timeout](Locks::with_timeout). Releasing the lock of a
    /// dropped [guard](crate::Guard) may take up to the lock's TTL, if that is longer. Dropping this call does not stop that
    /// work.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(locks: dlock::Locks, lease: dlock::Lease) -> Result<(), dlock::LockError> {
    /// locks.settle().await;
    /// # Ok(()) }
    /// ```
    pub fn settle(&self) -> cluster::call::Call<()> {
        let attempts = self.attempts.clone();
        cluster::call::Call::run(async move { attempts.over().await })
    }

    /// Releases a single hold. The lock is freed when the owner has no holds left; see also [`Locks::release_all`].
    ///
    /// If the call is dropped, the hold may or may not be released.
    ///
    /// # Errors
    /// - [`Error::NotHolder`] if the lease had already expired or been released.
    /// - [`Error::StaleToken`] if the owner has since acquired the lock again, under a new token.
    /// - Another [`LockError`] if the cluster is unreachable or the outcome is unknown.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(locks: dlock::Locks, lease: dlock::Lease) -> Result<(), dlock::LockError> {
    /// locks.release(&lease).await?;
    /// # Ok(()) }
    /// ```
    pub fn release(&self, lease: &Lease) -> Call<()> {
        let request = Request::Release {
            resource: lease.resource.clone(),
            owner: self.owner.clone(),
            token: lease.token,
            attempt: Some(lease.attempt),
        };
        let locks = self.clone();
        Call::run(async move {
            let found = locks.find(request, locks.timeout).await;
            let repeated = found.doubtful;
            match answered(found) {
                Ok(_) => Ok(()),
                // Either an earlier transmission succeeded and its reply was lost, or the lease has expired.
                Err(LockError::Refused(Error::NotHolder)) if repeated => Ok(()),
                Err(error) => Err(error),
            }
        })
    }

    /// Releases all of the owner's holds under this lease's token, which frees the lock.
    ///
    /// This includes holds acquired by clones of this handle, or by a process before it restarted. If the call is
    /// dropped, some holds may remain.
    ///
    /// # Errors
    /// Fails in the same cases as [`Locks::release`].
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(locks: dlock::Locks, lease: dlock::Lease) -> Result<(), dlock::LockError> {
    /// locks.release_all(&lease).await?;
    /// # Ok(()) }
    /// ```
    pub fn release_all(&self, lease: &Lease) -> Call<()> {
        let (resource, token) = (lease.resource.clone(), lease.token);
        let request =
            Request::Release { resource, owner: self.owner.clone(), token, attempt: None };
        let locks = self.clone();
        Call::run(async move {
            let mut begun = false;
            loop {
                let found = locks.find(request.clone(), locks.timeout).await;
                begun |= found.doubtful;
                match answered(found) {
                    Ok(Reply::Released { remaining_holds: 0 }) => return Ok(()),
                    Ok(Reply::Released { .. }) => begun = true,
                    Ok(_) => return Err(LockError::Mismatch),
                    // Either an earlier transmission released the last hold, or the lease has expired.
                    Err(LockError::Refused(Error::NotHolder)) if begun => return Ok(()),
                    Err(error) => return Err(error),
                }
            }
        })
    }

    /// Extends a lease to last for at least `ttl` from the current time, and returns the updated lease.
    ///
    /// If `ttl` is `None`, the cluster's default TTL is used. If the call is dropped, the lease may or may not be
    /// extended.
    ///
    /// # Errors
    /// - [`Error::NotHolder`] or `Error::StaleToken` if the lease has ended. Another owner may have used the resource
    ///   since.
    /// - Another [`LockError`] if the request is invalid or gets no reply. The lease then keeps its previous validity.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(locks: dlock::Locks, lease: dlock::Lease) -> Result<(), dlock::LockError> {
    /// let lease = locks.renew(&lease, None).await?;
    /// # Ok(()) }
    /// ```
    pub fn renew(&self, lease: &Lease, ttl: Option<Duration>) -> Call<Lease> {
        let (locks, mut lease) = (self.clone(), lease.clone());
        Call::run(async move {
            let request = Request::Renew {
                resource: lease.resource.clone(),
                owner: locks.owner.clone(),
                token: lease.token,
                ttl,
            };
            let found = locks.find(request, locks.timeout).await;
            let sent = found.sent;
            let Reply::Renewed { renewals, valid_for } = answered(found)? else {
                return Err(LockError::Mismatch);
            };
            lease.renewals = renewals;
            lease.valid_until = lease.valid_until.max(locks.valid_until(sent, valid_for));
            Ok(lease)
        })
    }
}

// Queries.
impl Locks {
    /// Returns whether `resource` is locked. The read is linearizable, and dropping the call has no effect on any lock.
    ///
    /// # Errors
    /// Returns a `LockError` if no leader replies in time.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(locks: dlock::Locks, lease: dlock::Lease) -> Result<(), dlock::LockError> {
    /// let is_locked = locks.is_locked("balance").await?;
    /// # Ok(()) }
    /// ```
    pub fn is_locked(&self, resource: impl Into<Resource>) -> Call<bool> {
        self.look(Request::IsLocked { resource: resource.into() }, |reply| {
            let Reply::Locked(locked) = reply else { return None };
            Some(locked)
        })
    }

    /// Returns the state of the lock on `resource`, or `None` if it is free. The read is linearizable, and dropping the
    /// call has no effect on any lock.
    ///
    /// # Errors
    /// Returns a `LockError` if no leader replies in time.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(locks: dlock::Locks, lease: dlock::Lease) -> Result<(), dlock::LockError> {
    /// let holder = locks.info("balance").await?.map(|lock| lock.owner);
    /// # Ok(()) }
    /// ```
    pub fn info(&self, resource: impl Into<Resource>) -> Call<Option<LockInfo>> {
        self.look(Request::Info { resource: resource.into() }, |reply| {
            let Reply::Info(info) = reply else { return None };
            Some(info)
        })
    }

    /// Returns all held locks, sorted by name. The read is linearizable, and dropping the call has no effect on any
    /// lock.
    ///
    /// # Errors
    /// Returns a `LockError` if no leader replies in time, or if the list exceeds the connection's frame limit.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn f(locks: dlock::Locks, lease: dlock::Lease) -> Result<(), dlock::LockError> {
    /// let count = locks.list().await?.len();
    /// # Ok(()) }
    /// ```
    pub fn list(&self) -> Call<Vec<LockInfo>> {
        self.look(Request::List, |reply| {
            let Reply::Locks(locks) = reply else { return None };
            Some(locks)
        })
    }

    fn look<T: Send + 'static>(&self, request: Request, read: fn(Reply) -> Option<T>) -> Call<T> {
        let locks = self.clone();
        Call::run(async move {
            match answered(locks.find(request, locks.timeout).await) {
                // A read has no effect, even if a node has accepted it.
                Err(LockError::Unknown { waited, obstacles }) => {
                    Err(LockError::Unavailable { waited, obstacles })
                }
                reply => read(reply?).ok_or(LockError::Mismatch),
            }
        })
    }
}

// Sending requests.
impl Locks {
    /// Sends `request` to the leader, following redirects and retrying until it gets a reply or `timeout` elapses.
    ///
    /// The request must be safe to repeat.
    async fn find(&self, request: Request, timeout: Duration) -> RoutedReply<Response> {
        let heard = |response: &Response| match response {
            Err(Error::Overloaded) => RetryDecision::Redirect(None),
            Err(Error::Unknown) => RetryDecision::Unknown,
            other => RetryDecision::by_redirection::<LockNode>(other),
        };
        let silence_max = Some(self.silence_max);
        self.caller.send(RoutedRequest { request, timeout, silence_max, heard }).await
    }

    fn begin(&self, resource: Resource) -> Pending {
        let attempt = AttemptId::new(self.numbers.fetch_add(1, Ordering::Relaxed));
        let _under_way = self.attempts.begin();
        Pending { locks: self.clone(), resource, attempt, open: true, _under_way }
    }

    fn valid_until(&self, sent: Instant, valid_for: Duration) -> Instant {
        let nanos = valid_for.as_nanos() * u128::from(self.drift_ppm) / 1_000_000;
        let drift = Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX));
        sent + valid_for.saturating_sub(drift)
    }
}

impl Pending {
    /// Converts the reply to this attempt into a lease or an error.
    fn lease(&self, found: RoutedReply<Response>) -> Result<Lease, LockError> {
        let sent = found.sent;
        let Reply::Acquired(Grant { token, holds, valid_for, .. }) = answered(found)? else {
            return Err(LockError::Mismatch);
        };
        let (resource, attempt) = (self.resource.clone(), self.attempt);
        let valid_until = self.locks.valid_until(sent, valid_for);
        Ok(Lease { resource, token, attempt, holds, renewals: 0, valid_until })
    }

    /// Ends the attempt with `outcome`, a lease or an error, so that it is not cancelled on drop.
    fn finish<T>(mut self, outcome: T) -> T {
        self.open = false;
        outcome
    }

    /// Cancels the attempt.
    ///
    /// # Errors
    /// Returns the connection errors if the service did not confirm the cancellation, which is not tried again.
    async fn cancel(&mut self) -> Result<(), ConnectionErrors> {
        let (resource, owner) = (self.resource.clone(), self.locks.owner.clone());
        let request = Request::Cancel { resource, owner, attempt: self.attempt };
        let ended = answered(self.locks.find(request, self.locks.timeout).await);
        self.open = false;
        match ended {
            Ok(_) => Ok(()),
            Err(
                LockError::Unavailable { obstacles, .. } | LockError::Unknown { obstacles, .. },
            ) => Err(obstacles),
            Err(_) => Err(ConnectionErrors::default()),
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if self.open {
            let (locks, resource) = (self.locks.clone(), self.resource.clone());
            let _under_way = locks.attempts.begin();
            let mut left = Self { locks, resource, attempt: self.attempt, open: false, _under_way };
            spawn(async move {
                // If the cancellation fails, any lock that the attempt acquired expires after its TTL.
                let _ = left.cancel().await;
            });
        }
    }
}

fn answered(found: RoutedReply<Response>) -> Result<Reply, LockError> {
    match found.outcome {
        Ok(response) => response.map_err(LockError::Refused),
        Err(CallError::Unavailable { waited, obstacles }) => {
            Err(LockError::Unavailable { waited, obstacles })
        }
        Err(CallError::Unknown { waited, obstacles }) => {
            Err(LockError::Unknown { waited, obstacles })
        }
        Err(CallError::TooLong(what)) => Err(LockError::TooLong(what)),
    }
}
