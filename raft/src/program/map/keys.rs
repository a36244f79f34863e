//! The keys and values, stored in copy-on-write partitions that snapshots share with the map.

use std::collections::HashSet;
use std::hash::Hasher;
use std::sync::Arc;

use bytes::Bytes;
use siphasher::sip::SipHasher13;

use super::item::{Held, Item};

/// The number of partitions. It is small enough that sharing all partitions takes about a millisecond, and large enough
/// that copying one partition takes no longer, even with ten million keys.
pub(super) const PARTS: usize = 16_384;

type Part = HashSet<Item>;

/// All keys of the map. A clone shares the partitions. The first write to a shared partition copies the partition, but
/// still shares the items.
#[derive(Clone)]
pub(super) struct Keys {
    parts: Vec<Arc<Part>>,
    len: usize,
}

impl Default for Keys {
    fn default() -> Self {
        Self { parts: vec![Arc::default(); PARTS], len: 0 }
    }
}

impl Keys {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Held> {
        self.parts[place(key)].get(key).map(Item::held)
    }

    /// Inserts `item` and returns the previous item of its key.
    pub(super) fn insert(&mut self, item: Item) -> Option<Item> {
        let old = Arc::make_mut(&mut self.parts[place(item.key())]).replace(item);
        self.len += usize::from(old.is_none());
        old
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Held> {
        let part = &mut self.parts[place(key)];
        // Avoid copying a shared partition if the key is absent.
        if !part.contains(key) {
            return None;
        }
        self.len -= 1;
        Arc::make_mut(part).take(key).map(|item| item.held())
    }

    /// Returns all keys, in any order.
    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.parts.iter().flat_map(|part| part.iter()).map(Item::key)
    }

    /// Returns the keys and values of partition `number`, in any order. A key never moves to another partition.
    pub(super) fn part(&self, number: usize) -> impl Iterator<Item = (Bytes, Held)> {
        self.parts.get(number).into_iter().flat_map(|part| part.iter()).map(key_and_held)
    }

    /// Removes the last remaining partition and calls `visit` for each of its keys, in the same order on every node.
    /// The partition is then unshared, so the map can write to it without copying. Returns `false` if no partition
    /// remains.
    pub(super) fn pop_part(&mut self, mut visit: impl FnMut(&Bytes, &Held)) -> bool {
        let Some(part) = self.parts.pop() else { return false };
        let mut all: Vec<_> = part.iter().collect();
        all.sort_unstable_by_key(|item| item.key());
        for (key, held) in all.into_iter().map(key_and_held) {
            visit(&key, &held);
        }
        true
    }
}

fn key_and_held(item: &Item) -> (Bytes, Held) {
    (Bytes::copy_from_slice(item.key()), item.held())
}

/// Returns the partition of `key`.
///
/// The result must be the same in every build and on every platform: partitions determine `SCAN` cursors, which are
/// valid on all nodes, and the order of the keys in a snapshot.
fn place(key: &[u8]) -> usize {
    let mut hasher = SipHasher13::new();
    hasher.write(&(key.len() as u64).to_le_bytes());
    hasher.write(key);
    hasher.finish() as usize % PARTS
}
