//! The lock table: the state machine that the log drives.
//!
//! The table's state depends only on the commands, including its time. [`LockTable::apply_command`] first advances the
//! table's time to the command's timestamp, then expires every wait and lease that is due, and only then executes the
//! action. All replicas therefore agree on the holder of every lock at every index, regardless of their local clocks.

mod ended;
mod lock;
mod output;
mod restore;
pub(crate) mod state_machine;
mod wait_queue;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use crate::clock::OwnClock;
use crate::mutants::{Bug, Mutant, Planted};
use crate::{
    Action, Arrival, AttemptId, Command, Error, FencingToken, Grant, LockInfo, LogTime, Owner,
    Reply, Resource, Response,
};

use ended::Ended;
pub use ended::WaitEnd;
pub(crate) use lock::{Limits, Lock};
pub use output::{Change, Outcome, Output, Query};
use wait_queue::WaitQueue;
pub(crate) use wait_queue::{LastAsked, Waiter};

/// All held locks and their wait queues.
///
/// Invariants, checked by [`LockTable::check`]:
/// 1. A lock has one owner, at least one hold, and a lease that expires after the table's time.
/// 2. No attempt waits for a free lock, past its deadline, or past its inactivity timeout.
/// 3. No two locks have the same token, and no token exceeds the last issued token.
/// 4. The deadline indexes are consistent with the locks.
#[derive(Clone, Debug)]
pub struct LockTable {
    limits: Limits,
    planted: Planted,
    time: LogTime,
    last_token: FencingToken,
    last_arrival: Arrival,
    locks: BTreeMap<Resource, Lock>,
    ended: Ended,
    /// An index of the leases by expiry time. Invariant: consistent with `locks`.
    lease_ends: BTreeSet<(LogTime, Resource)>,
    /// An index of the waiters by expiry time. Invariant: consistent with `locks`.
    wait_ends: BTreeSet<(LogTime, Resource, Owner, AttemptId)>,
    pub(crate) own_clock: OwnClock,
}

// Queries.
impl LockTable {
    /// The number of cancelled or timed-out attempts that the table remembers, so that it can reject late or duplicate
    /// requests for them.
    pub const ENDED_MAX: usize = ended::ENDED_MAX;

    pub(crate) fn new(limits: Limits, planted: Planted) -> Self {
        Self {
            limits,
            planted,
            time: LogTime::ZERO,
            last_token: FencingToken::ZERO,
            last_arrival: Arrival::default(),
            locks: BTreeMap::new(),
            ended: Ended::default(),
            lease_ends: BTreeSet::new(),
            wait_ends: BTreeSet::new(),
            own_clock: OwnClock::default(),
        }
    }

    /// Returns the timestamp of the last applied command.
    pub fn time(&self) -> LogTime {
        self.time
    }

    /// Returns the last issued token.
    pub fn last_token(&self) -> FencingToken {
        self.last_token
    }

    /// Returns the earliest expiry time of any lease or wait, or `None` if there are none.
    pub fn next_deadline(&self) -> Option<LogTime> {
        let lease = self.lease_ends.first().map(|(at, _)| *at);
        let wait = self.wait_ends.first().map(|(at, ..)| *at);
        lease.into_iter().chain(wait).min()
    }

    /// Returns the number of held locks.
    pub fn held_count(&self) -> usize {
        self.locks.len()
    }

    /// Returns the number of waiting attempts across all locks.
    pub fn waiting_count(&self) -> usize {
        self.wait_ends.len()
    }

    /// Returns `true` if `resource` is locked.
    pub fn is_locked(&self, resource: &Resource) -> bool {
        self.locks.contains_key(resource)
    }

    /// Returns the state of the lock on `resource`, with durations relative to `at`, or `None` if the lock is free.
    pub fn info(&self, resource: &Resource, at: LogTime) -> Option<LockInfo> {
        self.locks.get(resource).map(|lock| lock.info(resource, at))
    }

    /// Returns all held locks sorted by name, with durations relative to `at`.
    pub fn list(&self, at: LogTime) -> Vec<LockInfo> {
        self.locks.iter().map(|(resource, lock)| lock.info(resource, at)).collect()
    }

    /// Returns the attempts that are waiting for `resource`, in queue order.
    pub fn queue(&self, resource: &Resource) -> Vec<(Owner, AttemptId)> {
        let waiters = self.locks.get(resource).map(|lock| lock.waiters.iter());
        waiters.into_iter().flatten().map(|w| (w.owner.clone(), w.attempt)).collect()
    }

    /// Returns the attempt in `action` if the action is a retry that needs no log entry.
    ///
    /// That is the case if the attempt is already queued, would remain queued, and is not close to its inactivity
    /// timeout at `at`.
    pub(crate) fn in_line(
        &self,
        action: &Action,
        at: LogTime,
    ) -> Option<(Resource, Owner, AttemptId)> {
        let (Action::Acquire { resource, owner, attempt, wait: Some(_), .. }
        | Action::Wait { resource, owner, attempt, .. }) = action
        else {
            return None;
        };
        let lock = self.locks.get(resource)?;
        let waiter = lock.waiters.get(owner, *attempt)?;
        let waits = waiter.was_heard_lately(at) && !lock.has_room_for(owner, self.limits);
        waits.then(|| (resource.clone(), owner.clone(), *attempt))
    }

    pub(crate) fn limits(&self) -> Limits {
        self.limits
    }

    pub(crate) fn locks(&self) -> impl Iterator<Item = (&Resource, &Lock)> {
        self.locks.iter()
    }

    /// Checks the table's invariants.
    ///
    /// # Errors
    /// Returns a description of the first violation found.
    pub fn check(&self) -> Result<(), String> {
        let mut tokens = BTreeSet::new();
        for (resource, lock) in &self.locks {
            lock.check(self.time).map_err(|problem| format!("{resource}: {problem}"))?;
            if lock.token > self.last_token || !tokens.insert(lock.token) {
                let last = self.last_token;
                return Err(format!("{resource}: token {:?} (last issued {last:?})", lock.token));
            }
        }
        let lease_end = |resource| Some(self.locks.get(resource)?.expires_at);
        let wait_end = |resource, owner, attempt| {
            Some(self.locks.get(resource)?.waiters.get(owner, attempt)?.ends_at())
        };
        let waiters: usize = self.locks.values().map(|lock| lock.waiters.len()).sum();
        if (self.lease_ends.len(), self.wait_ends.len()) != (self.locks.len(), waiters)
            || self.lease_ends.iter().any(|(at, resource)| lease_end(resource) != Some(*at))
            || self.wait_ends.iter().any(|(at, resource, owner, attempt)| {
                wait_end(resource, owner, *attempt) != Some(*at)
            })
        {
            return Err("the deadline indexes do not match the locks".to_owned());
        }
        Ok(())
    }
}

// Applying commands.
impl LockTable {
    /// Returns the reply to `query`, with durations relative to `at`.
    pub(crate) fn look(&self, query: &Query, at: LogTime) -> Reply {
        match query {
            Query::IsLocked(resource) => Reply::Locked(self.is_locked(resource)),
            Query::Info(resource) => Reply::Info(self.info(resource, at)),
            Query::List => Reply::Locks(self.list(at)),
        }
    }

    /// Applies a command: advances the time to its timestamp, and then executes its action.
    pub fn apply_command(&mut self, command: &Command) -> Output {
        self.apply_action(command.at, &command.action)
    }

    /// Issues a token without granting a lock.
    pub(crate) fn issue_token(&mut self) -> FencingToken {
        self.last_token = self.last_token.next();
        self.last_token
    }

    pub(crate) fn apply_action(&mut self, at: LogTime, action: &Action) -> Output {
        let mut changes = Vec::new();
        self.advance(at, &mut changes);
        let outcome = match action {
            Action::Acquire { resource, owner, attempt, ttl, wait } => {
                let wish = self.wish(at, owner, *attempt, *ttl, *wait);
                self.acquire(at, resource, wish, wait.is_some(), &mut changes)
            }
            Action::Wait { resource, owner, attempt, ttl, wait, silence_max } => {
                let heard = Some(LastAsked { at: self.time, silence_max: *silence_max });
                let wish = Waiter { heard, ..self.wish(at, owner, *attempt, *ttl, Some(*wait)) };
                self.acquire(at, resource, wish, true, &mut changes)
            }
            Action::Release { resource, owner, token, attempt } => {
                Outcome::Answer(self.release(resource, owner, *token, *attempt, &mut changes))
            }
            Action::Renew { resource, owner, token, ttl } => {
                Outcome::Answer(self.renew(at, resource, owner, *token, *ttl))
            }
            Action::Cancel { resource, owner, attempt } => {
                self.cancel(resource, owner, *attempt, &mut changes);
                Outcome::Answer(Ok(Reply::Cancelled))
            }
            Action::Tick => Outcome::Ticked,
            Action::Limit { waiters_max, holds_max } => {
                self.limits = Limits { waiters_max: *waiters_max, holds_max: *holds_max };
                Outcome::Ticked
            }
        };
        if self.planted.is(Mutant::TokenForgottenWhenFree) && self.locks.is_empty() {
            self.last_token = FencingToken::ZERO;
        }
        Output { at, outcome, changes }
    }

    /// Advances the table's time to `at`, and expires all waits and leases that are due.
    ///
    /// Waits expire first, so that a lock is not granted to a waiter that has timed out. The next holder's lease starts
    /// at the table's time, not at the previous lease's expiry. Otherwise, after a long gap between commands, the new
    /// lease could expire before its holder receives the grant.
    fn advance(&mut self, at: LogTime, changes: &mut Vec<Change>) {
        self.time = self.time.max(at);
        if self.planted.is(Mutant::OwnClockExpiry) {
            self.time = self.own_clock.read();
        }
        while self.wait_ends.first().is_some_and(|(end, ..)| *end <= self.time) {
            let Some((_, resource, owner, attempt)) = self.wait_ends.pop_first() else { break };
            if self.planted.is(Mutant::GhostWaiters) {
                continue;
            }
            if let Some(lock) = self.locks.get_mut(&resource) {
                lock.waiters.remove(&owner, attempt);
            }
            self.end_wait(resource, owner, attempt, WaitEnd::TimedOut, changes);
        }
        while self.lease_ends.first().is_some_and(|(end, _)| *end <= self.time) {
            let Some((_, resource)) = self.lease_ends.first().cloned() else { break };
            let Some(lock) = self.take(&resource) else { break };
            let (owner, token) = (lock.owner.clone(), lock.token);
            changes.push(Change::Expired { resource: resource.clone(), owner, token });
            self.hand_on(resource, lock, changes);
        }
    }

    fn end_wait(
        &mut self,
        resource: Resource,
        owner: Owner,
        attempt: AttemptId,
        why: WaitEnd,
        changes: &mut Vec<Change>,
    ) {
        self.ended.remember(&resource, &owner, attempt, why);
        changes.push(Change::WaitEnded { resource, owner, attempt, why });
    }

    /// Creates the waiter for a new acquire command and assigns its arrival order.
    fn wish(
        &mut self,
        at: LogTime,
        owner: &Owner,
        attempt: AttemptId,
        ttl: Duration,
        wait: Option<Duration>,
    ) -> Waiter {
        self.last_arrival = self.last_arrival.next();
        Waiter {
            owner: owner.clone(),
            attempt,
            arrival: self.last_arrival,
            // A correct leader never proposes a zero TTL, but it must not break the table's invariants.
            ttl: ttl.max(Duration::from_nanos(1)),
            deadline: wait.map_or(at, |wait| at.after(wait)),
            heard: None,
        }
    }

    fn acquire(
        &mut self,
        at: LogTime,
        resource: &Resource,
        wish: Waiter,
        may_wait: bool,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        if let Some(grant) = self.held_by(at, resource, &wish) {
            return Outcome::Answer(Ok(Reply::Acquired(grant)));
        }
        if let Some(why) = self.ended.why(resource, &wish.owner, wish.attempt) {
            return Outcome::Answer(Err(why.error()));
        }
        let Some(lock) = self.locks.get_mut(resource) else {
            let lock = self.grant(resource, &wish, WaitQueue::default());
            return Outcome::Answer(Ok(Reply::Acquired(lock.grant(at))));
        };
        let queued = |wish: &Waiter| {
            Outcome::Queued(Box::new((resource.clone(), wish.owner.clone(), wish.attempt)))
        };
        let has_room = lock.has_room_for(&wish.owner, self.limits);
        if may_wait
            && !has_room
            && let Some(waiter) = lock.waiters.get_mut(&wish.owner, wish.attempt)
        {
            self.wait_ends.remove(&waiter.end(resource));
            if let Some(heard) = &mut waiter.heard {
                heard.at = self.time;
            }
            self.wait_ends.insert(waiter.end(resource));
            return queued(&wish);
        }
        if lock.owner == wish.owner {
            if !has_room {
                let holds_max = self.limits.holds_max;
                return Outcome::Answer(Err(Error::TooManyHolds { holds_max }));
            }
            let waited = lock.waiters.remove(&wish.owner, wish.attempt);
            lock.attempts.push(wish.attempt);
            let grant = self.extend(at, resource, wish.ttl);
            // The attempt was queued because its owner had reached the hold limit. Report the grant to its earlier
            // requests too.
            if let Some(waited) = waited {
                self.wait_ends.remove(&waited.end(resource));
                changes.push(self.let_in(resource, wish));
            }
            return Outcome::Answer(Ok(Reply::Acquired(grant)));
        }
        if !may_wait {
            let (owner, remaining) = (lock.owner.clone(), lock.expires_at.since(self.time));
            return Outcome::Answer(Err(Error::Held { owner, remaining }));
        }
        if wish.deadline <= self.time {
            return Outcome::Answer(Err(Error::WaitTimedOut));
        }
        if lock.waiters.len() >= self.limits.waiters_max {
            let waiters_max = self.limits.waiters_max;
            return Outcome::Answer(Err(Error::QueueFull { waiters_max }));
        }
        self.wait_ends.insert(wish.end(resource));
        let outcome = queued(&wish);
        lock.waiters.push(wish);
        outcome
    }

    /// Returns the existing grant if `wish` is a retry of an attempt that already holds the lock.
    fn held_by(&self, at: LogTime, resource: &Resource, wish: &Waiter) -> Option<Grant> {
        let lock = self.locks.get(resource)?;
        if lock.owner != wish.owner || self.planted.is(Mutant::RetryCountedTwice) {
            return None;
        }
        let place = lock.attempts.iter().position(|&held| held == wish.attempt)?;
        let mut grant = Grant { holds: place as u32 + 1, ..lock.grant(at) };
        if self.planted.has(Bug::RetryReportsFullLease) {
            grant.valid_for = lock.ttl;
        }
        Some(grant)
    }

    fn release(
        &mut self,
        resource: &Resource,
        owner: &Owner,
        token: FencingToken,
        attempt: Option<AttemptId>,
        changes: &mut Vec<Change>,
    ) -> Response {
        let lock = self.locks.get(resource).ok_or(Error::NotHolder)?;
        let (any_owner, any_token) =
            (self.planted.is(Mutant::ReleaseByAnyone), self.planted.is(Mutant::ReleaseByAnyToken));
        lock.verify(owner, token, any_owner, any_token)?;
        let place = match attempt {
            None => lock.attempts.len() - 1,
            Some(attempt) => {
                let place = lock.attempts.iter().position(|&held| held == attempt);
                place.ok_or(Error::NotHolder)?
            }
        };
        Ok(Reply::Released { remaining_holds: self.give_back(resource, place, changes) })
    }

    fn renew(
        &mut self,
        at: LogTime,
        resource: &Resource,
        owner: &Owner,
        token: FencingToken,
        ttl: Duration,
    ) -> Response {
        if self.planted.is(Mutant::RenewalAfterExpiry)
            && !self.locks.contains_key(resource)
            && token <= self.last_token
        {
            let (owner, deadline, heard) = (owner.clone(), self.time, None);
            let (attempt, arrival) = (AttemptId::default(), self.last_arrival);
            let wish = Waiter { owner, attempt, arrival, ttl, deadline, heard };
            self.grant(resource, &wish, WaitQueue::default());
        } else {
            let lock = self.locks.get(resource).ok_or(Error::NotHolder)?;
            lock.verify(owner, token, false, false)?;
        }
        let grant = self.extend(at, resource, ttl);
        let lock = self.locks.get_mut(resource).expect("verified above");
        lock.renewals += 1;
        Ok(Reply::Renewed { renewals: lock.renewals, valid_for: grant.valid_for })
    }

    fn cancel(
        &mut self,
        resource: &Resource,
        owner: &Owner,
        attempt: AttemptId,
        changes: &mut Vec<Change>,
    ) {
        if let Some(lock) = self.locks.get_mut(resource) {
            if let Some(waiter) = lock.waiters.remove(owner, attempt) {
                self.wait_ends.remove(&waiter.end(resource));
                let (resource, owner) = (resource.clone(), owner.clone());
                return self.end_wait(resource, owner, attempt, WaitEnd::Cancelled, changes);
            }
            let held = lock.attempts.iter().position(|&held| held == attempt);
            if let Some(place) = held.filter(|_| lock.owner == *owner) {
                self.give_back(resource, place, changes);
            }
        }
        self.ended.remember(resource, owner, attempt, WaitEnd::Cancelled);
    }
}

// Helpers shared by the actions.
impl LockTable {
    /// Grants a free resource to `wish`, with a new token.
    fn grant(&mut self, resource: &Resource, wish: &Waiter, waiters: WaitQueue) -> &Lock {
        let expires_at = self.time.after(wish.ttl);
        self.lease_ends.insert((expires_at, resource.clone()));
        let lock = Lock {
            owner: wish.owner.clone(),
            token: self.issue_token(),
            arrival: wish.arrival,
            attempts: vec![wish.attempt],
            ttl: wish.ttl,
            acquired_at: self.time,
            expires_at,
            renewals: 0,
            waiters,
        };
        self.locks.insert(resource.clone(), lock);
        &self.locks[resource]
    }

    /// Extends a lease to last for at least `ttl` from the table's time. A lease is never shortened, so a validity that
    /// was reported earlier stays correct.
    fn extend(&mut self, at: LogTime, resource: &Resource, ttl: Duration) -> Grant {
        let lock = self.locks.get_mut(resource).expect("called for a lock that is held");
        lock.ttl = ttl;
        let end = self.time.after(ttl);
        if end > lock.expires_at || self.planted.is(Mutant::RenewalShortens) {
            self.lease_ends.remove(&(lock.expires_at, resource.clone()));
            self.lease_ends.insert((end, resource.clone()));
            lock.expires_at = end;
        }
        lock.grant(at)
    }

    /// Removes the hold at index `place`, and frees the lock if that was the last hold. Returns the number of remaining
    /// holds.
    fn give_back(&mut self, resource: &Resource, place: usize, changes: &mut Vec<Change>) -> u32 {
        let lock = self.locks.get_mut(resource).expect("called for a lock that is held");
        lock.attempts.remove(place);
        let left = lock.attempts.len() as u32;
        if left == 0
            && let Some(lock) = self.take(resource)
        {
            self.hand_on(resource.clone(), lock, changes);
        }
        left
    }

    fn take(&mut self, resource: &Resource) -> Option<Lock> {
        let lock = self.locks.remove(resource)?;
        self.lease_ends.remove(&(lock.expires_at, resource.clone()));
        Some(lock)
    }

    /// Grants a freed lock to the first waiter. Other waiters of the same owner are granted it too, up to the hold
    /// limit, because a new request from that owner would also succeed.
    fn hand_on(&mut self, resource: Resource, freed: Lock, changes: &mut Vec<Change>) {
        let mut waiters = freed.waiters;
        let next = if self.planted.is(Mutant::LastComeFirstServed) {
            waiters.pop_last()
        } else {
            waiters.pop_first()
        };
        let Some(mut first) = next else { return };
        if self.planted.is(Mutant::LeaseInherited) {
            first.ttl = freed.ttl;
        }
        if self.planted.is(Mutant::TokenKeptOnRegrant) {
            self.last_token = FencingToken::new(freed.token.get() - 1);
        }
        let along = waiters.take_of(&first.owner, self.limits.holds_max.saturating_sub(1));
        self.grant(&resource, &first, waiters);
        for (place, waiter) in std::iter::once(first).chain(along).enumerate() {
            self.wait_ends.remove(&waiter.end(&resource));
            if place > 0 {
                let lock = self.locks.get_mut(&resource).expect("granted above");
                lock.attempts.push(waiter.attempt);
            }
            self.extend(self.time, &resource, waiter.ttl);
            changes.push(self.let_in(&resource, waiter));
        }
    }

    /// Returns the change that reports `waiter` as the most recent hold on `resource`.
    fn let_in(&self, resource: &Resource, waiter: Waiter) -> Change {
        let lock = &self.locks[resource];
        Change::Granted {
            resource: resource.clone(),
            owner: waiter.owner,
            attempt: waiter.attempt,
            token: lock.token,
            arrival: lock.arrival,
            ttl: waiter.ttl,
            holds: lock.attempts.len() as u32,
            expires_at: lock.expires_at,
        }
    }
}

/// Hashes the replicated state, without the indexes that are derived from it.
impl Hash for LockTable {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.time.hash(state);
        self.last_token.hash(state);
        self.last_arrival.hash(state);
        self.locks.hash(state);
        self.ended.hash(state);
        self.limits.hash(state);
    }
}
