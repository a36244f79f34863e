//! Tracks the attempts that ended without a grant, so that a late request for them cannot succeed.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};

use cluster::Digest;
use serde::{Deserialize, Serialize};

use crate::{AttemptId, Error, Owner, Resource};

/// The number of ended attempts that are remembered.
pub(super) const ENDED_MAX: usize = 4096;

/// The reason why an attempt ended without holding the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WaitEnd {
    /// The wait reached its deadline, or the client [stopped retrying](crate::Config::with_waiter_silence_max).
    TimedOut,
    /// The owner cancelled the attempt.
    Cancelled,
}

impl WaitEnd {
    pub(crate) fn error(self) -> Error {
        match self {
            Self::TimedOut => Error::WaitTimedOut,
            Self::Cancelled => Error::Cancelled,
        }
    }
}

type Key = (Owner, AttemptId, Resource);

/// The last [`ENDED_MAX`] ended attempts. Invariant: `order` contains each key of `why` exactly once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ended {
    order: VecDeque<Key>,
    why: BTreeMap<Key, WaitEnd>,
    /// A running digest of all attempts ever recorded, in order.
    history: u64,
}

/// Hashes only the digest, which determines the other fields. This must be cheap, because monitors hash tables often.
impl Hash for Ended {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.history.hash(state);
    }
}

impl Ended {
    pub(super) fn why(
        &self,
        resource: &Resource,
        owner: &Owner,
        attempt: AttemptId,
    ) -> Option<WaitEnd> {
        if self.why.is_empty() {
            return None;
        }
        self.why.get(&(owner.clone(), attempt, resource.clone())).copied()
    }

    pub(super) fn remember(
        &mut self,
        resource: &Resource,
        owner: &Owner,
        attempt: AttemptId,
        why: WaitEnd,
    ) {
        let key = (owner.clone(), attempt, resource.clone());
        self.history = Digest::of(&(self.history, &key, why));
        if self.why.insert(key.clone(), why).is_some() {
            return;
        }
        self.order.push_back(key);
        if self.order.len() > platform::limit("ended attempts", ENDED_MAX, 4..=16)
            && let Some(oldest) = self.order.pop_front()
        {
            self.why.remove(&oldest);
        }
    }
}
