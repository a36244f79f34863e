//! Write forwarding, which sends a write to each remote datacentre only once.
//!
//! ```text
//!  n1 ── Forward ─────────▶ n4 ── Forwarded ─▶ n5, n6
//!     ◀───────── Stored ─── n4, n5, n6
//! ```
//!
//! Each replica replies directly to the coordinator, so quorums are counted as without forwarding. Resends and hints go
//! directly to their replica, because the forwarding node may be the cause of the missing reply. A write that waits for
//! remote datacentres is forwarded only if its timeout leaves time for such a resend.

use crate::coordinator::operation::{Operation, Phase};
use crate::coordinator::{Coordinator, FORWARD_TIMEOUT};
use crate::env::Env;
use crate::level::{Needed, Tally};
use crate::message::Message;

impl Coordinator {
    /// Sends the writes of `operation` to one live replica in each remote datacentre. Returns the replicas that
    /// forwarding covers.
    pub(super) fn forward(&mut self, env: &mut Env, count: u64, operation: &Operation) -> Tally {
        let mut reached = Tally::default();
        let (Phase::Store { needed, entry, acked, .. }
        | Phase::WriteBack { needed, entry, acked, .. }) = &operation.phase
        else {
            return reached;
        };
        // The timeout must cover three round trips: the version query, the forwarded write and a direct resend.
        if !matches!(needed, Needed::Local { .. }) && env.config.timeout() < 3 * FORWARD_TIMEOUT {
            return reached;
        }
        let own = env.peers.datacentre_of(env.id);
        for datacentre in (0..env.config.datacentres().len()).filter(|&it| it != own) {
            let replicas = env.placement.at(operation.place).iter().copied().enumerate();
            let there = replicas.filter(|&(slot, node)| {
                !acked.has(slot) && env.peers.datacentre_of(node) == datacentre
            });
            let nodes = there.clone().map(|(_, node)| node);
            // Rotate the forwarding role among the replicas.
            let turn = nodes.clone().cycle().skip(count as usize % nodes.clone().count().max(1));
            let Some(first) = turn.take(nodes.clone().count()).find(|&it| env.peers.is_live(it))
            else {
                continue;
            };
            let others = nodes.filter(|&node| node != first).collect();
            there.for_each(|(slot, _)| reached.add(slot));
            let op = env.op_id(count);
            let entries = operation.entries(entry);
            env.post(first, Message::Forward { op, entries, others });
        }
        reached
    }
}
