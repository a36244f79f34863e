//! The checks that a cluster must pass after all faults have been repaired.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{NodeId, NodeState};

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::clients::Worker;
use crate::implementation::{Workload, World};
use crate::operations::{Op, Outcome};

use super::Run;

/// The timeout for fetching a node's committed log.
const LOG_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval at which the end of a phase is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the timeout for each recovery phase. The real-time timeout is generous, so that a slow machine does not
/// cause a violation.
fn phase_timeout(world: World) -> Duration {
    match world {
        World::Sim => Duration::from_secs(5),
        World::Threads | World::Net => Duration::from_secs(30),
    }
}

/// Returns `true` if violations of `guarantee` are detected mainly after the repair.
pub(super) fn shows(guarantee: Guarantee, world: World) -> bool {
    match guarantee {
        Guarantee::LeaderAgreement
        | Guarantee::HighestLeads
        | Guarantee::Durability
        | Guarantee::Convergence
        | Guarantee::DeadlockFreedom
        | Guarantee::Availability => true,
        // Outside the simulator, logs can only be compared by fetching them after the repair.
        Guarantee::StateMachineSafety => world != World::Sim,
        _ => false,
    }
}

impl Run {
    /// Checks availability, leader agreement, final reads and convergence after the repair, each with a timeout.
    pub(super) fn recover(&mut self, world: World) {
        if self.nemesis.beyond_repair() {
            // Availability is not required, but the responses so far must still be correct.
            self.stop(world);
            return;
        }
        let timeout = phase_timeout(world);
        if !self.wait_for(timeout, |run| run.clients.iter().all(|client| client.recovered())) {
            let late = self.clients.iter().filter(|client| !client.recovered());
            let (late, details) = (late.clone().count(), self.describe_clients(late));
            let what = format!(
                "{late} clients were not served within {timeout:?} of the repair: {details}"
            );
            self.violations.push(Violation::new(Guarantee::Availability, what));
        }
        if !self.wait_for(timeout, |run| run.subject.is_native_finished()) {
            let what =
                format!("the native client could not finish its last calls within {timeout:?}");
            self.violations.push(Violation::new(Guarantee::Availability, what));
        }
        if self.implementation.judges(Guarantee::LeaderAgreement)
            && !self.wait_for(timeout, |run| run.disagreement().is_none())
            && let Some(what) = self.disagreement()
        {
            self.violations.push(Violation::new(Guarantee::LeaderAgreement, what));
        }
        let rank =
            |node: &NodeId| (self.settings.priorities.get(node).copied().unwrap_or(0), *node);
        if self.settings.prevents_preemption {
            self.unasked.insert(Guarantee::HighestLeads);
        } else if self.implementation.judges(Guarantee::HighestLeads)
            && let Some(highest) = self.survivors().into_iter().max_by_key(rank)
            && !self.wait_for(timeout, |run| run.subject.state(highest).leads())
        {
            let what = format!("{highest} does not lead {timeout:?} after the repair");
            self.violations.push(Violation::new(Guarantee::HighestLeads, what));
        }
        let has_all_nodes = self.nemesis.lost().next().is_none();
        let converges = has_all_nodes
            && !self.settings.prevents_convergence
            && self.implementation.judges(Guarantee::Convergence);
        if converges {
            self.settle(timeout);
        } else {
            self.unasked.insert(Guarantee::Convergence);
        }
        let now = self.subject.now();
        for client in &mut self.clients {
            client.finish(now);
        }
        if !self.wait_for(timeout, |run| run.clients.iter().all(|client| client.finished())) {
            let guarantee = match self.implementation.workload {
                Workload::Locks => Guarantee::DeadlockFreedom,
                Workload::Elections | Workload::Registers => Guarantee::Availability,
            };
            let late = self.clients.iter().filter(|client| !client.finished());
            let details = self.describe_clients(late);
            let what =
                format!("clients could not finish their last calls within {timeout:?}: {details}");
            self.violations.push(Violation::new(guarantee, what));
        }
        if converges
            && !self.wait_for(timeout, |run| run.subject.converged().is_none_or(|it| it.is_ok()))
            && let Some(Err(what)) = self.subject.converged()
        {
            self.violations.push(Violation::new(Guarantee::Convergence, what));
        }
        if self.implementation.judges(Guarantee::StateMachineSafety)
            && self.implementation.workload == Workload::Registers
        {
            self.compare_logs();
        }
    }

    /// Describes the pending call or the last response of each client.
    fn describe_clients<'b>(&self, clients: impl Iterator<Item = &'b Worker>) -> String {
        Vec::from_iter(clients.map(|client| client.describe(&self.history))).join("; ")
    }

    /// Stops clients from starting new calls, and waits until the replicas have nothing left to send.
    fn settle(&mut self, timeout: Duration) {
        for client in &mut self.clients {
            client.rest();
        }
        if !self.wait_for(timeout, |run| run.subject.settled().unwrap_or(true)) {
            let what =
                format!("replicas still had pending data to send {timeout:?} after the repair");
            self.violations.push(Violation::new(Guarantee::Convergence, what));
        }
    }

    /// Advances time until `done` returns `true`. Returns `false` if `timeout` expires first.
    fn wait_for(&mut self, timeout: Duration, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        let deadline = self.subject.now() + timeout;
        loop {
            if done(self) {
                return true;
            }
            let now = self.subject.now();
            if now >= deadline {
                return false;
            }
            self.advance(now + POLL_INTERVAL);
        }
    }

    /// Returns the nodes that are not permanently lost.
    fn survivors(&self) -> Vec<NodeId> {
        let lost: Vec<NodeId> = self.nemesis.lost().collect();
        self.members.iter().copied().filter(|node| !lost.contains(node)).collect()
    }

    /// Describes the disagreement about the leader, or returns `None` if all nodes agree.
    fn disagreement(&mut self) -> Option<String> {
        let members = self.survivors();
        let states: Vec<_> = members.iter().map(|&node| self.subject.state(node)).collect();
        let views: Vec<_> = states.iter().filter_map(|state| state.standing()).collect();
        let leader = views.first().and_then(|view| view.leader);
        let leads = leader
            .and_then(|leader| members.iter().position(|&node| node == leader))
            .is_some_and(|place| NodeState::leads(states[place]));
        let agreed =
            leads && views.len() == members.len() && views.iter().all(|view| view.leader == leader);
        (!agreed).then(|| {
            let views: Vec<String> = members
                .iter()
                .zip(&states)
                .map(|(node, state)| match state {
                    NodeState::Up(view) => match view.leader {
                        Some(leader) => format!("{node} names {leader}"),
                        None => format!("{node} names no leader"),
                    },
                    NodeState::Paused => format!("{node} is paused"),
                    NodeState::Down => format!("{node} is down"),
                })
                .collect();
            format!("no agreement on a leader: {}", views.join(", "))
        })
    }

    /// Fetches the node's committed log, retrying until the timeout. A restarted node may be briefly unreachable,
    /// because connections to the previous process are lost and are not re-established immediately.
    fn committed(&mut self, node: NodeId) -> Result<Vec<u64>, String> {
        let deadline = self.subject.now() + LOG_TIMEOUT;
        loop {
            let request = self.subject.submit(node, Op::Committed);
            let answer = loop {
                match self.subject.poll(deadline) {
                    Some(completion) if completion.request == request => break completion.outcome,
                    Some(_) => {}
                    // The poll has stopped before a message, but no more faults strike.
                    None if self.subject.stopped_at().is_some() => {}
                    None => return Err(format!("no answer within {LOG_TIMEOUT:?}")),
                }
            };
            let why = match answer {
                Ok(Ok(Outcome::Log(log))) => return Ok(log),
                Ok(Ok(outcome)) => outcome.to_string(),
                Ok(Err(refusal)) => refusal.to_string(),
                Err(error) => error.to_string(),
            };
            let now = self.subject.now();
            if now >= deadline {
                return Err(why);
            }
            self.advance(now + POLL_INTERVAL);
        }
    }

    /// Fetches and compares the committed logs of all surviving nodes except witnesses.
    fn compare_logs(&mut self) {
        let mut logs: Vec<(NodeId, Vec<u64>)> = Vec::new();
        let mut survivors = self.survivors();
        survivors.retain(|&node| !(self.implementation.witness)(node));
        for node in survivors {
            match self.committed(node) {
                Ok(log) => logs.push((node, log)),
                Err(why) => {
                    let what = format!("{node} did not return its committed log: {why}");
                    self.undecided = Some(what);
                }
            }
        }
        if let Some(what) = logs.iter().find_map(|(node, log)| applied_twice(*node, log)) {
            self.violations.push(Violation::new(Guarantee::ExactlyOnce, what));
        }
        let Some((_, longest)) = logs.iter().max_by_key(|(_, log)| log.len()) else { return };
        for (node, log) in &logs {
            if let Some(at) = log.iter().zip(longest).position(|(own, other)| own != other) {
                let what =
                    format!("{node} and another node committed different entries at {}", at + 1);
                self.violations.push(Violation::new(Guarantee::StateMachineSafety, what));
                return;
            }
        }
    }
}

/// Describes the first entry that occurs twice in `log`, if any. All commands of a run are distinct.
fn applied_twice(node: NodeId, log: &[u64]) -> Option<String> {
    let mut places = BTreeMap::new();
    let twice = log
        .iter()
        .zip(1..)
        .find_map(|(&entry, place)| places.insert(entry, place).map(|first: u64| (first, place)));
    let (first, second) = twice?;
    Some(format!("{node} has applied its write number {first} again as number {second}"))
}
