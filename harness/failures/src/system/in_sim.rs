//! Runs a pattern in the simulator, and checks its invariants after each step.

use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::sim::{self, HeldMessage, Sim, Stepped, TraceEvent};
use cluster::{
    Cluster, Completion, Fault, InvalidConfig, Members, Node, NodeId, NodeState, RequestId,
    Timestamp, Unsupported,
};

use super::meter::Meter;
use super::steps::{Kind, ProtocolStep, StepSelector};
use super::{Kept, Pattern, Seen, SystemUnderTest, Variant};
use crate::baseline::Counts;
use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::Setting;
use crate::native::Native;
use crate::native::handover::HandoverClient;
use crate::operations::{Answer, Op, node_list};
use crate::scenario::manual::Delivery;
use crate::settings::{Draws, Settings};
use crate::sometimes::Marks;
use crate::view::NodeView;

/// A [`Pattern`] that runs in the simulator.
pub struct InSim<P: Pattern> {
    pub(crate) variant: Variant<P::Node>,
    sim: Sim<P::Node>,
    watch: Watch<P>,
    natives: Vec<Native<P::Node>>,
    selector: Option<StepSelector>,
    /// The message before which the last poll has stopped.
    stopped_at: Option<ProtocolStep>,
    /// The arguments that `sim` was built from.
    origin: (<P::Node as Node>::Config, Members, sim::Options),
    latencies: Vec<(NodeId, NodeId, RangeInclusive<Duration>)>,
}

/// The observer that checks invariants after each step of a simulation.
struct Watch<P: Pattern> {
    /// The number of records that each member had discarded at its last recovery check.
    forgotten: Vec<usize>,
    monitor: P::Monitor,
    marks: Marks,
    meter: Meter,
    violations: Vec<Violation>,
}

impl<P: Pattern> InSim<P> {
    /// Starts a simulated cluster with the given `setting`.
    ///
    /// # Errors
    /// Returns an error if the node rejects the configuration.
    pub fn start(
        config: <P::Node as Node>::Config,
        setting: &Setting,
    ) -> Result<Self, InvalidConfig> {
        let members = Members::first(setting.nodes)?;
        let watch = Watch {
            forgotten: vec![0; members.count()],
            monitor: P::Monitor::default(),
            marks: Marks::default(),
            meter: Meter::default(),
            violations: Vec::new(),
        };
        let origin = (config.clone(), members.clone(), setting.sim.clone());
        let sim = Sim::new(config, members, setting.sim.clone())?;
        let variant = Variant::of::<P>();
        Ok(Self {
            variant,
            sim,
            watch,
            natives: Vec::new(),
            selector: None,
            stopped_at: None,
            origin,
            latencies: Vec::new(),
        })
    }

    pub(crate) fn with(self, variant: Variant<P::Node>) -> Self {
        Self { variant, ..self }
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

    /// Runs the simulation until `until`, a completion or a selected message.
    fn run(&mut self, until: Timestamp) -> Option<Completion<<P::Node as Node>::Response>> {
        let Self { sim, watch, selector, stopped_at, .. } = self;
        loop {
            if stopped_at.take().is_none()
                && let Some((from, to, message)) = sim.next_message(until)
            {
                let kind = Kind::of(message);
                watch.meter.note_message::<P::Node>(kind, message);
                if selector.as_mut().is_some_and(|it| it.selects(kind)) {
                    *stopped_at = Some(ProtocolStep { from, to });
                    return None;
                }
            }
            match sim.step(until) {
                Stepped::Idle => return None,
                Stepped::Client => return sim.poll(Timestamp::ZERO),
                step @ Stepped::Node(_) => watch.check_step(sim, step),
            }
        }
    }
}

impl<P: Pattern> Watch<P> {
    fn check_step(&mut self, sim: &Sim<P::Node>, step: Stepped) {
        let Stepped::Node(id) = step else { return };
        let leaders = sim.members().iter().filter(|&&id| sim.peek(id).leads());
        // Only the node that took a step can have become a leader.
        if sim.peek(id).leads() && leaders.clone().count() > 1 {
            let leaders = node_list(&Vec::from_iter(leaders.copied()));
            let what = format!("{leaders} act as leader at once, at {:?}", sim.now());
            self.report(Violation::new(Guarantee::NoSplitBrain, what));
            self.marks.set(0);
        }
        self.check_compaction(sim, id);
        let Some(stepped) = seen(sim, id) else { return };
        let result = P::observe(&mut self.monitor, stepped, &mut running(sim));
        self.note(sim, result);
    }

    /// Runs the recovery check for node `id` if the node has compacted its log since the last check.
    fn check_compaction(&mut self, sim: &Sim<P::Node>, id: NodeId) {
        let Some(place) = sim.members().iter().position(|&it| it == id) else { return };
        let forgotten = sim.forgotten(id);
        if std::mem::replace(&mut self.forgotten[place], forgotten) < forgotten {
            self.check_recovery(sim, id);
        }
    }

    /// Boots a copy of the node from its writes, and compares the copy with the running node.
    fn check_recovery(&mut self, sim: &Sim<P::Node>, id: NodeId) {
        let (Some(node), Some(recovered)) = (sim.node(id), sim.recovered(id)) else { return };
        self.meter.recovery_checks += 1;
        let result = match recovered {
            Ok(recovered) => P::recovers(node, recovered),
            Err(refusal) => {
                let what = format!("{id} would refuse to start: {refusal}");
                Err(Violation::new(Guarantee::Availability, what))
            }
        };
        self.note(sim, result);
    }

    /// Records the violation in `result`, if any, with the current time.
    fn note(&mut self, sim: &Sim<P::Node>, result: Result<(), Violation>) {
        if let Err(Violation { guarantee, what }) = result {
            let what = format!("{what}, at {:?}", sim.now());
            self.report(Violation { guarantee, what });
        }
    }

    /// Marks the rare state that sending `request` reaches.
    fn note_asked(&mut self, request: &<P::Node as Node>::Request) {
        if let Some(state) = P::asked(request) {
            self.marks.set(state);
        }
    }

    /// Reads the gauges of the running nodes, and marks the rare states that they indicate.
    fn read_gauges(&mut self, sim: &Sim<P::Node>) {
        for gauges in running(sim).map(|it| it.1.gauges()) {
            P::notice_gauges(&gauges, &mut self.marks);
            self.meter.note_gauges(&gauges);
        }
    }

    fn report(&mut self, violation: Violation) {
        if self.violations.iter().all(|known| known.guarantee != violation.guarantee) {
            self.violations.push(violation);
        }
    }
}

fn running<N: Node>(sim: &Sim<N>) -> impl Iterator<Item = Seen<'_, N>> {
    sim.members().iter().filter_map(|&id| seen(sim, id))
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
        let request = (self.variant.request)(request);
        self.watch.note_asked(&request);
        self.sim.submit(node, request)
    }

    fn poll(&mut self, until: Timestamp) -> Option<Completion<Answer>> {
        loop {
            let wake = self.natives.iter().map(Native::wake).min().filter(|wake| *wake <= until);
            let Some(completion) = self.run(wake.unwrap_or(until)) else {
                let wake = wake.filter(|_| self.stopped_at.is_none())?;
                for native in self.natives.iter_mut().filter(|native| native.wake() == wake) {
                    native.act(&mut self.sim, |request| self.watch.note_asked(request));
                }
                continue;
            };
            let Some(native) = self.natives.iter_mut().find(|it| it.awaits(completion.request))
            else {
                return Some(self.variant.translate(completion));
            };
            let result = native.answered(&self.sim, completion);
            self.watch.note(&self.sim, result);
        }
    }

    fn state(&mut self, node: NodeId) -> NodeState {
        self.sim.state(node)
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported> {
        // Read the gauges first, because a crash resets them.
        self.watch.read_gauges(&self.sim);
        match fault {
            Fault::Crash { node } => self.watch.check_recovery(&self.sim, *node),
            Fault::PowerLoss => {
                for &id in self.sim.members() {
                    self.watch.check_recovery(&self.sim, id);
                }
            }
            _ => {}
        }
        if let Fault::Wipe { .. } | Fault::Rot { .. } = fault {
            self.expect_lost_disks();
        }
        self.sim.inject(fault)?;
        // A restarted or resumed node may have taken a step.
        for &id in self.sim.members() {
            self.watch.check_step(&self.sim, Stepped::Node(id));
        }
        Ok(())
    }
}

impl<P: Pattern> SystemUnderTest for InSim<P> {
    fn violations(&self) -> &[Violation] {
        &self.watch.violations
    }

    fn settled(&self) -> Option<bool> {
        Some(P::settled(&mut running(&self.sim)))
    }

    fn converged(&self) -> Option<Result<(), String>> {
        Some(P::converged(&mut running(&self.sim)))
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

    fn view(&self, node: NodeId) -> Option<NodeView> {
        seen(&self.sim, node).map(P::view)
    }

    fn control_messages(&mut self, delivery: Delivery) -> Result<(), Unsupported> {
        let check = |was_held: bool, number: u64| {
            let fault = format!("the step for message {number}");
            was_held.ok_or(Unsupported { fault, reason: "the message is not held" })
        };
        match delivery {
            Delivery::Hold => self.sim.hold_messages(),
            Delivery::Release => self.sim.release_messages(),
            Delivery::Deliver(number) => check(self.sim.deliver_held(number), number.0)?,
            Delivery::Drop(number) => check(self.sim.drop_held(number), number.0)?,
        }
        Ok(())
    }

    fn held_messages(&self) -> Option<Vec<HeldMessage>> {
        self.sim.held_messages()
    }

    fn next_io(&self) -> Option<Timestamp> {
        self.sim.next_io()
    }

    fn sometimes(&self) -> (&'static [&'static str], Marks) {
        let mut marks = self.watch.marks.and(P::marks(&self.watch.monitor));
        running(&self.sim).for_each(|it| P::notice_gauges(&it.1.gauges(), &mut marks));
        (P::SOMETIMES, marks)
    }

    fn digest(&self) -> Option<u64> {
        Some(self.sim.digest())
    }

    fn events(&self) -> u64 {
        self.sim.events()
    }

    fn counts(&self) -> Counts {
        self.watch.meter.counts(&self.sim)
    }

    fn start_native(&mut self, seed: u64) {
        self.natives = Vec::from_iter((self.variant.native)().map(|it| Native::new(it, seed)));
    }

    fn start_companion(&mut self, seed: u64) {
        self.natives.extend(P::companion().map(|client| Native::new(client, seed)));
    }

    fn expect_lost_disks(&mut self) {
        self.natives.iter_mut().for_each(Native::note_lost_disk);
    }

    fn stop_at_steps(&mut self, seed: u64) {
        self.selector = Some(StepSelector::new(seed));
    }

    fn stopped_at(&self) -> Option<ProtocolStep> {
        self.stopped_at
    }

    fn start_handovers(&mut self, seed: u64) {
        let client = P::farewell().map(|request| Box::new(HandoverClient::new(request)));
        self.natives = Vec::from_iter(client.map(|client| Native::new(client, seed)));
    }

    fn draw_settings(&mut self, seed: u64) -> Result<Settings, InvalidConfig> {
        let (config, members, options) = self.origin.clone();
        let (config, settings) =
            (self.variant.vary)(Draws::new(config, members.count(), seed)).finish();
        if !settings.drawn.is_empty() {
            self.sim = Sim::new(config, members, options)?;
            for (one, other, latency) in self.latencies.clone() {
                self.sim.set_latency(one, other, latency);
            }
        }
        Ok(settings)
    }

    fn finish_native(&mut self) {
        for native in &mut self.natives {
            let result = native.finish(&self.sim);
            self.watch.note(&self.sim, result);
        }
    }

    fn is_native_finished(&self) -> bool {
        self.natives.iter().all(Native::finished)
    }

    fn start_trace(&mut self) {
        self.sim.start_trace();
    }

    fn take_trace(&mut self) -> Vec<TraceEvent> {
        self.sim.take_trace()
    }
}
