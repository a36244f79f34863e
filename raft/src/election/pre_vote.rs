//! How a node finds out whether it could win before it stands (pre-vote, §9.6 of the thesis), and
//! how it gets what its log lacks for that.
//!
//! A node that was cut off, or hears its leader badly, would come with a new term each time it
//! stands, and depose a leader that serves everyone else. So it asks first, in the term that it is
//! in: nothing changes at anyone for the question.
//!
//! The thesis leaves one hole. When the only node that can reach a majority is behind in its log, it may not be
//! elected, and no other node can be ("constrained election": H. Ng, S. Haridi, P. Carbone, *Omni-Paxos: Breaking the
//! Barriers of Partial Connectivity*, EuroSys 2023). So a voter that refuses because its own log is ahead sends the
//! pre-candidate the entries that it lacks. That is safe:
//!
//! - A log that ends in term `t` is a prefix of that of the leader of `t`, and holds all that could ever be committed
//!   in terms before `t` (leader completeness). So a node that exchanges its log for a more up-to-date one loses
//!   nothing that it may have acknowledged.
//! - The pre-candidate follows no leader. If it has to drop entries to catch up, a leader of its term may yet count on
//!   it to hold them; so it first moves to another term, where no leader knows it.
//! - To catch up is no acknowledgement, and commits nothing.

use cluster::{NodeId, Now};

use crate::election::state::PreVote;
use crate::log::entries::Entries;
use crate::log::size::{RECORD_BYTES, fitting};
use crate::message::Message;
use crate::mutants::{Bug, Mutant};
use crate::node::{Raft, RoleState};
use crate::quorum::Tally;
use crate::{Entry, Position, StateMachine, Term};

impl<S: StateMachine> Raft<S> {
    /// No word from a leader for an election timeout.
    pub(crate) fn seek_election(&mut self, now: Now) {
        self.draw_election_timeout(now);
        self.fail_handover();
        self.greet();
        if self.disk_hangs(now) || !self.may_stand() {
            // It could not even vote for itself, or waits for a leader of those who can.
            self.step_down(now);
            self.lose_leader();
            return;
        }
        if self.config.pre_vote {
            self.pre_vote(now, self.log.last());
            self.hurry(now);
        } else {
            self.campaign(now, false);
            if self.config.planted.has(Bug::ForgetsOwnVoteWithoutPreVote) {
                self.vote = None;
            }
        }
    }

    /// Asks everyone, in the term that it is in. Again at once, where a loan or a higher term in an
    /// answer makes it worth while: each of these grows, so that ends.
    pub(crate) fn pre_vote(&mut self, now: Now, agrees: Position) {
        self.lose_leader();
        self.counts.pre_votes += 1;
        let mut votes = vec![None; self.members.count()];
        votes[self.place] = Some(true);
        self.role = RoleState::PreCandidate(PreVote { votes, agrees });
        // Ungated: the question and its answers promise nothing.
        let (term, last) = (self.term, self.log.last());
        for to in self.other_voters() {
            self.out.send_now(to, Message::PreVote { term, last, agrees });
        }
        self.campaign_if_pre_elected(now);
    }

    /// PreVote, as its receiver. Neither term nor election timer changes.
    pub(crate) fn on_pre_vote(
        &mut self,
        now: Now,
        from: NodeId,
        (term, last, agrees): (Term, Position, Position),
    ) {
        let planted = self.config.planted;
        let open = term >= self.term && !self.supports_leader(now, from);
        let granted = open && self.is_up_to_date(last) && self.may_promise();
        if granted && planted.is(Mutant::PreVoteResetsTimer) {
            self.draw_election_timeout(now);
        }
        self.save_hard_state();
        let own = if planted.is(Mutant::PreVoteHidesTerm) { term } else { self.term };
        // Gated, though it promises nothing: while its disk hangs this node cannot vote, so it must not encourage a
        // candidate.
        self.out.send(
            from,
            Message::PreVoted { term: own, asked: term, last, granted, by: self.identity() },
        );
        if open && !granted && !self.is_leader() {
            self.send_missing_entries(from, last, agrees);
        }
    }

    /// Sends `to`, which has a log up to `last`, the entries that it lacks.
    fn send_missing_entries(&mut self, to: NodeId, last: Position, agrees: Position) {
        // A witness has nothing to lend.
        if self.config.planted.is(Mutant::LendsNothing) || self.is_witness() {
            return;
        }
        let prev = if self.log.term_at(agrees.index) == Some(agrees.term) {
            agrees
        } else {
            self.log.agree_at_most(agrees.index.min(self.log.last_index()), agrees.term)
        };
        // These entries are compacted here. The candidate needs a snapshot, which only a leader sends.
        if prev.index < self.log.base().index {
            return;
        }
        // As much as in an append, and at least so much that the asker's log gains by it.
        let rest = self.log.slice(prev.index.next(), usize::MAX);
        let needed = rest.take_while(|entry| entry.position() <= last).count().saturating_add(1);
        let first = prev.index.next();
        let most = self.log.share(first, self.config.entries_max);
        let (fits, ..) = fitting::<S>(&most, self.config.append_bytes_max);
        let entries = self.log.share(first, needed.max(fits));
        // An entry that no disk takes as one record is not sent.
        if !fitting::<S>(&entries, RECORD_BYTES).2 {
            return;
        }
        self.out.send(to, Message::Lent { term: self.term, prev, entries });
    }

    /// The answer of the member at `place` to a PreVote in `asked` for a log that ended at `last`: what
    /// was said of a shorter one is no longer true.
    pub(crate) fn on_pre_voted(
        &mut self,
        now: Now,
        place: usize,
        (asked, last, granted): (Term, Position, bool),
    ) {
        if asked != self.term || last != self.log.last() {
            return;
        }
        let RoleState::PreCandidate(pre_vote) = &mut self.role else { return };
        pre_vote.votes[place].get_or_insert(granted);
        self.campaign_if_pre_elected(now);
    }

    fn campaign_if_pre_elected(&mut self, now: Now) {
        let RoleState::PreCandidate(pre_vote) = &self.role else { return };
        match self.log.effective().tally(&self.identities.peers, &pre_vote.votes) {
            Tally::Won => self.campaign(now, false),
            // A loan, a leader or its own next timeout goes on from here.
            Tally::Lost | Tally::Pending => {}
        }
    }

    /// A loan. If the log gains by it, everyone is asked again at once.
    pub(crate) fn on_missing_entries(
        &mut self,
        now: Now,
        prev: Position,
        entries: Entries<S::Command>,
    ) {
        let RoleState::PreCandidate(pre_vote) = &self.role else { return };
        let known = pre_vote.agrees;
        if !entries.follow(prev, self.term) || entries.lacks_payload() {
            self.counts.dropped += 1;
            return;
        }
        if self.log.term_at(prev.index) != Some(prev.term) {
            // Further back, by whole terms; not behind what is compacted, which is committed, so that any node that may
            // send entries has it too.
            let back = self.log.agree_at_most(prev.index.prev(), prev.term);
            let base = self.log.base();
            let agrees = if back.index < base.index { base } else { back };
            if agrees.index < known.index {
                self.pre_vote(now, agrees);
            }
            return;
        }
        let end = entries.last().map_or(prev, Entry::position);
        if end <= self.log.last() {
            return;
        }
        let held = self.log.held_of(&entries);
        let keep = prev.index.plus(held);
        if keep < self.log.last_index() {
            if keep < self.commit || self.term.next() >= Term::LIMIT {
                self.counts.dropped += 1;
                return;
            }
            self.term = self.term.next();
            self.vote = None;
            self.hard_state_unsaved = true;
            self.save_hard_state();
        }
        let borrowed = entries.len() - held;
        if self.truncate_and_append(entries, prev.index) {
            self.counts.borrowed += borrowed as u64;
            self.pre_vote(now, self.log.last());
        }
    }
}
