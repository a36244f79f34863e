//! What a coordinator keeps for replicas that missed a write.

use std::collections::BTreeMap;
use std::ops::Bound;

use cluster::NodeId;

use crate::config::Config;
use crate::layout::datacentre::Datacentre;
use crate::version::{Entry, Key, Version};

/// About how many bytes of hints are sent to a node at a time: it has other things to hear.
const BATCH_BYTES: usize = 1 << 20;

/// Hints by node and key.
///
/// A replica keeps only the greatest version of a key, so one hint for each node and key is
/// enough: a greater one takes the place of a lesser.
///
/// Each datacentre has an equal part of the room, so hints for one that is lost do not crowd out those for the others.
///
/// Invariants: `used` tells the hints for each datacentre, and stays within `room`; no node has an empty map.
#[derive(Clone, Debug)]
pub(crate) struct Hints {
    by_node: BTreeMap<NodeId, BTreeMap<Key, Entry>>,
    /// The place of each node's datacentre; nothing if there are none.
    datacentres: BTreeMap<NodeId, usize>,
    used: Vec<Room>,
    /// For each datacentre.
    room: Room,
    revision: u64,
}

/// So many hints, of so many bytes together.
#[derive(Clone, Copy, Debug, Default)]
struct Room {
    count: usize,
    bytes: usize,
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

    fn datacentre_of(&self, node: NodeId) -> usize {
        self.datacentres.get(&node).copied().unwrap_or(0)
    }

    /// From now on there may be so many, of so many bytes together. Returns how many had to go for that: the last ones.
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

    /// How large they are together: keys and values.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.used.iter().map(|used| used.bytes).sum()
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

    /// Forgets the hint for `node` and `key` if it is of `version` or less. True if there was one.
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

    /// Whether there is any for `node`.
    pub(crate) fn any_for(&self, node: NodeId) -> bool {
        self.by_node.contains_key(&node)
    }
}
