//! A manually driven cluster. Every message stays pending until the test delivers, drops or duplicates it, and the test
//! can control when each disk syncs.

use std::assert_matches;
use std::time::Duration;

use cluster::testing::Machine;
use cluster::{Effect, Input, InputOf, Members, Node, NodeId, Now, RequestId, Timestamp, WallTime};
use raft::invariants::{Monitor, Violation};
use raft::{
    Appended, Change, Config, Entry, Error, MemberStatus, Message, Raft, ReadLevel, Record, Reply,
    Request, Response,
};

use crate::journal::Journal;
use crate::sim_cluster::HEARTBEAT;

type Core = Raft<Journal>;

/// A pending message.
#[derive(Clone, Debug)]
pub(crate) struct Wire {
    pub(crate) from: u32,
    pub(crate) to: u32,
    pub(crate) message: Message<u64>,
}

impl Wire {
    pub(crate) fn involves(&self, id: u32) -> bool {
        self.from == id || self.to == id
    }
}

struct Host {
    id: NodeId,
    machine: Machine<Core>,
    boots: u64,
    /// The offset of the node's clock from the cluster's clock.
    ahead: Duration,
}

/// A manually driven cluster. The monitor checks the invariants of every node after each step.
///
/// The methods identify a node by its number, so `1` stands for n1.
pub(crate) struct ManualCluster {
    config: Config<Journal>,
    members: Members,
    hosts: Vec<Host>,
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
    pub(crate) fn new(count: usize, config: Config<Journal>) -> Self {
        Self::seeded(count, config, 7)
    }

    /// Like `new`, but all nodes have elected n1, and no message is pending.
    pub(crate) fn led(count: usize, config: Config<Journal>) -> Self {
        let mut cluster = Self::new(count, config);
        cluster.elect(1, &Vec::from_iter(2..=count as u32));
        cluster
    }

    pub(crate) fn seeded(count: usize, config: Config<Journal>, seed: u64) -> Self {
        Self::checked(count, config.trusting_disks(), seed)
    }

    /// Creates a cluster with `config` unchanged, so disk identity checks are enabled by default.
    pub(crate) fn checked(count: usize, config: Config<Journal>, seed: u64) -> Self {
        let members = Members::first(count).unwrap();
        let host = |id| Host { id, machine: Machine::default(), boots: 0, ahead: Duration::ZERO };
        let hosts = members.iter().map(host).collect();
        let mut cluster = Self {
            config,
            members,
            hosts,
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
        for id in cluster.members.clone().iter() {
            cluster.restart(id.get());
        }
        cluster
    }

    pub(crate) fn node(&self, id: u32) -> &Core {
        self.machine(id).node().expect("node is up")
    }

    pub(crate) fn is_up(&self, id: u32) -> bool {
        self.machine(id).node().is_some()
    }

    pub(crate) fn is_leader(&self, id: u32) -> bool {
        self.node(id).is_leader()
    }

    pub(crate) fn term(&self, id: u32) -> u64 {
        self.node(id).term().get()
    }

    pub(crate) fn recognition(&self, id: u32) -> MemberStatus {
        self.node(id).recognition()
    }

    /// Returns the values that node `id` has applied.
    pub(crate) fn values(&self, id: u32) -> &[u64] {
        &self.node(id).machine().values
    }

    fn machine(&self, id: u32) -> &Machine<Core> {
        &self.hosts[self.place(id)].machine
    }

    fn place(&self, id: u32) -> usize {
        self.members.index_of(n(id)).expect("a member")
    }

    fn now(&self, place: usize) -> Now {
        let monotonic = self.clock + self.hosts[place].ahead;
        Now { monotonic, wall: WallTime::from_nanos(0) }
    }

    /// Passes an input to node `id` and flushes the node.
    pub(crate) fn input(&mut self, id: u32, input: InputOf<Core>) {
        let place = self.place(id);
        let now = self.now(place);
        self.hosts[place].machine.handle(now, input);
        self.end_batch(place);
        if self.instant_disks {
            self.sync(id);
        }
        self.check_invariants();
    }

    /// Advances the clock to the deadline of node `id`, and fires its timer.
    pub(crate) fn tick(&mut self, id: u32) {
        let Some(deadline) = self.machine(id).node().and_then(Node::deadline) else {
            return;
        };
        self.clock = self.clock.max(deadline);
        self.input(id, Input::Timer);
    }

    /// Advances only the clock of node `id`, by `span` or else to its deadline, and fires its timer.
    pub(crate) fn tick_alone(&mut self, id: u32, span: Option<Duration>) {
        let place = self.place(id);
        let now = self.now(place).monotonic;
        let span = span.unwrap_or_else(|| self.deadline(id).max(now).since(now));
        self.hosts[place].ahead += span;
        self.input(id, Input::Timer);
    }

    /// Advances the clock without firing any timer.
    pub(crate) fn pass(&mut self, span: Duration) {
        self.clock += span;
    }

    pub(crate) fn deadline(&self, id: u32) -> Timestamp {
        self.node(id).deadline().expect("a node always has a deadline")
    }

    pub(crate) fn clock(&self) -> Timestamp {
        self.clock
    }

    pub(crate) fn gauge(&self, id: u32, name: &str) -> u64 {
        gauge(self.node(id), name)
    }

    /// Fires the timer of node `id`, which sends heartbeats or starts an election, and settles `nodes`.
    pub(crate) fn round(&mut self, id: u32, nodes: &[u32]) {
        self.tick(id);
        self.settle(nodes);
    }

    pub(crate) fn rounds(&mut self, id: u32, nodes: &[u32], count: usize) {
        for _ in 0..count {
            self.round(id, nodes);
        }
    }

    /// Like `rounds`, but each round advances the clock by exactly one heartbeat interval.
    #[track_caller]
    pub(crate) fn heartbeats(&mut self, leader: u32, nodes: &[u32], count: usize) {
        for _ in 0..count {
            self.tick_after(leader, HEARTBEAT);
            self.settle(nodes);
        }
        self.assert_safe();
    }

    /// Exchanges heartbeats between the leader `id` and `nodes` for `span`, or until the leader steps down.
    pub(crate) fn beat(&mut self, id: u32, nodes: &[u32], span: Duration) {
        let end = self.clock + span;
        let group: Vec<u32> = nodes.iter().copied().chain([id]).collect();
        while self.clock < end && self.is_leader(id) {
            self.round(id, &group);
        }
    }

    /// Advances the clock by `span` and fires the timer of node `id`, even if its deadline has not been reached.
    pub(crate) fn tick_after(&mut self, id: u32, span: Duration) {
        self.clock += span;
        self.input(id, Input::Timer);
    }

    pub(crate) fn ask(&mut self, id: u32, request: Request<Journal>) -> RequestId {
        self.request_count += 1;
        let request_id = RequestId::new(0, self.request_count);
        self.input(id, Input::Request { id: request_id, body: request });
        request_id
    }

    pub(crate) fn write(&mut self, id: u32, value: u64) -> RequestId {
        self.ask(id, Request::Write(value))
    }

    /// Submits each of `values` to node `id` without delivering any message.
    pub(crate) fn write_all(&mut self, id: u32, values: impl IntoIterator<Item = u64>) {
        for value in values {
            self.write(id, value);
        }
    }

    /// Submits each of `values` to node `id`, and settles `nodes` after each value.
    pub(crate) fn replicate(
        &mut self,
        id: u32,
        values: impl IntoIterator<Item = u64>,
        nodes: &[u32],
    ) {
        for value in values {
            self.write(id, value);
            self.settle(nodes);
        }
    }

    pub(crate) fn read(&mut self, id: u32) -> RequestId {
        self.ask(id, Request::Read(()))
    }

    pub(crate) fn read_at(&mut self, id: u32, level: ReadLevel) -> RequestId {
        self.ask(id, Request::ReadAt(level, ()))
    }

    pub(crate) fn change(&mut self, id: u32, change: Change) -> RequestId {
        self.ask(id, Request::Change(change))
    }

    /// Submits `change` to node `id`, settles `nodes`, and asserts that the result is the configuration `expected`.
    #[track_caller]
    pub(crate) fn reconfigure(&mut self, id: u32, change: Change, nodes: &[u32], expected: &str) {
        let request = self.change(id, change);
        self.settle(nodes);
        self.assert_changed(request, expected);
    }

    pub(crate) fn answer(&self, request: RequestId) -> Option<&Response<Journal>> {
        self.answers.iter().find(|(id, _)| *id == request).map(|(_, response)| response)
    }

    /// Delivers a message that the test has constructed.
    pub(crate) fn inject(&mut self, from: u32, to: u32, message: Message<u64>) {
        self.input(to, Input::Message { from: n(from), body: message });
    }

    /// Removes the pending message at `index` and delivers it.
    pub(crate) fn deliver(&mut self, index: usize) {
        let Wire { from, to, message } = self.wires.remove(index);
        self.inject(from, to, message);
    }

    /// Delivers the oldest pending message that matches `filter`.
    #[track_caller]
    pub(crate) fn deliver_first(&mut self, filter: impl Fn(&Wire) -> bool) {
        self.deliver(self.wires.iter().position(filter).expect("a matching message is pending"));
    }

    /// Delivers the oldest pending message from `from` to `to`.
    #[track_caller]
    pub(crate) fn deliver_next(&mut self, from: u32, to: u32) {
        self.deliver_first(|wire| (wire.from, wire.to) == (from, to));
    }

    /// Delivers the messages that match `filter` in order until none remain. All other messages stay pending.
    pub(crate) fn deliver_all(&mut self, filter: impl Fn(&Wire) -> bool) {
        while let Some(index) = self.wires.iter().position(&filter) {
            self.deliver(index);
        }
    }

    /// Delivers the messages among `nodes` in order until none remain, and drops all other messages. Panics after
    /// 10,000 deliveries.
    pub(crate) fn settle(&mut self, nodes: &[u32]) {
        let inside = |wire: &Wire| nodes.contains(&wire.from) && nodes.contains(&wire.to);
        for _ in 0..10_000 {
            self.wires.retain(inside);
            if self.wires.is_empty() {
                return;
            }
            self.deliver(0);
        }
        panic!("the nodes never became quiescent: {:?}", self.wires);
    }

    pub(crate) fn sync(&mut self, id: u32) {
        while self.machine(id).durable() < self.written(id) {
            self.sync_upto(id, self.written(id));
            if !self.is_up(id) || !self.instant_disks {
                return;
            }
        }
    }

    /// Syncs the first `count` records that node `id` has written.
    pub(crate) fn sync_upto(&mut self, id: u32, count: usize) {
        let place = self.place(id);
        let now = self.now(place);
        self.hosts[place].machine.sync(now, count);
        self.end_batch(place);
        self.check_invariants();
    }

    pub(crate) fn is_durable(&self, id: u32, count: usize) -> bool {
        self.machine(id).durable() >= count
    }

    pub(crate) fn written(&self, id: u32) -> usize {
        self.machine(id).written()
    }

    /// Crashes node `id`. The first `surviving` unsynced records survive.
    pub(crate) fn crash(&mut self, id: u32, surviving: usize) {
        let place = self.place(id);
        if self.is_up(id) {
            self.hosts[place].machine.crash(surviving);
        }
    }

    /// Crashes each of `nodes`, which lose their unsynced records.
    pub(crate) fn crash_all(&mut self, nodes: &[u32]) {
        for &id in nodes {
            self.crash(id, 0);
        }
    }

    /// Crashes node `id`, which loses its unsynced records, and restarts it.
    pub(crate) fn reboot(&mut self, id: u32) {
        self.crash(id, 0);
        self.restart(id);
    }

    pub(crate) fn restart(&mut self, id: u32) {
        if self.is_up(id) {
            return;
        }
        let place = self.place(id);
        let now = self.now(place);
        let host = &mut self.hosts[place];
        host.boots += 1;
        let seed = self.seed ^ (host.boots << 32) ^ u64::from(id);
        // Booting can fail only if the records are invalid, for example because a planted bug wrote them.
        let _ = host.machine.boot(&self.config, (n(id), &self.members), now, seed);
        self.end_batch(place);
        if self.instant_disks {
            self.sync(id);
        }
        self.check_invariants();
    }

    /// Restarts node `id` with `records` on its disk, which simulates an empty disk or a restored copy.
    pub(crate) fn replace_disk(&mut self, id: u32, records: Vec<Record<u64>>) {
        let place = self.place(id);
        self.hosts[place].machine = Machine::with_disk(records);
        self.restart(id);
    }

    /// Restarts node `id` with an empty disk.
    pub(crate) fn wipe(&mut self, id: u32) {
        self.replace_disk(id, Vec::new());
    }

    /// Returns the records on the disk of node `id`, including unsynced records.
    pub(crate) fn records(&self, id: u32) -> &[Record<u64>] {
        self.machine(id).records()
    }

    /// Elects node `id` with the votes of `voters`, and replicates its log to them.
    pub(crate) fn elect(&mut self, id: u32, voters: &[u32]) {
        self.tick(id);
        let group: Vec<u32> = voters.iter().copied().chain([id]).collect();
        self.settle(&group);
        assert!(self.is_leader(id), "n{id} did not win");
    }

    /// Returns the term and value of each entry in the log of node `id`. The value is zero for an entry without a
    /// command.
    pub(crate) fn log(&self, id: u32) -> Vec<(u64, u64)> {
        self.node(id).entries(raft::LogIndex::new(1), usize::MAX).map(term_and_value).collect()
    }

    /// Like `log`, but returns only the durable entries. The disk must not contain a snapshot.
    pub(crate) fn durable_log(&self, id: u32) -> Vec<(u64, u64)> {
        let machine = self.machine(id);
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
        self.node(id).commit_index().get()
    }

    #[track_caller]
    pub(crate) fn assert_safe(&self) {
        assert_eq!(self.violation, None);
    }

    /// Flushes the node at index `place`, and collects its messages and responses.
    fn end_batch(&mut self, place: usize) {
        let (now, mut out) = (self.now(place), Vec::new());
        let Host { id, machine, .. } = &mut self.hosts[place];
        machine.flush(now, &mut out);
        let released = machine.needed_from() - machine.dropped();
        machine.drop_records(released * self.drops_percent / 100);
        for effect in out {
            match effect {
                Effect::Send { to, message, .. } => {
                    self.wires.push(Wire { from: id.get(), to: to.get(), message });
                }
                Effect::Respond { request, response, .. } => self.answers.push((request, response)),
                Effect::Persist(_) | Effect::Emit(_) | Effect::Forget { .. } => {}
            }
        }
    }

    fn check_invariants(&mut self) {
        if self.violation.is_none() {
            let up = self.hosts.iter().filter_map(|host| Some((host.id, host.machine.node()?)));
            self.violation = self.monitor.observe(up).err();
        }
    }
}

// Checking messages and responses.
impl ManualCluster {
    /// Returns the term of the last pending message, which must be a vote, and whether the vote was granted.
    pub(crate) fn last_vote(&self) -> (u64, bool) {
        match self.wires.last().map(|wire| &wire.message) {
            Some(Message::Vote { term, granted, .. }) => (term.get(), *granted),
            other => panic!("expected a vote, got {other:?}"),
        }
    }

    pub(crate) fn last_appended(&self) -> (u64, Appended) {
        match self.wires.last().map(|wire| &wire.message) {
            Some(Message::Appended { term, outcome, .. }) => (term.get(), *outcome),
            other => panic!("expected an append reply, got {other:?}"),
        }
    }

    /// Returns the number of entries in each pending append to node `id`.
    pub(crate) fn appends_to(&self, id: u32) -> Vec<usize> {
        let len = |wire: &Wire| match &wire.message {
            Message::Append(append) if wire.to == id => Some(append.entries.len()),
            _ => None,
        };
        self.wires.iter().filter_map(len).collect()
    }

    #[track_caller]
    pub(crate) fn assert_pending(&self, request: RequestId) {
        assert!(self.answer(request).is_none(), "{:?}", self.answer(request));
    }

    #[track_caller]
    pub(crate) fn assert_written(&self, request: RequestId) {
        let answer = self.answer(request);
        assert_matches!(answer, Some(Ok(Reply::Written { .. })));
    }

    /// Submits `value` to node `id`, settles `nodes`, and asserts that the write succeeded.
    #[track_caller]
    pub(crate) fn assert_commits(&mut self, id: u32, value: u64, nodes: &[u32]) {
        let request = self.write(id, value);
        self.settle(nodes);
        self.assert_written(request);
    }

    /// Asserts that the read returned `count` values.
    #[track_caller]
    pub(crate) fn assert_read(&self, request: RequestId, count: usize) {
        match self.answer(request) {
            Some(Ok(Reply::Answer(values))) => assert_eq!(values.len(), count),
            other => panic!("expected {count} values, got {other:?}"),
        }
    }

    /// Asserts that the change succeeded and resulted in the configuration `expected`.
    #[track_caller]
    pub(crate) fn assert_changed(&self, request: RequestId, expected: &str) {
        let Some(Ok(Reply::Changed { configuration, .. })) = self.answer(request) else {
            panic!("expected {expected}, got {:?}", self.answer(request));
        };
        assert_eq!(configuration.to_string(), expected);
        self.assert_safe();
    }

    #[track_caller]
    pub(crate) fn assert_failed(&self, request: RequestId, expected: Error) {
        match self.answer(request) {
            Some(Err(error)) => assert_eq!(*error, expected),
            other => panic!("expected {expected:?}, got {other:?}"),
        }
        self.assert_safe();
    }

    /// Submits `change` to node `id`, and asserts that it fails immediately.
    #[track_caller]
    pub(crate) fn assert_change_refused(&mut self, id: u32, change: Change, expected: Error) {
        let request = self.change(id, change);
        self.assert_failed(request, expected);
    }

    /// Asserts that the configuration of each of `nodes` is displayed as `expected`.
    #[track_caller]
    pub(crate) fn assert_configuration(&self, nodes: &[u32], expected: &str) {
        for &id in nodes {
            assert_eq!(self.node(id).configuration().to_string(), expected, "n{id}");
        }
        self.assert_safe();
    }
}

pub(crate) fn gauge(node: &impl Node, name: &str) -> u64 {
    node.gauges().into_iter().find(|(known, _)| *known == name).expect("a gauge of that name").1
}

fn term_and_value(entry: &Entry<u64>) -> (u64, u64) {
    (entry.term.get(), entry.payload.command().copied().unwrap_or(0))
}
