//! The data that a page shows for one run: node states over time, messages, faults and violated guarantees.
//!
//! A recording is independent of the world that produced the run. It is built from the run's history, which every world
//! records, and from the trace, which only the simulator records. Without a trace, the recording has no node lanes, and
//! the page notes this.
//!
//! ```text
//!  history ─ calls, holds, accesses ──▶ operations ─┐
//!  trace ─── states, messages, faults ─▶ lanes ─────┼─▶ Recording ─▶ page · export
//!  violations ──────────────────────────▶ findings ─┘
//! ```

mod contradiction;
mod faults;
mod findings;
mod operations;
mod trace;

use std::time::Duration;

use cluster::{NodeId, Role, Timestamp};
use serde::Serialize;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::checkers::history::{Access, Hold, Window};
use crate::implementation::World;
use crate::run::Report;
use crate::scenario::case::Case;

pub use faults::Bands;

/// The facts about a run that its report does not contain.
#[derive(Clone, Debug)]
pub struct About<'a> {
    /// The name of the implementation under test.
    pub implementation: &'a str,
    /// The guarantees claimed for this run. Empty if the run is outside the implementation's fault model.
    pub claims: &'a [Guarantee],
    /// The test case that was run.
    pub case: &'a Case,
    /// A one-sentence description of the scenario.
    pub summary: &'a str,
    /// The command that replays the run.
    pub replay: String,
}

/// Everything that a run's page shows.
#[derive(Clone, Debug, Serialize)]
pub struct Recording {
    /// The name of the implementation under test.
    pub implementation: String,
    /// The scenario's name.
    pub scenario: String,
    /// A one-sentence description of the scenario.
    pub summary: String,
    /// The world that the run used.
    pub world: World,
    /// The seed of the run.
    pub seed: u64,
    /// All nodes.
    pub nodes: Vec<NodeId>,
    /// The duration of the fault phase.
    pub span: Duration,
    /// The time at which the run ended.
    pub end: Timestamp,
    /// The time at which all faults were permanently healed.
    pub healed: Option<Timestamp>,
    /// The command that replays the run.
    pub replay: String,
    /// The violated guarantees. Claimed guarantees come first.
    pub findings: Vec<Finding>,
    /// The state changes of all nodes, in chronological order. The gauge names are in [`Recording::gauges`].
    pub states: Vec<StateChange>,
    /// The names of all gauges that any node reported, in order of first appearance.
    pub gauges: Vec<&'static str>,
    /// The messages between nodes, ordered by send time.
    pub messages: Vec<Message>,
    /// The intervals during which faults were active, ordered by start time.
    pub bands: Vec<Band>,
    /// All other node events, in chronological order.
    pub events: Vec<Event>,
    /// The client operations, ordered by invocation time.
    pub operations: Vec<Operation>,
    /// The periods during which clients believed that they held a lock, ordered by grant time.
    pub holds: Vec<Hold>,
    /// The client accesses to the resources that the locks guard, in chronological order.
    pub accesses: Vec<Access>,
    /// The intervals during which the cluster was required to be available, in chronological order.
    pub windows: Vec<Window>,
    /// The text of the run's fault schedule, if the schedule was recorded.
    pub schedule: Option<String>,
    /// The text of the smallest schedule that fails in the same way, if the schedule was shrunk.
    pub shrunk: Option<String>,
    /// The page for the run of the shrunk schedule, if that page exists.
    pub shrunk_page: Option<String>,
}

/// A violated guarantee, with the location of the violation in the recording.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The violated guarantee.
    pub guarantee: Guarantee,
    /// Whether the implementation claims the guarantee.
    pub claimed: bool,
    /// A one-sentence description of the violation.
    pub sentence: String,
    /// The checker's full description of the violation.
    pub detail: String,
    /// The time at which the violation became visible, if known.
    pub at: Option<Timestamp>,
    /// The nodes known to be involved.
    pub nodes: Vec<NodeId>,
    /// The operations known to be involved, as indexes into [`Recording::operations`].
    pub operations: Vec<usize>,
    /// The lock holds known to be involved, as indexes into [`Recording::holds`].
    pub holds: Vec<usize>,
    /// The conflicting operations, if the violated guarantee is linearizability.
    pub contradiction: Option<Contradiction>,
}

/// An explanation of why the history of one register is not linearizable.
#[derive(Clone, Debug, Serialize)]
pub struct Contradiction {
    /// The key of the register.
    pub key: Option<String>,
    /// A longest valid partial linearization, with the register's value after each step.
    pub order: Vec<Placed>,
    /// The operation that cannot be linearized, as an index into [`Recording::operations`].
    pub stuck: usize,
    /// The values that the register could hold at the point where `stuck` would have to take effect.
    pub states: Vec<String>,
    /// The operations that were concurrent with `stuck` but do not explain it, as indexes into
    /// [`Recording::operations`].
    pub beside: Vec<usize>,
    /// A minimal set of operations that is not linearizable, ordered by invocation time. Removing any operation makes
    /// the rest linearizable. A write is removed together with the reads that returned its value.
    pub core: Vec<usize>,
    /// The reasons why `core` is not linearizable, with one step of the argument per line.
    pub because: Vec<String>,
}

/// An operation in a linearization.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Placed {
    /// An index into [`Recording::operations`].
    pub operation: usize,
    /// The register's value after the operation.
    pub state: String,
}

/// The state of a node from a given time onwards.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct StateChange {
    /// The time of the change.
    pub at: Timestamp,
    /// The node whose state changed.
    pub node: NodeId,
    /// Whether the node is up, paused or down.
    pub condition: Condition,
    /// The node's role, if the node is up.
    pub role: Option<Role>,
    /// The node's epoch (term), or zero if the node is not up.
    pub epoch: u64,
    /// The leader that this node recognizes.
    pub leader: Option<NodeId>,
    /// The node's gauges, as pairs of an index into [`Recording::gauges`] and a value.
    pub gauges: Vec<(usize, u64)>,
}

/// The run state of a process.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// The process is running.
    Up,
    /// The process is suspended, as if by SIGSTOP.
    Paused,
    /// The process is down.
    Down,
}

/// A message between nodes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Message {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The time at which the message was sent.
    pub sent: Timestamp,
    /// The times at which the message reached the receiver's host. A dropped message has no entry, and a duplicated
    /// message has two.
    pub arrivals: Vec<Timestamp>,
    /// Whether the receiver handled the message at least once. A message to a dead host is dropped, and a message to a
    /// paused host is queued.
    pub heard: bool,
    /// The content of the message.
    pub text: String,
}

/// The interval during which a fault was active. An instantaneous fault has equal start and end times.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Band {
    /// The start time.
    pub from: Timestamp,
    /// The end time.
    pub until: Timestamp,
    /// The nodes or links that the fault affects.
    pub place: Place,
    /// A short description of the fault.
    pub label: String,
}

/// The nodes or links that a fault affects.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Place {
    /// One node.
    Node(NodeId),
    /// The links between the sides of a partition. Nodes on the same side can communicate. A node that is on no side
    /// can communicate with all nodes.
    Between(Vec<Vec<NodeId>>),
    /// The links from the first group to the second group, in that direction only.
    OneWay(Vec<NodeId>, Vec<NodeId>),
    /// All links.
    Links,
}

/// A node event other than a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Event {
    /// The time of the event.
    pub at: Timestamp,
    /// The affected node, or `None` if the event is not specific to one node.
    pub node: Option<NodeId>,
    /// The kind of the event.
    pub kind: EventKind,
    /// A one-line description of the event.
    pub text: String,
}

/// The kind of an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// A process started or refused to start.
    Boot,
    /// A process died.
    Death,
    /// A fault was injected, or ended.
    Fault,
    /// A client's request reached a node.
    Request,
    /// A node wrote to its disk, or a disk sync completed.
    Disk,
}

/// A client operation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Operation {
    /// The client process that invoked the operation.
    pub process: u32,
    /// The last node that the client sent the request to.
    pub node: NodeId,
    /// The time of the invocation.
    pub invoked: Timestamp,
    /// The time at which the client received the response or gave up.
    pub returned: Timestamp,
    /// The outcome of the operation.
    pub end: Ending,
    /// Whether the operation is a read, a write or neither.
    pub kind: OperationKind,
    /// A compact label, such as `k2 ← 17`.
    pub label: String,
    /// A full description of the operation and its outcome.
    pub text: String,
}

/// The outcome of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// The call took effect.
    Done,
    /// The call had no effect.
    Refused,
    /// The call may or may not have taken effect.
    Unknown,
}

/// The kind of a client operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum OperationKind {
    /// A read.
    Read,
    /// A write.
    Write,
    /// Any other operation, such as acquiring a lock, releasing a lock or querying the leader.
    Other,
}

impl Recording {
    /// Builds the recording of the run that `report` describes.
    ///
    /// A run with tracing disabled has nothing to show. In a world that does not support traces, the recording contains
    /// only the client history.
    pub fn of(about: About<'_>, report: &Report) -> Self {
        let About { implementation, claims, case, summary, replay } = about;
        let Report { history, trace, violations, .. } = report;
        let end = Timestamp::ZERO + report.elapsed;
        let (operations, places) = operations::operations(history);
        let mut holds = history.holds.clone();
        holds.sort_by_key(|hold| (hold.granted, hold.token));
        let lanes = trace::lanes(trace);
        let mut bands = Bands::default();
        bands.add(trace);
        let mut recording = Self {
            implementation: implementation.to_owned(),
            scenario: case.scenario.clone(),
            summary: summary.to_owned(),
            world: case.world,
            seed: case.seed,
            nodes: (1..).take(case.nodes).map(NodeId::new).collect(),
            span: case.span,
            end,
            healed: history.healed,
            replay,
            findings: Vec::new(),
            states: lanes.states,
            gauges: lanes.gauges,
            messages: lanes.messages,
            bands: bands.until(end),
            events: lanes.events,
            operations,
            holds,
            accesses: history.accesses.clone(),
            windows: history.windows.clone(),
            schedule: None,
            shrunk: None,
            shrunk_page: None,
        };
        let is_linear = |it: &Violation| it.guarantee == Guarantee::Linearizability;
        let broken = violations.iter().any(is_linear);
        let contradiction = broken.then(|| contradiction::find(history, &places)).flatten();
        recording.findings = violations
            .iter()
            .map(|violation| {
                let claimed = claims.contains(&violation.guarantee);
                findings::finding(&recording, violation, claimed, contradiction.as_ref())
            })
            .collect();
        recording.findings.sort_by_key(|finding| !finding.claimed);
        recording
    }

    /// Attaches the text of the original schedule and of the smallest schedule that fails in the same way.
    #[must_use]
    pub fn with_schedules(mut self, original: Option<String>, shrunk: Option<String>) -> Self {
        self.schedule = original;
        self.shrunk = shrunk;
        self
    }

    /// Moves the findings for `guarantee` to the front, which makes that guarantee the subject of the page.
    #[must_use]
    pub fn on(mut self, guarantee: Guarantee) -> Self {
        self.findings.sort_by_key(|finding| finding.guarantee != guarantee);
        self
    }
}

/// Formats `at` in milliseconds with microsecond precision.
pub fn millis(at: Timestamp) -> String {
    let micros = at.as_nanos() / 1_000;
    format!("{}.{:03} ms", micros / 1_000, micros % 1_000)
}
