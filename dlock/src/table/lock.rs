//! A held lock.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::wait_queue::WaitQueue;
use crate::{Arrival, AttemptId, Error, FencingToken, Grant, LockInfo, LogTime, Owner, Resource};

/// The limits that the lock table enforces. They are part of the replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Limits {
    pub(crate) waiters_max: usize,
    pub(crate) holds_max: usize,
}

impl Limits {
    /// The limits in effect until a leader commits different limits. Existing logs depend on these values, so they must
    /// never change.
    pub(crate) const FIRST: Self = Self { waiters_max: 1024, holds_max: 1024 };
}

/// A held lock. Invariant: `attempts` is never empty.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Lock {
    pub(crate) owner: Owner,
    pub(crate) token: FencingToken,
    /// The arrival order of the request that acquired the lock.
    pub(crate) arrival: Arrival,
    /// The attempts that currently hold the lock, oldest first.
    pub(crate) attempts: Vec<AttemptId>,
    /// The TTL of the grant or of the latest renewal.
    pub(crate) ttl: Duration,
    pub(crate) acquired_at: LogTime,
    pub(crate) expires_at: LogTime,
    pub(crate) renewals: u64,
    /// The waiting attempts, in arrival order.
    pub(crate) waiters: WaitQueue,
}

impl Lock {
    /// Returns the grant to report for a request that was accepted at `at`.
    pub(crate) fn grant(&self, at: LogTime) -> Grant {
        Grant {
            token: self.token,
            arrival: self.arrival,
            ttl: self.ttl,
            holds: self.attempts.len() as u32,
            valid_for: self.expires_at.since(at),
        }
    }

    /// Returns `true` if `owner` holds the lock and is below the hold limit.
    pub(crate) fn has_room_for(&self, owner: &Owner, limits: Limits) -> bool {
        self.owner == *owner && self.attempts.len() < limits.holds_max
    }

    /// Checks that `owner` holds the lock under `token`. The flags skip these checks, for planted bugs.
    pub(crate) fn verify(
        &self,
        owner: &Owner,
        token: FencingToken,
        any_owner: bool,
        any_token: bool,
    ) -> Result<(), Error> {
        if self.owner != *owner && !any_owner {
            return Err(Error::NotHolder);
        }
        if self.token != token && !any_token {
            return Err(Error::StaleToken { current: self.token });
        }
        Ok(())
    }

    pub(crate) fn info(&self, resource: &Resource, at: LogTime) -> LockInfo {
        LockInfo {
            resource: resource.clone(),
            owner: self.owner.clone(),
            token: self.token,
            holds: self.attempts.len() as u32,
            renewals: self.renewals,
            ttl: self.ttl,
            held_for: at.since(self.acquired_at),
            remaining: self.expires_at.since(at),
            waiters: self.waiters.len(),
        }
    }

    /// Checks the table's invariants 1 and 2 for this lock at `time`.
    pub(crate) fn check(&self, time: LogTime) -> Result<(), String> {
        if self.attempts.is_empty() {
            return Err("held by no attempt".to_owned());
        }
        if self.expires_at <= time {
            return Err(format!("lease ended at {:?}, and it is {time:?}", self.expires_at));
        }
        match self.waiters.iter().find(|waiter| waiter.ends_at() <= time) {
            Some(late) => Err(format!("{late:?} still waits, and it is {time:?}")),
            None => Ok(()),
        }
    }
}
