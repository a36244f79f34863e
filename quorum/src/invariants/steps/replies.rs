//! Compares the replies that a coordinator has counted with the state of the replicas, and counts each quorum again.

use std::collections::{BTreeMap, BTreeSet};

use cluster::NodeId;

use crate::coordinator::counted::{Claim, Counted};
use crate::invariants::Violation;
use crate::level::Needed;
use crate::node::Replica;
use crate::version::{Key, OpId, Version};

#[derive(Debug, Default)]
pub(super) struct Replies {
    /// The seed of each node's first boot on an empty disk.
    first_boots: BTreeMap<NodeId, u64>,
    /// The nodes that have lost data. A reply from before that loss may still be in flight.
    emptied: BTreeSet<NodeId>,
    /// For each coordinator, the bars that it saw at its last step, each with the first operation that began under it.
    bars: BTreeMap<NodeId, BTreeMap<Bar, OpId>>,
}

/// A state in which a replica must not count.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Bar {
    replica: NodeId,
    /// The replica's boot, because a crash may end the state unseen.
    seed: u64,
    reason: Reason,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Reason {
    /// The replica knows of a layout that the coordinator does not use.
    NewerLayout,
    /// The replica has fetched this version of a cell, but has not accepted it.
    Copy(Key, Version),
}

impl Replies {
    pub(super) fn observe(
        &mut self,
        node: &Replica,
        running: &[&Replica],
    ) -> Result<(), Violation> {
        self.has_lost_data(node);
        let before = self.bars.remove(&node.id()).unwrap_or_default();
        let date = |bar| {
            let since = before.get(&bar).copied().unwrap_or_else(|| node.common.next_op());
            (bar, since)
        };
        let bars = BTreeMap::from_iter(running.iter().flat_map(|it| bars(node, it)).map(date));
        for counted in node.parts.coordinator.counted(&node.common) {
            for replica in running.iter().filter(|it| is_among(node, &counted, it.id())) {
                check_disk(node, &counted, replica)?;
                if !self.has_lost_data(replica) {
                    check_confirmed(node, &counted, replica)?;
                }
            }
            for (bar, _) in bars.iter().filter(|it| *it.1 <= counted.op) {
                check_bar(node, &counted, bar)?;
            }
            check_reported(node, &counted)?;
        }
        self.bars.insert(node.id(), bars);
        Ok(())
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

/// Returns the reasons why `coordinator` must not count a reply that `replica` sends now.
fn bars(coordinator: &Replica, replica: &Replica) -> impl Iterator<Item = Bar> {
    let is_ahead = replica.layouts().newest() > coordinator.layouts().newest();
    let copies = replica.parts.replica.promises().inherited();
    let copies = copies.map(|key| Reason::Copy(key.clone(), replica.storage().version(key)));
    let reasons = is_ahead.then_some(Reason::NewerLayout).into_iter().chain(copies);
    reasons.map(|reason| Bar { replica: replica.id(), seed: replica.common.seed, reason })
}

/// Returns `true` if `coordinator` has counted the replica `id`.
fn is_among(coordinator: &Replica, counted: &Counted<'_>, id: NodeId) -> bool {
    let replicas = coordinator.common.placement.at(counted.place);
    replicas.iter().position(|&it| it == id).is_some_and(|slot| counted.replicas.is_counted(slot))
}

/// Checks that an operation that began under `bar` respects it.
fn check_bar(coordinator: &Replica, counted: &Counted<'_>, bar: &Bar) -> Result<(), Violation> {
    let state = match &bar.reason {
        _ if !is_among(coordinator, counted, bar.replica) => return Ok(()),
        Reason::NewerLayout => "knows of a newer layout",
        Reason::Copy(key, version)
            if (key, Claim::Stored(*version)) == (counted.key, counted.claim)
                && !version.is_zero() =>
        {
            "has only fetched that version"
        }
        Reason::Copy(..) => return Ok(()),
    };
    Err(miscounted(coordinator, counted, bar.replica, state))
}

/// Checks that a coordinator has discarded the replies from a lost disk once it has acknowledged the loss.
fn check_disk(
    coordinator: &Replica,
    counted: &Counted<'_>,
    replica: &Replica,
) -> Result<(), Violation> {
    let mut sources = replica.parts.rebuilder.sources();
    match counted.is_awaited && sources.any(|(id, it)| id == coordinator.id() && it.is_noted()) {
        true => Err(miscounted(coordinator, counted, replica.id(), "has lost its disk")),
        false => Ok(()),
    }
}

fn miscounted(coordinator: &Replica, counted: &Counted<'_>, id: NodeId, state: &str) -> Violation {
    let what = format!("{} counts {id} for {}, but {id} {state}", coordinator.id(), counted.key);
    Violation { guarantee: "only valid replies count", what }
}

/// Checks that a crash of `replica` would not undo its confirmation.
fn check_confirmed(
    coordinator: &Replica,
    &Counted { key, claim, .. }: &Counted<'_>,
    replica: &Replica,
) -> Result<(), Violation> {
    let (version, promised) = match claim {
        Claim::Replied => return Ok(()),
        Claim::Stored(version) => (version, None),
        Claim::Promised(ballot) => (ballot, replica.parts.replica.promises().persisted(key)),
    };
    let stored = replica.storage().find(key).map(|it| (it.header.version, it.persisted));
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

/// Checks that a request whose client has its reply has a quorum in each layout that is in effect.
fn check_reported(coordinator: &Replica, counted: &Counted<'_>) -> Result<(), Violation> {
    let Some(needed) = counted.reported else { return Ok(()) };
    let datacentres = coordinator.common.config.datacentres();
    for ring in coordinator.common.placement.rings() {
        let replicas = ring.replicas(counted.key).iter().copied();
        let replied = replicas.filter(|&id| is_among(coordinator, counted, id));
        let count_in = |index: usize| {
            replied.clone().filter(|&id| datacentres[index].nodes().any(|it| it == id)).count()
        };
        let is_met = match needed {
            Needed::Any(count) => replied.clone().count() >= count,
            Needed::Local { datacentre, count } => count_in(datacentre) >= count,
            Needed::Each => (0..datacentres.len())
                .all(|index| 2 * count_in(index) > datacentres[index].replication()),
        };
        if !is_met {
            let (id, key, replied) = (coordinator.id(), counted.key, Vec::from_iter(replied));
            let what = format!("{id} replies for {key} with {replied:?}, but needs {needed:?}");
            return Err(Violation { guarantee: "replies have a quorum", what });
        }
    }
    Ok(())
}
