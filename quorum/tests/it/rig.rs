//! A manually driven cluster in which the test decides whether each message is delivered.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use cluster::testing::Machine;
use cluster::{
    Boot, CorruptRecords, Effect, EffectsOf, Input, InputOf, Members, Node, NodeId, Now, RequestId,
    Timestamp, WallTime,
};
use quorum::invariants::{Monitor, Violation};
use quorum::{
    Config, Entry, Event, Incarnation, Key, Keys, Message, OpId, Record, Replica, Reply, Request,
    Response, Ring, Value, Version,
};

use crate::replies::{decoded, held};
use crate::wire::{Fate, Letter, all};

/// Long enough to detect a failure or a recovery with the default configuration.
pub(crate) const SETTLED: Duration = Duration::from_millis(600);

/// The sync policy of all disks.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sync {
    AtOnce,
    Never,
}

pub(crate) struct Rig {
    /// The configuration that each node uses from its next boot.
    pub(crate) config: Config,
    members: Members,
    machines: BTreeMap<NodeId, Machine<Replica>>,
    pub(crate) wire: VecDeque<Letter>,
    pub(crate) events: Vec<(NodeId, Event)>,
    answers: BTreeMap<RequestId, Response>,
    now: Timestamp,
    /// The wall-clock offset of each node whose clock is ahead.
    ahead: BTreeMap<NodeId, Duration>,
    sync: Sync,
    boots: u64,
    requests: u64,
    monitor: Monitor,
    /// The first invariant violation, if any.
    pub(crate) violation: Option<Violation>,
}

pub(crate) fn n(number: u32) -> NodeId {
    NodeId::new(number)
}

/// The operation id of the messages that a test constructs.
pub(crate) const OP: OpId = OpId { incarnation: Incarnation::new(1), count: 1 };

pub(crate) fn version(counter: u64, writer: u32) -> Version {
    Version::new(counter, n(writer), OP)
}

/// Returns an entry from n2 with a value of `bytes` bytes.
pub(crate) fn entry(counter: u64, bytes: usize) -> Entry {
    Entry { version: version(counter, 2), value: Some(vec![b'v'; bytes].into()) }
}

pub(crate) fn gauge(node: &Replica, name: &str) -> u64 {
    node.gauges().iter().find(|(gauge, _)| *gauge == name).expect("a gauge").1
}

/// Boots the first of `nodes` members from `records`.
pub(crate) fn boot(
    config: &Config,
    nodes: usize,
    records: &[Record],
) -> Result<Replica, CorruptRecords> {
    let now = Now { monotonic: Timestamp::ZERO, wall: WallTime::from_nanos(0) };
    let members = Members::first(nodes).expect("a cluster");
    let boot = Boot { id: n(1), members, now, seed: 77, records: records.to_vec() };
    Replica::boot(config, boot, &mut EffectsOf::<Replica>::new())
}

impl Rig {
    /// Creates a cluster whose nodes have all contacted each other.
    pub(crate) fn new(config: Config, nodes: usize) -> Self {
        let mut rig = Self::unmet(config, nodes);
        rig.deliver(all);
        rig
    }

    /// Creates a cluster whose nodes have not exchanged any messages yet.
    pub(crate) fn unmet(config: Config, nodes: usize) -> Self {
        let members = Members::first(nodes).expect("a cluster");
        Replica::validate(&config, &members).expect("valid");
        let machines = members.iter().map(|id| (id, Machine::default())).collect();
        let mut rig = Self {
            config,
            members: members.clone(),
            machines,
            wire: VecDeque::new(),
            events: Vec::new(),
            answers: BTreeMap::new(),
            now: Timestamp::from_millis(1_000),
            ahead: BTreeMap::new(),
            sync: Sync::AtOnce,
            boots: 0,
            requests: 0,
            monitor: Monitor::new(),
            violation: None,
        };
        for id in members.iter() {
            rig.restart(id);
        }
        rig
    }

    pub(crate) fn node(&self, id: NodeId) -> &Replica {
        self.machines[&id].node().expect("up")
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Replica> {
        self.machines.values().filter_map(Machine::node)
    }

    pub(crate) fn entry(&self, id: NodeId, key: &str) -> Entry {
        self.node(id).entry(&Key::from(key))
    }

    /// Returns the replicas of `key`, followed by all other nodes.
    pub(crate) fn preference(&self, key: &str) -> Vec<NodeId> {
        let ring = Ring::new(&self.members, self.config.virtual_nodes(), self.config.replication());
        let mut nodes = ring.expect("valid").replicas(&Key::from(key)).to_vec();
        nodes.extend(self.members.iter().filter(|node| !nodes.contains(node)).collect::<Vec<_>>());
        nodes
    }

    pub(crate) fn gauge(&self, id: NodeId, name: &str) -> u64 {
        gauge(self.node(id), name)
    }

    /// Sets the wall clock of `id` to run `ahead` of the true time.
    pub(crate) fn set_ahead(&mut self, id: NodeId, ahead: Duration) {
        self.ahead.insert(id, ahead);
    }

    /// Sets the sync policy of all disks.
    pub(crate) fn set_sync(&mut self, sync: Sync) {
        self.sync = sync;
    }

    pub(crate) fn request(&mut self, node: NodeId, request: Request) -> RequestId {
        self.requests += 1;
        let id = RequestId::new(0, self.requests);
        self.input(node, Input::Request { id, body: request });
        id
    }

    /// Submits all `requests` to `node` in one batch.
    pub(crate) fn requests(&mut self, node: NodeId, requests: Vec<Request>) -> Vec<RequestId> {
        let now = self.clocks(node);
        let machine = self.machines.get_mut(&node).expect("a member");
        let hand_in = |body| {
            self.requests += 1;
            let id = RequestId::new(0, self.requests);
            machine.handle(now, Input::Request { id, body });
            id
        };
        let ids = requests.into_iter().map(hand_in).collect();
        self.settle(node);
        ids
    }

    pub(crate) fn answer(&self, request: RequestId) -> Option<&Response> {
        self.answers.get(&request)
    }

    /// Returns `true` if `request` has succeeded.
    pub(crate) fn is_done(&self, request: RequestId) -> bool {
        self.answer(request).is_some_and(Result::is_ok)
    }

    /// Returns the reply to `request`, which must have succeeded.
    #[track_caller]
    pub(crate) fn reply(&self, request: RequestId) -> Reply {
        self.answer(request).expect("an answer").clone().expect("success")
    }

    /// Submits `request`, and applies `fate` to each message.
    pub(crate) fn send(
        &mut self,
        node: NodeId,
        request: Request,
        fate: impl Fn(&Letter) -> Fate,
    ) -> RequestId {
        let id = self.request(node, request);
        self.deliver(fate);
        id
    }

    /// Submits `request`, delivers all messages, and returns the successful reply.
    #[track_caller]
    pub(crate) fn done(&mut self, node: NodeId, request: Request) -> Reply {
        self.done_with(node, request, all)
    }

    /// Like `done`, but applies `fate` to each message.
    #[track_caller]
    pub(crate) fn done_with(
        &mut self,
        node: NodeId,
        request: Request,
        fate: impl Fn(&Letter) -> Fate,
    ) -> Reply {
        let id = self.send(node, request, fate);
        self.reply(id)
    }

    /// Writes `value` to `count` keys through n1, starting at "key 0". Each write must succeed under `fate`.
    #[track_caller]
    pub(crate) fn fill(&mut self, count: usize, value: &str, fate: impl Fn(&Letter) -> Fate) {
        for key in 0..count {
            self.done_with(n(1), Request::put(format!("key {key}"), value), &fate);
        }
    }

    /// Reads `key` through `node`, applies `fate` to each message, and returns the value.
    #[track_caller]
    pub(crate) fn read(&mut self, node: NodeId, key: &str, fate: impl Fn(&Letter) -> Fate) -> Seen {
        Seen(held(&self.done_with(node, Request::get(key), fate)).0)
    }

    /// Lists all keys that start with `prefix` through `node`, in pages of `max` keys.
    pub(crate) fn list_all(&mut self, node: NodeId, prefix: &Key, max: usize) -> Vec<Key> {
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let request = Request::List { prefix: prefix.clone(), after, max };
            let Keys { keys, next } = decoded(&self.done(node, request));
            found.extend(keys);
            match next {
                Some(next) => after = Some(next),
                None => return found,
            }
        }
    }

    /// Delivers all messages, and returns copies of them.
    pub(crate) fn deliver_recorded(&mut self) -> Vec<Letter> {
        let mut letters = Vec::new();
        while let Some(letter) = self.wire.pop_front() {
            letters.push(letter.clone());
            self.hand_over(letter);
        }
        letters
    }

    /// Applies `fate` to each message until only kept messages remain.
    pub(crate) fn deliver(&mut self, fate: impl Fn(&Letter) -> Fate) {
        let mut kept = VecDeque::new();
        while let Some(letter) = self.wire.pop_front() {
            match fate(&letter) {
                Fate::Deliver => self.hand_over(letter),
                Fate::Drop => {}
                Fate::Twice => {
                    self.hand_over(letter.clone());
                    self.hand_over(letter);
                }
                Fate::Keep => kept.push_back(letter),
            }
        }
        self.wire = kept;
    }

    /// Delivers one message, which the test may have constructed itself.
    pub(crate) fn hand_over(&mut self, letter: Letter) {
        self.input(letter.to, Input::Message { from: letter.from, body: letter.message });
    }

    /// Clears the wire, delivers `message` to n1, and takes the messages that n1 sends in response.
    pub(crate) fn tell(&mut self, from: u32, message: Message) -> Vec<Message> {
        self.wire.clear();
        self.hand_over(Letter { from: n(from), to: n(1), message });
        self.wire.drain(..).map(|letter| letter.message).collect()
    }

    /// Tells the node `id` that `peer` does not list it.
    pub(crate) fn exclude(&mut self, id: NodeId, peer: NodeId) {
        let now = self.clocks(id);
        let node = self.machines.get_mut(&id).and_then(Machine::node_mut).expect("it runs");
        node.on_refused(now, peer, true, &mut cluster::Effects::new());
    }

    /// Stores an entry on n1 alone.
    pub(crate) fn store(&mut self, key: impl Into<Key>, entry: Entry) -> Vec<Message> {
        self.tell(2, Message::Store { op: OP, key: key.into(), entry })
    }

    /// Runs for `millis`, and applies `fate` to the messages that satisfy `is_timed`. Delivers all others. Returns the
    /// milliseconds in which such messages were sent.
    pub(crate) fn times(
        &mut self,
        millis: u64,
        fate: Fate,
        is_timed: impl Fn(&Letter) -> bool,
    ) -> Vec<u64> {
        let times = RefCell::new(Vec::new());
        for time in 0..millis {
            self.deliver(|letter| {
                if !is_timed(letter) {
                    return Fate::Deliver;
                }
                times.borrow_mut().push(time);
                fate
            });
            self.pass(Duration::from_millis(1));
        }
        let mut times = times.into_inner();
        times.dedup();
        times
    }

    /// Advances time by `span` and fires the nodes' timers. Messages stay on the wire.
    pub(crate) fn pass(&mut self, span: Duration) {
        let until = self.now + span;
        loop {
            let due = |machine: &Machine<Replica>| machine.node().and_then(Node::deadline);
            let next = self.machines.iter().filter_map(|(&id, machine)| Some((due(machine)?, id)));
            match next.min() {
                Some((at, id)) if at <= until => {
                    self.now = self.now.max(at);
                    self.input(id, Input::Timer);
                }
                _ => break,
            }
        }
        self.now = until;
    }

    /// Advances time by `span` in small steps, and applies `fate` to the messages after each step.
    pub(crate) fn run(&mut self, span: Duration, fate: impl Fn(&Letter) -> Fate) {
        let step = Duration::from_millis(10);
        for _ in 0..span.as_millis().div_ceil(step.as_millis()) {
            self.pass(step);
            self.deliver(&fate);
        }
    }

    /// Returns the log of node `id`, including records that are not synced.
    pub(crate) fn disk(&self, id: NodeId) -> &[Record] {
        let machine = &self.machines[&id];
        &machine.records()[machine.needed_from()..]
    }

    /// Returns every log that node `id` could find at boot, given that any suffix of the obsolete records may remain.
    pub(crate) fn disks(&self, id: NodeId) -> impl Iterator<Item = &[Record]> {
        let machine = &self.machines[&id];
        (0..=machine.needed_from()).map(|from| &machine.records()[from..])
    }

    /// Crashes the node. Records that were not synced are lost.
    pub(crate) fn crash(&mut self, id: NodeId) {
        self.machines.get_mut(&id).expect("a member").crash(0);
    }

    /// Crashes the node and restarts it.
    pub(crate) fn reboot(&mut self, id: NodeId) {
        self.crash(id);
        self.restart(id);
    }

    /// Crashes all nodes, and restarts them with disks that sync.
    pub(crate) fn power_cycle(&mut self) {
        self.sync = Sync::AtOnce;
        self.members.clone().iter().for_each(|id| self.reboot(id));
    }

    /// Crashes the node, and restarts it with an empty disk.
    pub(crate) fn wipe(&mut self, id: NodeId) {
        self.replace_disk(id, Vec::new());
    }

    /// Crashes the node, and restarts it with the log `records`.
    pub(crate) fn replace_disk(&mut self, id: NodeId, records: Vec<Record>) {
        self.machines.insert(id, Machine::with_disk(records));
        self.restart(id);
    }

    pub(crate) fn restart(&mut self, id: NodeId) {
        self.boots += 1;
        // The records that the node has dropped are gone after the restart.
        let mut machine = Machine::with_disk(self.disk(id).to_vec());
        let booted = machine.boot(&self.config, (id, &self.members), self.clocks(id), self.boots);
        booted.expect("a valid log");
        self.machines.insert(id, machine);
        self.settle(id);
    }

    /// Grows the cluster to `nodes` members with a rolling restart. The new nodes have empty disks.
    pub(crate) fn grow(&mut self, nodes: usize) {
        self.members = Members::first(nodes).expect("a cluster");
        for id in self.members.clone().iter() {
            self.machines.entry(id).or_default();
        }
        for id in self.members.clone().iter() {
            self.restart(id);
            self.deliver(all);
        }
    }

    fn input(&mut self, id: NodeId, input: InputOf<Replica>) {
        let now = self.clocks(id);
        let machine = self.machines.get_mut(&id).expect("a member");
        if machine.node().is_some() {
            machine.handle(now, input);
            self.settle(id);
        }
    }

    /// Executes the node's effects, and notifies the node of completed syncs.
    fn settle(&mut self, id: NodeId) {
        let now = self.clocks(id);
        let machine = self.machines.get_mut(&id).expect("a member");
        let mut out = Vec::new();
        machine.flush(now, &mut out);
        while machine.durable() < machine.written() && self.sync == Sync::AtOnce {
            machine.sync(now, machine.written());
            machine.flush(now, &mut out);
        }
        if let Err(violation) = self.monitor.observe(machine.node().expect("up")) {
            self.violation.get_or_insert(violation);
        }
        for effect in out {
            match effect {
                Effect::Send { to, message, .. } => {
                    self.wire.push_back(Letter { from: id, to, message });
                }
                Effect::Respond { request, response, .. } => {
                    let before = self.answers.insert(request, response);
                    assert_eq!(before, None, "{request:?} was answered twice");
                }
                Effect::Emit(event) => self.events.push((id, event)),
                Effect::Persist(_) | Effect::Forget { .. } => {}
            }
        }
    }

    fn clocks(&self, id: NodeId) -> Now {
        let wall = self.now + self.ahead.get(&id).copied().unwrap_or_default();
        Now { monotonic: self.now, wall: WallTime::from_nanos(wall.as_nanos()) }
    }
}

/// The value returned by a read. It can be compared with a string.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Seen(pub(crate) Option<Value>);

impl PartialEq<&str> for Seen {
    fn eq(&self, text: &&str) -> bool {
        self.0 == Some(Value::from(*text))
    }
}
