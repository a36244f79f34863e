//! Garbage collection of tombstones.
//!
//! A deletion leaves a tombstone. Without the tombstone, an older value could come back, either from a replica that
//! missed the deletion or in a message that is still in flight. Collection rules out both cases:
//!
//! 1. [Anti-entropy](crate::repair::anti_entropy) shows that all replicas have the tombstone on disk.
//! 2. The collecting node waits until every operation that any coordinator had started by then has finished, and no
//!    node stores a hint. Later operations have seen the tombstone and write greater versions.
//! 3. Each replica drops the tombstone and stores a *fence* for each coordinator: the first operation that the replica
//!    still accepts. For a key that has no entry, the replica rejects messages from operations before the fence.
//!
//! ```text
//!  n1 ── Pending? ─▶ all     n1 ◀─ UnderWay: next is 9, oldest is 7 ─     …until the oldest is 9 or more
//!  n1 ── Collect: x v5, fence 9 ─▶ all
//! ```
//!
//! When a writer queries the version of a key that has no entry, the replica returns the greatest counter of all
//! collected tombstones. The next value therefore has a greater version than the tombstone, which other replicas may
//! still hold.
//!
//! A [restarted operation](crate::coordinator::Coordinator::restart) has an id that is newer than the state it has read. Step 2 therefore
//! has two rounds: the first waits for the old operations to finish, and the second waits for all operations whose ids
//! were assigned before the first round ended.
//!
//! A collection does not wait for a node that has left the member list, but that node may return with its hints. For a key
//! that has no entry, a replica therefore discards such a node's hints unless their counter exceeds those of all collected
//! tombstones. Anti-entropy delivers the values that were not deleted.
//!
//! A node that has lost its disk receives the fences during its rebuild. Until then, a delayed message could undo the
//! deletion on that node, but only if the message is older than the deletion, the collection and the node's restart.
//! Such a node has also lost its incarnation counter. Its peers report the last incarnation they have seen, and the
//! node continues with a random later one.

use std::collections::BTreeMap;

use cluster::NodeId;

use crate::env::Env;
use crate::message::Message;
use crate::version::{Key, OpId, Version};

/// The number of probe rounds to wait for old operations to finish. After that, the tombstones are left to a later
/// anti-entropy round.
const PATIENCE: u32 = 32;

/// The collector of the tombstones that anti-entropy has found on all replicas.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Collector {
    collection: Option<Collection>,
}

impl Collector {
    /// Abandons the current collection. A later anti-entropy round finds its tombstones again.
    pub(crate) fn stop(&mut self) {
        self.collection = None;
    }

    /// Returns `true` if a collection is waiting for older operations to finish.
    pub(super) fn is_collecting(&self) -> bool {
        self.collection.is_some()
    }
}

/// A collection in progress: tombstones that all replicas have, and that wait for older operations to finish.
#[derive(Clone, Debug, Hash)]
struct Collection {
    op: OpId,
    tombstones: Vec<(Key, Version)>,
    waits: BTreeMap<NodeId, Wait>,
    patience: u32,
}

/// The progress of a collection with respect to one coordinator.
#[derive(Clone, Copy, Debug, Hash)]
enum Wait {
    /// Waiting for the coordinator's first report.
    ToHear,
    /// Waiting for all operations that started before this id to finish.
    ForOld(OpId),
    /// Waiting for all operations with a smaller id to finish, including restarted operations.
    ForNames(OpId),
    /// All operations before this id have finished.
    Over(OpId),
}

impl Wait {
    /// Processes a coordinator's report of its `next` operation id and its `oldest` unfinished operation.
    fn hear(&mut self, next: OpId, oldest: OpId) {
        loop {
            *self = match *self {
                Self::ToHear => Self::ForOld(next),
                Self::ForOld(before) if oldest >= before => Self::ForNames(next),
                Self::ForNames(before) if oldest >= before => Self::Over(before),
                Self::ForOld(_) | Self::ForNames(_) | Self::Over(_) => return,
            };
        }
    }
}

impl Collector {
    pub(super) fn begin_collection(&mut self, env: &mut Env, tombstones: Vec<(Key, Version)>) {
        if !env.members.iter().all(|node| env.counts_on(node)) {
            return;
        }
        let op = env.new_op();
        let waits = env.members.iter().map(|node| (node, Wait::ToHear)).collect();
        self.collection = Some(Collection { op, tombstones, waits, patience: PATIENCE });
        self.collect(env);
    }

    /// Polls the coordinators that the collection is still waiting for. Called once per probe round.
    pub(crate) fn collect(&mut self, env: &mut Env) {
        let Some(collection) = &mut self.collection else { return };
        collection.patience -= 1;
        if collection.patience == 0 {
            self.collection = None;
            return;
        }
        let op = collection.op;
        let waits = collection.waits.iter().filter(|(_, wait)| !matches!(wait, Wait::Over(_)));
        for node in waits.map(|(&node, _)| node).collect::<Vec<_>>() {
            env.post(node, Message::Pending { op });
        }
    }

    pub(crate) fn on_under_way(
        &mut self,
        env: &mut Env,
        from: NodeId,
        op: OpId,
        (next, oldest): (OpId, OpId),
    ) {
        let Some(collection) = self.collection.as_mut().filter(|it| it.op == op) else {
            env.counts.late += 1;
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
        self.collection = None;
        for node in env.members.iter().collect::<Vec<_>>() {
            let (tombstones, fences) = (tombstones.clone(), fences.clone());
            env.post(node, Message::Collect { tombstones, fences });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fence_covers_the_operations_that_start_while_older_ones_finish() {
        let op = |count| OpId { incarnation: crate::Incarnation::new(1), count };
        let mut wait = Wait::ToHear;
        let fences = [(9, 7), (12, 9), (15, 11), (15, 12)].map(|(next, oldest)| {
            wait.hear(op(next), op(oldest));
            if let Wait::Over(fence) = wait { Some(fence.count) } else { None }
        });
        assert_eq!(fences, [None, None, None, Some(12)]);
    }
}
