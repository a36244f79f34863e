//! The follower's side of log replication (§5.3).

use cluster::{NodeId, Now};

use crate::log::entries::Entries;
use crate::log::size::fitting;
use crate::message::{Append, Appended, Message};
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::replication::proposals::Ack;
use crate::request::Event;
use crate::snapshot::transfer::Incoming;
use crate::{Entry, Kind, LogIndex, Position, Round, StateMachine};

impl<S: StateMachine> Raft<S> {
    /// Handles an AppendEntries message (figure 2).
    pub(crate) fn on_append(&mut self, now: Now, from: NodeId, mut append: Append<S::Command>) {
        self.save_hard_state();
        if append.term < self.term {
            return self.reject(from, append.round, Appended::Stale);
        }
        if append.term > self.term || !append.entries.follow(append.prev, append.term) {
            self.counts.dropped += 1;
            return;
        }
        if !self.accept_leader(now, from) || !self.holds_kind((from, append.round), append.kind) {
            return;
        }
        self.note_readiness_target(&append);
        self.leader_commit = append.commit;
        if append.kind == Kind::Full && append.entries.lacks_payload() {
            self.counts.dropped += 1;
            return;
        }
        if self.note_contradiction(&append) || !self.skip_covered(&mut append) {
            self.counts.dropped += 1;
            return;
        }
        if let Some(hint) = self.mismatch(append.prev) {
            self.refuse(from, &append, hint);
            return;
        }
        if let Some(taken) = &mut self.replica.backlog {
            let (count, bytes, _) = fitting::<S>(&append.entries, usize::MAX);
            *taken = taken.saturating_add(bytes + count * size_of::<Entry<S::Command>>());
        }
        let verified = append.prev.index.plus(append.entries.len());
        let entries = match append.kind {
            Kind::Witness if !append.entries.is_empty() => {
                self.become_witness();
                append.entries.withheld()
            }
            Kind::Witness | Kind::Full => append.entries,
        };
        if !self.truncate_and_append(entries, append.prev.index) {
            self.counts.dropped += 1;
            return;
        }
        self.commit_upto(append.commit, verified);
        let acknowledged = if self.config.planted.is(Mutant::AcknowledgesOwnLast) {
            self.log.last_index()
        } else {
            verified
        };
        self.acknowledge_later(from, acknowledged, append.round);
    }

    /// Schedules an acknowledgement for the next flush.
    pub(crate) fn acknowledge_later(&mut self, to: NodeId, matched: LogIndex, round: Round) {
        let ack = self.ack.get_or_insert(Ack { to, matched: LogIndex::ZERO, round: Round::ZERO });
        ack.matched = ack.matched.max(matched);
        ack.round = ack.round.max(round);
    }

    /// Accepts `from` as the leader of the current term. Returns `false` if this node rejects the claim.
    pub(crate) fn accept_leader(&mut self, now: Now, from: NodeId) -> bool {
        match self.role {
            RoleState::Follower => {}
            RoleState::PreCandidate(_) => self.step_down(now),
            RoleState::Candidate(_) => {
                if self.config.planted.is(Mutant::CandidateIgnoresLeader) {
                    return false;
                }
                // "If the leader's term is at least as large as the candidate's current term, then
                // the candidate recognizes the leader as legitimate" (§5.2).
                self.step_down(now);
            }
            RoleState::Leader(_) => {
                // A term cannot have two leaders, so the sender is faulty.
                self.counts.dropped += 1;
                return false;
            }
        }
        match self.leader {
            Some(leader) if leader == from => {}
            Some(_) => {
                self.counts.dropped += 1;
                return false;
            }
            None => {
                self.leader = Some(from);
                self.end_handover(from);
                self.events.push(Event::Follows { leader: from, term: self.term });
            }
        }
        self.draw_election_timeout(now);
        self.heard_leader(now);
        true
    }

    /// Returns `None` if the log contains `prev`. Otherwise returns the last position at which the two logs may match.
    fn mismatch(&self, prev: Position) -> Option<Position> {
        match self.log.term_at(prev.index) {
            Some(term) if term == prev.term => None,
            Some(_) if self.config.planted.is(Mutant::NoPreviousCheck) => None,
            Some(_) if self.config.planted.is(Mutant::HintsByOne) => {
                let index = prev.index.prev();
                self.log.term_at(index).map(|term| Position { term, index })
            }
            Some(_) => Some(self.log.agree_at_most(prev.index, prev.term)),
            None => Some(self.log.agree_at_most(self.log.last_index(), prev.term)),
        }
    }

    fn refuse(&mut self, leader: NodeId, append: &Append<S::Command>, hint: Position) {
        self.counts.refusals += 1;
        if self.config.planted.is(Mutant::CommitsOnRefusal) {
            self.commit_upto(append.commit, self.log.last_index());
        }
        self.reject(leader, append.round, Appended::Refused { prev: append.prev.index, hint });
    }

    /// Replies to an append or a snapshot chunk that this node does not accept.
    pub(crate) fn reject(&mut self, to: NodeId, round: Round, outcome: Appended) {
        let (term, by) = (self.term, self.identity());
        self.out.send(to, Message::Appended { term, round, outcome, by });
    }

    /// Adds `entries` after `prev`, which the log must contain. "If an existing entry conflicts with a new one (same
    /// index but different terms), delete the existing entry and all that follow it; append any new entries not already
    /// in the log" (figure 2).
    ///
    /// Returns `false` and changes nothing if the conflicting entry is committed.
    pub(crate) fn truncate_and_append(
        &mut self,
        entries: Entries<S::Command>,
        prev: LogIndex,
    ) -> bool {
        let always = self.config.planted.is(Mutant::TruncatesAlways);
        let held = if always || prev == self.log.last_index() {
            0
        } else {
            // By log matching, the entries that are already present form a prefix.
            self.log.held_of(&entries)
        };
        if held == entries.len() && !always {
            return true;
        }
        let keep = prev.plus(held);
        if keep < self.log.last_index() {
            if keep < self.commit && !always {
                return false;
            }
            self.log.truncate_after(keep);
        }
        self.log.extend(entries.skip(held));
        self.save_entries();
        true
    }

    /// "If leaderCommit > commitIndex, set commitIndex = min(leaderCommit, index of last new entry)" (figure 2).
    /// `verified` is the index of the last entry known to match the leader's log.
    fn commit_upto(&mut self, leader_commit: LogIndex, verified: LogIndex) {
        let limit = if self.config.planted.is(Mutant::CommitsBeyondVerified) {
            self.log.last_index()
        } else {
            verified
        };
        self.commit = self.commit.max(leader_commit.min(limit));
        // Discard a partially received snapshot once the committed log covers it.
        let needed = |incoming: &Incoming| incoming.id.position.index > self.commit;
        if !self.snapshots.incoming.as_ref().is_none_or(needed) {
            self.snapshots.incoming = None;
        }
    }

    /// Sends a single acknowledgement for all appends of this batch, once their entries are durable.
    pub(crate) fn acknowledge(&mut self) {
        let Some(Ack { to, mut matched, round }) = self.ack.take() else { return };
        // Backpressure: while its state machine lags, the follower acknowledges only the applied entries.
        let has_enough = |taken| taken > self.config.pending_bytes_max;
        if matched > self.replica.applied && self.replica.backlog.is_some_and(has_enough) {
            self.ack = Some(Ack { to, matched, round });
            matched = self.replica.applied;
        }
        let outcome = Appended::Matched(matched);
        let message = Message::Appended { term: self.term, round, outcome, by: self.identity() };
        let planted = self.config.planted;
        let snapshot_too_soon = planted.is(Mutant::AcknowledgesSnapshotBeforeDurable)
            && self
                .snapshots
                .writing
                .as_ref()
                .is_some_and(|writing| writing.position.index == matched);
        if planted.is(Mutant::AcknowledgesBeforeDurable) || snapshot_too_soon {
            self.out.send_now(to, message);
        } else {
            self.out.send(to, message);
        }
    }
}
