//! Runs the script of a rule on a simulated cluster.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io, iter};

use cluster::{Cluster, Epoch, Fault, NodeId, Timestamp};

use failures::implementation::{Setting, World};
use failures::operations::{Answer, Op, Refusal};
use failures::system::{InSim, SystemUnderTest};

use crate::practice::node::Programs;
use crate::practice::process::Program;
use crate::practice::protocol::Protocol;
use crate::practice::session::Session;

/// The virtual time within which a node must reply to a request.
const REPLY_TIMEOUT: Duration = Duration::from_millis(300);
/// The virtual time that a cluster may take to become available after a start or a fault.
pub(crate) const GRACE: Duration = Duration::from_millis(1_500);
/// The interval at which the reported leaders are sampled. It is the minimum latency of a message.
pub(super) const SAMPLE: Duration = Duration::from_micros(100);

/// The result of a step of a script. The error describes the expected behaviour.
pub(super) type Checked<T = ()> = Result<T, String>;

/// A rule of an exercise, and the script that checks it.
#[derive(Debug)]
pub(crate) struct Rule {
    pub(super) statement: &'static str,
    pub(super) nodes: usize,
    pub(super) script: fn(&mut Script) -> Checked,
}

/// A rule of an exercise that a program broke.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("broken rule: {rule}\n{transcript}{problem}")]
#[non_exhaustive]
pub struct BrokenRule {
    /// The rule, as a sentence.
    pub rule: &'static str,
    /// The events up to the failure, one per line.
    pub transcript: String,
    /// The expected behaviour, or the failure of the program.
    pub problem: String,
    /// The standard error output of the nodes.
    pub log: String,
}

impl Rule {
    /// Runs the script on a new cluster of `program`.
    pub(crate) fn check(&self, program: &Program) -> io::Result<Option<BrokenRule>> {
        let session = Session::new(program, Protocol::Extended)?;
        let cluster = InSim::start(Arc::clone(&session), &Setting::new(World::Sim, self.nodes, 1));
        let cluster = cluster.expect("a rule has at least one node");
        let mut script =
            Script { cluster, session: Arc::clone(&session), transcript: String::new() };
        script.wait(GRACE);
        let checked = (self.script)(&mut script);
        let unmet = checked.err().map(|expected| format!("expected {expected}"));
        Ok(session.fault().map(ToString::to_string).or(unmet).map(|problem| BrokenRule {
            rule: self.statement,
            transcript: script.transcript,
            problem,
            log: session.combined_log(self.nodes),
        }))
    }
}

/// A cluster that a script controls, and a transcript of its events.
pub(super) struct Script {
    cluster: InSim<Programs>,
    session: Arc<Session>,
    transcript: String,
}

impl Script {
    /// Adds an event to the transcript, which ends when a program fails.
    pub(super) fn note(&mut self, event: impl fmt::Display) {
        if self.session.fault().is_none() {
            let millis = self.now().as_nanos() / 1_000_000;
            self.transcript += &format!("{millis:>6} ms  {event}\n");
        }
    }

    pub(super) fn now(&self) -> Timestamp {
        self.cluster.now()
    }

    pub(super) fn wait(&mut self, duration: Duration) {
        let until = self.now() + duration;
        while self.cluster.poll(until).is_some() {}
    }

    /// Sends `op` to `node`, and ignores the reply.
    pub(super) fn send(&mut self, client: u32, node: NodeId, op: Op) {
        self.note(format_args!("client {client} asks {node} to {op}, and does not wait"));
        self.cluster.submit(node, op);
    }

    /// Sends `op` to `node` and waits for the reply. After a timeout, the outcome is unknown.
    pub(super) fn call(&mut self, client: u32, node: NodeId, op: Op) -> Answer {
        let asked = format!("client {client} asks {node} to {op}");
        let (request, deadline) = (self.cluster.submit(node, op), self.now() + REPLY_TIMEOUT);
        let completion =
            iter::from_fn(|| self.cluster.poll(deadline)).find(|it| it.request == request);
        let answer = completion.and_then(|it| it.outcome.ok());
        match &answer {
            Some(Ok(outcome)) => self.note(format_args!("{asked}: {outcome}")),
            Some(Err(refusal)) => self.note(format_args!("{asked}: {refusal}")),
            None => self.note(format_args!("{asked}: no reply")),
        }
        answer.unwrap_or(Err(Refusal::Unknown))
    }

    /// Returns the leader that `node` reports.
    pub(super) fn leader(&mut self, node: NodeId) -> Option<NodeId> {
        self.cluster.state(node).standing()?.leader
    }

    /// Returns the epoch that `node` reports, or zero if the node is down.
    pub(super) fn epoch(&mut self, node: NodeId) -> Epoch {
        self.cluster.state(node).standing().map_or(Epoch::ZERO, |it| it.epoch)
    }

    /// Returns the number of writes that are durable on the disk of `node`.
    pub(super) fn disk_writes(&self, node: NodeId) -> usize {
        self.cluster.durable(node).unwrap_or_default()
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        self.note(format_args!("{node} crashes"));
        self.inject(&Fault::Crash { node });
    }

    pub(super) fn restart(&mut self, node: NodeId) {
        self.note(format_args!("{node} restarts"));
        self.inject(&Fault::Restart { node });
    }

    pub(super) fn reboot(&mut self, node: NodeId) {
        self.note(format_args!("{node} crashes and restarts"));
        self.inject(&Fault::Crash { node });
        self.inject(&Fault::Restart { node });
    }

    /// Cuts the links between `node` and `others`, and restores all other links.
    pub(super) fn isolate(&mut self, node: NodeId, others: &[NodeId]) {
        self.note(format_args!("only {node} is cut off"));
        self.inject(&Fault::Heal);
        self.inject(&Fault::Partition { groups: vec![vec![node], others.to_vec()] });
    }

    pub(super) fn heal(&mut self) {
        self.note("all nodes are connected");
        self.inject(&Fault::Heal);
    }

    fn inject(&mut self, fault: &Fault) {
        self.cluster.inject(fault).expect("the simulator supports every fault");
    }
}
