//! The rules on which the guarantees rest.
//!
//! A miscounted quorum loses a write only if the right replicas then fail. These rules fail at the step that miscounts.
//! They compare the replies that a coordinator has counted with the state of the replicas, and count each quorum again.

use std::collections::{BTreeMap, BTreeSet};

use cluster::NodeId;

use super::Violation;
use crate::coordinator::counted::Counted;
use crate::level::Needed;
use crate::node::Replica;

/// Checks each step of a coordinator against the state of the replicas.
///
/// Unlike [`Monitor`](super::Monitor), this type must observe every step.
#[derive(Debug, Default)]
pub struct StepMonitor {
    /// The seed of each node's first boot on an empty disk.
    first_boots: BTreeMap<NodeId, u64>,
    /// The nodes that have lost data. A reply from before that loss may still be in flight.
    emptied: BTreeSet<NodeId>,
}

impl StepMonitor {
    /// Checks the step that `node` has taken. `running` are the nodes that are running or paused.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn observe<'a>(
        &mut self,
        node: &Replica,
        running: impl Iterator<Item = &'a Replica>,
    ) -> Result<(), Violation> {
        self.has_lost_data(node);
        let counted = node.parts.coordinator.counted(&node.common);
        if counted.is_empty() {
            return Ok(());
        }
        for replica in running.filter(|it| !self.has_lost_data(it)) {
            for counted in counted.iter().filter(|it| is_among(node, it, replica.id())) {
                check_confirmed(node, counted, replica)?;
            }
        }
        counted.iter().try_for_each(|it| check_reported(node, it))
    }

    /// Notes whether `node` has booted without its data. Returns `true` if it has ever done so.
    fn has_lost_data(&mut self, node: &Replica) -> bool {
        let common = &node.common;
        if (common.is_on_empty_disk() || common.awaits_table)
            && *self.first_boots.entry(node.id()).or_insert(common.seed) != common.seed
        {
            self.emptied.insert(node.id());
        }
        self.emptied.contains(&node.id())
    }
}

/// Returns `true` if `coordinator` has counted the replica `id`.
fn is_among(coordinator: &Replica, counted: &Counted<'_>, id: NodeId) -> bool {
    let replicas = coordinator.common.placement.at(counted.place);
    replicas.iter().position(|&it| it == id).is_some_and(|slot| counted.replicas.is_counted(slot))
}

/// Checks that a crash of `replica` would not undo its confirmation.
fn check_confirmed(
    coordinator: &Replica,
    &Counted { key, version, is_promise, .. }: &Counted<'_>,
    replica: &Replica,
) -> Result<(), Violation> {
    let stored = replica.storage().find(key).map(|it| (it.header.version, it.persisted));
    let promised = replica.parts.replica.promises().persisted(key).filter(|_| is_promise);
    // A later version need not be durable yet, because it has replaced a durable one.
    let covers = |(held, persisted)| {
        held > version || held == version && persisted <= replica.common.durable
    };
    // A replica that is ahead may have dropped the key, but then no longer serves this coordinator.
    let may_be_dropped = replica.layouts().current.number()
        > coordinator.layouts().current.number()
        || !replica.common.keeps(key)
        || version.counter() <= replica.parts.replica.collected().counter;
    if may_be_dropped || stored.into_iter().chain(promised).any(covers) {
        return Ok(());
    }
    let (own, other) = (coordinator.id(), replica.id());
    let what = format!("{own} counts {version:?} of {key} for {other}, which has not stored it");
    Err(Violation { guarantee: "confirmations are durable", what })
}

/// Checks that a reported write has its quorum in each layout that is in effect.
fn check_reported(coordinator: &Replica, counted: &Counted<'_>) -> Result<(), Violation> {
    let Some(Needed::Any(needed)) = counted.reported else { return Ok(()) };
    for ring in coordinator.common.placement.rings() {
        let replicas = ring.replicas(counted.key).iter();
        let count = replicas.filter(|&&id| is_among(coordinator, counted, id)).count();
        if count < needed {
            let (id, key, version) = (coordinator.id(), counted.key, counted.version);
            let what =
                format!("{id} reports {version:?} of {key} with {count} of {needed} replicas");
            return Err(Violation { guarantee: "writes have a quorum", what });
        }
    }
    Ok(())
}
