//! The system under test: a [`Cluster`] that accepts the suite's operations and exposes as much node state as its world
//! allows.

mod in_sim;
mod in_threads;
mod meter;
mod steps;

use cluster::sim::{HeldMessage, TraceEvent};
use cluster::{Cluster, Completion, InvalidConfig, Node, NodeId, Now, Timestamp, Unsupported};
use serde::Serialize;

use crate::baseline::Counts;
use crate::checkers::guarantee::Violation;
use crate::native::NativeClient;
use crate::operations::{Answer, Op};
use crate::scenario::manual::Delivery;
use crate::settings::{Draws, Settings};
use crate::sometimes::marks::Marks;
use crate::view::NodeView;
pub use in_sim::InSim;
pub use in_threads::InThreads;
pub use steps::ProtocolStep;

/// A running cluster under test. The trait is object-safe, so that one list can hold different implementations.
pub trait SystemUnderTest: Cluster<Request = Op, Response = Answer> {
    /// Returns the first violation of each guarantee that was observed in the nodes' state. Empty if the world cannot
    /// inspect nodes.
    fn violations(&self) -> &[Violation] {
        &[]
    }

    /// Returns whether the replicas have nothing left to send to each other, or `None` if the world cannot inspect
    /// nodes.
    fn settled(&self) -> Option<bool> {
        None
    }

    /// Checks that all replicas agree. Returns `None` if the world cannot inspect nodes.
    fn converged(&self) -> Option<Result<(), String>> {
        None
    }

    /// Returns the number of durable records on the disk of `node`, or `None` if the world cannot inspect nodes.
    fn durable(&self, _node: NodeId) -> Option<usize> {
        None
    }

    /// Returns the reason why `node` refused to start, if it did and the world can inspect nodes.
    fn refusal(&self, _node: NodeId) -> Option<String> {
        None
    }

    /// Returns the state of `node` for display. Empty if the world cannot inspect nodes.
    fn kept(&self, _node: NodeId) -> Vec<Kept> {
        Vec::new()
    }

    /// Returns the log and timers of `node`, or `None` if the node is down or the world cannot inspect nodes.
    fn view(&self, _node: NodeId) -> Option<NodeView> {
        None
    }

    /// Holds, delivers or drops messages between nodes.
    ///
    /// # Errors
    /// Returns [`Unsupported`] outside the simulator, or if the message is not held.
    fn control_messages(&mut self, _delivery: Delivery) -> Result<(), Unsupported> {
        let reason = "only the simulator can hold messages";
        Err(Unsupported { fault: "manual delivery".to_owned(), reason })
    }

    /// Returns the held messages, or `None` if messages are delivered automatically.
    fn held_messages(&self) -> Option<Vec<HeldMessage>> {
        None
    }

    /// Returns the time at which the next simulated transmission or disk sync completes, if any.
    fn next_io(&self) -> Option<Timestamp> {
        None
    }

    /// Returns a hash of all events so far, if the world is deterministic.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// Returns the number of inputs that nodes have handled, or zero if the world does not count inputs.
    fn events(&self) -> u64 {
        0
    }

    /// Returns the messages, the records and other costs so far, if the world counts them.
    fn counts(&self) -> Counts {
        Counts::default()
    }

    /// Returns the catalogue of rare states and the states that this run has reached. Both are empty if the world
    /// cannot inspect nodes.
    fn sometimes(&self) -> (&'static [&'static str], Marks) {
        (&[], Marks::default())
    }

    /// Returns the end of each node's output, if nodes run as processes.
    fn said(&self) -> Vec<(NodeId, String)> {
        Vec::new()
    }

    /// Starts a graceful shutdown of `node`, as with SIGTERM. The process exits asynchronously, but the node may be
    /// restarted immediately.
    ///
    /// # Errors
    /// Returns [`Unsupported`] if nodes do not run as processes.
    fn retire(&mut self, node: NodeId) -> Result<(), Unsupported> {
        let reason = "there is no process to shut down";
        Err(Unsupported { fault: format!("the retirement of {node}"), reason })
    }

    /// Starts a [native client](crate::native), which sends pattern-specific requests that are chosen by `seed`. Has no
    /// effect if the world cannot inspect nodes.
    fn start_native(&mut self, _seed: u64) {}

    /// Starts a [second native client](Pattern::companion) beside the first, if the pattern has one.
    fn start_companion(&mut self, _seed: u64) {}

    /// Tells the native clients that disks will be lost.
    fn expect_lost_disks(&mut self) {}

    /// Makes `poll` return early before some messages arrive, which are chosen by `seed`. Has no effect outside the
    /// simulator.
    fn stop_at_steps(&mut self, _seed: u64) {}

    /// Returns the message before which the last `poll` has stopped, if any.
    fn stopped_at(&self) -> Option<ProtocolStep> {
        None
    }

    /// Starts a client that repeatedly requests leadership transfers, in place of the native client. Has no effect
    /// outside the simulator.
    fn start_handovers(&mut self, _seed: u64) {}

    /// Rebuilds the cluster with random settings derived from `seed`, and returns the settings. The cluster must not
    /// have run yet. Only the simulator randomizes settings.
    ///
    /// # Errors
    /// Returns an error if the node rejects the resulting configuration.
    fn draw_settings(&mut self, _seed: u64) -> Result<Settings, InvalidConfig> {
        Ok(Settings::default())
    }

    /// Notifies the native clients that the fault phase has ended and only their final requests remain.
    fn finish_native(&mut self) {}

    /// Returns `true` if the native clients have no requests left.
    fn is_native_finished(&self) -> bool {
        true
    }

    /// Starts recording all events, if the world supports tracing.
    fn start_trace(&mut self) {}

    /// Removes and returns the recorded events.
    fn take_trace(&mut self) -> Vec<TraceEvent> {
        Vec::new()
    }
}

/// An item of a node's state for display, such as a log entry, a value, a lock or a lease.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Kept {
    /// A compact label.
    pub text: String,
    /// A full description.
    pub note: String,
    /// Whether the item is final. An uncommitted entry is not, because it may still be discarded.
    pub firm: bool,
}

impl Kept {
    /// Creates an item that is final.
    pub(crate) fn new(text: impl Into<String>, note: impl Into<String>) -> Self {
        Self { text: text.into(), note: note.into(), firm: true }
    }
}

/// Adapts a [`Node`] to the suite by translating requests and responses and by checking invariants.
pub trait Pattern: Send + Sync + 'static {
    /// The node type.
    type Node: Node;
    /// The invariant monitor, which observes the nodes' states during one run.
    type Monitor: Default + Send;

    /// Converts `op` into the node's request type. A workload sends only operations that the implementation supports.
    fn request(op: Op) -> <Self::Node as Node>::Request;

    /// Converts `response` into the suite's answer type.
    fn answer(response: <Self::Node as Node>::Response) -> Answer;

    /// Returns the request that makes a node hand over its responsibilities before a shutdown, if the pattern has such
    /// a request.
    fn farewell() -> Option<<Self::Node as Node>::Request> {
        None
    }

    /// Checks invariants after the node `stepped` has taken a step in the simulator. `all` iterates over all running
    /// nodes.
    fn observe(
        monitor: &mut Self::Monitor,
        stepped: Seen<'_, Self::Node>,
        all: &mut dyn Iterator<Item = Seen<'_, Self::Node>>,
    ) -> Result<(), Violation>;

    /// Randomizes the [settings](crate::settings), using only values under which the implementation's claims hold.
    fn vary(draws: Draws<<Self::Node as Node>::Config>) -> Draws<<Self::Node as Node>::Config> {
        draws
    }

    /// Returns a client that sends pattern-specific requests, if the pattern has such a client.
    fn native() -> Option<Box<dyn NativeClient<Self::Node>>> {
        None
    }

    /// Returns a native client for the features that the first one does not use, so that the features interleave.
    fn companion() -> Option<Box<dyn NativeClient<Self::Node>>> {
        None
    }

    /// Returns the index of the [rare state](Pattern::SOMETIMES) that sending this request reaches, if any.
    fn asked(_request: &<Self::Node as Node>::Request) -> Option<usize> {
        None
    }

    /// Checks that `recovered`, a copy that was booted from all writes of `node`, has lost no state. Called after each
    /// log compaction and before each crash.
    fn recovers(_node: &Self::Node, _recovered: Self::Node) -> Result<(), Violation> {
        Ok(())
    }

    /// The names of up to 64 rare states that a full suite must reach. In a pattern with leaders, the first must be
    /// "two nodes act as leader at once".
    const SOMETIMES: &'static [&'static str] = &[];

    /// Returns the rare states that `monitor` has observed.
    fn marks(_monitor: &Self::Monitor) -> Marks {
        Marks::default()
    }

    /// Marks the rare states that a node's gauges indicate. Called before each fault and when coverage is reported.
    fn notice_gauges(_gauges: &[(&'static str, u64)], _marks: &mut Marks) {}

    /// Returns the state of a node for display.
    fn kept(_node: Seen<'_, Self::Node>) -> Vec<Kept> {
        Vec::new()
    }

    /// Returns the log and timers of a node for display.
    fn view(_node: Seen<'_, Self::Node>) -> NodeView {
        NodeView::default()
    }

    /// Returns `true` if the replicas have no requests in progress and no stored hints.
    fn settled(_nodes: &mut dyn Iterator<Item = Seen<'_, Self::Node>>) -> bool {
        true
    }

    /// Checks that all replicas agree. Called at the end of a run, when all nodes are up.
    fn converged(_nodes: &mut dyn Iterator<Item = Seen<'_, Self::Node>>) -> Result<(), String> {
        Ok(())
    }
}

/// A view of a running node: the node's id, a reference to the node, and its clock readings.
pub type Seen<'a, N> = (NodeId, &'a N, Now);

/// The functions in which the patterns of one node type differ. Passing them as values lets those patterns share one
/// instantiation of [`InSim`] and [`InThreads`], which shortens the build.
pub(crate) struct Variant<N: Node> {
    request: fn(Op) -> N::Request,
    answer: fn(N::Response) -> Answer,
    vary: fn(Draws<N::Config>) -> Draws<N::Config>,
    pub(crate) native: fn() -> Option<Box<dyn NativeClient<N>>>,
}

impl<N: Node> Variant<N> {
    pub(crate) fn of<P: Pattern<Node = N>>() -> Self {
        Self { request: P::request, answer: P::answer, vary: P::vary, native: P::native }
    }

    fn translate(&self, completion: Completion<N::Response>) -> Completion<Answer> {
        let Completion { request, at, outcome } = completion;
        Completion { request, at, outcome: outcome.map(self.answer) }
    }
}
