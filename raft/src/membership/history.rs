//! The configurations in a log.
//!
//! "Each server always uses the latest configuration in its log, regardless of whether the entry is committed" (§6;
//! §4.1 of the thesis). A configuration therefore takes effect when it is appended. If its entry is overwritten, the
//! previous configuration takes effect again.

use std::sync::Arc;

use cluster::{Members, NodeId};

use crate::membership::configuration::Configuration;
use crate::mutants::{Mutant, Planted};
use crate::quorum::{Tally, joint_tally, reached_by_joint};
use crate::{DiskId, Entry, Identity, Kind, LogIndex, Payload};

/// A voter in the incoming or outgoing set of a configuration.
#[derive(Clone, Copy, Debug)]
struct VoterSlot {
    /// The voter's member index, or `None` if the voter is not in the member list and so cannot be contacted.
    place: Option<usize>,
    disk: DiskId,
    kind: Kind,
    planted: Planted,
}

impl VoterSlot {
    /// Returns the voter's member index, provided that the member's last reported disk is this voter's disk.
    fn heard(&self, peers: &[Identity]) -> Option<usize> {
        let named = |&place: &usize| {
            peers[place].disk == self.disk || self.planted.is(Mutant::CountsAnyDisk)
        };
        self.place.filter(named)
    }
}

/// A configuration in a log, with its nodes resolved to member indexes.
#[derive(Clone, Debug)]
pub(crate) struct EffectiveConfiguration {
    /// The index of the configuration's entry, or zero for the initial configuration, which has no entry.
    pub(crate) index: LogIndex,
    pub(crate) configuration: Arc<Configuration>,
    incoming: Vec<VoterSlot>,
    outgoing: Vec<VoterSlot>,
    /// The member indexes of all voters and learners, in ascending order.
    pub(crate) everyone: Vec<usize>,
}

impl EffectiveConfiguration {
    pub(crate) fn new(
        index: LogIndex,
        configuration: Arc<Configuration>,
        members: &Members,
        planted: Planted,
    ) -> Self {
        let place = |&node: &NodeId| members.index_of(node);
        let slot = |node: &NodeId, disk| {
            let kind = configuration.kind(*node);
            VoterSlot { place: place(node), disk, kind, planted }
        };
        let incoming = |node: &NodeId| slot(node, configuration.disk(*node));
        let outgoing = |node: &NodeId| slot(node, configuration.outgoing_disk(*node));
        let mut incoming: Vec<_> = if planted.is(Mutant::CountsLearners) {
            configuration.voters().union(configuration.learners()).map(incoming).collect()
        } else {
            configuration.voters().iter().map(incoming).collect()
        };
        let mut outgoing: Vec<_> = configuration.outgoing().iter().map(outgoing).collect();
        if planted.is(Mutant::CountsOutgoingOnly) && configuration.is_joint() {
            incoming = std::mem::take(&mut outgoing);
        }
        let everyone = configuration.nodes().iter().filter_map(place).collect();
        Self { index, configuration, incoming, outgoing, everyone }
    }

    /// Returns the greatest value that a majority has reached, in both voter sets if the configuration is joint.
    ///
    /// `value` is called with the member index of each voter whose disk id in `peers` matches the configuration. Other
    /// voters count as `T::default()`, which is also the result if there are no voters. `scratch` is a reusable buffer.
    pub(crate) fn reached<T: Ord + Copy + Default>(
        &self,
        scratch: &mut Vec<T>,
        peers: &[Identity],
        value: impl Fn(usize) -> T,
    ) -> T {
        scratch.clear();
        let value = |slot: &VoterSlot| slot.heard(peers).map_or_else(T::default, &value);
        scratch.extend(self.incoming.iter().map(&value));
        scratch.extend(self.outgoing.iter().map(&value));
        let (incoming, outgoing) = scratch.split_at_mut(self.incoming.len());
        reached_by_joint(incoming, outgoing).unwrap_or_default()
    }

    /// Returns the state of an election, given the `votes` by member index. A vote counts only in the voter sets that
    /// contain the member with its current disk.
    pub(crate) fn tally(&self, peers: &[Identity], votes: &[Option<bool>]) -> Tally {
        if self.incoming.is_empty() {
            return Tally::Pending;
        }
        let vote = |slot: &VoterSlot| slot.heard(peers).and_then(|place| votes[place]);
        let mut incoming: Vec<_> = self.incoming.iter().map(vote).collect();
        if self.incoming[0].planted.is(Mutant::HalfIsMajority)
            && incoming.len().is_multiple_of(2)
            && let Some(other) = incoming.iter().position(|vote| *vote != Some(true))
        {
            incoming.remove(other);
        }
        let outgoing: Vec<_> = self.outgoing.iter().map(vote).collect();
        joint_tally(&incoming, &outgoing)
    }

    /// Returns the member indexes of the voting full replicas whose disk matches the configuration or is not known yet.
    /// An index may occur twice.
    pub(crate) fn full_voters(&self, peers: &[Identity]) -> impl Iterator<Item = usize> {
        let seats = self.incoming.iter().chain(&self.outgoing);
        let full = seats.filter(|slot| slot.kind == Kind::Full);
        full.filter_map(|slot| {
            let known = |&place: &usize| [slot.disk, DiskId::UNNAMED].contains(&peers[place].disk);
            slot.place.filter(known)
        })
    }

    /// Returns `true` if the member at index `place` is a voter.
    pub(crate) fn votes_at(&self, place: usize) -> bool {
        self.voters().any(|at| at == place)
    }

    /// Returns the member indexes of all voters, in any order. An index may occur twice.
    pub(crate) fn voters(&self) -> impl Iterator<Item = usize> + '_ {
        self.incoming.iter().chain(&self.outgoing).filter_map(|slot| slot.place)
    }
}

/// The configuration at the base of a log and all later configurations, in ascending index order.
#[derive(Clone, Debug)]
pub(crate) struct ConfigurationHistory {
    members: Members,
    planted: Planted,
    /// The configurations before the latest, oldest first.
    earlier: Vec<EffectiveConfiguration>,
    /// The current configuration, stored separately because it is read constantly.
    latest: EffectiveConfiguration,
}

impl ConfigurationHistory {
    pub(crate) fn new(members: Members, first: Configuration, planted: Planted) -> Self {
        let latest =
            EffectiveConfiguration::new(LogIndex::ZERO, Arc::new(first), &members, planted);
        Self { members, planted, earlier: Vec::new(), latest }
    }

    fn slot(&self, index: LogIndex, configuration: Arc<Configuration>) -> EffectiveConfiguration {
        EffectiveConfiguration::new(index, configuration, &self.members, self.planted)
    }

    /// Replaces the initial configuration with `first`, which includes the disk ids, unless a later configuration
    /// exists.
    pub(crate) fn found(&mut self, first: Configuration) {
        if self.latest.index == LogIndex::ZERO {
            self.latest = self.slot(LogIndex::ZERO, Arc::new(first));
        }
    }

    /// Resolves all configurations against a new member list.
    pub(crate) fn set_members(&mut self, members: &Members) {
        self.members = members.clone();
        for it in self.earlier.iter_mut().chain([&mut self.latest]) {
            let configuration = Arc::clone(&it.configuration);
            *it = EffectiveConfiguration::new(it.index, configuration, members, self.planted);
        }
    }

    pub(crate) fn latest(&self) -> &EffectiveConfiguration {
        &self.latest
    }

    /// Returns the configuration in effect at `index`, which must not be before the base.
    pub(crate) fn at(&self, index: LogIndex) -> &EffectiveConfiguration {
        self.open(index).next().unwrap_or(&self.latest)
    }

    /// Returns the configurations that are or may again be in effect, given the commit index `commit`. These are the
    /// last committed configuration and all later configurations.
    pub(crate) fn open(&self, commit: LogIndex) -> impl Iterator<Item = &EffectiveConfiguration> {
        self.earlier[self.closed(commit)..].iter().chain([&self.latest])
    }

    /// Returns the number of configurations that were superseded at or before `index`.
    fn closed(&self, index: LogIndex) -> usize {
        if self.latest.index <= index {
            return self.earlier.len();
        }
        self.earlier.partition_point(|effective| effective.index <= index).saturating_sub(1)
    }

    /// Returns all known configurations, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &EffectiveConfiguration> {
        self.earlier.iter().chain([&self.latest])
    }

    pub(crate) fn appended<C>(&mut self, entry: &Entry<C>) {
        if let Payload::Configuration(configuration) = &entry.payload {
            let latest = self.slot(entry.index, Arc::clone(configuration));
            self.earlier.push(std::mem::replace(&mut self.latest, latest));
        }
    }

    /// Updates the history after the log was truncated to end at `index`, which must not be before the base.
    pub(crate) fn truncated(&mut self, index: LogIndex) {
        if self.planted.is(Mutant::KeepsTruncatedConfiguration) {
            return;
        }
        while self.latest.index > index
            && let Some(before) = self.earlier.pop()
        {
            self.latest = before;
        }
    }

    /// Updates the history after the log was compacted up to `index`.
    pub(crate) fn compacted(&mut self, index: LogIndex) {
        self.earlier.drain(..self.closed(index));
    }

    /// Resets the history after a snapshot replaced the log. The snapshot's `configuration` took effect at `index`.
    pub(crate) fn restarted(&mut self, index: LogIndex, configuration: Arc<Configuration>) {
        if self.planted.is(Mutant::ForgetsConfiguration) {
            return;
        }
        self.earlier.clear();
        self.latest = self.slot(index, configuration);
    }
}
