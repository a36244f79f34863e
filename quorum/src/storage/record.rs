//! The records of a node's log.

use std::collections::BTreeMap;

use cluster::{Members, NodeId};
use serde::{Deserialize, Serialize};

use crate::layout::Layouts;
use crate::version::{Entry, Incarnation, Key, OpId, Version};

/// A record that a node appends to its log.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Record {
    /// The node has booted.
    Booted {
        /// The node's new incarnation.
        incarnation: Incarnation,
    },
    /// The node has stored an entry as a replica.
    Stored {
        /// The entry's key.
        key: Key,
        /// The stored entry.
        entry: Entry,
    },
    /// The node has stored a hint for another node, replacing any earlier hint for the same node and key.
    Hinted {
        /// The replica that the hint is for.
        to: NodeId,
        /// The entry's key.
        key: Key,
        /// The entry to deliver.
        entry: Entry,
    },
    /// The node has removed a hint.
    HintDone {
        /// The replica that the hint was for.
        to: NodeId,
        /// The hint's key.
        key: Key,
    },
    /// The start of a log compaction. After this record, the node rewrites its current state. Once the rewrite is
    /// durable, all earlier records can be dropped.
    Again {
        /// The node's current incarnation.
        incarnation: Incarnation,
    },
    /// The node has found its disk empty. It counts towards no quorum until it is rebuilt.
    Emptied,
    /// Rebuild progress: the disk has the entries that a peer held for this node's keys at the time of the fetch.
    Fetched {
        /// The peer that sent the entries.
        from: NodeId,
        /// The last key fetched, or `None` if all keys have been fetched.
        upto: Option<Key>,
    },
    /// The rebuild is complete: the disk has every write that the node may have acknowledged before losing its data.
    Whole,
    /// The node, as an acceptor, has promised to reject lower ballots.
    Promised {
        /// The key of the CAS register.
        key: Key,
        /// The promised ballot.
        ballot: Version,
    },
    /// The entries of older records have been written to the node's on-disk table.
    Spilled {
        /// The wrapping sum of the table's id and its checkpoint number.
        table: u64,
    },
    /// The node has dropped tombstones, or keys that have moved to other nodes.
    Collected {
        /// The dropped keys.
        keys: Vec<Key>,
        /// The counter and fences that replace all collected tombstones.
        collected: Collected,
    },
    /// The layouts, which determine the nodes that hold data from this record onwards. The record also contains the
    /// write quorums that the node has served under.
    Layouts(#[serde(with = "logged")] Box<Layouts>),
    /// Like [`Record::Promised`], but for a promise that the node has fetched from a peer together with the register.
    Inherited {
        /// The key of the CAS register.
        key: Key,
        /// The promised ballot.
        ballot: Version,
    },
}

/// The state that a replica keeps in place of the tombstones it has collected.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Collected {
    /// The greatest version counter of the collected tombstones.
    pub counter: u64,
    /// For each coordinator, the first operation that may write a key for which the replica has no entry.
    pub fences: BTreeMap<NodeId, OpId>,
}

impl Collected {
    /// Returns the log record that persists this state and the removal of the tombstones of `keys`.
    pub(crate) fn record(&self, keys: Vec<Key>) -> Record {
        Record::Collected { keys, collected: self.clone() }
    }

    /// Marks the coordinators that `is_absent` from a collection, by raising their fences to operation 0 of their next
    /// incarnation. No operation has that number. A later collection removes the mark once the coordinator has entered
    /// that incarnation, which it does when a replica rejects one of its writes.
    pub(crate) fn note_absent(&mut self, is_absent: impl Fn(NodeId) -> bool) {
        for (&node, fence) in &mut self.fences {
            if is_absent(node)
                && fence.count > 0
                && let Some(incarnation) = fence.incarnation.next()
            {
                *fence = OpId { incarnation, count: 0 };
            }
        }
    }

    /// Merges the state of another replica. A former member stays absent if either side has collected without it.
    /// Returns `true` if anything changed.
    pub(crate) fn inherit(&mut self, other: &Self, members: &Members) -> bool {
        let before = self.clone();
        self.merge(other);
        self.note_absent(|node| {
            !members.contains(node) && (before.has_missed(node) || other.has_missed(node))
        });
        *self != before
    }

    /// Returns `true` if the last collection did not wait for `node`.
    pub(crate) fn has_missed(&self, node: NodeId) -> bool {
        !self.fences.is_empty() && self.fences.get(&node).is_none_or(|fence| fence.count == 0)
    }

    /// Raises the counter and each fence to at least its value in `other`.
    pub(crate) fn merge(&mut self, other: &Self) {
        self.counter = self.counter.max(other.counter);
        for (&node, &op) in &other.fences {
            let fence = self.fences.entry(node).or_insert(op);
            *fence = op.max(*fence);
        }
    }
}

impl Record {
    /// Returns the approximate size of this record in the log, in bytes.
    pub(crate) fn size(&self) -> usize {
        HEAD + match self {
            Self::Stored { key, entry } | Self::Hinted { key, entry, .. } => entry.size(key),
            Self::HintDone { key, .. }
            | Self::Promised { key, .. }
            | Self::Inherited { key, .. } => key.as_str().len(),
            Self::Fetched { upto, .. } => upto.as_ref().map_or(0, |key| key.as_str().len()),
            Self::Collected { keys, .. } => keys.iter().map(|key| HEAD + key.as_str().len()).sum(),
            Self::Booted { .. }
            | Self::Again { .. }
            | Self::Emptied
            | Self::Whole
            | Self::Spilled { .. }
            | Self::Layouts(_) => 0,
        }
    }
}

/// The approximate size of a log record in bytes, excluding its key and value.
pub(super) const HEAD: usize = 48;

/// The serde format of the layouts in the log, which includes the write levels.
mod logged {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::layout::{Layout, Layouts};
    use crate::level::Level;

    /// The data after the current layout. The first two variants are the `Option` that earlier releases wrote.
    #[derive(Serialize, Deserialize)]
    enum Rest {
        None,
        Next(Layout),
        WithLevels(Option<Layout>, Vec<Level>),
    }

    /// The form for custom stores with named fields, such as JSON.
    #[derive(Serialize, Deserialize)]
    struct Named {
        current: Layout,
        next: Option<Layout>,
        #[serde(default)]
        levels: Vec<Level>,
    }

    pub(super) fn serialize<S: Serializer>(layouts: &Layouts, to: S) -> Result<S::Ok, S::Error> {
        let Layouts { current, next } = layouts.clone();
        let levels = current.write_levels.0.clone();
        match to.is_human_readable() {
            true => Named { current, next, levels }.serialize(to),
            false => (current, Rest::WithLevels(next, levels)).serialize(to),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Box<Layouts>, D::Error> {
        let (mut current, rest) = match from.is_human_readable() {
            true => Named::deserialize(from)
                .map(|it| (it.current, Rest::WithLevels(it.next, it.levels)))?,
            false => Deserialize::deserialize(from)?,
        };
        let next = match rest {
            Rest::None => None,
            Rest::Next(next) => Some(next),
            Rest::WithLevels(next, levels) => {
                current.write_levels.0 = levels;
                next
            }
        };
        Ok(Box::new(Layouts { current, next }))
    }

    #[test]
    fn layouts_serialized_as_json_by_earlier_releases_are_readable() {
        let members = cluster::Members::first(3).unwrap();
        let layouts = Layouts::first(&members, &crate::Config::default());
        assert_eq!(*deserialize(serde_json::to_value(&layouts).unwrap()).unwrap(), layouts);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn collection_among(nodes: u32) -> Collected {
        let fence = OpId { incarnation: Incarnation::new(1), count: 7 };
        Collected { counter: 1, fences: (1..=nodes).map(|id| (NodeId::new(id), fence)).collect() }
    }

    #[test]
    fn replica_inherits_that_a_collection_has_missed_a_former_member() {
        for (sources, members, has_missed) in
            [([3, 4], 3, true), ([4, 3], 3, true), ([4, 4], 3, false), ([3, 4], 4, false)]
        {
            let (mut own, members) = (Collected::default(), Members::first(members).unwrap());
            sources.iter().for_each(|&nodes| _ = own.inherit(&collection_among(nodes), &members));
            assert_eq!(own.has_missed(NodeId::new(4)), has_missed, "{sources:?}, {members:?}");
            assert!(!own.has_missed(NodeId::new(3)));
            assert!(!own.inherit(&collection_among(sources[1]), &members), "a further page");
        }
    }
}
