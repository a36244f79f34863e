//! What a node shows of itself.

use cluster::{Node, NodeId, Role};

use crate::log::entries::Entries;
use crate::membership::configuration::Configuration;
use crate::node::{Raft, RoleState};
use crate::replication::progress::ProgressState;
use crate::snapshot::transfer::Incoming;
use crate::{
    Completed, Entry, Follower, Kind, LogIndex, MemberStatus, Position, StateMachine, Status, Term,
};

// What a node is asked about itself.
impl<S: StateMachine> Raft<S> {
    /// Its name.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The term it is in.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The candidate that it has voted for in its term.
    pub fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    /// The leader of its term, as far as it knows.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Whether it leads in its term. A later term may have another leader already.
    pub fn is_leader(&self) -> bool {
        match self.role {
            RoleState::Leader(_) => true,
            RoleState::Follower | RoleState::PreCandidate(_) | RoleState::Candidate(_) => false,
        }
    }

    /// The part it plays.
    pub fn role(&self) -> Role {
        match self.role {
            RoleState::Follower => Role::Follower,
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    /// If it leads: the index of the first entry of its leadership, a no-op. Once that is
    /// committed, it knows everything that earlier leaders committed.
    pub fn leads_from(&self) -> Option<LogIndex> {
        match &self.role {
            RoleState::Leader(leadership) => Some(leadership.term_start),
            RoleState::Follower | RoleState::PreCandidate(_) | RoleState::Candidate(_) => None,
        }
    }

    /// The latest configuration in its log, committed or not.
    pub fn configuration(&self) -> &Configuration {
        &self.log.effective().configuration
    }

    /// Where that configuration stands in the log; zero for the first one, which is in no entry.
    pub fn configured_at(&self) -> LogIndex {
        self.log.effective().index
    }

    /// How far the log is committed, as far as it knows. After a restart, what its snapshot covers.
    pub fn commit_index(&self) -> LogIndex {
        self.commit
    }

    /// How far the log has been applied to the machine.
    pub fn applied_index(&self) -> LogIndex {
        self.replica.applied
    }

    /// The index of the last entry, committed or not.
    pub fn last_index(&self) -> LogIndex {
        self.log.last_index()
    }

    /// Where the log ends.
    pub fn last(&self) -> Position {
        self.log.last()
    }

    /// Where the last entry stood that this node no longer has, because a snapshot covers it; zero
    /// if it has all. The log begins after it.
    pub fn base(&self) -> Position {
        self.log.base()
    }

    /// The last entry that its latest snapshot covers; zero if it has none.
    pub fn snapshot_index(&self) -> LogIndex {
        self.snapshots.latest.as_ref().map_or(LogIndex::ZERO, |held| held.id.position.index)
    }

    /// How many sessions are open, as far as it has applied the log.
    pub fn sessions(&self) -> usize {
        self.replica.sessions.count()
    }

    /// If it leads, how far each node has come that gets the log.
    pub fn followers(&self) -> Vec<Follower> {
        let RoleState::Leader(leadership) = &self.role else { return Vec::new() };
        let others = leadership.targets.iter().filter(|&&place| place != self.place);
        let follower = |&place: &usize| Follower {
            node: self.members.as_slice()[place],
            matched: leadership.followers[place].matched,
            installs: matches!(leadership.followers[place].state, ProgressState::Snapshot(_)),
        };
        others.map(follower).collect()
    }

    /// All of this, and what it counts, at one moment.
    pub fn status(&self) -> Status {
        Status {
            node: self.id,
            disk: self.identity().disk,
            recognition: self.recognition(),
            kind: if self.is_witness() { Kind::Witness } else { Kind::Full },
            role: self.role(),
            term: self.term,
            leader: self.leader,
            commit: self.commit,
            applied: self.replica.applied,
            last: self.last_index(),
            snapshot: self.snapshot_index(),
            configuration: self.configuration().clone(),
            followers: self.followers(),
            gauges: self.gauges().into_iter().map(|(name, count)| (name.into(), count)).collect(),
        }
    }

    /// The entry at `index`, committed or not.
    pub fn entry(&self, index: LogIndex) -> Option<&Entry<S::Command>> {
        self.log.get(index)
    }

    /// At most `max` entries from `from` on, committed or not; from the first that is still there, if
    /// `from` is before that.
    pub fn entries(
        &self,
        from: LogIndex,
        max: usize,
    ) -> impl Iterator<Item = &Entry<S::Command>> + Clone {
        self.log.slice(from, max)
    }

    /// At most `max` entries from `from` on that this node knows to be committed; from the first that
    /// is still there, if `from` is before that.
    pub fn committed(&self, from: LogIndex, max: usize) -> Entries<S::Command> {
        let from = from.max(self.log.base().index.next());
        self.log.share(from, max.min(self.commit.next().since(from)))
    }

    /// This node's replica, with everything applied up to
    /// [`applied_index`](Raft::applied_index).
    pub fn machine(&self) -> &S {
        &self.replica.machine
    }
}

// What it counts.
impl<S: StateMachine> Raft<S> {
    /// All figures of this node, by name.
    pub(super) fn figures(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("term", self.term.get()),
            ("log entries", self.last_index().get()),
            ("entries held", self.log.len() as u64),
            ("committed", self.commit.get()),
            ("applied", self.replica.applied.get()),
            ("campaigns", self.counts.campaigns),
            ("leaderships", self.counts.leaderships),
            ("canvasses", self.counts.pre_votes),
            ("abdications", self.counts.abdications),
            ("candidates ignored", self.counts.loyal),
            ("entries borrowed", self.counts.borrowed),
            ("appends refused", self.counts.refusals),
            ("snapshots taken", self.counts.snapshots),
            ("snapshots begun to install", self.counts.transfers),
            ("transfers resumed", self.counts.resumed),
            ("snapshots beside a transfer", self.counts.beside),
            ("snapshots installed", self.counts.installs),
            ("snapshots unreadable", self.counts.unreadable),
            ("snapshot bytes arrived", self.snapshots.incoming.as_ref().map_or(0, Incoming::bytes)),
            ("sessions", self.replica.sessions.count() as u64),
            ("session outputs", self.replica.sessions.outputs() as u64),
            ("commands repeated", self.counts.repeats),
            ("messages dropped", self.counts.dropped),
            (cluster::DISK_REPLACED, u64::from(self.recognition() == MemberStatus::Replaced)),
            ("votes withheld", self.counts.withheld),
            ("impostors ignored", self.counts.impostors),
            ("taken for the other kind", self.counts.misfits),
            ("voters", self.configuration().voters().len() as u64),
            ("learners", self.configuration().learners().len() as u64),
            ("witnesses", self.configuration().witnesses().len() as u64),
        ]
    }
}

// Names of earlier releases.
impl<S: StateMachine> Raft<S> {
    /// The name of [`take_completed`](Raft::take_completed) in earlier releases.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `take_completed`")]
    pub fn take_settled(&mut self) -> Vec<Completed<S>> {
        self.take_completed()
    }

    /// The name of [`drain_completed`](Raft::drain_completed) in earlier releases.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `drain_completed`")]
    pub fn drain_settled(&mut self) -> impl Iterator<Item = Completed<S>> + '_ {
        self.drain_completed()
    }
}
