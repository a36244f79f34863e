//! Sending a write across an ocean once.
//!
//! ```text
//!  n1 ── Forward ─────────▶ n4 ── Forwarded ─▶ n5, n6
//!     ◀───────── Stored ─── n4, n5, n6
//! ```
//! Each replica answers the coordinator itself, so the coordinator counts what it would have counted anyway. It sends what
//! it repeats, and hints, straight to their replica: the node in between may be the reason for the silence. A write that waits
//! for the other datacentres is forwarded only where its timeout leaves room for that repetition.

use std::time::Duration;

use cluster::{NodeId, Now};

use crate::coordinator::operation::{Operation, Phase, Tally};
use crate::level::Needed;
use crate::message::Message;
use crate::mutants::Bug;
use crate::node::{Out, Replica};
use crate::version::{Entry, Key, OpId};

/// How long a client waits for what was forwarded, before the coordinator sends it straight: a round trip around the world.
pub(super) const PATIENCE: Duration = Duration::from_millis(300);

impl Replica {
    /// Sends what `operation` stores to one live replica in each other datacentre. Returns the replicas that get it so.
    pub(super) fn forward(&mut self, count: u64, operation: &Operation, out: &mut Out) -> Tally {
        let mut reached = Tally::default();
        let (Phase::Store { needed, entry, acked, .. }
        | Phase::WriteBack { needed, entry, acked, .. }) = &operation.phase
        else {
            return reached;
        };
        // The question for the version, the forwarded write, and its repetition.
        if !matches!(needed, Needed::Local { .. }) && self.config.timeout() < 3 * PATIENCE {
            return reached;
        }
        let own = self.peers.datacentre_of(self.id);
        for datacentre in (0..self.config.datacentres().len()).filter(|&it| it != own) {
            let replicas = self.placement.at(operation.place).iter().copied().enumerate();
            let there = replicas.filter(|&(slot, node)| {
                !acked.has(slot) && self.peers.datacentre_of(node) == datacentre
            });
            let nodes = there.clone().map(|(_, node)| node);
            // The replicas take turns.
            let turn = nodes.clone().cycle().skip(count as usize % nodes.clone().count().max(1));
            let Some(first) = turn.take(nodes.clone().count()).find(|&it| self.peers.is_live(it))
            else {
                continue;
            };
            let others = nodes.filter(|&node| node != first).collect();
            there.for_each(|(slot, _)| reached.add(slot));
            let op = OpId { incarnation: self.incarnation, count };
            let entries = operation.entries(entry);
            self.post(first, Message::Forward { op, entries, others }, out);
        }
        reached
    }

    /// Passes a write on to the `others` in this datacentre, and stores it.
    pub(crate) fn on_forward(
        &mut self,
        now: Now,
        (coordinator, op): (NodeId, OpId),
        entries: Vec<(Key, Entry)>,
        others: &[NodeId],
        out: &mut Out,
    ) {
        for node in self.members.others(self.id).filter(|node| others.contains(node)) {
            let mut entries = entries.clone();
            if self.config.planted.has(Bug::ForwardsFirstOfBatch) {
                entries.truncate(1);
            }
            out.send_now(node, Message::Forwarded { coordinator, op, entries });
        }
        self.on_forwarded(now, (coordinator, op), entries, out);
    }

    /// Stores a write as if its coordinator had sent it here.
    pub(crate) fn on_forwarded(
        &mut self,
        now: Now,
        (coordinator, op): (NodeId, OpId),
        entries: Vec<(Key, Entry)>,
        out: &mut Out,
    ) {
        if coordinator == self.id || !self.members.contains(coordinator) {
            self.counts.dropped += 1;
        } else {
            self.receive(now, coordinator, Message::StoreMany { op, entries }, out);
        }
    }
}
