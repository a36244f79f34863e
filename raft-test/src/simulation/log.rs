//! Records the commands that a simulated cluster commits, to explain a simulation that fails.

use std::collections::BTreeSet;

use cluster::Cluster;
use cluster::sim::Sim;
use raft::{LogIndex, Payload, Sequence, Service, SessionId, StateMachine};

use crate::script::{Op, Step, StepOf};

pub(super) struct Log<'a, S: StateMachine> {
    /// The committed commands, without the retries.
    commands: &'a mut Vec<StepOf<S>>,
    known: BTreeSet<(SessionId, Sequence)>,
    last: LogIndex,
}

impl<'a, S: StateMachine> Log<'a, S> {
    pub(super) fn new(commands: &'a mut Vec<StepOf<S>>) -> Self {
        Self { commands, known: BTreeSet::new(), last: LogIndex::ZERO }
    }

    /// Records the new commands. Call this after every step of `sim`, before the nodes compact their logs.
    pub(super) fn observe(&mut self, sim: &Sim<Service<S>>) {
        for raft in sim.members().iter().filter_map(|&node| sim.node(node)).map(Service::raft) {
            while self.last < raft.commit_index()
                && let Some(entry) = raft.entry(self.last.next())
            {
                self.last = entry.index;
                if let Payload::Submit(submission) = &entry.payload
                    && self.known.insert((submission.session, submission.sequence))
                {
                    let op = Op::Command(submission.command.clone());
                    self.commands.push(Step { index: entry.index, op });
                }
            }
        }
    }
}
