//! Keys that expire.
//!
//! A value may have an end: a time of day, which the coordinator of the write sets by its own clock. From then on each node
//! answers reads as if the key was deleted, by *its* clock. So the end of a key is a deletion that takes as long as the
//! nodes' clocks differ, and while it lasts one reader may still see what another one misses. That is what
//! [`Guarantee::Regular`] says, which reads of such keys are promised at most.
//!
//! A replica drops the value later, when [the clocks agree](horizon) that it has expired. It keeps the version, so that
//! older values do not come back. If a replica has dropped a value too early, repair restores it.

pub(crate) mod horizon;

use std::time::Duration;

use cluster::{Now, WallTime};
use serde::{Deserialize, Serialize};

use crate::config::Guarantee;
use crate::node::{Out, Replica};
use crate::version::{Entry, Key, Value};

/// How many values are dropped at once at most: each is a record.
const DROPPED: usize = 1_000;

/// When a key expires, in milliseconds since 1970.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Expiry(pub(crate) u64);

impl Expiry {
    /// So long after `now`, by the clock of this node.
    pub(crate) fn after(now: Now, time_to_live: Duration) -> Self {
        let millis = u64::try_from(time_to_live.as_millis()).unwrap_or(u64::MAX);
        Self(millis_of(now.wall).saturating_add(millis))
    }

    /// Returns the time that `wall` shows.
    pub(crate) fn at(wall: WallTime) -> Self {
        Self(millis_of(wall))
    }

    pub(crate) fn is_over(self, wall: WallTime) -> bool {
        self.0 <= millis_of(wall)
    }
}

fn millis_of(wall: WallTime) -> u64 {
    wall.as_nanos() / 1_000_000
}

/// Whether `entry` has a value at `now`.
pub(crate) fn has_value(entry: &Entry, now: Now) -> bool {
    entry.value.as_ref().is_some_and(|value| lasts(value, now))
}

/// Whether `value` has not expired at `now`.
pub(crate) fn lasts(value: &Value, now: Now) -> bool {
    value.expiry().is_none_or(|until| !until.is_over(now.wall))
}

/// What a reader is told of `entry`, and promised.
pub(crate) fn seen(entry: &mut Entry, guarantee: Guarantee, now: Now) -> Guarantee {
    let Some(until) = entry.value.as_ref().and_then(|value| value.expiry()) else {
        return guarantee;
    };
    if until.is_over(now.wall) {
        entry.value = None;
    }
    guarantee.min(Guarantee::Regular)
}

impl Replica {
    /// Drops values that have expired for some time, of those in memory. A table is
    /// [gone through](crate::repair::anti_entropy) anyway.
    pub(crate) fn drop_expired(&mut self, now: Now, out: &mut Out) {
        self.advance_horizon(now, out);
        if let Some(horizon) = self.horizon.at(now) {
            self.drop_values(self.storage.expired(horizon, DROPPED), out);
        }
    }

    pub(crate) fn drop_values(&mut self, keys: Vec<Key>, out: &mut Out) {
        for key in keys {
            let version = self.storage.version(&key);
            self.hold(key, Entry { version, value: None }, out);
        }
    }
}

/// How a value is written that may expire: one that does not as an `Option`, which every release reads.
pub(crate) mod stored {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::Expiry;
    use crate::version::Value;

    #[derive(Serialize)]
    enum Written<'a> {
        Nothing,
        ForEver(&'a Value),
        Until(&'a Value, Expiry),
    }

    #[derive(Deserialize)]
    enum Read {
        Nothing,
        ForEver(Value),
        Until(Value, Expiry),
    }

    pub(crate) fn serialize<S: Serializer>(
        value: &Option<Value>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let written = match value {
            None => Written::Nothing,
            Some(value) => match value.expiry() {
                None => Written::ForEver(value),
                Some(until) => Written::Until(value, until),
            },
        };
        written.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Value>, D::Error> {
        Ok(match Read::deserialize(deserializer)? {
            Read::Nothing => None,
            Read::ForEver(value) => Some(value),
            Read::Until(value, until) => Some(value.lasting(Some(until))),
        })
    }
}
