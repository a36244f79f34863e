//! Read-only accessors for a node's state.

use std::time::Duration;

use cluster::{Node, NodeId, Now, Role, Timestamp};

use crate::log::entries::Entries;
use crate::membership::configuration::Configuration;
use crate::node::{Raft, RoleState};
use crate::replication::progress::ProgressState;
use crate::{Entry, Follower, Kind, LogIndex, MemberStatus, Position, StateMachine, Status, Term};

// Accessors.
impl<S: StateMachine> Raft<S> {
    /// Returns this node's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the current term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// Returns the candidate that this node has voted for in the current term.
    pub fn vote(&self) -> Option<NodeId> {
        self.vote
    }

    /// Returns the leader of the current term, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    /// Returns `true` if this node is the leader of its current term. A later term may already have another leader.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, RoleState::Leader(_))
    }

    /// Returns this node's role. A pre-candidate is reported as a candidate.
    pub fn role(&self) -> Role {
        match self.role {
            RoleState::Follower => Role::Follower,
            RoleState::PreCandidate(_) | RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    /// Returns the time on this node's monotonic clock at which its election timer fires, or `None` on the leader.
    pub fn election_deadline(&self) -> Option<Timestamp> {
        (!self.is_leader()).then_some(self.election.due_at)
    }

    /// Returns the remaining duration of this node's read lease, or `None` if it holds no valid lease at `now`.
    pub fn lease_left(&self, now: Now) -> Option<Duration> {
        let RoleState::Leader(leadership) = &self.role else { return None };
        let until = leadership.reads.leased_from? + self.config.lease()?;
        self.holds_lease(now).then(|| until.since(now.monotonic))
    }

    /// Returns the index of the first entry of this leader's term, or `None` if this node is not the leader. Once that
    /// entry is committed, the leader's commit index covers everything that earlier leaders committed.
    pub fn leads_from(&self) -> Option<LogIndex> {
        match &self.role {
            RoleState::Leader(leadership) => Some(leadership.term_start),
            RoleState::Follower | RoleState::PreCandidate(_) | RoleState::Candidate(_) => None,
        }
    }

    /// Returns the latest configuration in the log, whether committed or not.
    pub fn configuration(&self) -> &Configuration {
        &self.log.effective().configuration
    }

    /// Returns the log index of the latest configuration, or zero for the initial configuration, which has no entry.
    pub fn configured_at(&self) -> LogIndex {
        self.log.effective().index
    }

    /// Returns the highest index known to be committed. After a restart, this is the last index of the snapshot.
    pub fn commit_index(&self) -> LogIndex {
        self.commit
    }

    /// Returns the index of the last entry applied to the state machine.
    pub fn applied_index(&self) -> LogIndex {
        self.replica.applied
    }

    /// Returns the index of the last entry, whether committed or not.
    pub fn last_index(&self) -> LogIndex {
        self.log.last_index()
    }

    /// Returns the position of the last entry.
    pub fn last(&self) -> Position {
        self.log.last()
    }

    /// Returns the position of the last compacted entry, or zero if nothing is compacted. The log begins after this
    /// position.
    pub fn base(&self) -> Position {
        self.log.base()
    }

    /// Returns the last index that the latest snapshot covers, or zero if there is no snapshot.
    pub fn snapshot_index(&self) -> LogIndex {
        self.snapshots.latest.as_ref().map_or(LogIndex::ZERO, |held| held.id.position.index)
    }

    /// Returns the number of open sessions as of the applied index.
    pub fn sessions(&self) -> usize {
        self.replica.sessions.count()
    }

    /// Returns the progress of each node that this leader replicates to. The list is empty if this node is not the
    /// leader.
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

    /// Returns this node's current status, including its counters.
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

    /// Returns the entry at `index`, whether committed or not.
    pub fn entry(&self, index: LogIndex) -> Option<&Entry<S::Command>> {
        self.log.get(index)
    }

    /// Returns at most `max` entries starting at `from`, whether committed or not. Starts at the first retained entry
    /// if `from` has been compacted.
    pub fn entries(
        &self,
        from: LogIndex,
        max: usize,
    ) -> impl Iterator<Item = &Entry<S::Command>> + Clone {
        self.log.slice(from, max)
    }

    /// Returns at most `max` committed entries starting at `from`. Starts at the first retained entry if `from` has
    /// been compacted.
    pub fn committed(&self, from: LogIndex, max: usize) -> Entries<S::Command> {
        let from = from.max(self.log.base().index.next());
        self.log.share(from, max.min(self.commit.next().since(from)))
    }

    /// Returns this node's state machine, which reflects the log up to [`applied_index`](Raft::applied_index).
    pub fn machine(&self) -> &S {
        &self.replica.machine
    }
}

// Metrics.
impl<S: StateMachine> Raft<S> {
    /// Returns the name and value of each of this node's gauges.
    pub(super) fn metrics(&self) -> Vec<(&'static str, u64)> {
        let arrived = self.snapshots.incoming.as_ref().map_or(0, |it| it.pieces.bytes());
        vec![
            ("term", self.term.get()),
            (cluster::LAST_INDEX, self.last_index().get()),
            (cluster::LAST_TERM, if self.is_witness() { 0 } else { self.last().term.get() }),
            ("entries held", self.log.len() as u64),
            (cluster::COMMITTED, self.commit.get()),
            ("applied", self.replica.applied.get()),
            ("campaigns", self.counts.campaigns),
            ("leaderships", self.counts.leaderships),
            ("canvasses", self.counts.pre_votes),
            ("abdications", self.counts.abdications),
            ("candidates ignored", self.counts.ignored_candidates),
            ("entries borrowed", self.counts.borrowed),
            ("appends refused", self.counts.refusals),
            ("snapshots taken", self.counts.snapshots),
            ("snapshots begun to install", self.counts.transfers),
            ("transfers resumed", self.counts.resumed),
            ("snapshots beside a transfer", self.counts.beside),
            ("snapshots installed", self.counts.installs),
            ("snapshots unreadable", self.counts.unreadable),
            ("snapshot bytes arrived", arrived),
            ("sessions", self.replica.sessions.count() as u64),
            ("session outputs", self.replica.sessions.outputs() as u64),
            ("commands repeated", self.counts.repeats),
            ("messages dropped", self.counts.dropped),
            (cluster::DISK_REPLACED, u64::from(self.recognition() == MemberStatus::Replaced)),
            (cluster::NON_VOTER, u64::from(self.recognition() == MemberStatus::Guest)),
            (cluster::CATCHING_UP, u64::from(self.is_catching_up())),
            ("votes withheld", self.counts.withheld),
            ("impostors ignored", self.counts.impostors),
            ("taken for the other kind", self.counts.misfits),
            (cluster::VOTERS, self.configuration().voters().len() as u64),
            ("learners", self.configuration().learners().len() as u64),
            ("witnesses", self.configuration().witnesses().len() as u64),
            (cluster::UNLISTED_NODES, self.unlisted_members().count() as u64),
        ]
    }
}
