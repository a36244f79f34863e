//! How a leader outlives a term higher than its own, of which it hears from a node that has no say.
//!
//! A node may have a higher term than its cluster and no vote in it: it stood, lost, and was removed before it heard
//! so; now it is added again. It refuses the leader's appends, and "if RPC response contains term T > currentTerm,
//! convert to follower" (figure 2) would let it depose a leader that all voters follow, and leave what is under way
//! unknown. To ignore it, as voters ignore its requests (§4.2.3 of the thesis), would keep it out for ever. So the
//! leader goes beyond its term:
//!
//! ```text
//!  n4, t9, no voter ── Stale, t9 ─▶ n1 leads t5 ── takes no more commands ── all it has is committed
//!                                                                                    │
//!                   n1 leads t10, n4 follows  ◀── n2, n3 vote for the leader they follow ◀── stands in t10
//! ```
//! Not to heed the term at once is safe: it is as if the message came later. A voter's term is heeded at
//! once, since a leader elected by it may be there already; and so is one of a later
//! [generation](crate::Term::generation), in which this leader may have no say.
//!
//! If it is cut off from its voters by then, they may have another leader, and its term is not to rise above that
//! one's. So it waits until a majority has answered what was sent since. That is as good as their pre-votes.

use cluster::{NodeId, Now};

use crate::StateMachine;
use crate::membership::catch_up::Ongoing;
use crate::message::{Appended, Message};
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};

impl<S: StateMachine> Raft<S> {
    /// Whether this leader goes on for now although `message` names a term higher than its own: `from` refuses what
    /// the leader sent, and has no vote. If no transfer and no joint change is under way, and the leader
    /// may be elected, it is to stand beyond that term.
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
                leadership.reads.begin_round(now, leases);
                leadership.beyond = Some((*term, leadership.reads.round));
                leadership.all_due();
            }
        }
        true
    }

    /// Stands beyond the term that it is to outlive, once all that it has is committed and applied; not if it is out
    /// by then.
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
