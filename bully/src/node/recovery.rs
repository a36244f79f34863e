//! Recovers the promises of a lost disk from the other nodes.
//!
//! A node on a replaced disk may have granted an epoch that it no longer remembers. Every epoch that it granted was
//! first promised by the candidate, so the highest epoch that any other node has seen is an upper bound. The node asks
//! *all* other nodes, promises that epoch, and then takes part again. Until then it neither votes, follows nor stands.

use std::collections::BTreeSet;

use cluster::{EffectsOf, NodeId, Timestamp};

use super::Bully;
use crate::message::{Message, Round, View};

/// Whether a node may have forgotten promises.
#[derive(Clone, Debug)]
pub(super) enum Memory {
    /// The node has all its promises.
    Complete,
    /// The node booted without records, and no peer has said that it had another disk.
    Blank,
    /// The node has lost a disk, and waits for these nodes to answer its canvass.
    Recovering { awaited: BTreeSet<NodeId>, round: Round, ask_at: Timestamp },
}

impl Bully {
    /// Returns the nodes that a recovery waits for, if one is in progress.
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
        self.end_leadership(now, out);
        self.drop_campaign(out);
        self.leader = None;
        let (awaited, round) = (self.members.others(self.id).collect(), self.next_round());
        self.memory = Memory::Recovering { awaited, round, ask_at: now };
    }

    /// Handles a message during a recovery.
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

    /// Asks the nodes that have not answered, or ends the recovery.
    pub(super) fn keep_recovering(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        let Memory::Recovering { awaited, round, ask_at } = &mut self.memory else { return };
        if awaited.is_empty() {
            self.memory = Memory::Complete;
            // Promised to itself, the epoch is granted to no other candidate. Its own ballots use later ones.
            self.promise(self.seen, self.id, out);
            // It may have been bound to a leader until the disk was lost.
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
