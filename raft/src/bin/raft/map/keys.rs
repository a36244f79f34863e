//! What keys hold, in parts that a snapshot shares with the map.

use std::borrow::Borrow;
use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::Millis;
use super::pair::Pair;

/// Few enough that sharing them all takes about a millisecond; many enough that copying one takes no longer, even with
/// ten million keys.
pub(super) const PARTS: usize = 16_384;

/// What a key holds, and until when.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Held {
    pub(super) value: Bytes,
    pub(super) until: Option<Millis>,
}

impl Held {
    pub(super) fn lasts_after(&self, now: Millis) -> bool {
        self.until.is_none_or(|until| until > now)
    }
}

/// A pair that is found by its key.
#[derive(Clone)]
struct Item(Pair);

impl Item {
    fn held(&self) -> Held {
        Held { value: self.0.value(), until: self.0.until() }
    }

    fn key_and_held(&self) -> (Bytes, Held) {
        (Bytes::copy_from_slice(self.0.key()), self.held())
    }
}

impl Borrow<[u8]> for Item {
    fn borrow(&self) -> &[u8] {
        self.0.key()
    }
}

impl Hash for Item {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.key().hash(state);
    }
}

impl PartialEq for Item {
    fn eq(&self, other: &Self) -> bool {
        self.0.key() == other.0.key()
    }
}

impl Eq for Item {}

type Part = HashSet<Item>;

/// All keys. A clone shares the parts; the first write to one copies it, but not its items.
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

    /// Returns what the key held before.
    pub(super) fn insert(&mut self, pair: Pair) -> Option<Held> {
        let part = Arc::make_mut(&mut self.parts[place(pair.key())]);
        let old = part.replace(Item(pair));
        self.len += usize::from(old.is_none());
        old.map(|item| item.held())
    }

    pub(super) fn remove(&mut self, key: &[u8]) -> Option<Held> {
        let part = &mut self.parts[place(key)];
        // No part is copied for nothing.
        if !part.contains(key) {
            return None;
        }
        self.len -= 1;
        Arc::make_mut(part).take(key).map(|item| item.held())
    }

    /// Returns all keys, in any order.
    pub(super) fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.parts.iter().flat_map(|part| part.iter()).map(|item| item.0.key())
    }

    /// The keys of this part, in any order, and what they hold. No key changes its part.
    pub(super) fn part(&self, number: usize) -> impl Iterator<Item = (Bytes, Held)> {
        self.parts.get(number).into_iter().flat_map(|part| part.iter()).map(Item::key_and_held)
    }

    /// Calls `visit` with all keys of one part that is left, in the same order at every node, and lets go of the part:
    /// a write to it copies it no more. False if none is left.
    pub(super) fn pop_part(&mut self, mut visit: impl FnMut(&Bytes, &Held)) -> bool {
        let Some(part) = self.parts.pop() else { return false };
        let mut all: Vec<_> = part.iter().collect();
        all.sort_unstable_by_key(|item| item.0.key());
        for (key, held) in all.into_iter().map(Item::key_and_held) {
            visit(&key, &held);
        }
        true
    }
}

/// In which part a key is: the same at every node.
fn place(key: &[u8]) -> usize {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish() as usize % PARTS
}
