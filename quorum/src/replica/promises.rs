//! The promises that a replica has made as a CASPaxos acceptor.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::ops::Bound;

use cluster::explore::{Fingerprint, Frame};
use cluster::{PersistCount, Timestamp};

use crate::storage::record::Record;
use crate::version::{Key, Version};

/// A replica's promise to accept no ballot below `ballot`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Promise {
    pub(super) ballot: Version,
    /// The log position that must be durable for the promise to survive a crash.
    pub(super) persisted: PersistCount,
    /// The end of the proposer's turn. Until then, other nodes get a promise only if they have retried more often.
    pub(super) turn_ends: Timestamp,
    pub(super) tries: u32,
    /// Whether the replica fetched the cell under this or an earlier promise, and has accepted no ballot since.
    pub(super) is_inherited: bool,
}

/// The promises for which no value has been accepted yet.
///
/// Invariant: a promise is higher than the ballot that the replica has accepted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Promises {
    pub(super) by_key: BTreeMap<Key, Promise>,
}

impl Promises {
    /// Restores a promise from the log at boot.
    pub(crate) fn restore(&mut self, key: Key, ballot: Version) {
        let (persisted, turn_ends) = (PersistCount::default(), Timestamp::ZERO);
        let is_inherited = self.is_inherited(&key);
        self.by_key.insert(key, Promise { ballot, persisted, turn_ends, tries: 0, is_inherited });
    }

    /// Records a promise that was fetched with a cell from another replica.
    pub(super) fn inherit(&mut self, key: Key, ballot: Version, persisted: PersistCount) {
        let turn_ends = Timestamp::ZERO;
        let promise = Promise { ballot, persisted, turn_ends, tries: 0, is_inherited: true };
        self.by_key.insert(key, promise);
    }

    pub(super) fn is_inherited(&self, key: &Key) -> bool {
        self.by_key.get(key).is_some_and(|promise| promise.is_inherited)
    }

    /// Returns the cells that the replica has fetched, and for which it has accepted no ballot since.
    pub(crate) fn inherited(&self) -> impl Iterator<Item = &Key> {
        self.by_key.iter().filter(|(_, promise)| promise.is_inherited).map(|(key, _)| key)
    }

    /// Returns the ballot promised for `key`, or zero if there is no promise.
    pub(super) fn promise(&self, key: &Key) -> Version {
        self.by_key.get(key).map_or(Version::ZERO, |promise| promise.ballot)
    }

    /// Returns the ballot promised for `key`, with the log position that makes it durable. The position of an inherited
    /// promise is zero, because its record may repeat an earlier promise.
    pub(crate) fn persisted(&self, key: &Key) -> Option<(Version, PersistCount)> {
        let Promise { ballot, persisted, is_inherited, .. } = *self.by_key.get(key)?;
        Some((ballot, if is_inherited { PersistCount::default() } else { persisted }))
    }

    /// Records that the replica holds `version` of `key`. Removes a promise that is not higher, because the stored
    /// version implies it.
    pub(super) fn holds(&mut self, key: &Key, version: Version) {
        if self.by_key.get(key).is_some_and(|promise| promise.ballot <= version) {
            self.by_key.remove(key);
        }
    }

    /// Returns the keys after `after` that have a promise, in order.
    pub(crate) fn promised(&self, after: Option<&Key>) -> impl Iterator<Item = &Key> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_key.range::<Key, _>((from, Bound::Unbounded)).map(|(key, _)| key)
    }

    /// Removes the promise for `key`, because this node has stopped being a replica of the key.
    pub(super) fn forget_promise(&mut self, key: &Key) {
        self.by_key.remove(key);
    }

    /// Returns the log records that restore the current promises.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let record = |(key, &Promise { ballot, is_inherited, .. }): (&Key, _)| match is_inherited {
            true => Record::Inherited { key: key.clone(), ballot },
            false => Record::Promised { key: key.clone(), ballot },
        };
        self.by_key.iter().map(record)
    }

    /// Hashes the state for the model checker.
    pub(crate) fn fingerprint(
        &self,
        durable: PersistCount,
        frame: &Frame<'_>,
        into: &mut Fingerprint,
    ) {
        into.write_usize(self.by_key.len());
        for (key, &Promise { ballot, persisted, turn_ends, tries, is_inherited }) in &self.by_key {
            (key, ballot, tries, is_inherited).hash(into);
            into.write_u64(frame.until(turn_ends));
            into.write_u64(if persisted <= durable { 0 } else { frame.behind(persisted) + 1 });
        }
    }
}
