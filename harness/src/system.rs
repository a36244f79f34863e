//! The system under test: a [`Cluster`] that takes the suite's operations, and lets its nodes be inspected as far as
//! its world allows.

use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::sim::{self, Sim, Stepped, TraceEvent};
use cluster::threads::Threads;
use cluster::{
    Cluster, Completion, Fault, InvalidConfig, Members, Node, NodeId, NodeState, Now, RequestId,
    Timestamp, Unsupported, threads,
};

use serde::Serialize;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::Setting;
use crate::native::handover::HandoverClient;
use crate::native::{Native, NativeClient};
use crate::operations::{Answer, Op};
use crate::settings::{Draws, Settings};
use crate::sometimes::Marks;

/// A running cluster under test. Object-safe: one table holds unlike implementations.
pub trait SystemUnderTest: Cluster<Request = Op, Response = Answer> {
    /// What its world has seen broken so far, from the nodes' own states; the first of each
    /// guarantee. Empty in worlds that cannot look inside.
    fn violations(&self) -> &[Violation] {
        &[]
    }

    /// Whether nothing is on its way between replicas; none in worlds that cannot look inside.
    fn settled(&self) -> Option<bool> {
        None
    }

    /// Whether all replicas agree by now; none in worlds that cannot look inside.
    fn converged(&self) -> Option<Result<(), String>> {
        None
    }

    /// How many records are durable on the disk of `node`; none in worlds that cannot look inside.
    fn durable(&self, _node: NodeId) -> Option<usize> {
        None
    }

    /// Why `node` refused to start, if it did, in worlds that can look inside.
    fn refusal(&self, _node: NodeId) -> Option<String> {
        None
    }

    /// What `node` keeps, for people; nothing in worlds that cannot look inside.
    fn kept(&self, _node: NodeId) -> Vec<Kept> {
        Vec::new()
    }

    /// A hash over everything that happened, in worlds that replay.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// How many inputs nodes have handled, in worlds that count them.
    fn events(&self) -> u64 {
        0
    }

    /// The rare states that a full run must have been in, and which of them this one was in. None in
    /// worlds that cannot look inside.
    fn sometimes(&self) -> (&'static [&'static str], Marks) {
        (&[], Marks::default())
    }

    /// What each node has said on its outputs, the end of it, in worlds of processes.
    fn said(&self) -> Vec<(NodeId, String)> {
        Vec::new()
    }

    /// Tells `node` to stop, as by SIGTERM, in worlds of processes; it ends in its own time, and may be
    /// started again at once.
    ///
    /// # Errors
    /// [`Unsupported`] elsewhere.
    fn retire(&mut self, node: NodeId) -> Result<(), Unsupported> {
        let reason = "there is no process that could be told to stop";
        Err(Unsupported { fault: format!("the retirement of {node}"), reason })
    }

    /// From now on a [native client](crate::native) asks, too, what only this pattern can be asked, in worlds that
    /// can look inside. `seed` decides what it leaves to chance.
    fn start_native(&mut self, _seed: u64) {}

    /// From now on leaders are asked to hand over again and again, in the simulated world. This takes the place of
    /// the native client.
    fn start_handovers(&mut self, _seed: u64) {}

    /// Replaces a cluster that has not run yet by one with settings drawn from `seed`, and returns them. Only the
    /// simulated world draws any.
    ///
    /// # Errors
    /// What the node says of the drawn configuration.
    fn draw_settings(&mut self, _seed: u64) -> Result<Settings, InvalidConfig> {
        Ok(Settings::default())
    }

    /// Faults are over: the native client, if there is one, asks only what is left to be asked.
    fn finish_native(&mut self) {}

    /// Whether nothing is left for the native client to ask.
    fn is_native_finished(&self) -> bool {
        true
    }

    /// From now on keep an event for everything that happens, in worlds that can.
    fn start_trace(&mut self) {}

    /// The events kept.
    fn take_trace(&mut self) -> Vec<TraceEvent> {
        Vec::new()
    }
}

/// The name of [`SystemUnderTest`] in earlier releases.
#[doc(hidden)]
pub use SystemUnderTest as Subject;

/// Something that a node keeps, for people: an entry of its log, a value, a lock, a lease.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Kept {
    /// What it is, in as few letters as may be.
    pub text: String,
    /// The same in full.
    pub note: String,
    /// Whether it stays: an entry that is not committed may be dropped.
    pub firm: bool,
}

impl Kept {
    /// Something that stays.
    pub(crate) fn new(text: impl Into<String>, note: impl Into<String>) -> Self {
        Self { text: text.into(), note: note.into(), firm: true }
    }
}

/// How a [`Node`] joins the suite: its words, and its invariants.
pub trait Pattern: Send + Sync + 'static {
    /// The node.
    type Node: Node;
    /// Watches the nodes' states over one run.
    type Monitor: Default + Send;

    /// The node's word for `op`. Workloads ask only what the implementation's kind can be asked.
    fn request(op: Op) -> <Self::Node as Node>::Request;

    /// The suite's word for `response`.
    fn answer(response: <Self::Node as Node>::Response) -> Answer;

    /// What a node is asked before it is stopped, so that it hands over what it holds, if there is such a
    /// thing.
    fn farewell() -> Option<<Self::Node as Node>::Request> {
        None
    }

    /// Looks at the node that has just taken a step in the simulated world, and at as many of all
    /// nodes that are up as it takes.
    fn observe(
        monitor: &mut Self::Monitor,
        stepped: Seen<'_, Self::Node>,
        all: &mut dyn Iterator<Item = Seen<'_, Self::Node>>,
    ) -> Result<(), Violation>;

    /// Draws [settings](crate::settings) under which the implementation keeps its claims.
    fn vary(draws: Draws<<Self::Node as Node>::Config>) -> Draws<<Self::Node as Node>::Config> {
        draws
    }

    /// A client that asks what only this pattern can be asked, if there is one.
    fn native() -> Option<Box<dyn NativeClient<Self::Node>>> {
        None
    }

    /// Which of the [rare states](Pattern::SOMETIMES) it is that a client asks this, if it is one.
    fn asked(_request: &<Self::Node as Node>::Request) -> Option<usize> {
        None
    }

    /// Whether `recovered`, a second node that came up from all that `node` has written, has forgotten nothing. Asked
    /// whenever the node has shortened its log, and before it dies.
    fn recovers(_node: &Self::Node, _recovered: Self::Node) -> Result<(), Violation> {
        Ok(())
    }

    /// The rare states that a full run must have been in, by name; at most 64. The first is "two nodes
    /// act as leader at once" where nodes lead.
    const SOMETIMES: &'static [&'static str] = &[];

    /// Which of them `monitor` has seen.
    fn marks(_monitor: &Self::Monitor) -> Marks {
        Marks::default()
    }

    /// Ticks off what a node's gauges show; asked now and then.
    fn notice_gauges(_gauges: &[(&'static str, u64)], _marks: &mut Marks) {}

    /// What a node keeps, for people.
    fn kept(_node: Seen<'_, Self::Node>) -> Vec<Kept> {
        Vec::new()
    }

    /// Whether nothing is on its way between replicas: no request under way, no hint kept.
    fn settled(_nodes: &mut dyn Iterator<Item = Seen<'_, Self::Node>>) -> bool {
        true
    }

    /// Whether all replicas agree; asked at the end of a run, with all nodes up.
    fn converged(_nodes: &mut dyn Iterator<Item = Seen<'_, Self::Node>>) -> Result<(), String> {
        Ok(())
    }
}

/// A node that is up, seen from outside: its name, itself, and what its clocks show.
pub type Seen<'a, N> = (NodeId, &'a N, Now);

/// A [`Pattern`] in the simulated world.
pub struct InSim<P: Pattern> {
    sim: Sim<P::Node>,
    watch: Watch<P>,
    native: Option<Native<P::Node>>,
    /// What `sim` was built from.
    origin: (<P::Node as Node>::Config, Members, sim::Options),
    latencies: Vec<(NodeId, NodeId, RangeInclusive<Duration>)>,
}

/// What watches a simulation from outside while it steps.
struct Watch<P: Pattern> {
    members: Vec<NodeId>,
    /// How many records each of them had let go when it was last recovered.
    forgotten: Vec<usize>,
    monitor: P::Monitor,
    marks: Marks,
    violations: Vec<Violation>,
}

impl<P: Pattern> InSim<P> {
    /// A cluster as `setting` says.
    ///
    /// # Errors
    /// What the node says of its configuration.
    pub fn start(
        config: <P::Node as Node>::Config,
        setting: &Setting,
    ) -> Result<Self, InvalidConfig> {
        let members = Members::first(setting.nodes)?;
        let watch = Watch {
            members: members.as_slice().to_vec(),
            forgotten: vec![0; members.count()],
            monitor: P::Monitor::default(),
            marks: Marks::default(),
            violations: Vec::new(),
        };
        let origin = (config.clone(), members.clone(), setting.sim.clone());
        let sim = Sim::new(config, members, setting.sim.clone())?;
        Ok(Self { sim, watch, native: None, origin, latencies: Vec::new() })
    }

    /// Sets the latency between two nodes that are far apart.
    pub(crate) fn set_latency(
        &mut self,
        one: NodeId,
        other: NodeId,
        latency: RangeInclusive<Duration>,
    ) {
        self.sim.set_latency(one, other, latency.clone());
        self.latencies.push((one, other, latency));
    }
}

impl<P: Pattern> Watch<P> {
    fn look(&mut self, sim: &Sim<P::Node>, step: Stepped) {
        let Stepped::Node(id) = step else { return };
        let leaders = self.members.iter().filter(|&&id| sim.peek(id).leads());
        // Who took no step has not become one.
        if sim.peek(id).leads() && leaders.clone().count() > 1 {
            let leaders: Vec<_> = leaders.collect();
            let what = format!("{leaders:?} act as leader at once, at {:?}", sim.now());
            self.report(Violation::new(Guarantee::NoSplitBrain, what));
            self.marks.set(0);
        }
        self.look_at_disk(sim, id);
        let Some(stepped) = seen(sim, id) else { return };
        let mut all = self.members.iter().filter_map(|&id| seen(sim, id));
        let result = P::observe(&mut self.monitor, stepped, &mut all);
        self.note(sim, result);
    }

    /// Recovers a second node from the disk of `id` if the first has shortened its log since that was last done.
    fn look_at_disk(&mut self, sim: &Sim<P::Node>, id: NodeId) {
        let Some(place) = self.members.iter().position(|&it| it == id) else { return };
        let forgotten = sim.forgotten(id);
        if std::mem::replace(&mut self.forgotten[place], forgotten) < forgotten {
            self.recover(sim, id);
        }
    }

    /// Compares the node with a second one that comes up from what the first has written.
    fn recover(&mut self, sim: &Sim<P::Node>, id: NodeId) {
        let (Some(node), Some(recovered)) = (sim.node(id), sim.recovered(id)) else { return };
        let result = match recovered {
            Ok(recovered) => P::recovers(node, recovered),
            Err(refusal) => {
                let what = format!("{id} would refuse to come up: {refusal}");
                Err(Violation::new(Guarantee::Availability, what))
            }
        };
        self.note(sim, result);
    }

    /// Reports what is broken, if anything, with the time.
    fn note(&mut self, sim: &Sim<P::Node>, result: Result<(), Violation>) {
        if let Err(Violation { guarantee, what }) = result {
            let what = format!("{what}, at {:?}", sim.now());
            self.report(Violation { guarantee, what });
        }
    }

    /// Ticks off that a client asks `request`.
    fn note_asked(&mut self, request: &<P::Node as Node>::Request) {
        if let Some(state) = P::asked(request) {
            self.marks.set(state);
        }
    }

    /// Ticks off what the gauges of the nodes that are up show.
    fn look_at_gauges(&self, sim: &Sim<P::Node>, marks: &mut Marks) {
        for node in self.members.iter().filter_map(|&id| sim.node(id)) {
            P::notice_gauges(&node.gauges(), marks);
        }
    }

    fn report(&mut self, violation: Violation) {
        if self.violations.iter().all(|known| known.guarantee != violation.guarantee) {
            self.violations.push(violation);
        }
    }
}

fn seen<N: Node>(sim: &Sim<N>, id: NodeId) -> Option<Seen<'_, N>> {
    Some((id, sim.node(id)?, sim.clock(id)))
}

impl<P: Pattern> Cluster for InSim<P> {
    type Request = Op;
    type Response = Answer;

    fn members(&self) -> &[NodeId] {
        self.sim.members()
    }

    fn now(&self) -> Timestamp {
        self.sim.now()
    }

    fn submit(&mut self, node: NodeId, request: Op) -> RequestId {
        let request = P::request(request);
        self.watch.note_asked(&request);
        self.sim.submit(node, request)
    }

    fn poll(&mut self, until: Timestamp) -> Option<Completion<Answer>> {
        loop {
            let wake = self.native.as_ref().map(Native::wake).filter(|wake| *wake <= until);
            let watch = &mut self.watch;
            let next = wake.unwrap_or(until);
            let completion = self.sim.poll_observed(next, |sim, step| watch.look(sim, step));
            match (completion, &mut self.native) {
                (Some(completion), Some(native)) if native.awaits(completion.request) => {
                    let result = native.answered(&self.sim, completion);
                    self.watch.note(&self.sim, result);
                }
                (Some(completion), _) => return Some(translate::<P>(completion)),
                (None, Some(native)) if wake.is_some() => {
                    native.act(&mut self.sim, |request| self.watch.note_asked(request));
                }
                (None, _) => return None,
            }
        }
    }

    fn state(&mut self, node: NodeId) -> NodeState {
        self.sim.state(node)
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported> {
        // What a node has counted dies with it.
        let mut marks = self.watch.marks;
        self.watch.look_at_gauges(&self.sim, &mut marks);
        self.watch.marks = marks;
        match fault {
            Fault::Crash { node } => self.watch.recover(&self.sim, *node),
            Fault::PowerLoss => {
                for id in self.watch.members.clone() {
                    self.watch.recover(&self.sim, id);
                }
            }
            _ => {}
        }
        if let (Fault::Wipe { .. } | Fault::Rot { .. }, Some(native)) = (fault, &mut self.native) {
            native.note_lost_disk();
        }
        self.sim.inject(fault)?;
        // Nodes may have run: one that was started, or that goes on.
        for id in self.watch.members.clone() {
            self.watch.look(&self.sim, Stepped::Node(id));
        }
        Ok(())
    }
}

impl<P: Pattern> SystemUnderTest for InSim<P> {
    fn violations(&self) -> &[Violation] {
        &self.watch.violations
    }

    fn settled(&self) -> Option<bool> {
        let mut all = self.watch.members.iter().filter_map(|&id| seen(&self.sim, id));
        Some(P::settled(&mut all))
    }

    fn converged(&self) -> Option<Result<(), String>> {
        let mut all = self.watch.members.iter().filter_map(|&id| seen(&self.sim, id));
        Some(P::converged(&mut all))
    }

    fn durable(&self, node: NodeId) -> Option<usize> {
        Some(self.sim.durable(node).len())
    }

    fn refusal(&self, node: NodeId) -> Option<String> {
        self.sim.refusal(node).map(ToString::to_string)
    }

    fn kept(&self, node: NodeId) -> Vec<Kept> {
        seen(&self.sim, node).map(P::kept).unwrap_or_default()
    }

    fn sometimes(&self) -> (&'static [&'static str], Marks) {
        let mut marks = self.watch.marks.and(P::marks(&self.watch.monitor));
        self.watch.look_at_gauges(&self.sim, &mut marks);
        (P::SOMETIMES, marks)
    }

    fn digest(&self) -> Option<u64> {
        Some(self.sim.digest())
    }

    fn events(&self) -> u64 {
        self.sim.events()
    }

    fn start_native(&mut self, seed: u64) {
        self.native = P::native().map(|client| Native::new(client, seed));
    }

    fn start_handovers(&mut self, seed: u64) {
        let client = P::farewell().map(|request| Box::new(HandoverClient::new(request)));
        self.native = client.map(|client| Native::new(client, seed));
    }

    fn draw_settings(&mut self, seed: u64) -> Result<Settings, InvalidConfig> {
        let (config, members, options) = self.origin.clone();
        let (config, settings) = P::vary(Draws::new(config, members.count(), seed)).finish();
        if !settings.drawn.is_empty() {
            self.sim = Sim::new(config, members, options)?;
            for (one, other, latency) in self.latencies.clone() {
                self.sim.set_latency(one, other, latency);
            }
        }
        Ok(settings)
    }

    fn finish_native(&mut self) {
        if let Some(native) = &mut self.native {
            let result = native.finish(&self.sim);
            self.watch.note(&self.sim, result);
        }
    }

    fn is_native_finished(&self) -> bool {
        self.native.as_ref().is_none_or(Native::finished)
    }

    fn start_trace(&mut self) {
        self.sim.start_trace();
    }

    fn take_trace(&mut self) -> Vec<TraceEvent> {
        self.sim.take_trace()
    }
}

/// A [`Pattern`] in the threads world.
pub struct InThreads<P: Pattern> {
    threads: Threads<P::Node>,
}

impl<P: Pattern> InThreads<P> {
    /// A cluster of as many nodes as `setting` says; its seed decides what is not left to the
    /// scheduler.
    ///
    /// # Errors
    /// What the node says of its configuration.
    pub fn start(
        config: <P::Node as Node>::Config,
        setting: &Setting,
    ) -> Result<Self, InvalidConfig> {
        let options = threads::Options { seed: setting.sim.seed, ..threads::Options::default() };
        let threads = Threads::start(config, Members::first(setting.nodes)?, options)?;
        Ok(Self { threads })
    }
}

impl<P: Pattern> Cluster for InThreads<P> {
    type Request = Op;
    type Response = Answer;

    fn members(&self) -> &[NodeId] {
        self.threads.members()
    }

    fn now(&self) -> Timestamp {
        self.threads.now()
    }

    fn submit(&mut self, node: NodeId, request: Op) -> RequestId {
        self.threads.submit(node, P::request(request))
    }

    fn poll(&mut self, until: Timestamp) -> Option<Completion<Answer>> {
        self.threads.poll(until).map(translate::<P>)
    }

    fn state(&mut self, node: NodeId) -> NodeState {
        self.threads.state(node)
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported> {
        self.threads.inject(fault)
    }
}

impl<P: Pattern> SystemUnderTest for InThreads<P> {}

fn translate<P: Pattern>(
    completion: Completion<<P::Node as Node>::Response>,
) -> Completion<Answer> {
    let Completion { request, at, outcome } = completion;
    Completion { request, at, outcome: outcome.map(P::answer) }
}
