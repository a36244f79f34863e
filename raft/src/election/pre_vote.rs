//! Pre-vote (§9.6 of the thesis), and log catch-up for pre-candidates.
//!
//! A node that was partitioned, or has a poor link to the leader, would increment its term at every election and depose
//! a leader that serves all other nodes. With pre-vote, the node first checks in its current term whether it could win.
//! The check changes no state on any node.
//!
//! The thesis leaves one gap. If the only node that can reach a majority has an outdated log, neither that node nor any
//! other can be elected ("constrained election": H. Ng, S. Haridi, P. Carbone, *Omni-Paxos: Breaking the Barriers of
//! Partial Connectivity*, EuroSys 2023). A voter that rejects a pre-vote because its own log is ahead therefore sends
//! the pre-candidate the missing entries. This is safe for three reasons:
//!
//! - A log that ends in term `t` is a prefix of the log of the leader of `t`, so it contains every entry that could
//!   ever be committed in earlier terms (leader completeness). A node that replaces its log with a more up-to-date log
//!   therefore loses nothing that it may have acknowledged.
//! - The pre-candidate follows no leader, but a leader of its term may still rely on its entries. Before it truncates
//!   its log to catch up, the pre-candidate therefore moves to a new term, in which no leader knows it.
//! - Catching up is not an acknowledgement, and commits nothing.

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
    /// Handles an election timeout by starting a pre-vote or an election.
    pub(crate) fn seek_election(&mut self, now: Now) {
        self.draw_election_timeout(now);
        self.fail_handover();
        self.greet();
        if self.disk_hangs(now) || !self.may_stand() {
            // This node cannot persist its own vote or is not eligible, so it waits for another leader.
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

    /// Starts a pre-vote in the current term.
    ///
    /// The pre-vote is repeated immediately when a response brings catch-up entries or a higher term. Each repetition
    /// advances the log or the term, so the process terminates.
    pub(crate) fn pre_vote(&mut self, now: Now, agrees: Position) {
        self.lose_leader();
        self.counts.pre_votes += 1;
        let mut votes = vec![None; self.members.count()];
        votes[self.place] = Some(true);
        self.role = RoleState::PreCandidate(PreVote { votes, agrees });
        // No sync is needed first, because a pre-vote and its responses promise nothing.
        let (term, last) = (self.term, self.log.last());
        for to in self.other_voters() {
            self.out.send_now(to, Message::PreVote { term, last, agrees });
        }
        self.campaign_if_pre_elected(now);
    }

    /// Handles a PreVote message. Changes neither the term nor the election timer.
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
        // The response promises nothing, but still waits for the disk. A node with a stalled disk cannot vote, so it
        // must not encourage a candidate.
        self.out.send(
            from,
            Message::PreVoted { term: own, asked: term, last, granted, by: self.identity() },
        );
        if open && !granted && !self.is_leader() {
            self.send_missing_entries(from, last, agrees);
        }
    }

    /// Sends the missing entries to the pre-candidate `to`, whose log ends at `last`.
    fn send_missing_entries(&mut self, to: NodeId, last: Position, agrees: Position) {
        // A witness has no commands to send.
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
        // Send as many entries as an append holds, and at least enough to make the receiver's log more up to date.
        let rest = self.log.slice(prev.index.next(), usize::MAX);
        let needed = rest.take_while(|entry| entry.position() <= last).count().saturating_add(1);
        let first = prev.index.next();
        let most = self.log.share(first, self.config.entries_max);
        let (fits, ..) = fitting::<S>(&most, self.config.append_bytes_max);
        let entries = self.log.share(first, needed.max(fits));
        // Do not send entries that the receiver could not persist as a single record.
        if !fitting::<S>(&entries, RECORD_BYTES).2 {
            return;
        }
        self.out.send(to, Message::Lent { term: self.term, prev, entries });
    }

    /// Handles the pre-vote response from the member at index `place`. The response applies to the term `asked` and to
    /// a log that ended at `last`, and is ignored if either has changed.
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
            // The node waits for catch-up entries, a leader or its next timeout.
            Tally::Lost | Tally::Pending => {}
        }
    }

    /// Handles catch-up entries from a voter. If they make the log more up to date, restarts the pre-vote immediately.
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
            // Back up by whole terms, but not past the compacted prefix. That prefix is committed, so every node that
            // may send entries has it too.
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
            // The entries may have replaced the configuration that made this node a voter.
            match self.may_stand() {
                true => self.pre_vote(now, self.log.last()),
                false => self.step_down(now),
            }
        }
    }
}
