//! The rules on which the safety properties rest.
//!
//! A miscounted majority breaks a property of figure 3 only if the right nodes then fail. These rules fail at the step
//! that miscounts. They compare what a node believes about its peers with the state of those peers, and count each
//! majority again.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher;
use std::sync::Arc;

use cluster::{Digest, NodeId, Now, Role, Timestamp};

use super::{Violation, violated};
use crate::election::state::Transfer;
use crate::node::RoleState;
use crate::replication::leadership::Leadership;
use crate::{Configuration, DiskId, Kind, LogIndex, Raft, StateMachine, Term};

/// A follower has stored the entries that the leader of its term counts for it.
const ACKNOWLEDGEMENTS: &str = "acknowledged entries are stored";
/// A leader commits only entries that a majority of the voters has stored.
const COMMITS: &str = "commits need a majority";
/// Only voters are candidates. They win with a majority of the votes, and no voter's log is ahead of theirs.
const ELECTIONS: &str = "elections need a majority";
/// An initial voter votes only after all others have stored its disk id.
const FOUNDERS: &str = "founders know each other";
/// While a leader has a lease, a majority of the voters refuses other candidates.
const LEASES: &str = "lease exclusion";
/// Nodes that have applied the same entries have the same sessions.
const SESSIONS: &str = "equal sessions";
/// A leader that has lost its vote transfers the leadership. During a transfer, it accepts no command, and tells its
/// successor to start an election only once that node has the whole log.
const TRANSFERS: &str = "orderly transfers";
/// A witness receives only entries that a full replica has stored.
const WITNESSES: &str = "witnesses follow full replicas";

/// The distance between the log indexes at which all sessions are compared. Their number is compared at every index.
const SESSIONS_INTERVAL: u64 = 8;

/// Checks each step of a node against the state of the other nodes.
///
/// Unlike [`Monitor`](super::Monitor), this type must observe every step, and all nodes must have the same settings.
#[derive(Default)]
pub struct StepMonitor {
    before: BTreeMap<NodeId, Before>,
    /// The first disk of each node.
    disks: BTreeMap<NodeId, DiskId>,
    /// The first node that was observed at each applied index, with a digest of its sessions.
    sessions: BTreeMap<LogIndex, (NodeId, u64)>,
}

/// The state of a node after its previous step.
struct Before {
    life: u64,
    term: Term,
    vote: Option<NodeId>,
    role: Role,
    commit: LogIndex,
    applied: LogIndex,
    last: LogIndex,
    configuration: Arc<Configuration>,
    supports_until: Timestamp,
    transfer: Option<Transfer>,
    /// The last index that survives a crash.
    stored: LogIndex,
}

/// The nodes that are running or paused, each with the reading of its clocks.
struct Running<'a, S: StateMachine>(&'a [(&'a Raft<S>, Now)]);

impl StepMonitor {
    /// Checks the step that `node` has taken. `running` includes that node, and has the clocks at the same instant.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn observe<S: StateMachine>(
        &mut self,
        node: &Raft<S>,
        running: &[(&Raft<S>, Now)],
    ) -> Result<(), Violation> {
        let before = self.before.remove(&node.id).filter(|it| it.life == node.reads.life);
        self.before.insert(node.id, Before::of(node, before.as_ref()));
        let all = Running(running);
        self.disks.entry(node.id).or_insert(node.identity().disk);
        for &(peer, _) in running.iter().filter(|it| it.0.id != node.id) {
            self.check_founded(node, peer).and(self.check_founded(peer, node))?;
        }
        for &(leader, now) in running {
            let RoleState::Leader(leadership) = &leader.role else { continue };
            all.check_lease(leader, now)?;
            let followers = running.iter().map(|it| it.0).filter(|it| it.id != leader.id);
            for follower in followers.filter(|it| [leader.id, it.id].contains(&node.id)) {
                self.check_acknowledged(leader, leadership, follower)?;
            }
        }
        if before.as_ref().is_none_or(|it| it.applied != node.replica.applied) {
            self.check_sessions(node)?;
        }
        let Some(before) = before else { return Ok(()) };
        if node.config.lease().is_some() && node.election.supports_until < before.supports_until {
            return violated(LEASES, format!("{} shortens the lease that it granted", node.id));
        }
        all.check_vote(node, &before)?;
        all.check_witness(node, &before)?;
        match &node.role {
            RoleState::Leader(_) if (before.role, before.term) != (Role::Leader, node.term) => {
                all.check_election(node)
            }
            RoleState::Leader(leadership) => {
                check_transfer(node, leadership, &before)?;
                all.check_commit(node, leadership, &before)
            }
            RoleState::Candidate(_) if before.term < node.term => check_candidate(node),
            RoleState::Candidate(_) | RoleState::PreCandidate(_) | RoleState::Follower => Ok(()),
        }
    }

    fn check_acknowledged<S: StateMachine>(
        &self,
        leader: &Raft<S>,
        leadership: &Leadership,
        follower: &Raft<S>,
    ) -> Result<(), Violation> {
        let Some(place) = leader.members.index_of(follower.id) else { return Ok(()) };
        let index = leadership.followers[place].matched;
        // A later leader may overwrite the entries.
        if index == LogIndex::ZERO
            || follower.term > leader.term
            || follower.identity().disk != leader.identities.peers[place].disk
        {
            return Ok(());
        }
        // The follower may have booted since its last observation.
        let seen = self.before.get(&follower.id).filter(|it| it.life == follower.reads.life);
        let stored = seen.map_or(follower.log.durable(), |it| it.stored);
        // A compacted entry has no term.
        let terms = follower.log.term_at(index).zip(leader.log.term_at(index));
        if follower.term == leader.term
            && stored >= index
            && terms.is_none_or(|(theirs, own)| theirs == own)
        {
            return Ok(());
        }
        let what =
            format!("{} counts {index} for {}, which has not stored it", leader.id, follower.id);
        violated(ACKNOWLEDGEMENTS, what)
    }

    /// Checks that `peer` would notice if the founded `node` lost its disk.
    fn check_founded<S: StateMachine>(
        &self,
        node: &Raft<S>,
        peer: &Raft<S>,
    ) -> Result<(), Violation> {
        let (own, theirs) = (&node.identities.metadata, &peer.identities.metadata);
        if own.founded
            && own.founders.contains_key(&peer.id)
            && self.disks.get(&peer.id) == Some(&theirs.own.disk)
            && theirs.founders.get(&node.id) != Some(&own.own.disk)
        {
            let what = format!("{} may vote, but {} has not stored its disk id", node.id, peer.id);
            return violated(FOUNDERS, what);
        }
        Ok(())
    }

    fn check_sessions<S: StateMachine>(&mut self, node: &Raft<S>) -> Result<(), Violation> {
        if node.replica.is_external || node.is_witness() {
            return Ok(());
        }
        let (index, mut digest) = (node.replica.applied, Digest::new());
        digest.write_usize(node.replica.sessions.count());
        if index.get().is_multiple_of(SESSIONS_INTERVAL) {
            node.replica.sessions.fingerprint(&mut digest);
        }
        let (first, expected) = *self.sessions.entry(index).or_insert((node.id, digest.finish()));
        if digest.finish() == expected {
            return Ok(());
        }
        violated(SESSIONS, format!("{first} and {} have different sessions at {index}", node.id))
    }
}

impl Before {
    fn of<S: StateMachine>(node: &Raft<S>, earlier: Option<&Self>) -> Self {
        let transfer = match &node.role {
            RoleState::Leader(leadership) => leadership.transfer,
            RoleState::Candidate(_) | RoleState::PreCandidate(_) | RoleState::Follower => None,
        };
        // The log counts a received snapshot as durable at once.
        let is_installing = node.snapshots.writing.as_ref().is_some_and(|it| it.whole.is_some());
        let stored = match earlier {
            Some(earlier) if is_installing && node.log.base() == node.last() => earlier.stored,
            _ => node.log.durable(),
        };
        Self {
            life: node.reads.life,
            term: node.term,
            vote: node.vote,
            role: node.role(),
            commit: node.commit,
            applied: node.replica.applied,
            last: node.last_index(),
            configuration: Arc::clone(&node.log.effective().configuration),
            supports_until: node.election.supports_until,
            transfer,
            stored,
        }
    }
}

impl<'a, S: StateMachine> Running<'a, S> {
    fn get(&self, id: NodeId) -> Option<(&'a Raft<S>, Now)> {
        self.0.iter().copied().find(|it| it.0.id == id)
    }

    /// Returns `true` if `supports` holds for a majority of each set of voters in `configuration`.
    ///
    /// `supports` receives the voter's member index if `leader` has heard from the voter's disk, and the voter itself if
    /// it runs on that disk.
    fn has_majority(
        &self,
        leader: &Raft<S>,
        configuration: &Configuration,
        supports: impl Fn(Option<usize>, Option<(&Raft<S>, Now)>) -> bool,
    ) -> bool {
        let counts = |id: NodeId, disk: DiskId| {
            let place = leader.members.index_of(id);
            let place = place.filter(|&place| leader.identities.peers[place].disk == disk);
            supports(place, self.get(id).filter(|it| it.0.identity().disk == disk))
        };
        let is_met = |voters: &BTreeSet<NodeId>, disk: fn(&Configuration, NodeId) -> DiskId| {
            let count = voters.iter().filter(|&&id| counts(id, disk(configuration, id))).count();
            2 * count > voters.len()
        };
        is_met(configuration.voters(), Configuration::disk)
            && (!configuration.is_joint()
                || is_met(configuration.outgoing(), Configuration::outgoing_disk))
    }

    fn check_lease(&self, leader: &Raft<S>, now: Now) -> Result<(), Violation> {
        // A voter that is down refuses all candidates for a while after its boot, and a lost disk never votes.
        let is_bound = |place: Option<usize>, voter: Option<(&Raft<S>, Now)>| {
            place == Some(leader.place)
                || voter.is_none_or(|(it, now)| now.monotonic < it.election.supports_until)
        };
        let mut open = leader.log.history().open(leader.commit);
        if !leader.holds_lease(now)
            || open.any(|it| self.has_majority(leader, &it.configuration, is_bound))
        {
            return Ok(());
        }
        violated(LEASES, format!("{} has a lease, but a majority may vote for others", leader.id))
    }

    fn check_vote(&self, voter: &Raft<S>, before: &Before) -> Result<(), Violation> {
        let is_new = (voter.term, voter.vote) != (before.term, before.vote);
        if let Some((candidate, _)) = voter.vote.filter(|_| is_new).and_then(|it| self.get(it))
            && matches!(candidate.role, RoleState::Candidate(_))
            && candidate.term == voter.term
            && candidate.last() < voter.last()
        {
            let what = format!("{} votes for {}, whose log is behind", voter.id, candidate.id);
            return violated(ELECTIONS, what);
        }
        Ok(())
    }

    fn check_election(&self, leader: &Raft<S>) -> Result<(), Violation> {
        let has_voted = |place: Option<usize>, voter: Option<(&Raft<S>, Now)>| {
            place.is_some()
                && voter.is_none_or(|(it, _)| {
                    it.term > leader.term || (it.term, it.vote) == (leader.term, Some(leader.id))
                })
        };
        if self.has_majority(leader, leader.configuration(), has_voted) {
            return Ok(());
        }
        violated(ELECTIONS, format!("{} leads in {} without a majority", leader.id, leader.term))
    }

    fn check_commit(
        &self,
        leader: &Raft<S>,
        leadership: &Leadership,
        before: &Before,
    ) -> Result<(), Violation> {
        let (id, index) = (leader.id, leader.commit);
        let has_stored = |place: Option<usize>, _: Option<(&Raft<S>, Now)>| match place {
            Some(place) if place == leader.place => leader.log.durable() >= index,
            Some(place) => leadership.followers[place].matched >= index,
            None => false,
        };
        // The step may have appended a configuration before or after the commit.
        let mut configurations = [&*before.configuration, leader.configuration()].into_iter();
        if index == before.commit
            || index >= leadership.term_start
                && configurations.any(|it| self.has_majority(leader, it, has_stored))
        {
            return Ok(());
        }
        violated(COMMITS, format!("{id} commits {index} without a majority in {}", leader.term))
    }

    fn check_witness(&self, witness: &Raft<S>, before: &Before) -> Result<(), Violation> {
        let last = witness.last();
        if witness.is_witness()
            && last.index > before.last
            && let Some((leader, _)) = witness.leader.and_then(|it| self.get(it))
            && let RoleState::Leader(leadership) = &leader.role
            && leader.term == last.term
            && leader.log.durable() < last.index
            && !leadership
                .followers
                .iter()
                .any(|it| it.kind == Kind::Full && it.matched >= last.index)
        {
            let what = format!("{} holds {last:?}, which no full replica has stored", witness.id);
            return violated(WITNESSES, what);
        }
        Ok(())
    }
}

fn check_candidate<S: StateMachine>(node: &Raft<S>) -> Result<(), Violation> {
    let mut open = node.log.history().open(node.commit);
    if open.any(|it| it.configuration.votes_on(node.id, node.identity().disk)) {
        return Ok(());
    }
    violated(ELECTIONS, format!("{} is a candidate without a vote", node.id))
}

fn check_transfer<S: StateMachine>(
    leader: &Raft<S>,
    leadership: &Leadership,
    before: &Before,
) -> Result<(), Violation> {
    let (id, effective) = (leader.id, leader.log.effective());
    let Some(transfer) = leadership.transfer else {
        let is_removed = effective.index <= leader.commit && !effective.configuration.votes(id);
        if is_removed && leadership.beyond.is_none() {
            return violated(TRANSFERS, format!("{id} leads on without a vote"));
        }
        return Ok(());
    };
    let earlier = before.transfer.filter(|it| it.until == transfer.until);
    let mut appended = leader.entries(before.last.next(), usize::MAX);
    if earlier.is_some() && appended.any(|it| it.payload.command().is_some()) {
        return violated(TRANSFERS, format!("{id} accepts a command during a transfer"));
    }
    if transfer.told
        && !earlier.is_some_and(|it| it.told)
        && let Some(place) = leader.members.index_of(transfer.to)
        && leadership.followers[place].matched < leader.last_index()
    {
        return violated(TRANSFERS, format!("{id} hands over to {}, which lags", transfer.to));
    }
    Ok(())
}
