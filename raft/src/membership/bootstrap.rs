//! How a cluster begins, and who of its founders has lost its disk.
//!
//! The first configuration comes from the [`Config`](crate::Config), which knows nodes and not disks: it
//! cannot tell a founder from the same node with its disk wiped. So before a founder stands or votes
//! with an empty log, it meets every other founder once:
//!
//! ```text
//!  n1 (d7, empty)                       n2 (d9)
//!     │ Hello: I am d7, who are you? ──▶ │ writes down "n1 is d7", if it knows no disk of n1 yet
//!     │ ◀─ Hello: I am d9, you are d7 ── │ once that is durable
//!     ▼
//!  all others say d7: it is *founded*, and writes that down    one says another: it was wiped
//!  it knows all disks: they make the first configuration      it abstains until it is renewed
//! ```
//! What a founder writes down of another is the first disk that it hears of, and never changes. The first entry of the
//! first leader is the configuration with its disks; from then on logs decide, and no founder is asked: a node that
//! holds any entry votes as the thesis has it (§4.1: whatever its own configuration says of it), and is counted by
//! nodes with a configuration that names its disk.
//!
//! # Why that is enough
//! Say that a founder `B` has voted with an empty log on disk `d`. It was founded, so every other founder has said, and
//! written down before, that `B` is `d`. Let `B` come back with `d'`. Each founder that has kept its disk says `d`; so
//! `B` is not founded on `d'` as long as *one* other has. Hence of the votes that are given with empty logs, those of
//! one node are all on one disk. Two elections by empty logs in one term share a node, as majorities do, and so a
//! voter; and two first leaders' configurations differ at most in the disks of nodes that had promised nothing by then.
//! A node that holds an entry refuses a candidate with an empty log, so a committed entry stops all further elections
//! of that kind: a majority of the pairs of the leader that committed it hold it, and those of them that a candidate
//! with an empty log counts on the same disk refuse it, while on another disk they would have to be founded against the
//! word of all that elected that leader.
//!
//! # Why all others, and no majority of them
//! Of seven, let four of the six others suffice: two fours may share two nodes and no more. Lose those two disks and
//! `B`'s, a minority of the seven, and `B` is founded twice. When all others are asked, one that keeps its disk is
//! enough; and a founded node knows every disk of the first configuration. The price is that all founders must meet
//! before the first election: one that never comes up keeps the cluster from its first service. (A founder that loses
//! its disk before all have met still tells the others who they are; only it cannot be founded itself, if one of them
//! had heard of its first disk.)
//!
//! # Nodes that come later
//! A new node in a longer list of nodes takes itself for a founder, and the new ones may be a majority of the list. So
//! a node that holds an entry knows only the voters of its log, and of those that it has not met the disk that its log
//! names. The new nodes are not founded then, and wait to be [added](crate::Change::AddVoter). No founder is kept out
//! by that: the first entry names them all.

use cluster::NodeId;

use crate::membership::configuration::Configuration;
use crate::membership::identity::Bootstrap;
use crate::message::Message;
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::replication::progress::Progress;
use crate::{DiskId, Identity, LogIndex, MemberStatus, StateMachine};

// At boot.
impl<S: StateMachine> Raft<S> {
    /// Reads what the disk held. If it names this node, that is its identity; otherwise it has none yet.
    pub(crate) fn load_metadata(&mut self) {
        if !self.config.trusts_disks {
            self.identities.metadata.renewed(&mut self.rng);
            self.identities.unsaved = true;
        }
        self.identities.peers[self.place] = self.identities.metadata.own;
        self.identities.bootstrap.greeted = !self.is_unfounded();
        self.identities.bootstrap.confirmed = vec![false; self.members.count()];
        self.found_if_confirmed();
        self.know_founders();
    }
}

// What it may do.
impl<S: StateMachine> Raft<S> {
    /// The identity that this node's promises carry.
    pub(crate) fn identity(&self) -> Identity {
        self.identities.metadata.own
    }

    /// Whether it is a founder that must not promise anything yet: it has no entry, and not met all
    /// others.
    pub(crate) fn is_unfounded(&self) -> bool {
        !self.config.trusts_disks
            && !self.identities.metadata.founded
            && self.log.last_index() == LogIndex::ZERO
            && self.config.first_configuration(&self.members).votes(self.id)
    }

    /// Whether it may vote; counts it if not.
    pub(crate) fn may_promise(&mut self) -> bool {
        let may = !self.is_unfounded();
        self.counts.withheld += u64::from(!may);
        may
    }

    /// How the cluster knows it.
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

    /// The first configuration, with its disks.
    fn founded_configuration(&self) -> Configuration {
        let own = self.identities.metadata.own.disk;
        let disk = |node: NodeId| match self.identities.metadata.founders.get(&node) {
            Some(&disk) => disk,
            None if node == self.id => own,
            None => DiskId::UNNAMED,
        };
        self.config.first_configuration(&self.members).named(disk)
    }
}

// Meeting the others.
impl<S: StateMachine> Raft<S> {
    /// Makes itself known to every founder, and asks whether it is known: those that have confirmed it may have got
    /// a log since in which it has no vote.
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
        let first = self.config.first_configuration(&self.members);
        let others = first.voters().iter().copied().filter(|&node| node != self.id);
        others.collect()
    }

    fn confirmed(&self, node: NodeId) -> bool {
        self.members.index_of(node).is_some_and(|place| self.identities.bootstrap.confirmed[place])
    }

    /// The latest configuration in its log, if there is an entry at all.
    fn begun(&self) -> Option<&Configuration> {
        (self.log.last_index() > LogIndex::ZERO).then(|| self.configuration())
    }

    /// Writes down that `founder` speaks from `disk`, unless it has a disk already.
    fn meet(&mut self, founder: NodeId, disk: DiskId) {
        let disk = self.begun().map_or(disk, |configuration| configuration.disk(founder));
        if disk != DiskId::UNNAMED && !self.identities.metadata.founders.contains_key(&founder) {
            self.identities.metadata.founders.insert(founder, disk);
            self.identities.unsaved = true;
        }
    }

    /// The disk by which it knows `founder`; none if that has no vote in the log that it holds.
    fn known_disk(&self, founder: NodeId) -> Option<DiskId> {
        let knows = self.begun().is_none_or(|configuration| configuration.votes(founder));
        self.identities.metadata.founders.get(&founder).copied().filter(|_| knows)
    }

    fn send_hello(&mut self, to: NodeId, asks: bool) {
        let known = self.known_disk(to);
        let hello = Message::Hello { disk: self.identities.metadata.own.disk, known, asks };
        self.config.planted.send(Mutant::KnowsFoundersUnsaved, &mut self.out, to, hello);
    }

    /// Hello, as its receiver.
    pub(crate) fn on_hello(
        &mut self,
        from: NodeId,
        (disk, known, asks): (DiskId, Option<DiskId>, bool),
    ) {
        let founders = self.other_founders();
        if self.config.trusts_disks || disk == DiskId::UNNAMED || !founders.contains(&from) {
            self.counts.dropped += 1;
            return;
        }
        self.meet(from, disk);
        // A node without a log knows the sender that it answers.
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

    /// "Confirmed by all others": from now on it is a voter of the first configuration.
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
            self.identities.metadata.founded = true;
            self.identities.unsaved = true;
        }
    }

    /// Puts the disks of the founders into the first configuration.
    fn know_founders(&mut self) {
        if self.identities.metadata.founded && !self.config.trusts_disks {
            let first = self.founded_configuration();
            self.log.found(first);
        }
    }
}

// The founders that are believed.
impl<S: StateMachine> Raft<S> {
    /// The member at `place` speaks as `by`. False if a later life of it was heard, or another of the
    /// same number: then this one is a copy, or back from the past.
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
        true
    }

    /// The disk at `place` is another one: what was promised there before does not stand on it.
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
