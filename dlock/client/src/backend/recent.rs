//! A bounded cache.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;

/// The number of entries in each of the two generations.
const GENERATION: usize = 512;

/// A map that keeps only the entries that were inserted most recently.
pub(crate) struct Recent<K, V> {
    newer: HashMap<K, V>,
    older: HashMap<K, V>,
}

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self { newer: HashMap::new(), older: HashMap::new() }
    }
}

impl<K: Hash + Eq, V> Recent<K, V> {
    pub(crate) fn insert(&mut self, key: K, value: V) {
        if self.newer.len() >= platform::limit("recent entries", GENERATION, 16..=64) {
            self.older = std::mem::take(&mut self.newer);
        }
        self.newer.insert(key, value);
    }

    pub(crate) fn get<Q: Hash + Eq + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.newer.get(key).or_else(|| self.older.get(key))
    }

    /// Returns the keys. A key may appear twice.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.newer.keys().chain(self.older.keys())
    }
}
