//! A small simulated cluster that is driven by a script and records its events.

use std::time::Duration;

use anyhow::bail;
use cluster::sim::{self, TraceEvent, Traced};
use cluster::{Completion, Fault, NoAnswer, NodeId, NodeState, RequestId, Timestamp};
use failures::implementation::{Implementation, Setting, Workload, World};
use failures::operations::{Answer, Op, Outcome};
use failures::system::SystemUnderTest;

/// The latency of a message between nodes.
///
/// This constant, `SYNC` and `CLIENT` differ by factors of 1,000, so a duration can be decomposed into a count of each.
pub(crate) const MESSAGE: Duration = Duration::from_millis(1);
/// The duration of a disk sync.
pub(crate) const SYNC: Duration = Duration::from_micros(1);
/// The one-way latency between a client and a node.
pub(crate) const CLIENT: Duration = Duration::from_nanos(1);

/// The timeout for any wait in a script. Reaching it indicates a bug in the script.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A cluster that a script drives.
pub(crate) struct Run {
    subject: Box<dyn SystemUnderTest>,
    /// The pattern's word for an epoch: "epoch" or "term".
    epochs: &'static str,
    /// The nodes' states at the start of the recording.
    before: Vec<(NodeId, NodeState)>,
    calls: Vec<Call>,
    stopped: Vec<(Timestamp, &'static str)>,
    trace: Vec<TraceEvent>,
}

/// A client's request and its reply.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    request: RequestId,
    /// The client's name.
    pub(crate) client: &'static str,
    /// The node that the request was sent to.
    pub(crate) node: NodeId,
    /// The requested operation.
    pub(crate) op: Op,
    /// The time at which the request was sent.
    pub(crate) asked: Timestamp,
    /// The time at which the client received the reply, and the reply.
    pub(crate) answer: Option<(Timestamp, Result<Answer, NoAnswer>)>,
}

/// The recording of a finished run.
pub(crate) struct Recorded {
    /// The members of the cluster.
    pub(crate) nodes: Vec<NodeId>,
    /// The pattern's word for an epoch: "epoch" or "term".
    pub(crate) epochs: &'static str,
    /// The end time of the recording.
    pub(crate) until: Timestamp,
    /// The nodes' states at the start of the recording.
    pub(crate) before: Vec<(NodeId, NodeState)>,
    /// The clients' calls, in order.
    pub(crate) calls: Vec<Call>,
    /// The time and the client name of each client crash.
    pub(crate) stopped: Vec<(Timestamp, &'static str)>,
    /// The simulator's events, in order.
    pub(crate) trace: Vec<TraceEvent>,
}

impl Run {
    /// Starts a cluster of `nodes` nodes.
    ///
    /// # Errors
    ///
    /// Fails if the implementation rejects the configuration.
    pub(crate) fn start(
        implementation: &Implementation,
        nodes: usize,
        seed: u64,
    ) -> anyhow::Result<Self> {
        let usual = Setting::new(World::Sim, nodes, seed);
        let (latency, sync, client_latency) = (MESSAGE..=MESSAGE, SYNC..=SYNC, CLIENT..=CLIENT);
        let sim = sim::Options { latency, client_latency, sync, ..usual.sim };
        let mut subject = (implementation.start)(&Setting { sim, ..usual })?;
        subject.start_trace();
        let epochs = match implementation.workload {
            Workload::Elections => "epoch",
            Workload::Registers | Workload::Locks => "term",
        };
        let before = Vec::new();
        Ok(Self {
            subject,
            epochs,
            before,
            calls: Vec::new(),
            stopped: Vec::new(),
            trace: Vec::new(),
        })
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.subject.now()
    }

    /// Advances the simulation by `span`.
    pub(crate) fn pass(&mut self, span: Duration) {
        self.pass_until(self.now() + span);
    }

    fn pass_until(&mut self, until: Timestamp) {
        while let Some(completion) = self.subject.poll(until) {
            self.note(completion);
        }
        self.trace.append(&mut self.subject.take_trace());
    }

    fn note(&mut self, completion: Completion<Answer>) {
        let Completion { request, at, outcome } = completion;
        let call = self.calls.iter_mut().find(|call| call.request == request);
        if let Some(call) = call {
            call.answer = Some((at, outcome));
        }
    }

    /// Advances the simulation until `is_so` returns a value, and returns that value.
    ///
    /// # Errors
    ///
    /// Fails on timeout. The error describes the condition with `what`.
    fn wait<T>(
        &mut self,
        what: &str,
        mut is_so: impl FnMut(&mut Self) -> Option<T>,
    ) -> anyhow::Result<T> {
        let until = self.now() + TIMEOUT;
        while self.now() < until {
            if let Some(found) = is_so(self) {
                return Ok(found);
            }
            self.pass(MESSAGE / 2);
        }
        bail!("timed out after {TIMEOUT:?} waiting for {what}")
    }

    /// Waits until one of `nodes` is the leader, and returns that node.
    ///
    /// # Errors
    ///
    /// Fails on timeout.
    pub(crate) fn leader_among(&mut self, nodes: &[NodeId]) -> anyhow::Result<NodeId> {
        let nodes = nodes.to_vec();
        self.wait("a leader", |run| {
            nodes.iter().copied().find(|&node| run.subject.state(node).leads())
        })
    }

    /// Waits until a leader is elected and the cluster is stable, and returns the leader.
    ///
    /// # Errors
    ///
    /// Fails if no leader is elected.
    pub(crate) fn settled_leader(&mut self) -> anyhow::Result<NodeId> {
        let nodes = self.subject.members().to_vec();
        self.leader_among(&nodes)?;
        self.pass(Duration::from_secs(2));
        self.leader_among(&nodes)
    }

    /// Returns all nodes.
    pub(crate) fn nodes(&self) -> Vec<NodeId> {
        self.subject.members().to_vec()
    }

    /// Returns all nodes except `node`.
    pub(crate) fn others(&self, node: NodeId) -> Vec<NodeId> {
        self.subject.members().iter().copied().filter(|&other| other != node).collect()
    }

    /// Submits `op` from `client` to `node` without waiting. Returns the index of the call.
    pub(crate) fn ask(&mut self, client: &'static str, node: NodeId, op: Op) -> usize {
        let asked = self.now();
        let request = self.subject.submit(node, op.clone());
        self.calls.push(Call { request, client, node, op, asked, answer: None });
        self.calls.len() - 1
    }

    /// Waits until a call completes, successfully or not.
    ///
    /// # Errors
    ///
    /// Fails on timeout.
    pub(crate) fn wait_for(&mut self, call: usize) -> anyhow::Result<()> {
        self.wait("an answer", |run| run.calls[call].answer.is_some().then_some(()))
    }

    /// Returns `true` if the call succeeded.
    pub(crate) fn is_done(&self, call: usize) -> bool {
        matches!(self.calls[call].answer, Some((_, Ok(Ok(_)))))
    }

    /// Submits `op` from `client` to `node` and waits for the result.
    ///
    /// # Errors
    ///
    /// Fails if the request is rejected or gets no reply.
    pub(crate) fn call(
        &mut self,
        client: &'static str,
        node: NodeId,
        op: Op,
    ) -> anyhow::Result<Outcome> {
        let call = self.ask(client, node, op.clone());
        self.wait_for(call)?;
        match &self.calls[call].answer {
            Some((_, Ok(Ok(outcome)))) => Ok(outcome.clone()),
            other => bail!("{op:?} at {node}: expected success, got {other:?}"),
        }
    }

    /// Records that `client` has crashed.
    pub(crate) fn stop(&mut self, client: &'static str) {
        self.stopped.push((self.now(), client));
    }

    /// Injects a fault or a repair.
    ///
    /// # Errors
    ///
    /// Fails if the cluster does not support the fault.
    pub(crate) fn inject(&mut self, fault: &Fault) -> anyhow::Result<()> {
        self.subject.inject(fault)?;
        self.trace.append(&mut self.subject.take_trace());
        Ok(())
    }

    /// Waits until no message is in flight, and starts the recording there.
    ///
    /// # Errors
    ///
    /// Fails if the cluster never becomes idle.
    pub(crate) fn begin(&mut self) -> anyhow::Result<()> {
        self.wait("a quiet moment", |run| {
            run.trace.clear();
            run.pass(4 * MESSAGE);
            run.trace.is_empty().then_some(())
        })?;
        self.calls.clear();
        self.trace.clear();
        let nodes = self.subject.members().to_vec();
        self.before = nodes.into_iter().map(|node| (node, self.subject.state(node))).collect();
        Ok(())
    }

    /// Returns the time at which the client received the reply to the last call.
    pub(crate) fn answered_at(&self) -> Option<Timestamp> {
        self.calls.last()?.answer.as_ref().map(|(at, _)| *at)
    }

    /// Returns the number of messages sent between nodes and the number of completed syncs, up to `until`.
    pub(crate) fn counts(&self, until: Timestamp) -> (u64, u64) {
        let events = || self.trace.iter().filter(|event| event.at <= until);
        let messages = events().filter(|event| matches!(event.what, Traced::Sent { .. })).count();
        let syncs = events().filter(|event| matches!(event.what, Traced::Synced { .. })).count();
        (messages as u64, syncs as u64)
    }

    /// Returns the time at which `node` became the leader, if that happened during the recording.
    pub(crate) fn leads_since(&self, node: NodeId) -> Option<Timestamp> {
        let leads = self.trace.iter().rev().take_while(|event| match &event.what {
            Traced::State { node: other, state, .. } => *other != node || state.leads(),
            _ => true,
        });
        let begins = leads.filter(|event| {
            matches!(&event.what, Traced::State { node: other, state, .. } if *other == node && state.leads())
        });
        begins.last().map(|event| event.at)
    }

    /// Returns the time of every event up to `until`.
    pub(crate) fn moments(&self, until: Timestamp) -> Vec<Timestamp> {
        self.trace.iter().map(|event| event.at).filter(|&at| at <= until).collect()
    }

    /// Ends the run and returns the recording.
    pub(crate) fn finish(self) -> Recorded {
        let nodes = self.subject.members().to_vec();
        let until = self.now();
        let Self { epochs, before, calls, stopped, trace, .. } = self;
        Recorded { nodes, epochs, until, before, calls, stopped, trace }
    }
}
