//! Cluster bootstrap, and the detection of initial voters ("founders" in the code) that have lost their disks.
//!
//! The initial configuration comes from the [`Config`](crate::Config), which lists nodes but not disks. It cannot
//! distinguish an initial voter from the same node with a wiped disk. Before an initial voter with an empty log starts
//! an election or votes, it therefore exchanges disk ids with every other initial voter:
//!
//! ```text
//!  n1 (d7, empty)                       n2 (d9)
//!     │ Hello: I am d7, who are you? ──▶ │ persists "n1 is d7", unless it already knows a disk of n1
//!     │ ◀─ Hello: I am d9, you are d7 ── │ once that is durable
//!     ▼
//!  all others reply d7: n1 is *founded*, and persists that     any reply names another disk: n1 was wiped
//!  n1 knows all disk ids of the initial configuration          n1 abstains until it is renewed
//! ```
//! A node persists the first disk id that it receives from each initial voter, and never changes that record. The first
//! leader's first entry is the configuration with these disk ids. From then on, the log decides and the exchange is not
//! needed. A node with any log entry votes as in the thesis (§4.1: regardless of its role in its own configuration),
//! and its vote counts at nodes whose configuration names its disk.
//!
//! # Safety argument
//! Suppose that the initial voter `B` has voted with an empty log on disk `d`. `B` was founded, so every other initial
//! voter has persisted and confirmed that `B` is `d`. If `B` returns with disk `d'`, every initial voter that has kept
//! its disk still reports `d`. `B` therefore cannot be founded on `d'` as long as *one* other initial voter has kept
//! its disk. It follows that a node casts all of its empty-log votes from the same disk.
//!
//! The majorities of two empty-log elections in the same term share a node, and therefore share a voter. The
//! configurations of two first leaders can differ only in the disks of nodes that had made no promise yet.
//!
//! A node with a log entry rejects a candidate with an empty log, so a committed entry prevents all further empty-log
//! elections. A majority of the (node, disk) pairs in the committing leader's configuration holds the entry. If the
//! candidate counts such a node on the same disk, that node rejects the candidate. On any other disk, the node would
//! have to be founded against the records of all voters that elected that leader.
//!
//! # A majority of confirmations is not enough
//! Suppose that, among seven nodes, four of the six others were enough. Two such sets may share only two nodes. If
//! those two nodes and `B` lose their disks, which is a minority of the seven, `B` can be founded twice. When all other
//! nodes must confirm, a single surviving disk prevents this, and a founded node also knows every disk of the initial
//! configuration.
//!
//! The cost is that all initial voters must contact each other before the first election, so the cluster never becomes
//! available if one of them never starts. An initial voter that loses its disk during bootstrap still confirms the
//! other nodes. Only that voter cannot be founded, if another node has recorded its first disk.
//!
//! # Nodes that are added later
//! A new node that is started with a longer member list considers itself an initial voter, and the new nodes may form a
//! majority of that list. A node with a log entry therefore confirms only the voters in its log. For a voter that it
//! has not met, it uses the disk id from its log. The new nodes are then never founded, and wait to be
//! [added](crate::Change::AddVoter). This excludes no real initial voter, because the first entry names them all.
//!
//! A change of the member list does not change the initial voters of a running node. Otherwise a shorter list could
//! drop the only node whose confirmation is missing. A founded node keeps its initial voters across restarts too,
//! because its metadata names them.

use std::sync::Arc;

use cluster::{Members, NodeId};

use crate::membership::configuration::Configuration;
use crate::membership::identity::Bootstrap;
use crate::message::Message;
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::replication::progress::Progress;
use crate::{DiskId, Identity, LogIndex, MemberStatus, StateMachine};

// Startup.
impl<S: StateMachine> Raft<S> {
    /// Initializes this node's identity from the metadata on disk, and starts a new incarnation. A blank disk gets a
    /// new id.
    pub(crate) fn load_metadata(&mut self) {
        if !self.config.trusts_disks {
            self.identities.metadata.renewed(&mut self.rng);
            self.identities.unsaved = true;
        }
        let metadata = &self.identities.metadata;
        if metadata.founded
            && self.begun().is_none()
            && let Ok(founders) = Members::new(metadata.founders.keys().copied().chain([self.id]))
        {
            self.identities.first = Arc::new(self.config.first_configuration(&founders));
        }
        self.identities.peers[self.place] = self.identities.metadata.own;
        self.identities.bootstrap.late = self.config.joins;
        self.identities.bootstrap.greeted = self.config.joins || !self.is_unfounded();
        self.identities.bootstrap.confirmed = vec![false; self.members.count()];
        self.found_if_confirmed();
        self.know_founders();
    }
}

// Voting eligibility.
impl<S: StateMachine> Raft<S> {
    /// Returns the identity that this node attaches to its votes and acknowledgements.
    pub(crate) fn identity(&self) -> Identity {
        self.identities.metadata.own
    }

    /// Returns `true` if this node is an initial voter that must not vote yet, because its log is empty and the other
    /// initial voters have not all confirmed its disk.
    pub(crate) fn is_unfounded(&self) -> bool {
        !self.config.trusts_disks
            && !self.identities.metadata.founded
            && self.log.last_index() == LogIndex::ZERO
            && self.identities.first.votes(self.id)
    }

    /// Returns `true` if this node may vote. Otherwise counts a withheld vote.
    pub(crate) fn may_promise(&mut self) -> bool {
        let may = !self.is_unfounded();
        self.counts.withheld += u64::from(!may);
        may
    }

    /// Returns this node's member status in the cluster.
    pub fn recognition(&self) -> MemberStatus {
        let (id, disk) = (self.id, self.identities.metadata.own.disk);
        let configuration = self.configuration();
        if self.is_unfounded() {
            return match self.identities.bootstrap {
                Bootstrap { late: true, .. } => MemberStatus::Guest,
                Bootstrap { refuted: true, .. } => MemberStatus::Replaced,
                Bootstrap { .. } => MemberStatus::Awaited,
            };
        }
        if configuration.votes_on(id, disk) {
            MemberStatus::Voter
        } else if configuration.votes(id) {
            MemberStatus::Replaced
        } else {
            MemberStatus::Guest
        }
    }

    /// Describes the state of a node that was [restored without data](crate::backup::Restore::other), and has found no leader.
    pub(crate) fn awaited_restore(&self) -> Option<String> {
        let waits = self.identities.metadata.founded
            && self.leader.is_none()
            && self.log.last_index() == LogIndex::ZERO
            && self.log.last().term.generation() != self.term.generation();
        waits.then(|| {
            "waits for the restored data: start the node that was restored from the backup file; if it serves, \
             use `members add` for this node"
                .into()
        })
    }

    /// Returns the initial configuration with the voters' disk ids.
    fn founded_configuration(&self) -> Configuration {
        let own = self.identities.metadata.own.disk;
        let disk = |node: NodeId| match self.identities.metadata.founders.get(&node) {
            Some(&disk) => disk,
            None if node == self.id => own,
            None => DiskId::UNNAMED,
        };
        Configuration::clone(&self.identities.first).named(disk)
    }
}

// The exchange of disk ids.
impl<S: StateMachine> Raft<S> {
    /// Sends Hello to every other initial voter, requesting confirmation of this node's disk. This includes voters that
    /// have already confirmed, because they may since have received a log in which this node has no vote.
    pub(crate) fn greet(&mut self) {
        if !self.is_unfounded() || self.identities.bootstrap.late {
            return;
        }
        let has_greeted = std::mem::replace(&mut self.identities.bootstrap.greeted, true);
        if has_greeted && self.config.planted.is(Mutant::GreetsOnce) {
            return;
        }
        self.save_metadata();
        for node in self.other_founders() {
            self.send_hello(node, true);
        }
    }

    fn other_founders(&self) -> Vec<NodeId> {
        self.identities.first.voters().iter().copied().filter(|&node| node != self.id).collect()
    }

    fn confirmed(&self, node: NodeId) -> bool {
        self.members.index_of(node).is_some_and(|place| self.identities.bootstrap.confirmed[place])
    }

    /// Returns the latest configuration, or `None` if the log is empty.
    fn begun(&self) -> Option<&Configuration> {
        (self.log.last_index() > LogIndex::ZERO).then(|| self.configuration())
    }

    /// Records the disk id of `founder`, unless an id is already recorded. If the log is not empty, the id in the log's
    /// configuration is used instead of `disk`.
    fn meet(&mut self, founder: NodeId, disk: DiskId) {
        let disk = self.begun().map_or(disk, |configuration| configuration.disk(founder));
        if disk != DiskId::UNNAMED && !self.identities.metadata.founders.contains_key(&founder) {
            self.identities.metadata.founders.insert(founder, disk);
            self.identities.unsaved = true;
        }
    }

    /// Returns the recorded disk id of `founder`, or `None` if that node is not a voter in this node's non-empty log.
    fn known_disk(&self, founder: NodeId) -> Option<DiskId> {
        let knows = self.begun().is_none_or(|configuration| configuration.votes(founder));
        self.identities.metadata.founders.get(&founder).copied().filter(|_| knows)
    }

    fn send_hello(&mut self, to: NodeId, asks: bool) {
        let known = self.known_disk(to);
        let hello = Message::Hello { disk: self.identities.metadata.own.disk, known, asks };
        if self.config.planted.is(Mutant::KnowsFoundersUnsaved) {
            return self.out.send_now(to, hello);
        }
        // The message confirms the receiver's disk id, so `send` holds it until this node has stored that id durably.
        self.out.send(to, hello);
    }

    pub(crate) fn on_hello(
        &mut self,
        from: NodeId,
        (disk, known, asks): (DiskId, Option<DiskId>, bool),
    ) {
        // A node with a log also replies to nodes that were listed later, so that they stop bootstrapping.
        let is_expected = match self.begun() {
            Some(_) => self.config.first_configuration(&self.members).votes(from),
            None => self.identities.first.votes(from),
        };
        if self.config.trusts_disks || disk == DiskId::UNNAMED || !is_expected {
            self.counts.dropped += 1;
            return;
        }
        self.meet(from, disk);
        // A node with an empty log always replies with a disk id, so the sender has a log without this voter.
        self.identities.bootstrap.late |= self.is_unfounded() && known.is_none() && !asks;
        if self.is_unfounded()
            && let Some(known) = known
            && let Some(place) = self.members.index_of(from)
        {
            let same = known == self.identities.metadata.own.disk;
            self.identities.bootstrap.confirmed[place] |= same;
            self.identities.bootstrap.refuted |= !same;
            self.found_if_confirmed();
        }
        self.save_metadata();
        if asks {
            let asks =
                self.is_unfounded() && !self.identities.bootstrap.refuted && !self.confirmed(from);
            self.send_hello(from, asks);
        }
        self.know_founders();
    }

    /// Marks this node as founded once all other initial voters have confirmed its disk. The node may then vote.
    fn found_if_confirmed(&mut self) {
        let refuted =
            self.identities.bootstrap.refuted && !self.config.planted.is(Mutant::WipedFounderVotes);
        let met = |&node: &NodeId| {
            self.confirmed(node)
                || self.config.planted.is(Mutant::WipedFounderVotes)
                    && self.identities.metadata.founders.contains_key(&node)
        };
        let kept_out = refuted || self.identities.bootstrap.late;
        if self.is_unfounded() && !kept_out && self.other_founders().iter().all(met) {
            // The next boot derives the initial voters from these entries, and an earlier list may have been longer.
            let voters = self.other_founders();
            self.identities.metadata.founders.retain(|node, _| voters.contains(node));
            self.identities.metadata.founded = true;
            self.identities.unsaved = true;
        }
    }

    /// Adds the initial voters' disk ids to the initial configuration.
    fn know_founders(&mut self) {
        if self.identities.metadata.founded && !self.config.trusts_disks {
            let first = self.founded_configuration();
            self.log.found(first);
        }
    }
}

// Validation of peer identities.
impl<S: StateMachine> Raft<S> {
    /// Records that the member at index `place` has the identity `by`.
    ///
    /// Returns `false` if a later incarnation, or a different incarnation with the same boot count, was seen for this
    /// disk. The sender then runs on a copy or an old backup of the disk.
    pub(crate) fn accepts_identity(&mut self, place: usize, by: Identity) -> bool {
        let known = self.identities.peers[place];
        if known.disk == by.disk && !by.life.may_follow(known.life) {
            self.counts.impostors += 1;
            return self.config.planted.is(Mutant::HearsOlderLives);
        }
        self.identities.peers[place] = by;
        let changed = known.disk != by.disk && known.disk != DiskId::UNNAMED;
        if changed && !self.config.planted.is(Mutant::KeepsProgressOfAnotherDisk) {
            self.forget_promises(place);
        }
        if known.disk == by.disk
            && known.life != by.life
            && let RoleState::Leader(leadership) = &mut self.role
        {
            leadership.followers[place].has_restarted = true;
        }
        true
    }

    /// Discards the votes and acknowledgements of the member at index `place`, because its disk has changed.
    fn forget_promises(&mut self, place: usize) {
        let last = self.log.last_index();
        match &mut self.role {
            RoleState::Follower => {}
            RoleState::PreCandidate(pre_vote) => pre_vote.votes[place] = None,
            RoleState::Candidate(campaign) => campaign.votes[place] = None,
            RoleState::Leader(leadership) => {
                let follower = &mut leadership.followers[place];
                *follower = Progress::unknown(last, follower.kind);
            }
        }
    }
}
