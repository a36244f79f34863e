//! The FIFO wait queue of a lock.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Arrival, AttemptId, LogTime, Owner, Resource};

/// An attempt to acquire a lock.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Waiter {
    pub(crate) owner: Owner,
    pub(crate) attempt: AttemptId,
    /// The arrival order of the attempt's first request.
    pub(crate) arrival: Arrival,
    pub(crate) ttl: Duration,
    /// The time at which the wait times out.
    pub(crate) deadline: LogTime,
    /// The state of the inactivity timeout, or `None` if the waiter has none. Snapshots store this field separately.
    #[serde(skip)]
    pub(crate) heard: Option<LastAsked>,
}

/// The time of a waiter's last logged request, and the maximum time until its next request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct LastAsked {
    pub(crate) at: LogTime,
    pub(crate) silence_max: Duration,
}

impl Waiter {
    /// Returns the time at which the waiter is removed: its deadline or its inactivity timeout, whichever is earlier.
    pub(crate) fn ends_at(&self) -> LogTime {
        let silent = self.heard.map(|heard| heard.at.after(heard.silence_max));
        silent.map_or(self.deadline, |silent| silent.min(self.deadline))
    }

    /// Returns `true` if a retry at `at` needs no log entry, because the inactivity timeout is distant or irrelevant.
    pub(crate) fn was_heard_lately(&self, at: LogTime) -> bool {
        let lately = |heard: LastAsked| at.since(heard.at) < heard.silence_max / 3;
        self.ends_at() == self.deadline || self.heard.is_some_and(lately)
    }

    /// Returns this waiter's key in the table's `wait_ends` index.
    pub(crate) fn end(&self, resource: &Resource) -> (LogTime, Resource, Owner, AttemptId) {
        (self.ends_at(), resource.clone(), self.owner.clone(), self.attempt)
    }
}

/// The attempts that are waiting for a lock, indexed by owner and attempt id. The index is needed because thousands of
/// waiters may each retry periodically.
///
/// The queue is serialized and hashed as a plain list of waiters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WaitQueue {
    waiters: BTreeMap<Arrival, Waiter>,
    /// An index into `waiters`. Invariant: it has exactly one entry per waiter.
    arrivals: BTreeMap<(Owner, AttemptId), Arrival>,
}

impl WaitQueue {
    pub(crate) fn len(&self) -> usize {
        self.waiters.len()
    }

    /// Returns the waiters in arrival order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Waiter> {
        self.waiters.values()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Waiter> {
        self.waiters.values_mut()
    }

    pub(crate) fn get(&self, owner: &Owner, attempt: AttemptId) -> Option<&Waiter> {
        self.waiters.get(self.arrivals.get(&(owner.clone(), attempt))?)
    }

    pub(crate) fn get_mut(&mut self, owner: &Owner, attempt: AttemptId) -> Option<&mut Waiter> {
        self.waiters.get_mut(self.arrivals.get(&(owner.clone(), attempt))?)
    }

    /// Appends a waiter, which must have arrived after all others.
    pub(crate) fn push(&mut self, waiter: Waiter) {
        self.arrivals.insert((waiter.owner.clone(), waiter.attempt), waiter.arrival);
        self.waiters.insert(waiter.arrival, waiter);
    }

    pub(crate) fn remove(&mut self, owner: &Owner, attempt: AttemptId) -> Option<Waiter> {
        self.waiters.remove(&self.arrivals.remove(&(owner.clone(), attempt))?)
    }

    pub(crate) fn pop_first(&mut self) -> Option<Waiter> {
        let (_, waiter) = self.waiters.pop_first()?;
        self.arrivals.remove(&(waiter.owner.clone(), waiter.attempt));
        Some(waiter)
    }

    pub(crate) fn pop_last(&mut self) -> Option<Waiter> {
        let (_, waiter) = self.waiters.pop_last()?;
        self.arrivals.remove(&(waiter.owner.clone(), waiter.attempt));
        Some(waiter)
    }

    /// Removes and returns the first `max` waiters of `owner`, in arrival order.
    pub(crate) fn take_of(&mut self, owner: &Owner, max: usize) -> Vec<Waiter> {
        let attempts = [0, u64::MAX].map(|number| (owner.clone(), AttemptId::new(number)));
        let [first, last] = attempts;
        let mut arrivals: Vec<_> = self.arrivals.range(first..=last).map(|(_, &it)| it).collect();
        arrivals.sort_unstable();
        arrivals.truncate(max);
        let taken: Vec<_> = arrivals.iter().filter_map(|it| self.waiters.remove(it)).collect();
        for waiter in &taken {
            self.arrivals.remove(&(owner.clone(), waiter.attempt));
        }
        taken
    }
}

impl FromIterator<Waiter> for WaitQueue {
    fn from_iter<I: IntoIterator<Item = Waiter>>(waiters: I) -> Self {
        let mut queue = Self::default();
        waiters.into_iter().for_each(|waiter| queue.push(waiter));
        queue
    }
}

impl Hash for WaitQueue {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_usize(self.len());
        self.iter().for_each(|waiter| waiter.hash(state));
    }
}

impl Serialize for WaitQueue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.waiters.values())
    }
}

impl<'de> Deserialize<'de> for WaitQueue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::<Waiter>::deserialize(deserializer).map(Self::from_iter)
    }
}
