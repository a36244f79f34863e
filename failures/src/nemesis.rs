//! The nemesis, which chooses the target nodes of each move, injects the faults, and tracks the active faults.

mod fault_state;

use std::time::Duration;

use cluster::{
    ClockFault, DiskFault, Fault, LinkFault, NodeId, NodeState, Rng, Timestamp, Unsupported,
};

use crate::checkers::history::Window;
use crate::scenario::moves::{Move, Split, Targets};
use crate::system::SystemUnderTest;

use fault_state::FaultState;

/// Executes the moves of a run.
pub(crate) struct Nemesis {
    state: FaultState,
    rng: Rng,
}

impl Nemesis {
    /// Creates a nemesis for a healthy cluster. The cluster must be available once `needs` nodes have been connected
    /// for `grace`.
    pub(crate) fn new(members: &[NodeId], needs: usize, grace: Duration, rng: Rng) -> Self {
        Self { state: FaultState::new(members, needs, grace), rng }
    }

    /// Sets whether a node with a wiped disk counts towards quorums again once it has reached all other nodes.
    pub(crate) fn rebuilding(mut self, by_itself: bool) -> Self {
        self.state.rebuilds_by_itself = by_itself;
        self
    }

    /// Returns the number of faults injected so far.
    pub(crate) fn fired(&self) -> u32 {
        self.state.fired
    }

    /// Records that a client crashed or was paused.
    pub(crate) fn note_client_fault(&mut self, now: Timestamp) {
        self.state.note_client_fault(now);
    }

    /// Returns the nodes that can never start again because their disks are unreadable.
    pub(crate) fn lost(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.state.lost.iter().copied()
    }

    /// Returns the nodes that refused to start although their disks were undamaged.
    pub(crate) fn refused(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.state.refused.iter().copied()
    }

    /// Returns `true` if too few nodes remain for the cluster to be available, even after healing.
    pub(crate) fn beyond_repair(&self) -> bool {
        let FaultState { members, lost, emptied, needs, .. } = &self.state;
        // A wiped node cannot finish rebuilding while another node is lost.
        !lost.is_empty() && members.len() - lost.union(emptied).count() < *needs
    }

    /// Returns the periods up to `now` in which the cluster had to be available.
    pub(crate) fn windows(&self, now: Timestamp) -> Vec<Window> {
        self.state.windows(now)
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
        self.look(subject);
        if let Move::Retire(targets) = wanted {
            return self.retire(subject, *targets);
        }
        let faults = self.faults_of(subject, wanted);
        self.inject(subject, faults)
    }

    fn retire(
        &mut self,
        subject: &mut dyn SystemUnderTest,
        targets: Targets,
    ) -> Result<(), Unsupported> {
        for node in self.nodes(subject, targets) {
            subject.retire(node)?;
            // After a graceful shutdown, the node is tracked like a crashed node.
            self.state.note(subject.now(), &Fault::Crash { node });
        }
        Ok(())
    }

    /// Heals all faults that can be healed.
    ///
    /// # Errors
    /// The same as for [`Nemesis::make`].
    pub(crate) fn repair(&mut self, subject: &mut dyn SystemUnderTest) -> Result<(), Unsupported> {
        self.look(subject);
        let mut faults = self.sound_links();
        faults.extend(self.state.bad_disks().map(sound_disk));
        // A restart cancels an armed crash, and does not otherwise affect a running node.
        let members = self.state.members.clone();
        faults.extend(self.state.paused.iter().map(|&node| Fault::Resume { node }));
        faults.extend(self.state.perhaps_down().map(|node| Fault::Restart { node }));
        let clock = ClockFault::default();
        let skewed = members.iter().filter(|&node| self.state.skewed.contains(node));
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
    pub(crate) fn look(&mut self, subject: &mut dyn SystemUnderTest) {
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
        match wanted {
            Move::Crash(targets) => each(*targets, &|node| Fault::Crash { node }),
            Move::CrashAfter { whom: targets, effects } => {
                each(*targets, &|node| Fault::CrashAfter { node, effects: *effects })
            }
            Move::Restart(targets) => self.among_down(*targets),
            Move::Pause(targets) => each(*targets, &|node| Fault::Pause { node }),
            Move::Resume(targets) => self.among_paused(*targets),
            Move::PowerLoss => vec![Fault::PowerLoss],
            Move::Split(split) => self.split(subject, split),
            Move::Heal => vec![Fault::Heal],
            Move::Links(links) => vec![Fault::Links(*links)],
            Move::Clock { whom: targets, clock } => {
                each(*targets, &|node| Fault::Clock { node, clock: *clock })
            }
            Move::SkewClocks { drift_ppm_max, jump_max } => self.skewed(*drift_ppm_max, *jump_max),
            Move::Disk { whom: targets, disk } => {
                let disk = *disk;
                self.disks_of(subject, *targets).map(|node| Fault::Disk { node, disk }).collect()
            }
            Move::Rot { whom: targets, at_ppm, damage } => {
                let (at_ppm, damage) = (*at_ppm, *damage);
                let nodes = self.worth_rotting(subject, *targets);
                nodes.into_iter().map(|node| Fault::Rot { node, at_ppm, damage }).collect()
            }
            Move::Wipe(targets) => each(*targets, &|node| Fault::Wipe { node }),
            Move::HealCore => self.heal_core(),
            Move::Retire(_) | Move::CrashClient { .. } | Move::PauseClient { .. } => Vec::new(),
        }
    }

    /// Returns the running nodes that `targets` selects.
    fn nodes(&mut self, subject: &mut dyn SystemUnderTest, targets: Targets) -> Vec<NodeId> {
        match targets {
            Targets::Leader => self.leader(subject).into_iter().collect(),
            Targets::Any(count) => {
                let mut up = self.state.up();
                self.rng.shuffle(&mut up);
                up.truncate(count);
                up
            }
            Targets::Followers => {
                let leader = self.leader(subject);
                self.state.up().into_iter().filter(|&node| Some(node) != leader).collect()
            }
            Targets::All => self.state.up(),
            Targets::Node(node) => vec![node],
        }
    }

    /// Like [`Nemesis::nodes`], but `Targets::All` includes nodes that are down, because their disks can fail too.
    fn disks_of(
        &mut self,
        subject: &mut dyn SystemUnderTest,
        targets: Targets,
    ) -> impl Iterator<Item = NodeId> + use<> {
        let nodes = match targets {
            Targets::All => self.state.members.clone(),
            Targets::Leader | Targets::Any(_) | Targets::Followers | Targets::Node(_) => {
                self.nodes(subject, targets)
            }
        };
        nodes.into_iter()
    }

    /// Returns the nodes that `targets` selects. `Targets::Any` picks only nodes that have a record to corrupt other
    /// than their last record.
    fn worth_rotting(
        &mut self,
        subject: &mut dyn SystemUnderTest,
        targets: Targets,
    ) -> Vec<NodeId> {
        let Targets::Any(count) = targets else { return self.nodes(subject, targets) };
        let mut nodes = self.nodes(subject, Targets::Any(usize::MAX));
        nodes.retain(|&node| subject.durable(node).is_none_or(|records| records > 1));
        nodes.truncate(count);
        nodes
    }

    fn among_down(&mut self, targets: Targets) -> Vec<Fault> {
        let down = self.state.down.iter().copied().filter(|node| !self.state.lost.contains(node));
        let chosen = chosen(down.collect(), targets, &mut self.rng);
        chosen.into_iter().map(|node| Fault::Restart { node }).collect()
    }

    fn among_paused(&mut self, targets: Targets) -> Vec<Fault> {
        let paused = self.state.paused.iter().copied().collect();
        let chosen = chosen(paused, targets, &mut self.rng);
        chosen.into_iter().map(|node| Fault::Resume { node }).collect()
    }

    fn split(&mut self, subject: &mut dyn SystemUnderTest, split: &Split) -> Vec<Fault> {
        let members = self.state.members.clone();
        match split {
            Split::LeaderAnd(mates) => {
                let Some((leader, mut others)) = self.leader_and_others(subject) else {
                    return Vec::new();
                };
                let rest = others.split_off((*mates).min(others.len()));
                others.push(leader);
                vec![Fault::Partition { groups: vec![others, rest] }]
            }
            Split::Followers(count) => {
                let Some((leader, mut others)) = self.leader_and_others(subject) else {
                    return Vec::new();
                };
                let mut rest = others.split_off((*count).min(others.len()));
                rest.push(leader);
                vec![Fault::Partition { groups: vec![others, rest] }]
            }
            Split::Halves => {
                let mut one = self.shuffled(members);
                let other = one.split_off(one.len() / 2);
                vec![Fault::Partition { groups: vec![one, other] }]
            }
            Split::Bridge => {
                let mut one = self.shuffled(members);
                one.pop();
                let other = one.split_off(one.len() / 2);
                vec![Fault::Partition { groups: vec![one, other] }]
            }
            // Each node reaches just enough neighbours on both sides to form a majority with them.
            Split::Ring => {
                let reach = (members.len() / 2).div_ceil(2);
                unseen(&self.shuffled(members), |a, b, all| {
                    let apart = a.abs_diff(b);
                    apart.min(all - apart) > reach
                })
            }
            Split::Chain => unseen(&self.shuffled(members), |a, b, _| a.abs_diff(b) > 1),
            Split::Pair => match self.leader_and_others(subject) {
                Some((_, others)) if others.len() > 1 => {
                    vec![Fault::Partition { groups: vec![vec![others[0]], vec![others[1]]] }]
                }
                Some(_) | None => Vec::new(),
            },
            Split::LeaderDeaf => match self.leader_and_others(subject) {
                Some((leader, others)) => vec![Fault::Cut { from: others, to: vec![leader] }],
                None => Vec::new(),
            },
            Split::LeaderMute => match self.leader_and_others(subject) {
                Some((leader, others)) => vec![Fault::Cut { from: vec![leader], to: others }],
                None => Vec::new(),
            },
            Split::Groups(groups) => vec![Fault::Partition { groups: groups.clone() }],
            Split::OneWay { from, to } => vec![Fault::Cut { from: from.clone(), to: to.clone() }],
        }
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
        let state = &self.state;
        let mut core: Vec<NodeId> =
            state.members.iter().copied().filter(|node| !state.lost.contains(node)).collect();
        self.rng.shuffle(&mut core);
        core.truncate(self.state.needs);
        let others: Vec<NodeId> =
            self.state.members.iter().copied().filter(|node| !core.contains(node)).collect();
        let mut faults = self.sound_links();
        let state = &self.state;
        faults.extend(state.bad_disks().filter(|node| core.contains(node)).map(sound_disk));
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
    fn sound_links(&self) -> Vec<Fault> {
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

    fn shuffled(&mut self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        self.rng.shuffle(&mut nodes);
        nodes
    }
}

fn sound_disk(node: NodeId) -> Fault {
    Fault::Disk { node, disk: DiskFault::default() }
}

/// Returns the subset of `nodes` that `targets` selects.
fn chosen(mut nodes: Vec<NodeId>, targets: Targets, rng: &mut Rng) -> Vec<NodeId> {
    match targets {
        Targets::All | Targets::Followers => {}
        Targets::Any(count) => {
            rng.shuffle(&mut nodes);
            nodes.truncate(count);
        }
        // A stopped node is not a leader, so pick a random node.
        Targets::Leader => {
            rng.shuffle(&mut nodes);
            nodes.truncate(1);
        }
        Targets::Node(node) => nodes.retain(|&it| it == node),
    }
    nodes
}

/// Returns the cuts between all pairs of nodes for which `blind` holds. `blind` receives the two positions in `order`
/// and the number of nodes.
fn unseen(order: &[NodeId], blind: impl Fn(usize, usize, usize) -> bool) -> Vec<Fault> {
    let cut = |(place, &from): (usize, &NodeId)| {
        let hidden = |(other, _): &(usize, &NodeId)| blind(place, *other, order.len());
        let to: Vec<NodeId> = order.iter().enumerate().filter(hidden).map(|(_, &to)| to).collect();
        (!to.is_empty()).then(|| Fault::Cut { from: vec![from], to })
    };
    order.iter().enumerate().filter_map(cut).collect()
}
