//! The in-memory entries, with hashed lookup and iteration in key order.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::hint::black_box;
use std::ops::{Bound, ControlFlow};

use hashbrown::HashTable;

use crate::storage::found::Slot;
use crate::version::Key;

/// The number of hash tables. Sharding keeps each resize short, which matters because a resize blocks the node.
const SHARDS: usize = 100;
/// Up to this many entries fit in the CPU cache, so prefetching is skipped.
const CACHED: usize = 4096;
/// The number of keys prefetched together.
const PREFETCHED: usize = 32;

/// A map from keys to slots.
///
/// Invariant: `order` contains exactly the keys of all shards.
#[derive(Clone, Debug)]
pub(crate) struct Memtable {
    /// A randomly keyed hasher, because clients choose the keys. The node's behaviour does not depend on the hashes.
    hasher: RandomState,
    shards: Vec<HashTable<(Key, Slot)>>,
    order: BTreeSet<Key>,
}

impl Default for Memtable {
    fn default() -> Self {
        let shards = vec![HashTable::new(); SHARDS];
        Self { hasher: RandomState::new(), shards, order: BTreeSet::new() }
    }
}

#[inline]
fn hash(hasher: &RandomState, key: &Key) -> u64 {
    let mut hasher = hasher.build_hasher();
    hasher.write(key.as_str().as_bytes());
    hasher.finish()
}

/// Returns the shard for `hash`, using bits that the hash table itself does not use.
#[inline]
fn shard(hash: u64) -> usize {
    usize::from((hash >> 32) as u16) % SHARDS
}

impl Memtable {
    #[inline]
    pub(crate) fn get(&self, key: &Key) -> Option<&Slot> {
        let hash = hash(&self.hasher, key);
        self.shards[shard(hash)].find(hash, |(other, _)| other == key).map(|(_, slot)| slot)
    }

    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut Slot> {
        let hash = hash(&self.hasher, key);
        self.shards[shard(hash)].find_mut(hash, |(other, _)| other == key).map(|(_, slot)| slot)
    }

    /// Loads the slots of `keys` into the CPU cache. Lookups are dominated by cache misses, which overlap in this tight
    /// loop.
    pub(crate) fn prefetch<'a>(&self, mut keys: impl ExactSizeIterator<Item = &'a Key>) {
        while self.order.len() > platform::limit("cached keys", CACHED, 0..=64) && keys.len() > 1 {
            let mut hashes = [0; PREFETCHED];
            let hashes = &mut hashes[..keys.len().min(PREFETCHED)];
            hashes.iter_mut().zip(&mut keys).for_each(|(it, key)| *it = hash(&self.hasher, key));
            for &hash in &*hashes {
                if let Some((key, slot)) = self.shards[shard(hash)].find(hash, |_| true) {
                    black_box((key.as_str().len(), slot.persisted, slot.entry.version));
                }
            }
        }
    }

    /// Inserts `slot` under `key`, which must not be present.
    pub(crate) fn insert(&mut self, key: Key, slot: Slot) {
        self.order.insert(key.clone());
        let own = hash(&self.hasher, &key);
        let (shard, rehash) =
            (&mut self.shards[shard(own)], |(key, _): &(Key, Slot)| hash(&self.hasher, key));
        // Removed entries still use up capacity, and the hash table would double to reclaim it. Rebuild it instead.
        if shard.len() == shard.capacity() {
            let room = shard.len() + shard.len() / 8 + 1;
            for entry in std::mem::replace(shard, HashTable::with_capacity(room)) {
                shard.insert_unique(rehash(&entry), entry, rehash);
            }
        }
        shard.insert_unique(own, (key, slot), rehash);
    }

    pub(crate) fn remove(&mut self, key: &Key) -> Option<Slot> {
        let hash = hash(&self.hasher, key);
        let found = self.shards[shard(hash)].find_entry(hash, |(other, _)| other == key).ok()?;
        self.order.remove(key);
        Some(found.remove().0.1)
    }

    /// Returns the entries from `first` onwards in key order.
    pub(crate) fn from<'a>(
        &'a self,
        first: Bound<&Key>,
    ) -> impl Iterator<Item = (&'a Key, &'a Slot)> + use<'a> {
        let keys = self.order.range::<Key, _>((first, Bound::Unbounded));
        keys.filter_map(|key| Some((key, self.get(key)?)))
    }

    /// Calls `visit` on the entries from `first` onwards in key order, until it returns `Break`.
    pub(crate) fn visit(
        &mut self,
        first: Bound<&Key>,
        mut visit: impl FnMut(&Key, &mut Slot) -> ControlFlow<()>,
    ) {
        for key in self.order.range::<Key, _>((first, Bound::Unbounded)) {
            let hash = hash(&self.hasher, key);
            let found = self.shards[shard(hash)].find_mut(hash, |(other, _)| other == key);
            if found.is_some_and(|(_, slot)| visit(key, slot).is_break()) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster::PersistCount;

    use super::*;
    use crate::storage::totals::Row;
    use crate::version::Entry;

    /// This churn occurs when old entries are spilled to disk while new entries arrive.
    #[test]
    fn key_churn_does_not_grow_the_hash_tables() {
        const HELD: usize = 300 * SHARDS;
        let key = |number: usize| Key::from(number.to_string());
        let persisted = PersistCount::default();
        let slot = Slot { entry: Entry::NEVER, revision: 0, persisted, row: Row::NONE };
        let room = |memtable: &Memtable| -> usize {
            memtable.shards.iter().map(HashTable::allocation_size).sum()
        };
        let mut memtable = Memtable::default();
        (0..HELD).for_each(|number| memtable.insert(key(number), slot.clone()));
        let before = room(&memtable);
        for number in 0..40 * HELD {
            assert!(memtable.remove(&key(number)).is_some());
            memtable.insert(key(number + HELD), slot.clone());
        }
        assert!(room(&memtable) < before + before / 10, "{before} to {}", room(&memtable));
    }
}
