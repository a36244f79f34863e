//! The nemesis, which chooses the target nodes of each move, injects the faults, and tracks the active faults.

mod fault_state;

use std::time::Duration;

use cluster::{ClockFault, DiskFault, Fault, LinkFault, NodeId, NodeState, Rng, Unsupported};

use crate::scenario::moves::{Move, Split, Targets};
use crate::system::SystemUnderTest;

use fault_state::FaultState;

/// Executes the moves of a run.
pub(crate) struct Nemesis {
    pub(crate) state: FaultState,
    rng: Rng,
}

impl Nemesis {
    /// Creates a nemesis for a healthy cluster. The cluster must be available once `needs` nodes have been connected
    /// for `grace`.
    pub(crate) fn new(members: &[NodeId], needs: usize, grace: Duration, rng: Rng) -> Self {
        Self { state: FaultState::new(members, needs, grace), rng }
    }

    /// Returns the nodes that can never start again because their disks are unreadable.
    pub(crate) fn lost(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.state.lost.iter().copied()
    }

    /// Returns `true` if too few nodes remain for the cluster to be available, even after healing.
    pub(crate) fn beyond_repair(&self) -> bool {
        let FaultState { members, lost, emptied, needs, .. } = &self.state;
        // A wiped node cannot finish rebuilding while another node is lost.
        !lost.is_empty() && members.len() - lost.union(emptied).count() < *needs
    }

    /// Executes `wanted` on the nodes that it currently selects.
    ///
    /// # Errors
    /// Returns [`Unsupported`] if the implementation does not support the fault.
    pub(crate) fn make(
        &mut self,
        subject: &mut dyn SystemUnderTest,
        wanted: &Move,
    ) -> Result<(), Unsupported> {
        self.detect_crashes(subject);
        if let Move::Retire(targets) = wanted {
            for node in self.nodes(subject, *targets) {
                subject.retire(node)?;
                // After a graceful shutdown, the node is tracked like a crashed node.
                self.state.note(subject.now(), &Fault::Crash { node });
            }
            return Ok(());
        }
        let faults = self.faults_of(subject, wanted);
        self.inject(subject, faults)
    }

    /// Heals all faults that can be healed.
    pub(crate) fn repair(&mut self, subject: &mut dyn SystemUnderTest) -> Result<(), Unsupported> {
        self.detect_crashes(subject);
        let mut faults = self.heal_links();
        faults.extend(self.state.bad_disks().map(heal_disk));
        // A restart cancels an armed crash, and does not otherwise affect a running node.
        faults.extend(self.state.paused.iter().map(|&node| Fault::Resume { node }));
        faults.extend(self.state.perhaps_down().map(|node| Fault::Restart { node }));
        let clock = ClockFault::default();
        let skewed = self.state.members.iter().filter(|&node| self.state.skewed.contains(node));
        faults.extend(skewed.map(|&node| Fault::Clock { node, clock }));
        self.inject(subject, faults)
    }

    fn inject(
        &mut self,
        subject: &mut dyn SystemUnderTest,
        faults: Vec<Fault>,
    ) -> Result<(), Unsupported> {
        for fault in faults {
            subject.inject(&fault)?;
            self.state.note(subject.now(), &fault);
            if let Fault::Restart { node } = fault {
                let refused = subject.state(node) == NodeState::Down;
                self.state.note_restart(node, refused);
            }
        }
        Ok(())
    }

    /// Detects nodes that have died from an armed crash or a full disk.
    pub(crate) fn detect_crashes(&mut self, subject: &mut dyn SystemUnderTest) {
        for node in self.state.doomed() {
            if subject.state(node) == NodeState::Down {
                self.state.note_death(subject.now(), node);
            }
        }
    }

    fn faults_of(&mut self, subject: &mut dyn SystemUnderTest, wanted: &Move) -> Vec<Fault> {
        let mut each = |targets: Targets, fault: &dyn Fn(NodeId) -> Fault| -> Vec<Fault> {
            self.nodes(subject, targets).into_iter().map(fault).collect()
        };
        match *wanted {
            Move::Crash(whom) => each(whom, &|node| Fault::Crash { node }),
            Move::CrashAfter { whom, effects } => {
                each(whom, &|node| Fault::CrashAfter { node, effects })
            }
            Move::Restart(whom) => {
                let down = self.state.down.difference(&self.state.lost).copied().collect();
                self.select(down, whom).map(|node| Fault::Restart { node }).collect()
            }
            Move::Pause(whom) => each(whom, &|node| Fault::Pause { node }),
            Move::Resume(whom) => {
                let paused = self.state.paused.iter().copied().collect();
                self.select(paused, whom).map(|node| Fault::Resume { node }).collect()
            }
            Move::PowerLoss => vec![Fault::PowerLoss],
            Move::Split(ref split) => self.split(subject, split).unwrap_or_default(),
            Move::Heal => vec![Fault::Heal],
            Move::Links(links) => vec![Fault::Links(links)],
            Move::Clock { whom, clock } => each(whom, &|node| Fault::Clock { node, clock }),
            Move::SkewClocks { drift_ppm_max, jump_max } => self.skewed(drift_ppm_max, jump_max),
            // The disk of a node that is down can fail too.
            Move::Disk { whom: Targets::All, disk } => {
                self.state.members.iter().map(|&node| Fault::Disk { node, disk }).collect()
            }
            Move::Disk { whom, disk } => each(whom, &|node| Fault::Disk { node, disk }),
            Move::Rot { whom, at_ppm, damage } => {
                let nodes = self.corruptible(subject, whom);
                nodes.into_iter().map(|node| Fault::Rot { node, at_ppm, damage }).collect()
            }
            Move::Wipe(whom) => each(whom, &|node| Fault::Wipe { node }),
            Move::HealCore => self.heal_core(),
            Move::Retire(_) | Move::CrashClient { .. } | Move::PauseClient { .. } => Vec::new(),
        }
    }

    /// Returns the running nodes that `targets` selects.
    fn nodes(&mut self, subject: &mut dyn SystemUnderTest, targets: Targets) -> Vec<NodeId> {
        match targets {
            Targets::Leader => self.leader(subject).into_iter().collect(),
            Targets::Any(count) => self.sample(self.state.up(), count),
            Targets::Followers => {
                let leader = self.leader(subject);
                self.state.up().into_iter().filter(|&node| Some(node) != leader).collect()
            }
            Targets::All => self.state.up(),
            Targets::Node(node) => vec![node],
        }
    }

    /// Returns the nodes that `targets` selects. `Targets::Any` picks only nodes that have a record to corrupt other
    /// than their last record.
    fn corruptible(&mut self, subject: &mut dyn SystemUnderTest, targets: Targets) -> Vec<NodeId> {
        let Targets::Any(count) = targets else { return self.nodes(subject, targets) };
        let mut nodes = self.nodes(subject, Targets::Any(usize::MAX));
        nodes.retain(|&node| subject.durable(node).is_none_or(|records| records > 1));
        nodes.truncate(count);
        nodes
    }

    /// Returns the subset of the stopped `nodes` that `targets` selects.
    fn select(&mut self, mut nodes: Vec<NodeId>, targets: Targets) -> impl Iterator<Item = NodeId> {
        match targets {
            Targets::All | Targets::Followers => {}
            Targets::Any(count) => nodes = self.sample(nodes, count),
            // A stopped node is not a leader, so pick a random node.
            Targets::Leader => nodes = self.sample(nodes, 1),
            Targets::Node(node) => nodes.retain(|&it| it == node),
        }
        nodes.into_iter()
    }

    /// Returns the faults that create `split`, or `None` if it needs nodes that are missing.
    fn split(&mut self, subject: &mut dyn SystemUnderTest, split: &Split) -> Option<Vec<Fault>> {
        let members = self.state.members.clone();
        let partition = |one, other| vec![Fault::Partition { groups: vec![one, other] }];
        Some(match split {
            Split::LeaderAnd(mates) => {
                let (leader, mut others) = self.leader_and_others(subject)?;
                let rest = others.split_off((*mates).min(others.len()));
                others.push(leader);
                partition(others, rest)
            }
            Split::Followers(count) => {
                let (leader, mut others) = self.leader_and_others(subject)?;
                let mut rest = others.split_off((*count).min(others.len()));
                rest.push(leader);
                partition(others, rest)
            }
            Split::Halves | Split::Bridge => {
                let mut one = self.shuffled(members);
                if *split == Split::Bridge {
                    one.pop();
                }
                let other = one.split_off(one.len() / 2);
                partition(one, other)
            }
            // Each node reaches just enough neighbours on both sides to form a majority with them.
            Split::Ring => {
                let count = members.len();
                let reach = (count / 2).div_ceil(2);
                cuts(&self.shuffled(members), |distance| distance.min(count - distance) > reach)
            }
            Split::Chain => cuts(&self.shuffled(members), |distance| distance > 1),
            Split::Pair => {
                let (_, others) = self.leader_and_others(subject)?;
                let &[one, other] = others.first_chunk()?;
                partition(vec![one], vec![other])
            }
            Split::LeaderDeaf => {
                let (leader, others) = self.leader_and_others(subject)?;
                vec![Fault::Cut { from: others, to: vec![leader] }]
            }
            Split::LeaderMute => {
                let (leader, others) = self.leader_and_others(subject)?;
                vec![Fault::Cut { from: vec![leader], to: others }]
            }
            Split::Groups(groups) => vec![Fault::Partition { groups: groups.clone() }],
            Split::OneWay { from, to } => vec![Fault::Cut { from: from.clone(), to: to.clone() }],
        })
    }

    fn skewed(&mut self, drift_ppm_max: u32, jump_max: Duration) -> Vec<Fault> {
        let rng = &mut self.rng;
        let mut between = |most: u64| {
            let most = i64::try_from(most).unwrap_or(i64::MAX / 2);
            rng.below(2 * most.unsigned_abs() + 1) as i64 - most
        };
        let jump_nanos_max = u64::try_from(jump_max.as_nanos()).unwrap_or(u64::MAX);
        let mut clock = || ClockFault {
            drift_ppm: between(u64::from(drift_ppm_max)) as i32,
            jump_nanos: between(jump_nanos_max),
        };
        let clock = |&node: &NodeId| Fault::Clock { node, clock: clock() };
        self.state.members.iter().map(clock).collect()
    }

    /// Heals just enough nodes for availability, and the links between them. Partitions them from the other nodes.
    fn heal_core(&mut self) -> Vec<Fault> {
        let usable = self.state.members.iter().filter(|node| !self.state.lost.contains(node));
        let core = self.sample(usable.copied().collect(), self.state.needs);
        let others: Vec<NodeId> =
            self.state.members.iter().copied().filter(|node| !core.contains(node)).collect();
        let mut faults = self.heal_links();
        let state = &self.state;
        faults.extend(state.bad_disks().filter(|node| core.contains(node)).map(heal_disk));
        for &node in &core {
            if state.paused.contains(&node) {
                faults.push(Fault::Resume { node });
            }
            if state.perhaps_down().any(|it| it == node) {
                faults.push(Fault::Restart { node });
            }
        }
        if !others.is_empty() {
            faults.push(Fault::Partition { groups: vec![core, others] });
        }
        faults
    }

    /// Returns the faults that undo all active partitions and link faults.
    fn heal_links(&self) -> Vec<Fault> {
        let mut faults = Vec::new();
        if self.state.cuts.any() {
            faults.push(Fault::Heal);
        }
        if self.state.links != LinkFault::default() {
            faults.push(Fault::Links(LinkFault::default()));
        }
        faults
    }

    /// Returns the current leader, or a random running node if there is no leader.
    fn leader(&mut self, subject: &mut dyn SystemUnderTest) -> Option<NodeId> {
        let up = self.state.up();
        let leader = up.iter().copied().find(|&node| subject.state(node).leads());
        leader.or_else(|| self.rng.pick(&up).copied())
    }

    fn leader_and_others(
        &mut self,
        subject: &mut dyn SystemUnderTest,
    ) -> Option<(NodeId, Vec<NodeId>)> {
        let leader = self.leader(subject)?;
        let others = self.state.members.iter().copied().filter(|&node| node != leader).collect();
        Some((leader, self.shuffled(others)))
    }

    fn sample(&mut self, nodes: Vec<NodeId>, count: usize) -> Vec<NodeId> {
        self.shuffled(nodes).into_iter().take(count).collect()
    }

    fn shuffled(&mut self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        self.rng.shuffle(&mut nodes);
        nodes
    }
}

fn heal_disk(node: NodeId) -> Fault {
    Fault::Disk { node, disk: DiskFault::default() }
}

/// Returns the cuts between all pairs of nodes whose distance in `order` satisfies `is_cut`.
fn cuts(order: &[NodeId], is_cut: impl Fn(usize) -> bool) -> Vec<Fault> {
    let cut = |(place, &from): (usize, &NodeId)| {
        let hidden = |(other, _): &(usize, &NodeId)| is_cut(place.abs_diff(*other));
        let to: Vec<NodeId> = order.iter().enumerate().filter(hidden).map(|(_, &to)| to).collect();
        (!to.is_empty()).then(|| Fault::Cut { from: vec![from], to })
    };
    order.iter().enumerate().filter_map(cut).collect()
}
