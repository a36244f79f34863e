//! What a coordinator keeps for replicas that missed a write.

use std::collections::BTreeMap;
use std::ops::Bound;

use cluster::NodeId;

use crate::version::{Entry, Key, Version};

/// About how many bytes of hints are sent to a node at a time: it has other things to hear.
const BATCH_BYTES: usize = 1 << 20;

/// Hints by node and key.
///
/// A replica keeps only the greatest version of a key, so one hint for each node and key is
/// enough: a greater one takes the place of a lesser.
///
/// Invariants: `count` is the number of hints and at most `max`, `bytes` their size and at most `bytes_max`; no
/// node has an empty map.
#[derive(Clone, Debug)]
pub(crate) struct Hints {
    by_node: BTreeMap<NodeId, BTreeMap<Key, Entry>>,
    count: usize,
    max: usize,
    bytes: usize,
    bytes_max: usize,
    revision: u64,
}

/// What came of a hint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kept {
    /// It is kept.
    Yes,
    /// A hint of the same or a greater version is kept already.
    Already,
    /// There was no room.
    NoRoom,
}

impl Hints {
    /// None, and room for any.
    pub(crate) fn new() -> Self {
        let (max, bytes_max) = (usize::MAX, usize::MAX);
        Self { by_node: BTreeMap::new(), count: 0, max, bytes: 0, bytes_max, revision: 0 }
    }

    /// From now on there may be so many, of so many bytes together. Returns how many had to go for that: the last ones.
    pub(crate) fn limit(&mut self, max: usize, bytes_max: usize) -> u64 {
        (self.max, self.bytes_max) = (max, bytes_max);
        let mut gone = 0;
        while self.count > max || self.bytes > bytes_max {
            let Some(mut hints) = self.by_node.last_entry() else { break };
            if let Some((key, entry)) = hints.get_mut().pop_last() {
                self.bytes -= entry.size(&key);
                self.count -= 1;
                gone += 1;
            }
            if hints.get().is_empty() {
                hints.remove();
            }
        }
        gone
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// How large they are together: keys and values.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// How often a hint has been added or replaced.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// All of them, by node and key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Key, &Entry)> {
        self.by_node
            .iter()
            .flat_map(|(&node, hints)| hints.iter().map(move |(key, entry)| (node, key, entry)))
    }

    /// The first after that of `last`, by node and key; the first of all if that is none.
    pub(crate) fn after(&self, last: Option<&(NodeId, Key)>) -> Option<(NodeId, &Key, &Entry)> {
        let Some((node, key)) = last else { return self.iter().next() };
        let same = self.by_node.get(node).into_iter();
        let later = self.by_node.range((Bound::Excluded(node), Bound::Unbounded));
        let rest = same.flat_map(|hints| hints.range((Bound::Excluded(key), Bound::Unbounded)));
        let of_same = rest.map(|(key, entry)| (*node, key, entry)).next();
        let of_later = later.flat_map(|(&node, hints)| hints.iter().map(move |hint| (node, hint)));
        of_same.or_else(|| of_later.map(|(node, (key, entry))| (node, key, entry)).next())
    }

    /// The first `batch` hints for `node`, by key; fewer if they are large, but one if there is any.
    pub(crate) fn batch(&self, node: NodeId, batch: usize) -> Vec<(Key, Entry)> {
        let Some(hints) = self.by_node.get(&node) else { return Vec::new() };
        let mut bytes = 0;
        let fits = |&(key, entry): &(&Key, &Entry)| {
            let is_first = bytes == 0;
            bytes += entry.size(key);
            is_first || bytes <= BATCH_BYTES
        };
        let batch = hints.iter().take(batch).take_while(fits);
        batch.map(|(key, entry)| (key.clone(), entry.clone())).collect()
    }

    /// Keeps `entry` for `node`, if it is news and there is room.
    pub(crate) fn keep(&mut self, node: NodeId, key: &Key, entry: &Entry) -> Kept {
        let held = self.by_node.get_mut(&node).and_then(|hints| hints.get_mut(key));
        let before = held.as_ref().map_or(0, |held| held.size(key));
        let bytes = self.bytes - before + entry.size(key);
        match held {
            Some(held) if held.version >= entry.version => return Kept::Already,
            _ if bytes > self.bytes_max => return Kept::NoRoom,
            Some(held) => *held = entry.clone(),
            None if self.count >= self.max => return Kept::NoRoom,
            None => {
                self.by_node.entry(node).or_default().insert(key.clone(), entry.clone());
                self.count += 1;
            }
        }
        self.bytes = bytes;
        self.revision += 1;
        Kept::Yes
    }

    /// Forgets the hint for `node` and `key` if it is of `version` or less. True if there was one.
    pub(crate) fn done(&mut self, node: NodeId, key: &Key, version: Version) -> bool {
        let Some(hints) = self.by_node.get_mut(&node) else { return false };
        if hints.get(key).is_none_or(|held| held.version > version) {
            return false;
        }
        let removed = hints.remove(key);
        self.bytes -= removed.map_or(0, |entry| entry.size(key));
        self.count -= 1;
        if hints.is_empty() {
            self.by_node.remove(&node);
        }
        true
    }

    /// Those of `key`, for any node.
    pub(crate) fn of<'a>(&'a self, key: &'a Key) -> impl Iterator<Item = &'a Entry> {
        self.by_node.values().filter_map(|hints| hints.get(key))
    }

    /// Whether there is any for `node`.
    pub(crate) fn any_for(&self, node: NodeId) -> bool {
        self.by_node.contains_key(&node)
    }
}
