//! The leader role: sending heartbeats, counting acknowledgements and stepping down.

use std::time::Duration;

use cluster::{EffectsOf, Epoch, NodeId, RequestId, Timestamp};

use crate::lease::Lease;
use crate::message::{Answer, Event, Message, Round};
use crate::mutants::Mutant;

use super::{Bully, Leadership, REST_TIMEOUTS, Retirement};

impl Leadership {
    /// Returns the time after which neither the leader nor a client holding a lead acts in this epoch. Renewing the
    /// lease moves this time forward.
    pub(super) fn ends_at(&self) -> Timestamp {
        let acts_until = match (&self.exit, &self.lease) {
            (Some(_), _) => Timestamp::ZERO,
            (None, Some(lease)) => lease.until().unwrap_or(Timestamp::ZERO),
            (None, None) => Timestamp::MAX,
        };
        acts_until.max(self.granted_until).max(self.term_until.unwrap_or(Timestamp::ZERO))
    }
}

impl Bully {
    /// Becomes the leader of `epoch`, with the given initial `lease`.
    pub(super) fn begin_leadership(
        &mut self,
        epoch: Epoch,
        lease: Option<Lease>,
        now: Timestamp,
        out: &mut EffectsOf<Self>,
    ) {
        self.campaign = None;
        self.leader = None;
        self.preferred = None;
        self.counters.leaderships += 1;
        let heartbeat_at = now + self.config.heartbeat();
        let granted_until = Timestamp::ZERO;
        self.leadership = Some(Leadership {
            epoch,
            lease,
            heartbeat_at,
            granted_until,
            term_until: None,
            exit: None,
        });
        out.emit(Event::Elected { epoch });
        let round = self.leading_round(now);
        self.tell_all(Message::Coordinator { epoch, round }, out);
    }

    /// Sends a heartbeat if it is due.
    pub(super) fn keep_leading(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        let heartbeat = self.config.heartbeat();
        let Some(leadership) =
            self.leadership.as_mut().filter(|leadership| leadership.heartbeat_at <= now)
        else {
            return;
        };
        leadership.heartbeat_at = now + heartbeat;
        let epoch = leadership.epoch;
        let round = self.leading_round(now);
        self.tell_all(Message::Heartbeat { epoch, round }, out);
    }

    /// Sends a `Coordinator` message to a single node.
    pub(super) fn announce_to(
        &mut self,
        to: NodeId,
        epoch: Epoch,
        now: Timestamp,
        out: &mut EffectsOf<Self>,
    ) {
        let round = self.leading_round(now);
        out.send(to, Message::Coordinator { epoch, round });
    }

    /// Returns a new round, and records its send time in the lease, if any.
    fn leading_round(&mut self, now: Timestamp) -> Round {
        let round = self.next_round();
        if let Some(lease) =
            self.leadership.as_mut().and_then(|leadership| leadership.lease.as_mut())
        {
            lease.sent(round, now);
        }
        round
    }

    /// Grants a client the right to act as leader, and returns its duration from `now`, which is zero in textbook mode.
    ///
    /// The client's clock may be slower than the leader's. The lead still expires before the voters' bonds, because the
    /// lease is short enough for the slowest allowed clock. However, `granted_until` must allow for that clock.
    pub(super) fn grant_lead(&mut self, now: Timestamp) -> Duration {
        let Some(Leadership { lease: Some(lease), granted_until, exit, .. }) = &mut self.leadership
        else {
            return Duration::ZERO;
        };
        let valid_for = lease.grantable(now);
        if exit.is_some() && !self.config.planted().is(Mutant::GrantsWhileLeaving) {
            return valid_for.min(self.config.ends_within(granted_until.since(now)));
        }
        if !self.config.planted().is(Mutant::ReleasesTooSoon) {
            *granted_until = (*granted_until).max(now + self.config.outlasts(valid_for));
        }
        valid_for
    }

    /// Handles a follower's acknowledgement of a round.
    pub(super) fn on_ack(&mut self, from: NodeId, epoch: Epoch, round: Round, now: Timestamp) {
        let voter = self.index(from);
        let counted = match &mut self.leadership {
            Some(Leadership { epoch: led, lease: Some(lease), .. }) if *led == epoch => {
                lease.support(voter, round, now)
            }
            Some(_) | None => false,
        };
        if !counted {
            self.counters.stale += 1;
        }
    }

    /// Handles a higher node's request to take over the leadership.
    pub(super) fn on_challenge(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        now: Timestamp,
        out: &mut EffectsOf<Self>,
    ) {
        if self.released == Some((self.id, epoch)) {
            // This node has already stepped down, so the release must have been lost.
            out.send(from, Message::Release { epoch, successor: Some(from) });
            return;
        }
        let voter = self.index(from);
        // Yield only to a node that acknowledged a recent round. The challenge may be old and its sender dead.
        let is_due = self.leadership.as_ref().is_some_and(|leadership| {
            leadership.epoch == epoch
                && leadership.lease.as_ref().is_some_and(|lease| lease.is_backed_by(voter, now))
        });
        if !self.config.preemption() || !self.is_below(from) || !is_due {
            self.counters.stale += 1;
            return;
        }
        self.give_way(Some(from), None, now, out);
    }

    /// Handles a `Refuse` message, which means that the sender will never accept this node's current epoch.
    pub(super) fn on_refuse(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        round: Round,
        now: Timestamp,
        out: &mut EffectsOf<Self>,
    ) {
        let overtaken =
            self.leadership.as_ref().is_some_and(|leadership| match &leadership.lease {
                Some(lease) => epoch > leadership.epoch && lease.knows(round),
                // In textbook mode, the same epoch may have another leader.
                None => epoch >= leadership.epoch,
            });
        if overtaken {
            if self.plants(Mutant::TwoLeadersKeptAfterHealing) {
                return;
            }
            // To regain that follower, this node must be elected in a later epoch.
            self.step_down(now, out);
        } else if self.leadership.is_some() || !self.on_ballot_refused(from, epoch, round, now, out)
        {
            self.counters.stale += 1;
        }
    }

    /// Steps down as soon as all leads granted to clients have expired, or immediately if there are none.
    ///
    /// `successor` is the challenger and `resignation` is the client request that caused this, if any.
    pub(super) fn give_way(
        &mut self,
        successor: Option<NodeId>,
        resignation: Option<RequestId>,
        now: Timestamp,
        out: &mut EffectsOf<Self>,
    ) {
        let is_hasty = resignation.is_some() && self.plants(Mutant::ResignsAtOnce);
        let Some(leadership) = &mut self.leadership else { return };
        if is_hasty {
            leadership.granted_until = now;
        }
        let exit = leadership.exit.get_or_insert_default();
        exit.successor =
            exit.successor.into_iter().chain(successor).max_by_key(|&node| self.config.rank(node));
        exit.resignations.extend(resignation);
        self.expire(now, out);
    }

    /// Like [`give_way`](Self::give_way), without a challenger or a resignation.
    pub(crate) fn step_down(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        self.give_way(None, None, now, out);
    }

    /// Ends the leadership, if any, and releases the voters. Neither this node nor a client acts in that epoch again.
    pub(super) fn end_leadership(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        self.leave_office(true, now, out);
    }

    /// Ends the leadership, if any, while a client may still act in that epoch. The voters stay bound.
    pub(super) fn drop_leadership(&mut self, now: Timestamp, out: &mut EffectsOf<Self>) {
        self.leave_office(false, now, out);
    }

    fn leave_office(&mut self, releases: bool, now: Timestamp, out: &mut EffectsOf<Self>) {
        let Some(Leadership { epoch, exit, .. }) = self.leadership.take() else { return };
        let Retirement { successor, resignations } = exit.unwrap_or_default();
        out.emit(Event::SteppedDown { epoch });
        if releases {
            self.released = Some((self.id, epoch));
            self.tell_all(Message::Release { epoch, successor }, out);
        }
        self.stand_at = if !resignations.is_empty() {
            self.rest_until = now + self.config.timeout() * REST_TIMEOUTS;
            self.rest_until
        } else if successor.is_some() {
            self.counters.abdications += 1;
            now + self.config.timeout() + self.jitter()
        } else {
            now
        };
        for request in resignations {
            out.respond_now(request, Ok(Answer::Resigned));
        }
    }
}
