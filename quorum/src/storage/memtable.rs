//! Entries in memory: found by the hash of their key, and gone through in the order of their keys.

use std::collections::{BTreeSet, HashMap};
use std::ops::{Bound, ControlFlow};

use xxhash_rust::xxh3::xxh3_64;

use crate::storage::Slot;
use crate::version::Key;

/// How many maps there are: one that grows moves all that it has, and the node answers nothing meanwhile.
const MAPS: usize = 100;

/// Slots by key.
///
/// Invariant: `order` has the keys of all maps.
#[derive(Clone, Debug)]
pub(crate) struct Memtable {
    maps: Vec<HashMap<Key, Slot>>,
    order: BTreeSet<Key>,
}

impl Default for Memtable {
    fn default() -> Self {
        Self { maps: vec![HashMap::new(); MAPS], order: BTreeSet::new() }
    }
}

/// In which map `key` is.
fn map_of(key: &Key) -> usize {
    xxh3_64(key.as_str().as_bytes()) as usize % MAPS
}

impl Memtable {
    pub(crate) fn get(&self, key: &Key) -> Option<&Slot> {
        self.maps[map_of(key)].get(key)
    }

    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut Slot> {
        self.maps[map_of(key)].get_mut(key)
    }

    /// Puts `slot` under `key`, which has none.
    pub(crate) fn insert(&mut self, key: Key, slot: Slot) {
        self.order.insert(key.clone());
        self.maps[map_of(&key)].insert(key, slot);
    }

    pub(crate) fn remove(&mut self, key: &Key) -> Option<Slot> {
        let slot = self.maps[map_of(key)].remove(key)?;
        self.order.remove(key);
        Some(slot)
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
            let slot = self.maps[map_of(key)].get_mut(key);
            if slot.is_some_and(|slot| visit(key, slot).is_break()) {
                return;
            }
        }
    }
}
