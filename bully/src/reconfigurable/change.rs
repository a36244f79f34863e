//! Changes the voters, one node at a time.
//!
//! The protocol is single-server reconfiguration without a log, extended to leases. Each node stores one set of voters
//! with a *stamp*: the epoch of the leader that wrote the set, and a version. Stamps are ordered by epoch first.
//!
//! 1. Every message carries the sender's set. A node stores a newer set before it replies, and ignores a message with
//!    an older set. Votes and acknowledgements therefore pass only between nodes with the same set.
//! 2. A set is *confirmed* when a majority of that set has acknowledged its writer in the epoch of the stamp.
//! 3. A leader adds or removes one voter only if it has itself confirmed its current set. It therefore first writes the
//!    set that it inherited again, with its own epoch.
//! 4. A lease that the previous set granted stays valid, but only the new set renews it. The leader makes no further
//!    change until that lease and all leads based on it have expired.
//!
//! # Safety argument
//! Call two sets *adjacent* if they differ by at most one node. Any two majorities of adjacent sets share a node.
//!
//! *A confirmation retires all older sets.* Suppose that `C` is confirmed in epoch `e`, and that a candidate with an
//! older, adjacent set wins a later epoch. Some node has both acknowledged `C` and voted. It did not vote first, because
//! it would then have refused epoch `e`. It did not acknowledge first, because of rule 1. So no such candidate wins.
//!
//! *The sets that are not retired are adjacent to each other.* Initially there is one set. By rule 3, a different set
//! is written only after a confirmation. By induction, all remaining older sets were adjacent to the confirmed set, and
//! are now retired. Only the confirmed set and its one successor remain, possibly with the stamps of later leaders. This
//! holds however many changes a node has missed.
//!
//! *Epochs are unique and increasing.* The majority of a new leader thus shares a node with the majority that elected
//! the previous leader, or that last confirmed a set for it. That node has promised the previous epoch.
//!
//! *Leaders do not overlap.* By rule 4, a valid lease comes from a set that is adjacent to every set that can still win
//! an election. Some node of each possible majority is therefore bound to the leader.
//!
//! A node on a replaced disk has forgotten its set along with its promises. It recovers both from all voters and all
//! listed nodes, and starts again whenever it learns of a newer set.

use std::cmp::Ordering;
use std::time::Duration;

use cluster::{EffectsOf, Epoch, Extended, Input, Members, NodeId, Now, Timestamp};

use super::Reconfigurable;
use super::inner::Inner;
use super::protocol::{Stamp, VoterMessage, VoterReply, VoterRequest, VoterSet};
use crate::error::Error;
use crate::message::Message;
use crate::mutants::Bug;
use crate::node::REST_TIMEOUTS;

/// A series of requests for a change that the leader has neither written nor refused.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requests {
    epoch: Epoch,
    first: Timestamp,
    last: Timestamp,
    /// Whether the last request has replaced an abandoned series.
    is_restarted: bool,
}

impl Requests {
    /// Adds a request at `now` to the `earlier` series, or starts a new series.
    ///
    /// A series is abandoned after a pause of `timeout`. The request after a restart continues the series even then, so
    /// that a caller who always pauses makes progress.
    fn after(earlier: Option<Self>, epoch: Epoch, now: Timestamp, timeout: Duration) -> Self {
        let earlier = earlier.filter(|it| it.epoch == epoch);
        let is_restarted = earlier.is_some_and(|it| !it.is_restarted && it.last + timeout <= now);
        let first = earlier.filter(|_| !is_restarted).map_or(now, |it| it.first);
        Self { epoch, first, last: now, is_restarted }
    }
}

// Exchanging sets.
impl<N: Inner> Reconfigurable<N> {
    pub(super) fn stamp(&self) -> Stamp {
        self.written.as_ref().map(|it| it.stamp).unwrap_or_default()
    }

    /// Applies rule 1 to a `message` from a node that has the set `theirs`.
    pub(super) fn receive(
        &mut self,
        from: NodeId,
        (theirs, message): (Option<VoterSet>, Option<Message>),
        now: Now,
        out: &mut EffectsOf<Self>,
    ) {
        let stamp = theirs.as_ref().map(|it| it.stamp).unwrap_or_default();
        if let Some(newer) = theirs.filter(|_| stamp > self.stamp()) {
            self.on_newer(newer, now.monotonic, out);
        }
        match (stamp.cmp(&self.stamp()), message, &self.written) {
            (Ordering::Equal, Some(body), _) => {
                if matches!(body, Message::Ack { .. }) {
                    self.acknowledged.insert(from, now.monotonic);
                }
                self.step(out, |node, out| node.handle(now, Input::Message { from, body }, out));
            }
            (Ordering::Less, _, Some(voters)) => {
                let reply = VoterMessage { voters: voters.clone(), message: None };
                out.send(from, Extended::Extension(reply));
            }
            _ => {}
        }
    }

    fn on_newer(&mut self, newer: VoterSet, now: Timestamp, out: &mut EffectsOf<Self>) {
        match (self.core().elected_epoch(), self.voters()) {
            // This node won without the set, so the set was never confirmed. The leader's own set supersedes it.
            (Some(epoch), Some(own)) if epoch > newer.stamp.epoch => {
                self.write(epoch, own.clone(), now, out);
            }
            // If this node was elected, a later leader has written the set, so the lease has expired. The exception is
            // a set from an earlier cluster with the same nodes, so granted leads must still be allowed to expire.
            _ => {
                self.step_core(out, |core, out| core.step_down(now, out));
                // A node that still leads ignores the set. It receives the set again with a later message.
                if self.core().elected_epoch().is_none() {
                    self.adopt(newer, now, out);
                }
            }
        }
    }

    fn write(&mut self, epoch: Epoch, nodes: Members, now: Timestamp, out: &mut EffectsOf<Self>) {
        let stamp = Stamp { epoch, version: self.stamp().version.saturating_add(1) };
        self.adopt(VoterSet { stamp, nodes }, now, out);
    }

    fn adopt(&mut self, voters: VoterSet, now: Timestamp, out: &mut EffectsOf<Self>) {
        let nodes = voters.nodes.clone();
        self.inner.core_mut().note_epoch(voters.stamp.epoch);
        self.written = Some(voters);
        self.persist(out);
        self.step_core(out, |core, out| core.set_voters(Some(&nodes), now, out));
    }
}

// Serving requests.
impl<N: Inner> Reconfigurable<N> {
    pub(super) fn on_request(
        &mut self,
        request: VoterRequest,
        now: Now,
        out: &mut EffectsOf<Self>,
    ) -> Result<VoterReply, Error> {
        let (node, votes) = match request {
            VoterRequest::Show => return Ok(self.show()),
            VoterRequest::Add(node) => (node, true),
            VoterRequest::Remove(node) => (node, false),
        };
        let id = self.core().id();
        let leader = self.inner.standing(now).leader.filter(|&leader| leader != id);
        let now = now.monotonic;
        let Some(voters) = self.voters().filter(|_| leader.is_none()).cloned() else {
            return Err(Error::NotLeader { leader });
        };
        // A change needs a leader, even in a cluster of electors that have no candidates.
        let until = now + self.core().config().timeout() * REST_TIMEOUTS;
        self.inner.core_mut().volunteer_until(until);
        let epoch = self.core().renewable_epoch(now).ok_or(Error::NotLeader { leader: None })?;
        let Ok(next) = Members::new(voters.others(node).chain(votes.then_some(node))) else {
            return Ok(VoterReply::InvalidCount);
        };
        // A mistyped id must not start the first change, which prevents a downgrade.
        if !votes
            && next == voters
            && self.written.is_none()
            && !self.core().listed().contains(node)
        {
            return Ok(self.show());
        }
        Ok(self.advance(epoch, (voters, next), now, out))
    }

    /// Takes the leader's next step from `voters` towards the adjacent set `next`.
    fn advance(
        &mut self,
        epoch: Epoch,
        (voters, next): (Members, Members),
        now: Timestamp,
        out: &mut EffectsOf<Self>,
    ) -> VoterReply {
        let config = self.core().config();
        let (planted, leads_end) = (*config.planted(), now + config.outlasts(config.lease()));
        let timeout = config.timeout();
        if let Some(silent) = self.obstacles(&voters, &next, |at| now < at + timeout) {
            self.requests = None;
            return VoterReply::Unreachable(silent);
        }
        // A node may have stopped just before the request, so the change also waits for later acknowledgements.
        let requests = Requests::after(self.requests, epoch, now, timeout);
        if next != voters {
            self.requests = Some(requests);
        }
        let is_reachable = self.obstacles(&voters, &next, |at| requests.first < at).is_none();
        if !next.contains(self.core().id()) {
            self.step_core(out, |core, out| core.stand_aside(now, out));
        } else if self.stamp().epoch != epoch {
            self.write(epoch, voters, now, out);
        } else if self.core().is_acknowledged() || planted.has(Bug::SkipsConfirmation) {
            if next == voters {
                self.inner.core_mut().volunteer_until(now);
                return self.show();
            }
            if is_reachable && self.next_change_at <= now {
                (self.next_change_at, self.requests) = (leads_end, None);
                self.write(epoch, next, now, out);
            }
        }
        VoterReply::Pending
    }

    /// Returns the silent nodes of `next` if they prevent the change from `voters`. A node is silent unless the time of
    /// its last acknowledgement `is_recent`.
    fn obstacles(
        &self,
        voters: &Members,
        next: &Members,
        is_recent: impl Fn(Timestamp) -> bool,
    ) -> Option<Vec<NodeId>> {
        let is_silent = |it: &NodeId| self.acknowledged.get(it).is_none_or(|&at| !is_recent(at));
        let silent = Vec::from_iter(next.others(self.core().id()).filter(is_silent));
        // A set without a responsive majority would end the lease, and no leader could undo the change.
        let lacks_majority = next.count() - silent.len() < next.majority();
        let adds_silent_node = silent.iter().any(|&it| !voters.contains(it));
        (next != voters && (lacks_majority || adds_silent_node)).then_some(silent)
    }

    fn show(&self) -> VoterReply {
        let voters = self.voters().into_iter().flat_map(Members::iter).collect();
        VoterReply::Voters { voters, is_initial: self.written.is_none() }
    }
}
