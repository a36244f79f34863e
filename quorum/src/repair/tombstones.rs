//! Forgetting what was deleted.
//!
//! A deletion leaves a tombstone, without which an older value could come back: from a replica that missed the deletion,
//! or in a message that is still on its way. So it may go when there is neither:
//!
//! 1. All replicas have it on their disks: [a comparison](crate::repair::anti_entropy) has shown that.
//! 2. Whatever any coordinator had begun by then is over, and no node keeps a hint. What was begun later has seen the
//!    tombstone, and writes greater versions.
//! 3. Each replica drops the tombstone. From then on it takes no message of those old operations for a key that it holds
//!    nothing of: there is a *fence* for each coordinator, the first operation that it still listens to.
//!
//! ```text
//!  n1 ── Pending? ─▶ all     n1 ◀─ UnderWay: next is 9, oldest is 7 ─     …until the oldest is 9 or more
//!  n1 ── Collect: x v5, fence 9 ─▶ all
//! ```
//! A writer that asks for the greatest version is told the greatest counter of all tombstones that are gone, so the next
//! value exceeds the last one, though some replica may not have dropped its tombstone yet.
//!
//! An operation that is [begun anew](Replica::begin_anew) has a name that is newer than what it knows. So the same is
//! waited for twice: first the old operations end, then all whose names are older than that moment.
//!
//! A node whose disk was emptied is told the fences with the rest of what it lost. Until then, a message from before the
//! deletion could still undo it there; it would have to be older than the deletion, its collection and the node's restart.
//! It also begins to count its lives anew: the others tell it the last one that they have heard of, and it goes on from there.

use std::collections::BTreeMap;

use cluster::NodeId;
use serde::{Deserialize, Serialize};

use crate::message::Message;
use crate::mutants::Mutant;
use crate::node::{Out, Replica};
use crate::storage::record::Record;
use crate::version::{Incarnation, Key, OpId, Version};

/// For how many probes a node waits for old operations to end, before it leaves the tombstones to a later comparison.
const PATIENCE: u32 = 32;

/// What replaces the tombstones that a replica has dropped.
#[derive(Clone, PartialEq, Eq, Debug, Default, Hash, Serialize, Deserialize)]
pub struct Collected {
    /// The greatest counter of their versions.
    pub counter: u64,
    /// The first operation of each coordinator whose messages may write a key that the replica holds nothing of.
    pub fences: BTreeMap<NodeId, OpId>,
}

impl Collected {
    /// What a disk must say of it, and that the tombstones of `keys` are gone.
    pub(crate) fn record(&self, keys: Vec<Key>) -> Record {
        Record::Collected { keys, collected: self.clone() }
    }

    /// Takes over what `other` has more of. True if that is anything.
    pub(crate) fn merge(&mut self, other: &Self) -> bool {
        let before = self.clone();
        self.counter = self.counter.max(other.counter);
        for (&node, &op) in &other.fences {
            let fence = self.fences.entry(node).or_insert(op);
            *fence = op.max(*fence);
        }
        *self != before
    }
}

/// What a node knows of tombstones that are gone or going.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Tombstones {
    pub(crate) collected: Collected,
    collection: Option<Collection>,
    /// The last life of each coordinator that has told this node to store something.
    heard: BTreeMap<NodeId, Incarnation>,
}

impl Tombstones {
    /// The last life of `node` that may have sent what is still on its way.
    pub(crate) fn heard(&self, node: NodeId) -> Incarnation {
        let fence = self.collected.fences.get(&node).map(|fence| fence.incarnation);
        self.heard.get(&node).copied().max(fence).unwrap_or_default()
    }

    /// Leaves those that are waiting to a later comparison.
    pub(crate) fn stop(&mut self) {
        self.collection = None;
    }

    /// Whether some are waiting for older operations to end.
    pub(crate) fn are_collected(&self) -> bool {
        self.collection.is_some()
    }
}

/// Tombstones that all replicas have, while older operations end.
#[derive(Clone, Debug, Hash)]
struct Collection {
    op: OpId,
    tombstones: Vec<(Key, Version)>,
    waits: BTreeMap<NodeId, Wait>,
    patience: u32,
}

/// What a coordinator is waited for.
#[derive(Clone, Copy, Debug, Hash)]
enum Wait {
    /// To say what it has begun.
    ToHear,
    /// To end all that it had begun before this.
    ForOld(OpId),
    /// To end all that is named before this.
    ForNames(OpId),
    /// Nothing: all before this is over.
    Over(OpId),
}

impl Wait {
    /// The coordinator will begin `next`, and `oldest` is not over. True if it is waited for no longer.
    fn hear(&mut self, next: OpId, oldest: OpId) -> bool {
        loop {
            *self = match *self {
                Self::ToHear => Self::ForOld(next),
                Self::ForOld(before) if oldest >= before => Self::ForNames(next),
                Self::ForNames(before) if oldest >= before => Self::Over(before),
                Self::ForOld(_) | Self::ForNames(_) => return false,
                Self::Over(_) => return true,
            };
        }
    }
}

// The node that has found tombstones that all replicas have.
impl Replica {
    pub(crate) fn begin_collection(&mut self, tombstones: Vec<(Key, Version)>, out: &mut Out) {
        if !self.members.iter().all(|node| self.counts_on(node)) {
            return;
        }
        let op = self.new_op();
        let waits = self.members.iter().map(|node| (node, Wait::ToHear)).collect();
        self.tombstones.collection = Some(Collection { op, tombstones, waits, patience: PATIENCE });
        self.collect(out);
    }

    /// With each probe: asks again what the coordinators have under way that are waited for.
    pub(crate) fn collect(&mut self, out: &mut Out) {
        let Some(collection) = &mut self.tombstones.collection else { return };
        collection.patience -= 1;
        if collection.patience == 0 {
            self.tombstones.collection = None;
            return;
        }
        let op = collection.op;
        let waits = collection.waits.iter().filter(|(_, wait)| !matches!(wait, Wait::Over(_)));
        for node in waits.map(|(&node, _)| node).collect::<Vec<_>>() {
            self.post(node, Message::Pending { op }, out);
        }
    }

    pub(crate) fn on_under_way(
        &mut self,
        from: NodeId,
        op: OpId,
        (next, oldest): (OpId, OpId),
        out: &mut Out,
    ) {
        let Some(collection) = self.tombstones.collection.as_mut().filter(|it| it.op == op) else {
            self.counts.late += 1;
            return;
        };
        if let Some(wait) = collection.waits.get_mut(&from) {
            wait.hear(next, oldest);
        }
        let fence = |(&node, wait): (&NodeId, &Wait)| match *wait {
            Wait::Over(before) => Some((node, before)),
            Wait::ToHear | Wait::ForOld(_) | Wait::ForNames(_) => None,
        };
        let Some(fences) = collection.waits.iter().map(fence).collect::<Option<BTreeMap<_, _>>>()
        else {
            return;
        };
        let tombstones = std::mem::take(&mut collection.tombstones);
        self.tombstones.collection = None;
        for node in self.members.iter().collect::<Vec<_>>() {
            let (tombstones, fences) = (tombstones.clone(), fences.clone());
            self.post(node, Message::Collect { tombstones, fences }, out);
        }
    }
}

// Every coordinator.
impl Replica {
    /// Tells what it will begin next, and the oldest that is not over.
    pub(crate) fn on_pending(&mut self, from: NodeId, op: OpId, out: &mut Out) {
        // A node may be fetching what the tombstone is to keep away.
        if self.layouts.next.is_some() {
            return;
        }
        let named = |count| OpId { incarnation: self.incarnation, count };
        let next = named(self.op_count + 1);
        let operations = self.operations.iter().map(|(_, operation)| named(operation.began));
        // A hint may be older than any operation.
        let hinted =
            (self.hints.count() > 0).then_some(OpId { incarnation: Incarnation::ZERO, count: 0 });
        let under_way = operations.chain(self.anti_entropy.op()).chain(hinted);
        let oldest = under_way.min().unwrap_or(next);
        self.post(from, Message::UnderWay { op, next, oldest }, out);
    }
}

// Every replica.
impl Replica {
    pub(crate) fn on_collect(
        &mut self,
        tombstones: Vec<(Key, Version)>,
        fences: BTreeMap<NodeId, OpId>,
        out: &mut Out,
    ) {
        if self.layouts.next.is_some() {
            return;
        }
        let is_held = |(key, version): &(Key, Version)| {
            let found = self.storage.find(key).filter(|found| found.header.version == *version);
            found
                .is_some_and(|found| found.header.is_tombstone() && found.persisted <= self.durable)
        };
        let tombstones: Vec<_> = tombstones.into_iter().filter(is_held).collect();
        let Some(counter) = tombstones.iter().map(|(_, version)| version.counter()).max() else {
            return;
        };
        let mut collected = Collected { counter, fences };
        if self.config.planted.is(Mutant::CollectsWithoutFences) {
            collected.fences.clear();
        }
        if self.config.planted.is(Mutant::CollectsCounters) {
            collected.counter = 0;
        }
        self.counts.collected += tombstones.len() as u64;
        let keys: Vec<Key> = tombstones.into_iter().map(|(key, _)| key).collect();
        self.tombstones.collected.merge(&collected);
        let persisted = self.write(self.tombstones.collected.record(keys.clone()), out);
        keys.iter().for_each(|key| self.storage.remove(key, persisted));
    }

    /// Whether an operation of `from` may not write `key` any more, because it may be older than a tombstone that is
    /// gone.
    pub(crate) fn is_fenced(&mut self, from: NodeId, op: OpId, key: &Key, out: &mut Out) -> bool {
        let heard = self.tombstones.heard.entry(from).or_default();
        *heard = op.incarnation.max(*heard);
        let Some(&fence) = self.tombstones.collected.fences.get(&from) else { return false };
        if op >= fence || key.is_cell() || self.storage.find(key).is_some() {
            return false;
        }
        if op.incarnation < fence.incarnation {
            self.post(from, Message::Outlived { incarnation: fence.incarnation }, out);
        }
        true
    }
}

// A coordinator whose disk was emptied.
impl Replica {
    /// Counts its lives on from `incarnation`: others no longer listen to those before, or it has forgotten what it wrote in them.
    pub(crate) fn on_outlived(&mut self, incarnation: Incarnation, out: &mut Out) {
        // What was sent in an earlier life may be answered now.
        if incarnation < self.incarnation {
            return;
        }
        let Some(incarnation) = incarnation.next() else {
            self.counts.dropped += 1;
            return;
        };
        self.incarnation = incarnation;
        self.booted = self.write(Record::Booted { incarnation }, out);
        self.has_old_names = true;
    }
}
