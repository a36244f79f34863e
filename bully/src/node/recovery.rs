//! Recovers the promises of a lost disk from the other nodes.
//!
//! A node on a replaced disk may have granted an epoch that it has forgotten. Every granted epoch was first promised by
//! the candidate, so the highest epoch that any other node has seen is an upper bound. The node queries *all* other
//! nodes, promises that epoch, and then participates again. Until then it does not vote, follow or campaign.

use std::collections::BTreeSet;

use cluster::{EffectsOf, NodeId, Timestamp};

use super::Bully;
use crate::message::{Message, Round, View};

/// Whether a node may have forgotten promises.
#[derive(Clone, Debug)]
pub(super) enum Memory {
    /// The node has all its promises.
    Complete,
    /// The node booted without records, and no peer has reported that it previously had a different disk.
    Blank,
    /// The node has lost a disk, and is waiting for the `awaited` nodes to reply to its `Canvass` message.
    Recovering { awaited: BTreeSet<NodeId>, round: Round, ask_at: Timestamp },
}

impl Bully {
    /// Returns the nodes that have not replied yet, or `None` if no recovery is in progress.
    pub(super) fn awaited(&self) -> Option<&BTreeSet<NodeId>> {
        match &self.memory {
            Memory::Recovering { awaited, .. } => Some(awaited),
            Memory::Complete | Memory::Blank => None,
        }
    }

    pub(super) fn begin_recovery(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        if !matches!(self.memory, Memory::Blank) || !self.config.is_guarded() {
            return;
        }
        self.drop_leadership(now, out);
        self.drop_campaign(out);
        self.leader = None;
        self.await_all(now);
    }

    /// Starts a recovery in progress again, because the other nodes have changed.
    pub(super) fn restart_recovery(&mut self, now: Timestamp) {
        if self.awaited().is_some() {
            self.await_all(now);
        }
    }

    fn await_all(&mut self, now: Timestamp) {
        let awaited = self.members.others(self.id).chain(self.listed.others(self.id)).collect();
        let round = self.next_round();
        self.memory = Memory::Recovering { awaited, round, ask_at: now };
    }

    pub(super) fn hear_recovering(
        &mut self,
        from: NodeId,
        message: Message,
        out: &mut EffectsOf<Self>,
    ) {
        let Memory::Recovering { awaited, round: asked, .. } = &mut self.memory else { return };
        match message {
            Message::Canvassed { round, .. } if round == *asked => drop(awaited.remove(&from)),
            // The sender may be recovering too.
            Message::Canvass { round, .. } => {
                out.send(from, Message::Canvassed { epoch: self.seen, round, view: View::Booted });
            }
            _ => self.counters.dropped += 1,
        }
    }

    /// Queries the nodes that have not replied yet, or completes the recovery if all have replied.
    pub(super) fn keep_recovering(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        let Memory::Recovering { awaited, round, ask_at } = &mut self.memory else { return };
        if awaited.is_empty() {
            self.memory = Memory::Complete;
            // Promising the epoch to itself keeps the node from granting it again. Its own ballots use later epochs.
            self.promise(self.seen, self.id, out);
            // The node may have been bound to a leader when the disk was lost.
            self.stand_at = now + self.config.timeout();
            self.voter.bind_after_boot(self.stand_at);
        } else if *ask_at <= now {
            *ask_at = now + self.config.heartbeat();
            for &node in &*awaited {
                out.send(node, Message::Canvass { epoch: self.seen, round: *round });
            }
        }
    }
}
