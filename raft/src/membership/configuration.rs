//! Configurations: the voters and learners of a cluster (§6; chapter 4 of the thesis).
//!
//! A *simple* configuration has one set of voters. A *joint* configuration has two sets, the incoming and the outgoing
//! voters, and every decision needs a majority of each set.
//!
//! ```text
//!  (1 2 3) ──────── one voter more or less: majorities overlap ───────▶ (1 2 3 4)
//!
//!  (1 2 3) ──▶ (1 4 5)&&(1 2 3) ──▶ (1 4 5)     any change: a majority of the joint one
//!     enter_joint               leave_joint      overlaps with those before and after it
//! ```
//! This module contains only pure functions of configurations. [`Raft::change`](crate::Raft::change) decides when a
//! change may start and when it may proceed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cluster::NodeId;
use serde::{Deserialize, Serialize};

use crate::{DiskId, Error, Kind, WitnessRefusal};

/// The voters, learners and witnesses of a cluster.
///
/// A voter is identified by its node id and its disk id, so the node's messages from another disk do not count. In a
/// joint configuration, a node may be an outgoing voter with one disk and an incoming voter with another.
///
/// The following invariants hold for every configuration that is derived from a voters-only configuration by
/// [`simple`](Configuration::simple), [`enter_joint`](Configuration::enter_joint) and
/// [`leave_joint`](Configuration::leave_joint):
/// 1. A learner is neither an incoming nor an outgoing voter.
/// 2. A [future learner](Configuration::learners_next) is an outgoing voter, and not an incoming voter.
/// 3. A simple configuration has no outgoing voters, no future learners and no auto-leave flag.
/// 4. Only voters have disk ids.
/// 5. Every [witness](crate::Kind::Witness) is a voter or a learner, and no node changes its kind between consecutive
///    configurations.
/// 6. At most half of each voter set are witnesses, so every majority contains a full replica.
///
/// The printed form follows etcd: `voters=(1 2)&&(1) learners=(3) learners_next=(4) witnesses=(2)
/// autoleave`. With disk ids, it is `voters=(1:d7 2:d9)`.
#[derive(Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(from = "Written", into = "Written")]
pub struct Configuration {
    voters: BTreeSet<NodeId>,
    /// Non-empty exactly if the configuration is joint.
    outgoing: BTreeSet<NodeId>,
    learners: BTreeSet<NodeId>,
    learners_next: BTreeSet<NodeId>,
    auto_leave: bool,
    /// The voters and learners that store no commands.
    witnesses: BTreeSet<NodeId>,
    /// The known disk ids of the incoming voters.
    disks: BTreeMap<NodeId, DiskId>,
    /// The known disk ids of the outgoing voters.
    outgoing_disks: BTreeMap<NodeId, DiskId>,
}

/// The serialized form of a configuration. Without witnesses, it is byte-compatible with the older format, which had a
/// `bool` in place of the [`Shape`].
#[derive(Serialize, Deserialize)]
struct Written {
    voters: BTreeSet<NodeId>,
    outgoing: BTreeSet<NodeId>,
    learners: BTreeSet<NodeId>,
    learners_next: BTreeSet<NodeId>,
    shape: Shape,
    disks: BTreeMap<NodeId, DiskId>,
    outgoing_disks: BTreeMap<NodeId, DiskId>,
}

#[derive(Serialize, Deserialize)]
enum Shape {
    Stays,
    LeavesByItself,
    Witnessed { auto_leave: bool, witnesses: BTreeSet<NodeId> },
}

impl From<Configuration> for Written {
    fn from(it: Configuration) -> Self {
        let Configuration { voters, outgoing, learners, learners_next, .. } = it;
        let Configuration { auto_leave, witnesses, disks, outgoing_disks, .. } = it;
        let shape = match auto_leave {
            _ if !witnesses.is_empty() => Shape::Witnessed { auto_leave, witnesses },
            true => Shape::LeavesByItself,
            false => Shape::Stays,
        };
        Self { voters, outgoing, learners, learners_next, shape, disks, outgoing_disks }
    }
}

impl From<Written> for Configuration {
    fn from(it: Written) -> Self {
        let Written { voters, outgoing, learners, learners_next, shape, disks, outgoing_disks } =
            it;
        let (auto_leave, witnesses) = match shape {
            Shape::Stays => (false, BTreeSet::new()),
            Shape::LeavesByItself => (true, BTreeSet::new()),
            Shape::Witnessed { auto_leave, witnesses } => (auto_leave, witnesses),
        };
        Self {
            voters,
            outgoing,
            learners,
            learners_next,
            auto_leave,
            witnesses,
            disks,
            outgoing_disks,
        }
    }
}

/// A change to the role of a single node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    /// Makes the node a voter. An existing voter keeps its disk id, and a new voter's id is filled in later. The node
    /// is a full replica unless it is already a witness.
    Voter(NodeId),
    /// Like `Voter`, but makes the node a witness.
    Witness(NodeId),
    /// Makes the node a learner, which receives the log but does not vote. A witness remains a witness.
    Learner(NodeId),
    /// Removes the node from the configuration.
    Remove(NodeId),
}

/// The error returned for an invalid configuration change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum ConfigurationError {
    /// The new configuration would have no voter.
    #[error("all voters would be removed")]
    NoVoters,
    /// More than one voter would be added or removed, so the old and new majorities might not overlap. Enter a joint
    /// configuration instead.
    #[error("more than one voter would change without a joint configuration")]
    ManyVoters,
    /// The configuration is joint, and must be left before any other change.
    #[error("the configuration is joint already")]
    IsJoint,
    /// The configuration cannot be left, because it is not joint.
    #[error("the configuration is not joint")]
    IsNotJoint,
    /// The configuration cannot become joint, because it has no voters.
    #[error("a configuration without voters cannot become joint")]
    WasEmpty,
    /// A full replica would become a witness.
    #[error("{node} is a full replica and cannot become a witness")]
    FullReplica {
        /// The full replica.
        node: NodeId,
    },
}

impl Configuration {
    /// Creates a simple configuration with the given voters and no learners.
    pub fn of(voters: impl IntoIterator<Item = NodeId>) -> Self {
        Self { voters: voters.into_iter().collect(), ..Self::default() }
    }

    /// Adds `learners`, which must not be voters.
    pub(crate) fn with_learners(mut self, learners: Vec<NodeId>) -> Self {
        self.learners.extend(learners);
        self
    }

    /// Marks the nodes in `witnesses` as witnesses, ignoring nodes outside this configuration.
    pub(crate) fn witnessed(mut self, witnesses: &BTreeSet<NodeId>) -> Self {
        let nodes = self.nodes();
        self.witnesses = witnesses.intersection(&nodes).copied().collect();
        self
    }

    /// Returns the voters, or the incoming voters of a joint configuration.
    pub fn voters(&self) -> &BTreeSet<NodeId> {
        &self.voters
    }

    /// Returns the outgoing voters. The set is empty unless the configuration is joint.
    pub fn outgoing(&self) -> &BTreeSet<NodeId> {
        &self.outgoing
    }

    /// Returns the learners, which receive the log but do not vote.
    pub fn learners(&self) -> &BTreeSet<NodeId> {
        &self.learners
    }

    /// Returns the voters that become learners when the joint configuration is left.
    pub fn learners_next(&self) -> &BTreeSet<NodeId> {
        &self.learners_next
    }

    /// Returns the witnesses.
    pub fn witnesses(&self) -> &BTreeSet<NodeId> {
        &self.witnesses
    }

    /// Returns the kind of `node`. A node outside the configuration counts as a full replica.
    pub fn kind(&self, node: NodeId) -> Kind {
        if self.witnesses.contains(&node) { Kind::Witness } else { Kind::Full }
    }

    /// Returns the numbers of witnesses and voters in a voter set in which more than half are witnesses, or `None` if
    /// neither the incoming nor the outgoing set has too many.
    pub fn too_many_witnesses(&self) -> Option<(usize, usize)> {
        [&self.voters, &self.outgoing].into_iter().find_map(|voters| {
            let count = voters.intersection(&self.witnesses).count();
            (2 * count > voters.len()).then_some((count, voters.len()))
        })
    }

    /// Returns the disk id of `node` as a voter, or as an incoming voter of a joint configuration. Returns
    /// [`DiskId::UNNAMED`] if `node` is not such a voter or has no recorded disk id.
    pub fn disk(&self, node: NodeId) -> DiskId {
        self.disks.get(&node).copied().unwrap_or_default()
    }

    /// Returns the disk id of `node` as an outgoing voter of a joint configuration.
    pub fn outgoing_disk(&self, node: NodeId) -> DiskId {
        self.outgoing_disks.get(&node).copied().unwrap_or_default()
    }

    /// Returns `true` if `node` is an incoming or outgoing voter with the disk id `disk`.
    pub fn votes_on(&self, node: NodeId, disk: DiskId) -> bool {
        self.voters.contains(&node) && self.disk(node) == disk
            || self.outgoing.contains(&node) && self.outgoing_disk(node) == disk
    }

    /// Fills in the missing disk ids of the (incoming) voters by calling `disk`.
    #[must_use]
    pub fn named(mut self, disk: impl Fn(NodeId) -> DiskId) -> Self {
        for &node in &self.voters {
            let disk = disk(node);
            if disk != DiskId::UNNAMED {
                self.disks.entry(node).or_insert(disk);
            }
        }
        self
    }

    /// Returns `true` if `self` is the initial configuration `first` with all disk ids filled in.
    pub(crate) fn founds(&self, first: &Self) -> bool {
        let named = first.disks.is_empty() && self.disks.len() == self.voters.len();
        named && Self { disks: BTreeMap::new(), ..self.clone() } == *first
    }

    /// Returns the incoming voters with their disk ids.
    fn pairs(&self) -> BTreeSet<(NodeId, DiskId)> {
        self.voters.iter().map(|&node| (node, self.disk(node))).collect()
    }

    /// Returns the number of voters that are in only one of the two configurations.
    fn distance(&self, other: &Self) -> usize {
        self.pairs().symmetric_difference(&other.pairs()).count()
    }

    /// Returns the incoming voters that are not voters in `before`, or that have a different disk id there.
    pub(crate) fn new_voters(&self, before: &Self) -> Vec<NodeId> {
        self.pairs().difference(&before.pairs()).map(|&(node, _)| node).collect()
    }

    /// Returns `true` if this is a joint configuration, which needs two majorities.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns `true` if the leader should leave this joint configuration automatically once it is committed.
    pub fn leaves_by_itself(&self) -> bool {
        self.auto_leave
    }

    /// Returns `true` if `node` is an incoming or outgoing voter.
    pub fn votes(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.outgoing.contains(&node)
    }

    /// Returns `true` if `node` is an incoming voter, an outgoing voter or a learner.
    pub fn contains(&self, node: NodeId) -> bool {
        self.votes(node) || self.learners.contains(&node)
    }

    /// Returns all voters and learners.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        let sets = [&self.voters, &self.outgoing, &self.learners];
        sets.into_iter().flatten().copied().collect()
    }

    /// Applies `steps` in order and returns the new simple configuration. At most one voter may change (§4.1 of the
    /// thesis).
    ///
    /// # Errors
    /// Fails with [`ConfigurationError::IsJoint`], [`ConfigurationError::NoVoters`], [`ConfigurationError::ManyVoters`]
    /// or `ConfigurationError::FullReplica`.
    pub fn simple(&self, steps: &[Step]) -> Result<Self, ConfigurationError> {
        if self.is_joint() {
            return Err(ConfigurationError::IsJoint);
        }
        let next = self.after(steps)?;
        match self.distance(&next) {
            0 | 1 => Ok(next),
            _ => Err(ConfigurationError::ManyVoters),
        }
    }

    /// Returns the joint configuration between this configuration and the result of `steps` (§4.3 of the thesis).
    ///
    /// # Errors
    /// Fails with [`ConfigurationError::IsJoint`], [`ConfigurationError::WasEmpty`], [`ConfigurationError::NoVoters`]
    /// or `ConfigurationError::FullReplica`.
    pub fn enter_joint(
        &self,
        auto_leave: bool,
        steps: &[Step],
    ) -> Result<Self, ConfigurationError> {
        if self.is_joint() {
            return Err(ConfigurationError::IsJoint);
        }
        if self.voters.is_empty() {
            return Err(ConfigurationError::WasEmpty);
        }
        let (outgoing, outgoing_disks) = (self.voters.clone(), self.disks.clone());
        let begun = Self { outgoing, outgoing_disks, ..self.clone() };
        Ok(Self { auto_leave, ..begun.after(steps)? })
    }

    /// Returns the simple configuration that follows this joint configuration.
    ///
    /// # Errors
    /// Fails with [`ConfigurationError::IsNotJoint`] if this configuration is not joint.
    pub fn leave_joint(&self) -> Result<Self, ConfigurationError> {
        if !self.is_joint() {
            return Err(ConfigurationError::IsNotJoint);
        }
        let learners = self.learners.union(&self.learners_next).copied().collect();
        let (voters, disks) = (self.voters.clone(), self.disks.clone());
        let left = Self { voters, disks, learners, ..Self::default() };
        Ok(left.witnessed(&self.witnesses))
    }

    /// Returns `true` if `self` may directly follow `before` in a log. The step must change at most one voter and any
    /// number of learners, or enter a joint configuration, or leave a joint configuration.
    ///
    /// A voter with a different disk counts as a different voter, so changing a disk id needs a joint configuration. A
    /// node that is in both configurations must have the same kind in both.
    pub fn may_follow(&self, before: &Self) -> bool {
        let common: BTreeSet<NodeId> =
            self.nodes().intersection(&before.nodes()).copied().collect();
        if common.iter().any(|&node| self.kind(node) != before.kind(node)) {
            return false;
        }
        match (before.is_joint(), self.is_joint()) {
            (false, false) => self.distance(before) <= 1,
            (false, true) => self.outgoing == before.voters && self.outgoing_disks == before.disks,
            (true, false) => before.leave_joint().as_ref() == Ok(self),
            (true, true) => false,
        }
    }

    fn after(&self, steps: &[Step]) -> Result<Self, ConfigurationError> {
        let mut next = self.clone();
        for step in steps {
            match *step {
                Step::Voter(node) => next.slot(node),
                Step::Witness(node) => {
                    if self.contains(node) && self.kind(node) == Kind::Full {
                        return Err(ConfigurationError::FullReplica { node });
                    }
                    next.slot(node);
                    next.witnesses.insert(node);
                }
                Step::Learner(node) => {
                    next.remove(node);
                    // An outgoing voter cannot become a learner until the joint configuration is left.
                    let votes = next.outgoing.contains(&node);
                    let learners = if votes { &mut next.learners_next } else { &mut next.learners };
                    learners.insert(node);
                }
                Step::Remove(node) => next.remove(node),
            }
        }
        if next.voters.is_empty() {
            return Err(ConfigurationError::NoVoters);
        }
        let witnesses = std::mem::take(&mut next.witnesses);
        Ok(next.witnessed(&witnesses))
    }

    fn slot(&mut self, node: NodeId) {
        let disk = self.disks.get(&node).copied();
        self.remove(node);
        self.voters.insert(node);
        self.disks.extend(disk.map(|disk| (node, disk)));
    }

    fn remove(&mut self, node: NodeId) {
        self.voters.remove(&node);
        self.disks.remove(&node);
        self.learners.remove(&node);
        self.learners_next.remove(&node);
    }
}

impl fmt::Display for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let none = BTreeMap::new();
        let list = |nodes: &BTreeSet<NodeId>, disks: &BTreeMap<NodeId, DiskId>| {
            let name = |node: &NodeId| match disks.get(node) {
                Some(disk) => format!("{}:{disk}", node.get()),
                None => node.get().to_string(),
            };
            let names: Vec<String> = nodes.iter().map(name).collect();
            format!("({})", names.join(" "))
        };
        write!(f, "voters={}", list(&self.voters, &self.disks))?;
        if self.is_joint() {
            write!(f, "&&{}", list(&self.outgoing, &self.outgoing_disks))?;
        }
        if !self.learners.is_empty() {
            write!(f, " learners={}", list(&self.learners, &none))?;
        }
        if !self.learners_next.is_empty() {
            write!(f, " learners_next={}", list(&self.learners_next, &none))?;
        }
        if !self.witnesses.is_empty() {
            write!(f, " witnesses={}", list(&self.witnesses, &none))?;
        }
        if self.auto_leave { f.write_str(" autoleave") } else { Ok(()) }
    }
}

impl fmt::Debug for Configuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A membership change that an operator can request in a single call (see [`Request::Change`]).
///
/// Changes are idempotent. If the goal of a change is already reached, the leader still appends an entry, which changes
/// nothing. A retry after a lost reply therefore gets the same result.
///
/// [`Request::Change`]: crate::Request::Change
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Change {
    /// Makes the node a voter and full replica. Rejected if the node is a witness or reports a witness's disk. For a
    /// voter that has lost its disk, this is equivalent to `Renew`.
    AddVoter(NodeId),
    /// Adds a non-voter as a learner that receives the full log.
    ///
    /// Rejected without effect with [`WitnessRefusal::OtherKind`] if the node is a witness or reports a witness's disk.
    /// A node that does not reply within the maximum election timeout is added anyway. If that node later turns out to
    /// have a witness's disk, it receives no entries, which its [`Status`](crate::Status) and gauges show. Adding it
    /// again or promoting it is then rejected.
    AddLearner(NodeId),
    /// Promotes a learner to a voter. The node keeps its kind.
    Promote(NodeId),
    /// Demotes a voter to a learner. The node keeps its kind.
    Demote(NodeId),
    /// Removes a voter or learner. Rejected if the node is in neither the configuration nor the member list.
    Remove(NodeId),
    /// Replaces the voter `old` with `new`, which becomes a witness if `old` was a witness. The change is atomic, so
    /// there is no intermediate configuration with one voter more or fewer.
    Replace {
        /// The voter to remove.
        old: NodeId,
        /// The voter to add, which must differ from `old`.
        new: NodeId,
    },
    /// Lets a voter that has lost its disk vote again with its new disk.
    ///
    /// The other voters must form a majority, because the node's own vote does not count until the change is complete.
    /// The configuration stays the same if the node's disk has not changed.
    Renew(NodeId),
    /// Makes exactly these nodes the voters. Other voters are removed, and other learners remain. Witnesses in the set
    /// remain witnesses.
    Voters(BTreeSet<NodeId>),
    /// Adds the node as a voting [witness](crate::Kind::Witness). Rejected if the node is a full replica or reports a
    /// full replica's disk.
    AddWitness(NodeId),
}

impl Change {
    /// Returns the configuration that follows the simple configuration `current`. The result is joint if more than one
    /// voter changes.
    ///
    /// New and renewed voters have no disk id in the result. The leader [fills in](Configuration::named) the ids that
    /// those nodes report. This method does not check that the nodes exist.
    ///
    /// # Errors
    /// Fails with [`Error::NoSuchMember`], [`Error::UnfitMember`], [`Error::LastVoter`] or [`Error::Witness`] if the
    /// change is invalid, and with [`Error::ChangeInProgress`] if `current` is joint.
    pub fn apply(&self, current: &Configuration) -> Result<Configuration, Error> {
        let next = self.unbounded(current)?;
        match next.too_many_witnesses() {
            Some((witnesses, voters)) => {
                Err(Error::Witness(WitnessRefusal::TooMany { witnesses, voters }))
            }
            None => Ok(next),
        }
    }

    /// Like `apply`, but without the limit on the number of witnesses.
    pub(crate) fn unbounded(&self, current: &Configuration) -> Result<Configuration, Error> {
        let steps = self.steps(current)?;
        let next = match current.simple(&steps) {
            Err(ConfigurationError::ManyVoters) => current.enter_joint(true, &steps),
            next => next,
        };
        next.map_err(|misstep| match misstep {
            ConfigurationError::NoVoters | ConfigurationError::WasEmpty => Error::LastVoter,
            ConfigurationError::FullReplica { node } => other_kind(node),
            ConfigurationError::IsJoint
            | ConfigurationError::IsNotJoint
            | ConfigurationError::ManyVoters => Error::ChangeInProgress,
        })
    }

    fn steps(&self, current: &Configuration) -> Result<Vec<Step>, Error> {
        let known = |node: NodeId| {
            if current.contains(node) { Ok(node) } else { Err(Error::NoSuchMember) }
        };
        let is_witness = |node: &NodeId| current.witnesses.contains(node);
        let vote_as = |node: NodeId, witness| {
            if witness { Step::Witness(node) } else { Step::Voter(node) }
        };
        Ok(match self {
            Self::AddVoter(node) | Self::AddLearner(node) if is_witness(node) => {
                return Err(other_kind(*node));
            }
            Self::AddVoter(node) => vec![Step::Voter(*node)],
            Self::AddWitness(node) => vec![Step::Witness(*node)],
            Self::AddLearner(node) if current.votes(*node) => return Err(Error::UnfitMember),
            Self::AddLearner(node) => vec![Step::Learner(*node)],
            Self::Promote(node) => vec![Step::Voter(known(*node)?)],
            Self::Demote(node) => vec![Step::Learner(known(*node)?)],
            Self::Remove(node) => vec![Step::Remove(*node)],
            Self::Replace { old, new } => {
                let done = !current.contains(*old) && current.votes(*new);
                if old == new || !(done || current.votes(*old)) {
                    return Err(Error::UnfitMember);
                }
                // If the replacement has already happened, `new` has the kind that `old` had.
                let witness = is_witness(old) || done && is_witness(new);
                if is_witness(new) && !witness {
                    return Err(other_kind(*new));
                }
                vec![vote_as(*new, witness), Step::Remove(*old)]
            }
            Self::Renew(node) if !current.votes(*node) => return Err(Error::UnfitMember),
            Self::Renew(node) => vec![Step::Remove(*node), Step::Voter(*node)],
            Self::Voters(voters) => {
                let gone = current.voters.difference(voters).map(|&node| Step::Remove(node));
                gone.chain(voters.iter().map(|&node| Step::Voter(node))).collect()
            }
        })
    }
}

fn other_kind(node: NodeId) -> Error {
    Error::Witness(WitnessRefusal::OtherKind { node })
}
