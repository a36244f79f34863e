//! Leader election (§5.2) and the election restriction (§5.4.1).

pub(crate) mod contact;
mod peer_exit;
pub(crate) mod pre_vote;
pub(crate) mod state;
mod term_catch_up;
pub(crate) mod transfer;

use std::collections::BTreeSet;

use cluster::{NodeId, Now, PersistCount};

use crate::election::state::Campaign;
use crate::message::Message;
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::quorum::Tally;
use crate::request::{Completed, Event};
use crate::{Error, LogIndex, Position, StateMachine, Term};

impl<S: StateMachine> Raft<S> {
    /// Restarts the election timer with a new random timeout.
    pub(crate) fn draw_election_timeout(&mut self, now: Now) {
        let range = self.config.election_timeout.clone();
        let timeout = if self.config.planted.is(Mutant::FixedTimeouts) {
            *range.start()
        } else {
            self.rng.span(range)
        };
        self.election.due_at = now.monotonic + timeout + self.config.rank_delay(self.id);
    }

    /// Returns `true` if this node may start an election.
    ///
    /// The node must be a voter, with its current disk, in the latest configuration of its log or in an earlier
    /// configuration that may still take effect again ("a server that is not part of its own latest configuration
    /// should still start new elections, as it might still be needed until the C_new entry is committed", §4.2.2 of the
    /// thesis).
    ///
    /// The node's log must also contain an entry of the current generation. Otherwise the cluster has been
    /// [recovered](crate::recovery), possibly without this node. A [witness](crate::membership::witness) never starts
    /// an election.
    pub(crate) fn may_stand(&self) -> bool {
        // A joining node is not an initial voter, whatever its member list implies.
        let open = self.log.history().open(self.commit);
        let mut open = open.filter(|it| !self.config.joins || it.index > LogIndex::ZERO);
        if self.log.last().term.generation() != self.term.generation() {
            return false;
        }
        if self.is_witness() && !self.config.planted.is(Mutant::WitnessStands) {
            return false;
        }
        let disk = self.identity().disk;
        open.any(|effective| effective.configuration.votes_on(self.id, disk))
            || self.config.planted.is(Mutant::LearnersStand)
    }

    pub(crate) fn other_voters(&self) -> BTreeSet<NodeId> {
        let places = self.log.effective().voters().filter(|&place| place != self.place);
        places.map(|place| self.members.as_slice()[place]).collect()
    }

    /// "To begin an election, a follower increments its current term and transitions to candidate state" (§5.2).
    ///
    /// `transfer` is set if the leader requested this election as part of a leadership transfer.
    pub(crate) fn campaign(&mut self, now: Now, transfer: bool) {
        self.draw_election_timeout(now);
        if self.term.next() >= Term::LIMIT {
            return;
        }
        self.term = self.term.next();
        self.vote = Some(self.id);
        self.lose_leader();
        self.ack = None;
        self.counts.campaigns += 1;
        self.hard_state_unsaved = true;
        self.save_hard_state();
        let votes = vec![None; self.members.count()];
        self.role = RoleState::Candidate(Campaign { votes, ballot: self.out.persisted() });
        // Send only after the log is durable. Votes are granted based on this log, so a crash must not shorten it.
        let (term, last) = (self.term, self.log.last());
        // An outsider's vote does not count, but the request tells it the term. Otherwise it could campaign forever
        // in terms in which this node has already voted, while no other node can win.
        self.election.outsiders.retain(|_, end| *end > last);
        let mut recipients = self.other_voters();
        recipients.extend(self.election.outsiders.keys());
        for to in recipients {
            self.out.send(to, Message::RequestVote { term, last, transfer });
        }
    }

    /// "If RPC request or response contains term T > currentTerm: set currentTerm = T, convert to
    /// follower" (figure 2, rules for all servers).
    pub(crate) fn adopt_term(&mut self, now: Now, term: Term) {
        if term <= self.term {
            return;
        }
        if self.is_leader() && self.config.planted.is(Mutant::IgnoresHigherTerm) {
            return;
        }
        self.step_down(now);
        self.term = term;
        self.vote = None;
        self.lose_leader();
        self.ack = None;
        self.hard_state_unsaved = true;
    }

    /// Becomes a follower. A leader also fails its pending requests.
    pub(crate) fn step_down(&mut self, now: Now) {
        let role = std::mem::replace(&mut self.role, RoleState::Follower);
        let RoleState::Leader(leadership) = role else { return };
        // Proposals that have not been flushed are already in the log, so they must be persisted.
        self.save_entries();
        self.draw_election_timeout(now);
        self.events.push(Event::SteppedDown { term: self.term });
        let deposed = |request| Completed::Failed { request, error: Error::Deposed };
        let proposals = self.proposals.requests.drain(..).map(|(_, request)| deposed(request));
        self.completed.extend(proposals);
        self.fail_change(leadership.change);
        self.fail_reads(leadership.reads);
        self.hand_over(leadership.transfer);
    }

    /// Handles a RequestVote message (figure 2).
    pub(crate) fn on_request_vote(&mut self, now: Now, from: NodeId, term: Term, last: Position) {
        let planted = self.config.planted;
        let free = self.vote.is_none_or(|vote| vote == from || planted.is(Mutant::VotesTwice));
        let granted = term == self.term && free && self.is_up_to_date(last) && self.may_promise();
        if granted {
            self.hard_state_unsaved |= self.vote != Some(from);
            self.vote = Some(from);
            self.draw_election_timeout(now);
            // A node that votes for another candidate abandons its own pre-vote.
            if matches!(self.role, RoleState::PreCandidate(_)) {
                self.role = RoleState::Follower;
            }
        }
        if !granted && last > self.log.last() && !self.other_voters().contains(&from) {
            self.election.outsiders.insert(from, last);
        }
        self.save_hard_state();
        let vote = Message::Vote { term: self.term, granted, by: self.identity() };
        if planted.is(Mutant::VotesBeforeDurable) {
            return self.out.send_now(from, vote);
        }
        // The vote is "updated on stable storage before responding to RPCs" (figure 2), so `send` waits for the disk.
        self.out.send(from, vote);
    }

    /// Whether a log that ends at `last` is at least as up to date as this node's (§5.4.1).
    pub(crate) fn is_up_to_date(&self, last: Position) -> bool {
        let (own, planted) = (self.log.last(), self.config.planted);
        if planted.is(Mutant::NoUpToDateCheck)
            || planted.is(Mutant::WitnessVotesForAll) && self.is_witness()
        {
            return true;
        }
        if planted.is(Mutant::LengthBeforeTerm) {
            return (last.index, last.term) >= (own.index, own.term);
        }
        // "If the logs have last entries with different terms, then the log with the later term is more up-to-date. If
        // the logs end with the same term, then whichever log is longer is more up-to-date."
        last >= own
    }

    /// Handles the response to a RequestVote from the member at index `place`.
    pub(crate) fn on_vote(&mut self, now: Now, place: usize, term: Term, granted: bool) {
        if term != self.term {
            return;
        }
        let RoleState::Candidate(campaign) = &mut self.role else { return };
        campaign.votes[place].get_or_insert(granted);
        self.lead_if_elected(now);
    }

    /// Counts this node's vote for itself if the vote is among the first `upto` records, which have become durable.
    pub(crate) fn own_vote_durable(&mut self, now: Now, upto: PersistCount) {
        let RoleState::Candidate(campaign) = &mut self.role else { return };
        if upto >= campaign.ballot {
            campaign.votes[self.place] = Some(true);
            self.lead_if_elected(now);
        }
    }

    fn lead_if_elected(&mut self, now: Now) {
        let RoleState::Candidate(campaign) = &self.role else { return };
        match self.log.effective().tally(&self.identities.peers, &campaign.votes) {
            Tally::Won => self.lead(now),
            // A lost election ends with a higher term from another node, or with the next timeout.
            Tally::Lost | Tally::Pending => {}
        }
    }
}
