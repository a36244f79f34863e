//! Checks that a replica drops a tombstone only behind a fence, so that no late write can undo the deletion.

use std::collections::BTreeMap;

use cluster::NodeId;

use crate::invariants::Violation;
use crate::keyspace::Keyspace;
use crate::node::Replica;
use crate::version::{Key, Version};

/// The state of each node after its previous step.
#[derive(Debug, Default)]
pub(super) struct Collections(BTreeMap<NodeId, Before>);

#[derive(Debug, Default)]
struct Before {
    /// The node's boot, and the revision of its entries.
    revision: (u64, u64),
    /// The number of tombstones that the node has dropped since its boot.
    collected: u64,
    /// The tombstones in memory whose versions name their writers.
    tombstones: Vec<(Key, Version)>,
}

impl Collections {
    pub(super) fn observe(&mut self, node: &Replica) -> Result<(), Violation> {
        let before = self.0.entry(node.id()).or_default();
        let (revision, collected) =
            ((node.common.seed, node.revision()), node.common.counts.collected);
        if revision.0 == before.revision.0 && collected > before.collected {
            let mut dropped =
                before.tombstones.iter().filter(|it| node.storage().find(&it.0).is_none());
            dropped.try_for_each(|(key, version)| check_fence(node, key, *version))?;
        }
        if (revision, collected) != (before.revision, before.collected) {
            let entries = node.storage().in_memory().filter(|(key, slot)| {
                slot.entry.is_tombstone()
                    && matches!(key.keyspace(), Keyspace::Register | Keyspace::Latest)
            });
            let tombstones = entries.map(|(key, slot)| (key.clone(), slot.entry.version)).collect();
            *before = Before { revision, collected, tombstones };
        }
        Ok(())
    }
}

/// Checks that `node` rejects the operation that wrote the tombstone, and thus all earlier ones of its writer.
fn check_fence(node: &Replica, key: &Key, tombstone: Version) -> Result<(), Violation> {
    let (op, fence) =
        (tombstone.op(), node.parts.replica.collected().fences.get(&tombstone.writer()));
    // A writer that has lost its disk may continue with a lower incarnation.
    if fence.is_some_and(|fence| op < *fence || op.incarnation != fence.incarnation) {
        return Ok(());
    }
    let what = format!("{} drops {tombstone:?} of {key} with the fence {fence:?}", node.id());
    Err(Violation { guarantee: "deletions are fenced", what })
}
