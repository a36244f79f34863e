//! A manually driven cluster. Every message stays pending until the test delivers, drops or duplicates it, and the test
//! can control when each disk syncs.

use std::time::Duration;

use cluster::testing::Machine;
use cluster::{Effect, Input, InputOf, Members, Node, NodeId, Now, RequestId, Timestamp, WallTime};
use raft::invariants::{Monitor, Violation};
use raft::{Config, Entry, Message, Raft, Record, Request, Response};

use crate::journal::Journal;

type Core = Raft<Journal>;

/// A pending message.
#[derive(Clone, Debug)]
pub(crate) struct Wire {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: Message<u64>,
}

struct Seat {
    id: NodeId,
    machine: Machine<Core>,
    boots: u64,
    /// The offset of the node's clock from the cluster's clock.
    ahead: Duration,
}

/// A manually driven cluster. The monitor checks the invariants of every node after each step.
pub(crate) struct ManualCluster {
    config: Config<Journal>,
    members: Members,
    seats: Vec<Seat>,
    pub(crate) wires: Vec<Wire>,
    pub(crate) answers: Vec<(RequestId, Response<Journal>)>,
    pub(crate) monitor: Monitor<Journal>,
    /// The first invariant violation.
    pub(crate) violation: Option<Violation>,
    clock: Timestamp,
    request_count: u64,
    seed: u64,
    /// Whether disks sync automatically after every input.
    pub(crate) instant_disks: bool,
    /// The percentage of released records that a disk actually deletes.
    pub(crate) drops_percent: usize,
}

pub(crate) fn n(number: u32) -> NodeId {
    NodeId::new(number)
}

impl ManualCluster {
    /// Creates a cluster with disk identity checks disabled, for tests that do not concern lost disks.
    pub(crate) fn new(count: usize, config: Config<Journal>, seed: u64) -> Self {
        Self::checked(count, config.trusting_disks(), seed)
    }

    /// Creates a cluster with `config` unchanged, so disk identity checks are enabled by default.
    pub(crate) fn checked(count: usize, config: Config<Journal>, seed: u64) -> Self {
        let members = Members::first(count).unwrap();
        let seat = |id| Seat { id, machine: Machine::default(), boots: 0, ahead: Duration::ZERO };
        let seats = members.iter().map(seat).collect();
        let mut table = Self {
            config,
            members,
            seats,
            wires: Vec::new(),
            answers: Vec::new(),
            monitor: Monitor::new(),
            violation: None,
            clock: Timestamp::from_millis(1),
            request_count: 0,
            seed,
            instant_disks: true,
            drops_percent: 100,
        };
        for id in table.members.clone().iter() {
            table.restart(id);
        }
        table
    }

    pub(crate) fn node(&self, id: NodeId) -> &Core {
        self.machine(id).node().expect("node is up")
    }

    pub(crate) fn is_up(&self, id: NodeId) -> bool {
        self.machine(id).node().is_some()
    }

    fn machine(&self, id: NodeId) -> &Machine<Core> {
        &self.seats[self.place(id)].machine
    }

    fn place(&self, id: NodeId) -> usize {
        self.members.index_of(id).expect("a member")
    }

    fn now(&self, place: usize) -> Now {
        let monotonic = self.clock + self.seats[place].ahead;
        Now { monotonic, wall: WallTime::from_nanos(0) }
    }

    /// Passes an input to node `id` and flushes the node.
    pub(crate) fn input(&mut self, id: NodeId, input: InputOf<Core>) {
        let place = self.place(id);
        let now = self.now(place);
        self.seats[place].machine.handle(now, input);
        self.end_batch(place);
        if self.instant_disks {
            self.sync(id);
        }
        self.look();
    }

    /// Advances the clock to the deadline of node `id`, and fires its timer.
    pub(crate) fn tick(&mut self, id: NodeId) {
        let Some(deadline) = self.machine(id).node().and_then(Node::deadline) else {
            return;
        };
        self.clock = self.clock.max(deadline);
        self.input(id, Input::Timer);
    }

    /// Advances only the clock of node `id`, by `span` or else to its deadline, and fires its timer.
    pub(crate) fn tick_alone(&mut self, id: NodeId, span: Option<Duration>) {
        let place = self.place(id);
        let now = self.now(place).monotonic;
        let span = span.unwrap_or_else(|| self.deadline(id).max(now).since(now));
        self.seats[place].ahead += span;
        self.input(id, Input::Timer);
    }

    /// Advances the clock without firing any timer.
    pub(crate) fn pass(&mut self, span: Duration) {
        self.clock += span;
    }

    /// Returns the next timer deadline of node `id`.
    pub(crate) fn deadline(&self, id: NodeId) -> Timestamp {
        self.node(id).deadline().expect("a node always has a deadline")
    }

    pub(crate) fn clock(&self) -> Timestamp {
        self.clock
    }

    pub(crate) fn gauge(&self, id: NodeId, name: &str) -> u64 {
        let gauges = self.node(id).gauges();
        gauges.into_iter().find(|(known, _)| *known == name).expect("a gauge of that name").1
    }

    /// Exchanges heartbeats between the leader `id` and `nodes` for `span`, or until the leader steps down.
    pub(crate) fn beat(&mut self, id: u32, nodes: &[u32], span: Duration) {
        let end = self.clock + span;
        let group: Vec<u32> = nodes.iter().copied().chain([id]).collect();
        while self.clock < end && self.node(n(id)).is_leader() {
            self.tick(n(id));
            self.settle(&group);
        }
    }

    /// Advances the clock by `span` and fires the timer of node `id`, even if its deadline has not been reached.
    pub(crate) fn tick_after(&mut self, id: NodeId, span: Duration) {
        self.clock += span;
        self.input(id, Input::Timer);
    }

    pub(crate) fn ask(&mut self, id: NodeId, request: Request<Journal>) -> RequestId {
        self.request_count += 1;
        let request_id = RequestId::new(0, self.request_count);
        self.input(id, Input::Request { id: request_id, body: request });
        request_id
    }

    pub(crate) fn write(&mut self, id: NodeId, value: u64) -> RequestId {
        self.ask(id, Request::Write(value))
    }

    /// Returns the response to `request`, if there is one yet.
    pub(crate) fn answer(&self, request: RequestId) -> Option<&Response<Journal>> {
        self.answers.iter().find(|(id, _)| *id == request).map(|(_, response)| response)
    }

    /// Delivers a message that the test has constructed.
    pub(crate) fn inject(&mut self, from: NodeId, to: NodeId, message: Message<u64>) {
        self.input(to, Input::Message { from, body: message });
    }

    /// Removes the pending message at `index` and delivers it.
    pub(crate) fn deliver(&mut self, index: usize) {
        let Wire { from, to, message } = self.wires.remove(index);
        self.input(to, Input::Message { from, body: message });
    }

    /// Delivers the messages among `nodes` in order until none remain, and drops all other messages. Panics after
    /// 10,000 deliveries.
    pub(crate) fn settle(&mut self, nodes: &[u32]) {
        let inside =
            |wire: &Wire| nodes.contains(&wire.from.get()) && nodes.contains(&wire.to.get());
        for _ in 0..10_000 {
            self.wires.retain(inside);
            if self.wires.is_empty() {
                return;
            }
            self.deliver(0);
        }
        panic!("the nodes never became quiescent: {:?}", self.wires);
    }

    /// Syncs all records that node `id` has written.
    pub(crate) fn sync(&mut self, id: NodeId) {
        while self.machine(id).durable() < self.written(id) {
            self.sync_upto(id, self.written(id));
            if !self.is_up(id) || !self.instant_disks {
                return;
            }
        }
    }

    /// Syncs the first `count` records that node `id` has written.
    pub(crate) fn sync_upto(&mut self, id: NodeId, count: usize) {
        let place = self.place(id);
        let now = self.now(place);
        self.seats[place].machine.sync(now, count);
        self.end_batch(place);
        self.look();
    }

    /// Returns `true` if the first `count` records of node `id` are durable.
    pub(crate) fn is_durable(&self, id: NodeId, count: usize) -> bool {
        self.machine(id).durable() >= count
    }

    /// Returns the number of records that node `id` has written.
    pub(crate) fn written(&self, id: NodeId) -> usize {
        self.machine(id).written()
    }

    /// Crashes node `id`. The first `lucky` unsynced records survive.
    pub(crate) fn crash(&mut self, id: NodeId, lucky: usize) {
        let place = self.place(id);
        if self.is_up(id) {
            self.seats[place].machine.crash(lucky);
        }
    }

    pub(crate) fn restart(&mut self, id: NodeId) {
        if self.is_up(id) {
            return;
        }
        let place = self.place(id);
        let now = self.now(place);
        let seat = &mut self.seats[place];
        seat.boots += 1;
        let seed = self.seed ^ (seat.boots << 32) ^ u64::from(id.get());
        // Booting can fail only if the records are invalid, for example because a planted bug wrote them.
        let _ = seat.machine.boot(&self.config, (id, &self.members), now, seed);
        self.end_batch(place);
        if self.instant_disks {
            self.sync(id);
        }
        self.look();
    }

    /// Restarts node `id` with `records` on its disk, which simulates an empty disk or a restored copy.
    pub(crate) fn replace_disk(&mut self, id: NodeId, records: Vec<Record<u64>>) {
        let place = self.place(id);
        self.seats[place].machine = Machine::with_disk(records);
        self.restart(id);
    }

    /// Returns the records on the disk of node `id`, including unsynced records.
    pub(crate) fn records(&self, id: NodeId) -> &[Record<u64>] {
        self.machine(id).records()
    }

    /// Elects node `id` with the votes of `voters`, and replicates its log to them.
    pub(crate) fn elect(&mut self, id: u32, voters: &[u32]) {
        self.tick(n(id));
        let group: Vec<u32> = voters.iter().copied().chain([id]).collect();
        self.settle(&group);
        assert!(self.node(n(id)).is_leader(), "n{id} did not win");
    }

    /// Returns the term and value of each entry in the log of node `id`. The value is zero for an entry without a
    /// command.
    pub(crate) fn log(&self, id: u32) -> Vec<(u64, u64)> {
        self.node(n(id)).entries(raft::LogIndex::new(1), usize::MAX).map(term_and_value).collect()
    }

    /// Like `log`, but returns only the durable entries. The disk must not contain a snapshot.
    pub(crate) fn durable_log(&self, id: u32) -> Vec<(u64, u64)> {
        let machine = self.machine(n(id));
        let mut log = Vec::new();
        for record in &machine.records()[..machine.durable() - machine.dropped()] {
            if let Record::Entries(entries) = record {
                let first = entries.first().expect("a non-empty record").index;
                log.truncate(first.get() as usize - 1);
                log.extend(entries.iter().map(term_and_value));
            }
        }
        log
    }

    pub(crate) fn commit(&self, id: u32) -> u64 {
        self.node(n(id)).commit_index().get()
    }

    #[track_caller]
    pub(crate) fn assert_safe(&self) {
        assert_eq!(self.violation, None);
    }

    /// Flushes the node at index `place`, and collects its messages and responses.
    fn end_batch(&mut self, place: usize) {
        let (now, mut out) = (self.now(place), Vec::new());
        let Seat { id, machine, .. } = &mut self.seats[place];
        machine.flush(now, &mut out);
        let let_go = machine.needed_from() - machine.dropped();
        machine.drop_records(let_go * self.drops_percent / 100);
        for effect in out {
            match effect {
                Effect::Send { to, message, .. } => {
                    self.wires.push(Wire { from: *id, to, message });
                }
                Effect::Respond { request, response, .. } => self.answers.push((request, response)),
                Effect::Persist(_) | Effect::Emit(_) | Effect::Forget { .. } => {}
            }
        }
    }

    fn look(&mut self) {
        if self.violation.is_none() {
            let up = self.seats.iter().filter_map(|seat| Some((seat.id, seat.machine.node()?)));
            self.violation = self.monitor.observe(up).err();
        }
    }
}

fn term_and_value(entry: &Entry<u64>) -> (u64, u64) {
    (entry.term.get(), entry.payload.command().copied().unwrap_or(0))
}
