//! Leader stickiness and check-quorum, which depend on the time of the last contact with other nodes.

use cluster::{NodeId, Now, Timestamp};

use crate::message::{Appended, Message};
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::{LogIndex, Position, Round, StateMachine};

impl<S: StateMachine> Raft<S> {
    /// Returns `true` if this node keeps supporting its current leader against the candidate `from`: "if a server
    /// receives a RequestVote request within the minimum election timeout of hearing from a current leader, it does not
    /// update its term or grant its vote" (§4.2.3 of the thesis).
    ///
    /// A leader supports itself while it is in contact with a majority. A leader that starts an election has given up
    /// leadership, so its followers stop supporting it.
    pub(crate) fn supports_leader(&self, now: Now, from: NodeId) -> bool {
        if !self.config.stickiness {
            return false;
        }
        match &self.role {
            RoleState::Leader(leadership) => {
                let heard = leadership.quorum_heard(
                    self.log.effective(),
                    &self.identities.peers,
                    self.place,
                    now,
                );
                now.monotonic < heard + self.config.election_timeout_min()
            }
            RoleState::Follower | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                let own = self.leader == Some(from)
                    && !self.config.planted.is(Mutant::RefusesItsOwnLeader);
                now.monotonic < self.election.supports_until && !own
            }
        }
    }

    /// Returns `true` if `message` is a vote request that this node ignores because of leader stickiness.
    ///
    /// This includes requests for the node's own term. The node may have learned of that term after granting a lease
    /// that is still valid.
    pub(crate) fn ignores(&self, now: Now, from: NodeId, message: &Message<S::Command>) -> bool {
        let Message::RequestVote { term, transfer, .. } = message else { return false };
        // Stickiness does not apply to an election that the leader requested (§4.2.3 of the thesis).
        let told = *transfer && !self.config.planted.is(Mutant::TransferRespectsLoyalty);
        *term >= self.term && !told && self.supports_leader(now, from)
    }

    /// Records contact from the leader of the current term.
    pub(crate) fn heard_leader(&mut self, now: Now) {
        self.election.hurries_until = Timestamp::ZERO;
        self.election.outsiders.clear();
        if self.config.stickiness {
            self.election.supports_until = now.monotonic + self.config.election_timeout_min();
        }
    }

    /// Notifies this node that a long message from `node` is still arriving. If `node` is the leader, this counts as a
    /// heartbeat. A command that takes longer than the election timeout to transmit would otherwise depose every leader.
    pub fn receiving(&mut self, now: Now, node: NodeId) {
        if self.leader != Some(node) || !matches!(self.role, RoleState::Follower) {
            return;
        }
        self.draw_election_timeout(now);
        self.heard_leader(now);
        if now.monotonic >= self.election.reassures_at {
            self.election.reassures_at = now.monotonic + self.config.heartbeat;
            // A leader of any release counts this stale rejection as contact. It confirms no entry, read or lease.
            let outcome = Appended::Refused { prev: LogIndex::ZERO, hint: Position::default() };
            self.reject(node, Round::ZERO, outcome);
        }
    }

    /// Steps down if this node is the leader and has lost contact with a majority (§6.2 of the thesis), or if its disk
    /// has stalled. Returns `true` if the node stepped down.
    pub(crate) fn step_down_if_unfit(&mut self, now: Now) -> bool {
        let RoleState::Leader(leadership) = &self.role else { return false };
        let heard =
            leadership.quorum_heard(self.log.effective(), &self.identities.peers, self.place, now);
        let cut_off = self.config.check_quorum
            && !self.config.planted.is(Mutant::LeadsWithoutQuorum)
            && now.monotonic.since(heard) >= self.config.quorum_timeout();
        if !cut_off && !self.disk_hangs(now) {
            return false;
        }
        self.counts.abdications += 1;
        self.step_down(now);
        self.lose_leader();
        true
    }

    /// Returns `true` if this node's disk has stalled.
    pub(crate) fn disk_hangs(&self, now: Now) -> bool {
        self.disk.hangs(now, self.config.disk_patience())
            && !self.config.planted.is(Mutant::LeadsOnAHungDisk)
    }
}
