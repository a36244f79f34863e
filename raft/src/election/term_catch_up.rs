//! Lets a leader stay in office when a non-voter has a higher term.
//!
//! A non-voter can have a higher term than its cluster: for example, it lost an election, was removed without learning
//! of the removal, and is being added again. Such a node rejects the leader's appends. Under the rule "if RPC response
//! contains term T > currentTerm, convert to follower" (figure 2), it would depose a leader that all voters follow, and
//! pending requests would have unknown outcomes. Ignoring the node, as voters ignore its vote requests (§4.2.3 of the
//! thesis), would exclude it forever. The leader therefore gets itself re-elected in a still higher term:
//!
//! ```text
//!  n4, t9, no voter ── Stale, t9 ─▶ n1 leads t5 ── rejects new commands ── the whole log is committed
//!                                                                                    │
//!                   n1 leads t10, n4 follows  ◀── n2, n3 vote for the leader they follow ◀── election in t10
//! ```
//! Deferring the higher term is safe, because it is equivalent to a delayed message. A voter's term is adopted
//! immediately, because that voter may already have elected another leader. A term of a later
//! [generation](crate::Term::generation) is also adopted immediately, because this leader may have no vote in that
//! generation.
//!
//! If the leader is partitioned from its voters, they may have elected another leader, whose term it must not overtake.
//! The leader therefore waits until a majority has acknowledged a message sent after it saw the higher term. These
//! acknowledgements serve as pre-votes.

use cluster::{NodeId, Now};

use crate::StateMachine;
use crate::membership::catch_up::Ongoing;
use crate::message::{Appended, Message};
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};

impl<S: StateMachine> Raft<S> {
    /// Returns `true` if this leader defers the higher term in `message`, which it does when a non-voter rejects an
    /// append.
    ///
    /// Also schedules a re-election above that term, if the leader is eligible and no transfer or joint change is in
    /// progress.
    pub(crate) fn survives_term(
        &mut self,
        now: Now,
        from: NodeId,
        message: &Message<S::Command>,
    ) -> bool {
        let Message::Appended { term, outcome: Appended::Stale, by, .. } = message else {
            return false;
        };
        let votes = self.configuration().votes_on(from, by.disk);
        let is_later = term.generation() > self.term.generation();
        if votes || is_later || self.config.planted.is(Mutant::GuestsDepose) {
            return false;
        }
        let may_stand = self.may_stand();
        let leases = self.config.lease().is_some();
        let RoleState::Leader(leadership) = &mut self.role else { return false };
        let joint = matches!(leadership.change, Some(Ongoing::Joint(_)));
        if may_stand && !joint && leadership.transfer.is_none() {
            let known = leadership.beyond.map(|(known, _)| known);
            if known < Some(*term) {
                leadership.beyond = Some((*term, leadership.broadcast_round(now, leases)));
            }
        }
        true
    }

    /// Starts the scheduled re-election once the whole log is committed and applied, and a majority has confirmed the
    /// leader. Cancels the re-election if the leader has become ineligible.
    pub(crate) fn renew_term(&mut self, now: Now) {
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let Some((beyond, round)) = leadership.beyond else { return };
        let heard = leadership.answered(self.log.effective(), &self.identities.peers, self.place);
        let under_way = self.replica.applied < self.log.last_index() || heard < round;
        if under_way && !self.config.planted.is(Mutant::RenewsTooSoon) {
            return;
        }
        leadership.beyond = None;
        if !self.may_stand() {
            return;
        }
        self.adopt_term(now, beyond);
        self.campaign(now, false);
        self.save_hard_state();
    }
}
