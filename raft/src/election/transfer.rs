//! Leadership transfer (§3.10 of the thesis).
//!
//! ```text
//!  n1 leads ── rejects new commands ── n2 has the whole log ── TimeoutNow ─▶ n2 starts an election
//!     ▲                                                                               │
//!     └── resumes after the maximum election timeout ──    n2 contacts n1 as leader ◀─┘ done
//! ```

use cluster::{NodeId, Now, RequestId, Timestamp};

use crate::election::state::{FinishedTransfer, Transfer};
use crate::message::Message;
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::request::Completed;
use crate::{Error, Kind, StateMachine, Term, WitnessRefusal};

impl<S: StateMachine> Raft<S> {
    /// Starts a leadership transfer to `to`, or to the most up-to-date follower if `to` is `None`.
    ///
    /// The leader rejects commands until the transfer completes or the maximum election timeout passes. The outcome of
    /// `request` is reported as [`Completed::Transferred`] or [`Completed::Failed`]. The leader gives up leases for the
    /// rest of the term, even if the transfer fails.
    ///
    /// # Errors
    /// Fails without effect with [`Error::NotLeader`] if this node is not the leader, [`Error::Transferring`] if a
    /// transfer is already in progress, [`Error::NoSuchMember`] if the target is not a voter, or [`Error::Witness`] if
    /// the target is a witness.
    pub fn transfer(
        &mut self,
        now: Now,
        request: Option<RequestId>,
        to: Option<NodeId>,
    ) -> Result<(), Error> {
        let RoleState::Leader(leadership) = &mut self.role else {
            return Err(Error::NotLeader { leader: self.leader });
        };
        if let Some(to) = leadership.hands_over(self.id) {
            return Err(Error::Transferring { to });
        }
        let own = self.place;
        let configuration = &self.log.effective().configuration;
        let voters = configuration.voters();
        let furthest = || {
            let full = voters.iter().filter(|&&voter| configuration.kind(voter) == Kind::Full);
            let voters = full.filter_map(|&voter| self.members.index_of(voter));
            let others = voters.filter(|&place| place != own);
            // Break ties by the most recent contact, then by member order. Contact times are ignored if check-quorum
            // and stickiness are both off, because nothing else depends on them then.
            let timed = self.config.check_quorum || self.config.stickiness;
            let key = |place: &usize| {
                let heard = if timed { leadership.heard[*place] } else { Timestamp::ZERO };
                // A node that has lost its disk cannot lead.
                let node = self.members.as_slice()[*place];
                let votes = configuration.votes_on(node, self.identities.peers[*place].disk);
                (votes, leadership.followers[*place].matched, heard)
            };
            others.rev().max_by_key(key).map(|place| self.members.as_slice()[place])
        };
        let to = to.filter(|_| !self.config.planted.is(Mutant::TransfersElsewhere));
        let to = to.or_else(furthest).ok_or(Error::NoSuchMember)?;
        if configuration.kind(to) == Kind::Witness {
            return Err(Error::Witness(WitnessRefusal::NoReplica { node: to }));
        }
        let place = self.members.index_of(to).filter(|_| voters.contains(&to));
        let place = place.ok_or(Error::NoSuchMember)?;
        if place == own {
            self.completed.extend(request.map(|request| Completed::Transferred { request, to }));
            return Ok(());
        }
        let until = now.monotonic + self.config.quorum_timeout();
        leadership.transfer = Some(Transfer { to, request, until, told: false });
        Ok(())
    }

    /// Returns the target of the leadership transfer in progress, or this node itself if it is about to be re-elected.
    pub fn transferring(&self) -> Option<NodeId> {
        match &self.role {
            RoleState::Leader(leadership) => leadership.hands_over(self.id),
            RoleState::Follower | RoleState::PreCandidate(_) | RoleState::Candidate(_) => None,
        }
    }

    /// Aborts a transfer that has timed out. Otherwise allows TimeoutNow to be resent.
    pub(crate) fn watch_transfer(&mut self, now: Now) {
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let Some(transfer) = &mut leadership.transfer else { return };
        transfer.told = false;
        if now.monotonic < transfer.until {
            return;
        }
        let request = transfer.request;
        leadership.transfer = None;
        let error = Error::NotTransferred;
        self.completed.extend(request.map(|request| Completed::Failed { request, error }));
    }

    /// Sends TimeoutNow to the transfer target once the target has the whole log.
    ///
    /// A leader that has lost its vote first waits until the log is committed and applied, so that all pending requests
    /// are answered. It steps down after sending the message.
    pub(crate) fn tell_target(&mut self, now: Now) {
        if self.transferring().is_none() {
            return;
        }
        let last = self.log.last_index();
        let planted = self.config.planted;
        let retired = self.is_retired();
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let Some(transfer) = &mut leadership.transfer else { return };
        let Some(place) = self.members.index_of(transfer.to) else { return };
        let whole =
            leadership.followers[place].matched == last || planted.is(Mutant::TransfersToALaggard);
        let ready = whole && !(retired && self.replica.applied < last);
        if ready && !transfer.told {
            transfer.told = true;
            // The message can arrive at any later time and make voters abandon this leader before a lease ends.
            leadership.lease_void |= !planted.is(Mutant::KeepsLeaseAfterTransfer);
            self.out.send_now(transfer.to, Message::TimeoutNow { term: self.term });
            if retired {
                self.step_down(now);
                self.lose_leader();
            }
        }
    }

    /// Handles a TimeoutNow message by starting an election immediately, without a pre-vote.
    pub(crate) fn on_timeout_now(&mut self, now: Now, from: NodeId, term: Term) {
        let follows = matches!(self.role, RoleState::Follower) && self.leader == Some(from);
        if term == self.term && follows && self.may_stand() && !self.disk_hangs(now) {
            self.campaign(now, true);
        }
    }

    /// Keeps a pending transfer when this node steps down. The next leader determines the transfer's outcome.
    pub(crate) fn hand_over(&mut self, transfer: Option<Transfer>) {
        let Some(Transfer { to, request: Some(request), .. }) = transfer else { return };
        self.fail_handover();
        self.election.handover = Some(FinishedTransfer { to, request });
    }

    /// Completes the pending transfer, which has succeeded if the new `leader` is its target.
    pub(crate) fn end_handover(&mut self, leader: NodeId) {
        let Some(FinishedTransfer { to, request }) = self.election.handover.take() else { return };
        self.completed.push(if leader == to {
            Completed::Transferred { request, to }
        } else {
            Completed::Failed { request, error: Error::NotTransferred }
        });
    }

    /// Fails the pending transfer, because no node took over in time.
    pub(crate) fn fail_handover(&mut self) {
        let Some(FinishedTransfer { request, .. }) = self.election.handover.take() else { return };
        self.completed.push(Completed::Failed { request, error: Error::NotTransferred });
    }
}
