//! Fast failover when the leader's process is known to have exited.
//!
//! When a process is killed, its operating system closes its connections and refuses new connections. A follower that
//! is notified of this ([`cluster::Input::Ended`]) need not wait for an election timeout. The follower stops supporting
//! the leader and starts an election in its turn.
//!
//! Voters take turns in the order of their ids, an eighth of the minimum election timeout apart. Candidates therefore
//! rarely collide, and the last voter to learn of the exit does not reject the first candidate for long. A pre-vote can
//! still fail, because a message was lost or other voters were not notified. The node then retries after every voter
//! has had a turn, until the maximum election timeout has passed or a leader contacts it.
//!
//! The notification is only a hint. A candidate still needs the votes of a majority, and with pre-vote nothing changes
//! until a majority has lost contact with the leader. A late or wrong hint costs at most one election. With leases,
//! hints are ignored, because a lease relies on the followers' leader stickiness (§6.4.1 of the thesis).

use std::time::Duration;

use cluster::{NodeId, Now};

use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::{Kind, StateMachine};

/// The number of turns per minimum election timeout.
const TURNS: u32 = 8;

impl<S: StateMachine> Raft<S> {
    /// Notifies this node that the process of `node` has exited. If `node` is the leader, an election starts early.
    pub fn ended(&mut self, now: Now, node: NodeId) {
        let leases =
            self.config.lease().is_some() && !self.config.planted.is(Mutant::HintsBreakLeases);
        if self.leader != Some(node) || leases {
            return;
        }
        let before = self.others_who_stand().filter(|&it| it != node && it < self.id).count();
        let at = now.monotonic + self.turns(before + 1) + self.config.rank_delay(self.id);
        self.election.due_at = self.election.due_at.min(at);
        self.election.supports_until = now.monotonic;
        self.election.hurries_until = now.monotonic + self.config.quorum_timeout();
    }

    /// Shortens the wait before the next pre-vote if the leader is known to have exited.
    pub(crate) fn hurry(&mut self, now: Now) {
        let asks = matches!(self.role, RoleState::PreCandidate(_));
        if asks && self.hurries(now) {
            // The other voters include the exited leader, so their count equals the number of possible candidates.
            let all = self.turns(self.others_who_stand().count().max(1));
            let at = now.monotonic + all + self.config.rank_delay(self.id);
            self.election.due_at = self.election.due_at.min(at);
        }
    }

    /// Returns `true` if the leader exited recently and no new leader has contacted this node.
    pub(crate) fn hurries(&self, now: Now) -> bool {
        now.monotonic < self.election.hurries_until
    }

    fn others_who_stand(&self) -> impl Iterator<Item = NodeId> {
        let stands = |it: &NodeId| self.configuration().kind(*it) == Kind::Full;
        self.other_voters().into_iter().filter(stands)
    }

    /// Returns the duration of `count` turns.
    fn turns(&self, count: usize) -> Duration {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        (self.config.election_timeout_min() / TURNS).saturating_mul(count)
    }
}
