//! The operations through which a `Reconfigurable` node changes the voters of its inner node.

use cluster::{EffectsOf, Epoch, Members, NodeId, Timestamp};

use super::{Bully, EPOCH_MAX, REST_TIMEOUTS};
use crate::lease::Lease;
use crate::message::Message;

impl Bully {
    pub(crate) fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the nodes whose majority elects a leader.
    pub(crate) fn voters(&self) -> &Members {
        &self.members
    }

    pub(crate) fn listed(&self) -> &Members {
        &self.listed
    }

    /// Sets the nodes that this node can address.
    pub(crate) fn set_listed(&mut self, listed: &Members, now: Timestamp) {
        self.listed = listed.clone();
        self.restart_recovery(now);
    }

    /// Sets the voters, and discards all votes and acknowledgements. A leader must be among the new voters, and keeps
    /// its lease until that expires. With `None`, the voters are unknown and the node does not campaign.
    pub(crate) fn set_voters(
        &mut self,
        voters: Option<&Members>,
        now: Timestamp,
        out: &mut EffectsOf<Self>,
    ) {
        self.drop_campaign(out);
        self.members = voters.unwrap_or(&self.listed).clone();
        self.is_voter = voters.is_some_and(|voters| voters.contains(self.id));
        self.leader.take_if(|leader| !self.members.contains(leader.id));
        if let Some(leadership) = &mut self.leadership
            && let Some(lease) = &mut leadership.lease
        {
            *lease = lease.continued(self.id, &self.members, now);
            leadership.heartbeat_at = now;
        }
        self.restart_recovery(now);
    }

    /// Returns `true` if this node leads, and a majority has acknowledged it since the last `set_voters`.
    pub(crate) fn is_acknowledged(&self) -> bool {
        self.leadership.as_ref().and_then(|it| it.lease.as_ref()).is_some_and(Lease::has_majority)
    }

    /// Lets the node campaign and lead until the given time, even if its `Elector` has no candidate.
    pub(crate) fn volunteer_until(&mut self, until: Timestamp) {
        self.volunteers_until = until;
    }

    /// Makes this node campaign only above `epoch`, so that a set that it writes as the leader is the newest.
    pub(crate) fn note_epoch(&mut self, epoch: Epoch) {
        if epoch <= EPOCH_MAX {
            self.seen = self.seen.max(epoch);
        }
    }

    /// Steps down, and stays out of elections as after a resignation.
    pub(crate) fn stand_aside(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        self.rest_until = now + self.config.timeout() * REST_TIMEOUTS;
        self.step_down(now, out);
    }

    /// Handles a message from a listed node that does not vote.
    pub(super) fn hear_non_voter(
        &mut self,
        from: NodeId,
        message: Message,
        now: Timestamp,
        out: &mut EffectsOf<Self>,
    ) {
        match message {
            // The sender is recovering from the loss of its disk.
            Message::Canvass { round, .. } => self.on_canvass(from, round, now, out),
            // The sender can become a voter only if it accepts the leader's epoch.
            Message::Refuse { epoch, round } if self.leadership.is_some() => {
                self.on_refuse(from, epoch, round, now, out);
            }
            _ => {}
        }
    }
}
