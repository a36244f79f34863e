//! Hints: the writes that a coordinator stores for replicas that missed them.

use std::collections::BTreeMap;
use std::ops::Bound;

use cluster::NodeId;

use crate::config::Config;
use crate::layout::datacentre::Datacentre;
use crate::version::{Entry, Key, Version};

/// Hints by node and key.
///
/// A replica keeps only the highest version of a key, so one hint per node and key is enough. A hint with a higher
/// version replaces the older hint.
///
/// The capacity is divided equally among the datacentres, so hints for a failed datacentre do not crowd out the hints
/// for the others.
///
/// Invariants: `used` is the total of the hints for each datacentre and stays within `room`. No node has an empty map.
#[derive(Clone, Debug)]
pub(crate) struct Hints {
    by_node: BTreeMap<NodeId, BTreeMap<Key, Entry>>,
    /// The index of each node's datacentre. Empty if no datacentres are configured.
    datacentres: BTreeMap<NodeId, usize>,
    used: Vec<Room>,
    /// The capacity per datacentre.
    room: Room,
    revision: u64,
}

/// A number of hints and their total size.
#[derive(Clone, Copy, Debug, Default)]
struct Room {
    count: usize,
    bytes: usize,
}

/// The result of storing a hint.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kept {
    /// The hint was stored.
    Yes,
    /// A hint with the same or a higher version is already stored.
    Already,
    /// The hint was not stored, because a limit was reached.
    NoRoom,
}

impl Hints {
    /// Creates an empty set of hints with unlimited capacity.
    pub(crate) fn new(config: &Config) -> Self {
        let nodes = config.datacentres().iter().flat_map(Datacentre::nodes);
        Self {
            by_node: BTreeMap::new(),
            datacentres: nodes.map(|node| (node, config.datacentre_of(node))).collect(),
            used: vec![Room::default(); config.datacentres().len().max(1)],
            room: Room { count: usize::MAX, bytes: usize::MAX },
            revision: 0,
        }
    }

    /// Takes the datacentres from `config`. A node that has hints stays in the datacentre to which they were charged.
    pub(crate) fn update_datacentres(&mut self, config: &Config) {
        let nodes = config.datacentres().iter().flat_map(Datacentre::nodes);
        for node in nodes.filter(|node| !self.by_node.contains_key(node)) {
            self.datacentres.insert(node, config.datacentre_of(node));
        }
    }

    fn datacentre_of(&self, node: NodeId) -> usize {
        self.datacentres.get(&node).copied().unwrap_or(0)
    }

    /// Limits the hints to `max` entries and `bytes_max` bytes. Drops the excess hints, last node and key first, and
    /// returns their number.
    pub(crate) fn limit(&mut self, max: usize, bytes_max: usize) -> u64 {
        let parts = self.used.len();
        self.room = Room { count: max / parts, bytes: bytes_max / parts };
        let before = self.count();
        for node in self.by_node.keys().rev().copied().collect::<Vec<_>>() {
            while let Room { count, bytes } = self.used[self.datacentre_of(node)]
                && (count > self.room.count || bytes > self.room.bytes)
                && let Some((key, entry)) =
                    self.by_node.get(&node).and_then(|it| it.last_key_value())
            {
                self.done(node, &key.clone(), entry.version);
            }
        }
        (before - self.count()) as u64
    }

    #[inline]
    pub(crate) fn count(&self) -> usize {
        self.used.iter().map(|used| used.count).sum()
    }

    /// Returns the total size of the keys and values in all hints.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.used.iter().map(|used| used.bytes).sum()
    }

    /// Returns the number of times that a hint has been added or replaced.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns all hints, ordered by node and key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (NodeId, &Key, &Entry)> {
        self.by_node
            .iter()
            .flat_map(|(&node, hints)| hints.iter().map(move |(key, entry)| (node, key, entry)))
    }

    /// Returns the hint that follows `last` in node and key order, or the first hint if `last` is `None`.
    pub(crate) fn after(&self, last: Option<&(NodeId, Key)>) -> Option<(NodeId, &Key, &Entry)> {
        let Some((node, key)) = last else { return self.iter().next() };
        let same = self.by_node.get(node).into_iter();
        let later = self.by_node.range((Bound::Excluded(node), Bound::Unbounded));
        let rest = same.flat_map(|hints| hints.range((Bound::Excluded(key), Bound::Unbounded)));
        let of_same = rest.map(|(key, entry)| (*node, key, entry)).next();
        let of_later = later.flat_map(|(&node, hints)| hints.iter().map(move |hint| (node, hint)));
        of_same.or_else(|| of_later.map(|(node, (key, entry))| (node, key, entry)).next())
    }

    /// Returns up to `batch` hints for `node`, in key order. The result is limited to `bytes_max`, but always
    /// includes the first hint.
    pub(crate) fn batch(&self, node: NodeId, batch: usize, bytes_max: usize) -> Vec<(Key, Entry)> {
        let Some(hints) = self.by_node.get(&node) else { return Vec::new() };
        let mut bytes = 0;
        let fits = |&(key, entry): &(&Key, &Entry)| {
            let is_first = bytes == 0;
            bytes += entry.size(key);
            is_first || bytes <= bytes_max
        };
        let batch = hints.iter().take(batch).take_while(fits);
        batch.map(|(key, entry)| (key.clone(), entry.clone())).collect()
    }

    /// Stores `entry` as a hint for `node`, if the entry is newer than the existing hint and fits within the limits.
    pub(crate) fn keep(&mut self, node: NodeId, key: &Key, entry: &Entry) -> Kept {
        let datacentre = self.datacentre_of(node);
        let used = &mut self.used[datacentre];
        let held = self.by_node.get_mut(&node).and_then(|hints| hints.get_mut(key));
        let before = held.as_ref().map_or(0, |held| held.size(key));
        let bytes = used.bytes - before + entry.size(key);
        match held {
            Some(held) if held.version >= entry.version => return Kept::Already,
            _ if bytes > self.room.bytes => return Kept::NoRoom,
            Some(held) => *held = entry.clone(),
            None if used.count >= self.room.count => return Kept::NoRoom,
            None => {
                self.by_node.entry(node).or_default().insert(key.clone(), entry.clone());
                used.count += 1;
            }
        }
        used.bytes = bytes;
        self.revision += 1;
        Kept::Yes
    }

    /// Removes the hint for `node` and `key` unless it is newer than `version`. Returns `true` if a hint was removed.
    pub(crate) fn done(&mut self, node: NodeId, key: &Key, version: Version) -> bool {
        let datacentre = self.datacentre_of(node);
        let Some(hints) = self.by_node.get_mut(&node) else { return false };
        if hints.get(key).is_none_or(|held| held.version > version) {
            return false;
        }
        let removed = hints.remove(key);
        self.used[datacentre].bytes -= removed.map_or(0, |entry| entry.size(key));
        self.used[datacentre].count -= 1;
        if hints.is_empty() {
            self.by_node.remove(&node);
        }
        true
    }

    /// Returns the number of hints for `node`.
    pub(crate) fn count_for(&self, node: NodeId) -> usize {
        self.by_node.get(&node).map_or(0, BTreeMap::len)
    }

    /// Returns `true` if there are hints for `node`.
    pub(crate) fn any_for(&self, node: NodeId) -> bool {
        self.by_node.contains_key(&node)
    }
}
