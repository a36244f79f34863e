//! Entries in memory: found by the hash of their key, and gone through in the order of their keys.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::hint::black_box;
use std::ops::{Bound, ControlFlow};

use hashbrown::HashTable;

use crate::storage::Slot;
use crate::version::Key;

/// How many tables there are: one that grows moves all that it has, and the node answers nothing meanwhile.
const SHARDS: usize = 100;
/// So few entries stay in the processor's cache.
const CACHED: usize = 4096;
/// How many keys are prefetched side by side.
const PREFETCHED: usize = 32;

/// Slots by key.
///
/// Invariant: `order` has the keys of all shards.
#[derive(Clone, Debug)]
pub(crate) struct Memtable {
    /// Keyed, since clients choose the keys. Nothing that a node does depends on the hashes.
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

/// By bits that the table does not use.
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

    /// Brings the slots of `keys` into the processor's cache. A look-up mostly waits for memory, and in a loop this short
    /// the waits overlap.
    pub(crate) fn prefetch<'a>(&self, mut keys: impl ExactSizeIterator<Item = &'a Key>) {
        while self.order.len() > CACHED && keys.len() > 1 {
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

    /// Puts `slot` under `key`, which has none.
    pub(crate) fn insert(&mut self, key: Key, slot: Slot) {
        self.order.insert(key.clone());
        let own = hash(&self.hasher, &key);
        let (shard, rehash) =
            (&mut self.shards[shard(own)], |(key, _): &(Key, Slot)| hash(&self.hasher, key));
        // Removed entries use up a table's room too, and it would double to get that back.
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

    /// Those from there on, by key.
    pub(crate) fn from<'a>(
        &'a self,
        first: Bound<&Key>,
    ) -> impl Iterator<Item = (&'a Key, &'a Slot)> + use<'a> {
        let keys = self.order.range::<Key, _>((first, Bound::Unbounded));
        keys.filter_map(|key| Some((key, self.get(key)?)))
    }

    /// Shows `visit` those from there on, by key, until it has seen enough.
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
    use crate::storage::Row;
    use crate::version::Entry;

    /// As when old entries move to the table while new ones come.
    #[test]
    fn keys_that_come_and_go_take_no_more_room_than_those_that_stay() {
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
