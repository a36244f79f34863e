//! A deterministic, single-threaded simulator with virtual time.
//!
//! All future events are kept in a queue that is ordered by time. Each step removes the first event, delivers it to the
//! affected node, and enqueues the node's messages with a random latency. All randomness derives from a single seed, so
//! the same seed reproduces the same run exactly. Virtual time jumps from event to event, so a simulated hour takes
//! only as long as processing its events.
//!
//! Each node runs on a simulated host. The host's clocks can drift and jump, and the host's disk loses unsynced writes
//! in a crash. The links between nodes can drop, delay or duplicate messages, and can be cut.
//!
//! Syncs take time. A crash can occur between a write and its sync, between a sync and the response that waited for the
//! sync, or between any two effects of a batch (except the batch produced by a boot). A disk can be slow, stalled,
//! full, torn, corrupted or wiped; see [`Fault`] and [`Damage`](crate::Damage).

mod effects;
mod faults;
mod held;
mod host;
mod network;
mod queue;
mod trace;

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::contract::digest::Digest;
use crate::{
    Boot, Cluster, Completion, CorruptRecords, EffectsOf, Fault, Input, InputOf, InvalidConfig,
    Members, NoAnswer, Node, NodeId, NodeState, Now, RequestId, Rng, Timestamp, Unsupported,
};

pub use crate::Emitted;
#[cfg(feature = "mutants")]
pub use crate::runtime::disk::mutants::Mutant;
pub use crate::runtime::disk::mutants::Planted;
pub use held::HeldMessage;
pub use host::Stepped;
pub use queue::MessageNumber;
pub use trace::{Handled, TraceEvent, Traced};

use held::Envelope;
use host::{Host, State};
use network::Network;
use queue::{Event, Queue};
use trace::Recorder;

/// The seed and the latencies of a simulation.
///
/// The defaults model a fast local network and a fast disk.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed for all random choices.
    pub seed: u64,
    /// The one-way latency between nodes. Links preserve message order unless a fault reorders messages.
    ///
    /// With zero latency, virtual time stops advancing if nodes keep replying to each other.
    pub latency: RangeInclusive<Duration>,
    /// The latency between a client and a node, in each direction.
    pub client_latency: RangeInclusive<Duration>,
    /// The duration of a disk sync. If zero, writes become durable immediately, without a separate event.
    pub sync: RangeInclusive<Duration>,
    /// Whether nodes receive [`Input::Ended`] when a peer crashes. Defaults to `false`.
    ///
    /// These notifications can be lost and delayed like messages.
    pub tells_ends: bool,
    /// A bug planted in the simulator itself, for testing the checkers. The default is no bug.
    pub planted: Planted,
}

impl Options {
    /// Returns the default options with the given seed.
    pub fn seeded(seed: u64) -> Self {
        let micros = Duration::from_micros;
        Self {
            seed,
            latency: micros(100)..=micros(1_000),
            client_latency: micros(50)..=micros(500),
            sync: micros(50)..=micros(500),
            tells_ends: false,
            planted: Planted::default(),
        }
    }

    /// Returns `true` if the planted bug makes disks report unsynced writes as durable.
    ///
    /// Other runtimes use this method to reproduce the same bug.
    pub fn syncs_too_soon(&self) -> bool {
        self.planted.is(crate::runtime::disk::mutants::Mutant::SyncsTooSoon)
    }

    /// Plants a bug in the simulator.
    #[cfg(feature = "mutants")]
    pub fn plant(self, mutant: Mutant) -> Self {
        Self { planted: Planted::of(mutant), ..self }
    }

    fn validate(&self) -> Result<(), InvalidConfig> {
        for (field, range) in [
            ("latency", &self.latency),
            ("client_latency", &self.client_latency),
            ("sync", &self.sync),
        ] {
            if range.is_empty() {
                let value = format!("{range:?}");
                return Err(InvalidConfig::new(field, value, "a range from low to high"));
            }
        }
        Ok(())
    }
}

/// A simulated cluster of nodes of type `N`.
pub struct Sim<N: Node> {
    now: Timestamp,
    config: N::Config,
    options: Options,
    members: Members,
    hosts: Vec<Host<N>>,
    network: Network,
    queue: Queue<N>,
    /// The messages that await manual delivery, or `None` if delivery is automatic.
    held: Option<VecDeque<Envelope<N::Message>>>,
    rng: Rng,
    arrived: VecDeque<Completion<N::Response>>,
    emitted: Vec<Emitted<N::Event>>,
    request_count: u64,
    events: u64,
    digest: Digest,
    trace: Option<Box<Recorder>>,
}

// Construction.
impl<N: Node> Sim<N> {
    /// Creates a cluster of `members` and boots all nodes at time zero.
    ///
    /// # Errors
    /// Returns an error if [`Node::validate`] rejects the configuration, or if a range in `options` is empty.
    pub fn new(
        config: N::Config,
        members: Members,
        options: Options,
    ) -> Result<Self, InvalidConfig> {
        N::validate(&config, &members)?;
        options.validate()?;
        let mut rng = Rng::from_seed(options.seed);
        let network = Network::new(members.count(), rng.fork(1), options.latency.clone());
        let mut host =
            |id: NodeId| Host::new(id, rng.fork(u64::from(id.get()) + 2), options.planted);
        let hosts = members.iter().map(&mut host).collect();
        let mut sim = Self {
            now: Timestamp::ZERO,
            config,
            options,
            hosts,
            network,
            queue: Queue::new(),
            held: None,
            rng,
            arrived: VecDeque::new(),
            emitted: Vec::new(),
            request_count: 0,
            events: 0,
            digest: Digest::new(),
            trace: None,
            members,
        };
        for index in 0..sim.hosts.len() {
            sim.boot(index);
        }
        Ok(sim)
    }
}

// Changes of the topology.
impl<N: Node> Sim<N> {
    /// Overrides [`Options::latency`] for future messages between `one` and `other`, in both directions.
    ///
    /// Use this to model nodes that are far apart.
    ///
    /// # Panics
    /// Panics if either node is not a member, or if the range is empty.
    pub fn set_latency(&mut self, one: NodeId, other: NodeId, latency: RangeInclusive<Duration>) {
        assert!(!latency.is_empty(), "a range from low to high");
        let [one, other] = [one, other].map(|id| self.members.index_of(id).expect("a member"));
        self.network.set_latency(one, other, latency.clone());
        self.network.set_latency(other, one, latency);
    }

    /// Sets the member list that `node` uses from its next boot, as when an operator adds or removes machines.
    ///
    /// # Panics
    /// Panics if `members` lacks `node`, or contains a node that is not part of the simulation.
    pub fn set_members(&mut self, node: NodeId, members: Members) {
        assert!(members.contains(node) && members.iter().all(|id| self.members.contains(id)));
        let index = self.members.index_of(node).expect("checked above");
        self.hosts[index].members = Some(members);
    }

    /// Like [`set_members`](Self::set_members), but also passes the list to the running node, if the protocol
    /// [supports that](Node::CHANGES_MEMBERS).
    ///
    /// # Panics
    /// Panics like `set_members`, or if the node is paused.
    pub fn change_members(&mut self, node: NodeId, members: &Members) {
        self.set_members(node, members.clone());
        (self.now, node, members).hash(&mut self.digest);
        let index = self.members.index_of(node).expect("checked above");
        let host = &mut self.hosts[index];
        assert!(host.state != State::Paused, "a paused node cannot learn of a new list");
        if let Some(running) = host.node.as_mut().filter(|_| N::CHANGES_MEMBERS) {
            running.on_members_changed(host.clock.read(self.now), members, &mut host.effects);
            self.finish_batch(index);
        }
    }
}

// Inspection of internal state, which only the simulator supports.
impl<N: Node> Sim<N> {
    /// Returns the state machine of node `id`, or `None` if the node is down.
    pub fn node(&self, id: NodeId) -> Option<&N> {
        self.hosts[self.members.index_of(id)?].node.as_ref()
    }

    /// Returns the current readings of the local clocks of `id`.
    ///
    /// # Panics
    /// Panics if `id` is not a member.
    pub fn clock(&self, id: NodeId) -> crate::Now {
        let index = self.members.index_of(id).expect("a member");
        self.hosts[index].clock.read(self.now)
    }

    /// Returns the durable records on the disk of `id`, excluding discarded records.
    ///
    /// The records are returned as written, ignoring any later corruption. The slice is empty if `id` is not a member.
    pub fn durable(&self, id: NodeId) -> &[N::Record] {
        match self.members.index_of(id) {
            Some(index) => self.hosts[index].disk.durable(),
            None => &[],
        }
    }

    /// Returns the number of old records that the disk of `id` has discarded, or 0 if `id` is not a member.
    pub fn forgotten(&self, id: NodeId) -> usize {
        self.members.index_of(id).map_or(0, |index| self.hosts[index].disk.dropped())
    }

    /// Boots a second node from all records that `id` has written, durable or not, for comparison with the running
    /// node.
    ///
    /// Returns `None` if the node is down or its disk is damaged. This does not affect the simulation.
    pub fn recovered(&self, id: NodeId) -> Option<Result<N, CorruptRecords>> {
        let host = &self.hosts[self.members.index_of(id)?];
        host.node.as_ref()?;
        let records = host.disk.sound_records()?.to_vec();
        let members = host.members.as_ref().unwrap_or(&self.members).clone();
        let now = host.clock.read(self.now);
        let boot = Boot { id, members, now, seed: self.options.seed, records };
        Some(N::boot(&self.config, boot, &mut EffectsOf::<N>::new()))
    }

    /// Sets the configuration that each node uses from its next boot. The caller must ensure that
    /// [`Node::validate`] accepts it.
    pub fn set_config(&mut self, config: N::Config) {
        self.config = config;
    }

    /// Returns the state of `id`. A non-member is reported as down.
    pub fn peek(&self, id: NodeId) -> NodeState {
        let Some(index) = self.members.index_of(id) else { return NodeState::Down };
        let host = &self.hosts[index];
        match (host.state, &host.node) {
            (State::Up, Some(node)) => NodeState::Up(node.standing(host.clock.read(self.now))),
            (State::Paused, Some(_)) => NodeState::Paused,
            (State::Down, _) | (_, None) => NodeState::Down,
        }
    }

    /// Returns the error if `id` failed to boot, because either the store found damage or the node rejected the
    /// records.
    pub fn refusal(&self, id: NodeId) -> Option<&CorruptRecords> {
        self.hosts[self.members.index_of(id)?].refusal.as_ref()
    }

    /// Returns `true` if a crash left a torn record at the end of the disk of `id`. The next boot truncates that
    /// record.
    pub fn is_torn(&self, id: NodeId) -> bool {
        self.members.index_of(id).is_some_and(|index| self.hosts[index].disk.is_torn())
    }

    /// Removes and returns the events that nodes have emitted since the last call, in order.
    pub fn take_emitted(&mut self) -> Vec<Emitted<N::Event>> {
        std::mem::take(&mut self.emitted)
    }

    /// Returns the number of inputs that nodes have handled.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the number of messages sent between nodes, and the number of those dropped by lossy or cut links.
    pub fn messages(&self) -> (u64, u64) {
        (self.network.sent, self.network.lost)
    }

    /// Returns a hash of the run so far.
    ///
    /// The hash covers the time, node and content of every input, every fault, and the time and request id of every
    /// response. Response bodies are excluded, because they need not be hashable. Equal seeds produce equal hashes on
    /// every machine; see [`Digest`] for the types that a request, message or fault may contain.
    pub fn digest(&self) -> u64 {
        self.digest.finish()
    }

    /// Starts recording trace events; see [`Sim::take_trace`].
    ///
    /// The trace begins with the state of each node and the messages in flight. Tracing does not affect the run.
    pub fn start_trace(&mut self) {
        if self.trace.is_some() {
            return;
        }
        let mut recorder = Recorder::new(self.hosts.len());
        if self.now == Timestamp::ZERO {
            // At time zero, the trace has missed only the boots.
            for host in &self.hosts {
                recorder.booted(self.now, host.id, host.refusal.as_ref());
            }
        }
        recorder.under_way(self.now, &self.queue, &self.members);
        self.trace = Some(Box::new(recorder));
        (0..self.hosts.len()).for_each(|index| self.trace_state(index));
    }

    /// Removes and returns the trace events recorded since the last call.
    pub fn take_trace(&mut self) -> Vec<TraceEvent> {
        self.trace.as_mut().map(|trace| trace.take()).unwrap_or_default()
    }

    /// Records the state of host `index` if tracing is enabled.
    #[inline]
    fn trace_state(&mut self, index: usize) {
        if self.trace.is_some() {
            self.record_state(index);
        }
    }

    #[cold]
    fn record_state(&mut self, index: usize) {
        let host = &self.hosts[index];
        let (id, state) = (host.id, self.peek(host.id));
        let gauges = host.node.as_ref().map(N::gauges).unwrap_or_default();
        if let Some(trace) = &mut self.trace {
            trace.state(self.now, index, id, state, gauges);
        }
    }

    /// Records the event that the closure returns, if tracing is enabled.
    fn tell(&mut self, what: impl FnOnce() -> Traced) {
        if let Some(trace) = &mut self.trace {
            trace.push(self.now, what());
        }
    }
}

// Advancing virtual time.
impl<N: Node> Sim<N> {
    /// Processes the next event in the queue, if that event is due by `until`.
    ///
    /// Returns the node that the event was addressed to, even if the node did not handle the event.
    pub fn step(&mut self, until: Timestamp) -> Stepped {
        let Some(at) = self.queue.next_at().filter(|&at| at <= until) else {
            self.now = self.now.max(until);
            return Stepped::Idle;
        };
        self.now = at;
        let Some(index) = self.queue.next_host(at) else {
            if let Some(Event::Answer(completion)) = self.queue.pop() {
                self.arrive(completion);
            }
            return Stepped::Client;
        };
        let mut handled = false;
        // Events that arrive at the same instant form a single batch, as they would in a real inbox.
        while self.queue.next_host(at) == Some(index) {
            handled |= self.deliver_next(index);
        }
        if handled {
            self.finish_batch(index);
        } else {
            self.start_sync(index);
            self.set_alarm(index);
        }
        Stepped::Node(self.hosts[index].id)
    }

    /// Returns the sender, the receiver and the message that [`step`](Self::step) would deliver first, if it would begin
    /// with a message. Use this to time a fault to a step of the protocol.
    pub fn next_message(&self, until: Timestamp) -> Option<(NodeId, NodeId, &N::Message)> {
        let Event::Message { host, from, body, .. } = self.queue.peek(until)? else { return None };
        Some((*from, self.hosts[*host].id, body))
    }

    /// Like [`Cluster::poll`], but calls `after` after every step.
    ///
    /// Nodes also run inside [`Cluster::inject`] when they boot or resume, so an observer must inspect them after that
    /// call too.
    pub fn poll_observed(
        &mut self,
        until: Timestamp,
        mut after: impl FnMut(&Self, Stepped),
    ) -> Option<Completion<N::Response>> {
        loop {
            if let Some(completion) = self.arrived.pop_front() {
                return Some(completion);
            }
            // Only a `Stepped::Client` can produce a completion.
            loop {
                let step = self.step(until);
                match step {
                    Stepped::Idle => return None,
                    Stepped::Node(_) => after(self, step),
                    Stepped::Client => {
                        after(self, step);
                        break;
                    }
                }
            }
        }
    }

    /// Delivers a completion to the client.
    fn arrive(&mut self, completion: Completion<N::Response>) {
        let Completion { request, at, outcome } = &completion;
        self.digest.write_u64(at.as_nanos());
        request.hash(&mut self.digest);
        self.digest.write_u8(u8::from(outcome.is_ok()));
        if let Some(trace) = &mut self.trace {
            trace.answered(*at, *request, outcome);
        }
        self.arrived.push_back(completion);
    }

    /// Delivers the next event, which must be for host `index`. Returns `true` if the node handled an input.
    #[inline]
    fn deliver_next(&mut self, index: usize) -> bool {
        let host = &self.hosts[index];
        if host.state == State::Up
            && let Some((number, from, body)) = self.queue.pop_message()
        {
            let now = host.clock.read(self.now);
            return self.hand(index, now, number, Input::Message { from, body });
        }
        self.queue.pop().is_some_and(|event| self.deliver(index, event))
    }

    /// Delivers `event` to host `index`. Returns `true` if the node handled an input.
    #[inline]
    fn deliver(&mut self, index: usize, event: Event<N>) -> bool {
        let host = &mut self.hosts[index];
        if event.is_stale(host.boots) {
            return false;
        }
        if let Event::Synced { upto, .. } = event {
            if host.disk.fault.stalled {
                host.stuck = Some(upto);
                return false;
            }
            let node = host.id;
            self.tell(|| Traced::Synced { node, records: upto });
        }
        let host = &mut self.hosts[index];
        match host.state {
            State::Down => {
                if let Event::Request { id, .. } = event {
                    self.answer(id, Err(NoAnswer::Unreachable));
                }
                return false;
            }
            State::Paused => {
                host.hold(event);
                return false;
            }
            State::Up => {}
        }
        let now = host.clock.read(self.now);
        let message = event.message_number();
        let Some(input) = host.input_of(now, event) else { return false };
        self.hand(index, now, message, input)
    }

    /// Passes `input` to the node on host `index`. Returns `false` if the host has no running node.
    #[inline]
    fn hand(&mut self, index: usize, now: Now, message: MessageNumber, input: InputOf<N>) -> bool {
        self.events += 1;
        self.digest.write_u128(u128::from(self.now.as_nanos()) | (index as u128) << 64);
        input.hash(&mut self.digest);
        let host = &mut self.hosts[index];
        if let Some(trace) = &mut self.trace {
            trace.handled::<N>(self.now, host.id, message, &input);
        }
        let Some(node) = &mut host.node else { return false };
        node.handle(now, input, &mut host.effects);
        true
    }
}

impl<N: Node> Cluster for Sim<N> {
    type Request = N::Request;
    type Response = N::Response;

    fn members(&self) -> &[NodeId] {
        self.members.as_slice()
    }

    fn now(&self) -> Timestamp {
        self.now
    }

    fn submit(&mut self, node: NodeId, request: N::Request) -> RequestId {
        self.request_count += 1;
        let id = RequestId::new(0, self.request_count);
        match self.members.index_of(node) {
            Some(host) => {
                let at = self.now + self.rng.span(self.options.client_latency.clone());
                self.queue.push(at, Event::Request { host, id, body: request });
            }
            None => self.answer(id, Err(NoAnswer::Unreachable)),
        }
        id
    }

    fn poll(&mut self, until: Timestamp) -> Option<Completion<N::Response>> {
        self.poll_observed(until, |_, _| {})
    }

    fn state(&mut self, node: NodeId) -> NodeState {
        self.peek(node)
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported> {
        fault.check(&self.members)?;
        self.digest.write_u64(self.now.as_nanos());
        fault.hash(&mut self.digest);
        self.tell(|| Traced::Fault { fault: fault.clone() });
        self.apply(fault);
        Ok(())
    }
}
