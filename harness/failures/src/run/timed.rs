//! Faults that the progress of the protocol triggers, rather than the clock.

use std::collections::VecDeque;
use std::time::Duration;

use cluster::{NodeId, NodeState, Timestamp, Unsupported};

use super::Run;
use crate::scenario::Scenario;
use crate::scenario::moves::{Move, Split, Targets};
use crate::system::{ProtocolStep, SystemUnderTest};

/// The interval at which logs are polled for compaction.
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The maximum number of triggered faults that are active at once.
const ACTIVE_MAX: usize = 2;

/// The events that trigger faults.
pub(super) enum Trigger {
    None,
    /// A node has compacted its log. Contains the last observed number of records on each member's disk.
    Compaction(Vec<usize>),
    /// A selected message is about to arrive. Contains the pending repairs, in chronological order.
    Step(VecDeque<(Timestamp, Move)>),
}

impl Trigger {
    pub(super) fn start(
        scenario: Option<Scenario>,
        subject: &mut dyn SystemUnderTest,
        seed: u64,
    ) -> Self {
        match scenario {
            Some(it) if it.restarts_shortened => Self::Compaction(vec![0; subject.members().len()]),
            Some(it) if it.strikes_steps => {
                subject.stop_at_steps(seed);
                Self::Step(VecDeque::new())
            }
            _ => Self::None,
        }
    }
}

impl Run {
    /// Like [`Run::advance`], but also injects the triggered faults.
    pub(super) fn advance_with_faults(&mut self, until: Timestamp) -> Result<(), Unsupported> {
        while self.subject.now() < until {
            match &mut self.trigger {
                Trigger::None => break,
                Trigger::Compaction(_) => self.restart_compacted(until)?,
                Trigger::Step(repairs) => {
                    let next = repairs.front().map_or(until, |(at, _)| until.min(*at));
                    match self.advance_to_step(next) {
                        Some(step) => self.strike(step)?,
                        None => self.repair_due()?,
                    }
                }
            }
        }
        self.advance(until);
        Ok(())
    }

    /// Crashes and restarts half of the nodes that compact their logs in the next interval.
    fn restart_compacted(&mut self, until: Timestamp) -> Result<(), Unsupported> {
        self.advance(until.min(self.subject.now() + POLL_INTERVAL));
        for node in self.compacted() {
            if self.rng.chance(500_000) {
                self.execute(&Move::Crash(Targets::Node(node)))?;
                self.execute(&Move::Restart(Targets::Node(node)))?;
            }
        }
        Ok(())
    }

    /// Returns the running nodes that have compacted their logs since the last call.
    fn compacted(&mut self) -> Vec<NodeId> {
        let Trigger::Compaction(lengths) = &mut self.trigger else { return Vec::new() };
        let mut compacted = Vec::new();
        for (&node, length) in self.members.iter().zip(lengths) {
            let before = std::mem::replace(length, self.subject.durable(node).unwrap_or(0));
            if *length < before && matches!(self.subject.state(node), NodeState::Up(_)) {
                compacted.push(node);
            }
        }
        compacted
    }

    /// Injects a short fault that involves the sender or the receiver of `step`.
    fn strike(&mut self, ProtocolStep { from, to }: ProtocolStep) -> Result<(), Unsupported> {
        let Trigger::Step(repairs) = &mut self.trigger else { return Ok(()) };
        let mut is_up = |node| matches!(self.subject.state(node), NodeState::Up(_));
        if repairs.len() >= ACTIVE_MAX || from == to || !is_up(from) || !is_up(to) {
            return Ok(());
        }
        let cut_off = |nodes: &[NodeId]| {
            let others = self.members.iter().copied().filter(|it| !nodes.contains(it)).collect();
            (Move::Split(Split::Groups(vec![nodes.to_vec(), others])), Move::Heal)
        };
        let (restart, effects) = (Move::Restart(Targets::All), self.rng.below(6) as u32);
        let (fault, repair) = match self.rng.below(16) {
            0..3 => (Move::CrashAfter { whom: Targets::Node(to), effects }, restart),
            3..6 => (Move::Crash(Targets::Node(from)), restart),
            6..8 if self.members.len() > 2 => cut_off(&[from, to]),
            6..10 => cut_off(&[from]),
            10..12 => cut_off(&[to]),
            12 => (Move::Pause(Targets::Node(from)), Move::Resume(Targets::All)),
            13..15 => (Move::Pause(Targets::Node(to)), Move::Resume(Targets::All)),
            _ => (Move::PowerLoss, restart),
        };
        // Half of the faults last longer than an election timeout.
        let max = Duration::from_millis([2, 16, 64, 400, 600, 800][self.rng.index(6)]);
        let at = self.subject.now() + self.rng.span(max / 2..=max);
        repairs.insert(repairs.partition_point(|it| it.0 <= at), (at, repair));
        self.execute(&fault)
    }

    fn repair_due(&mut self) -> Result<(), Unsupported> {
        let Trigger::Step(repairs) = &mut self.trigger else { return Ok(()) };
        let due = repairs.partition_point(|it| it.0 <= self.subject.now());
        Vec::from_iter(repairs.drain(..due)).iter().try_for_each(|(_, repair)| self.execute(repair))
    }
}
