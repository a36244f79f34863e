//! A cluster moved by hand: a test decides what becomes of every single message.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use cluster::testing::Machine;
use cluster::{Effect, Input, InputOf, Members, Node, NodeId, Now, RequestId, Timestamp, WallTime};
use quorum::invariants::{Monitor, Violation};
use quorum::{Config, Entry, Key, Message, Record, Replica, Reply, Request, Response, Value};

/// A message on its way.
#[derive(Clone, Debug)]
pub(crate) struct Letter {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: Message,
}

/// What becomes of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Deliver,
    Drop,
    Twice,
    Keep,
}

/// When disks sync.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sync {
    AtOnce,
    Never,
}

pub(crate) struct Rig {
    config: Config,
    members: Members,
    machines: BTreeMap<NodeId, Machine<Replica>>,
    pub(crate) wire: VecDeque<Letter>,
    answers: BTreeMap<RequestId, Response>,
    now: Timestamp,
    /// How far some wall clocks are ahead.
    ahead: BTreeMap<NodeId, Duration>,
    sync: Sync,
    boots: u64,
    requests: u64,
    monitor: Monitor,
    /// The first invariant found broken.
    pub(crate) violation: Option<Violation>,
}

pub(crate) fn n(number: u32) -> NodeId {
    NodeId::new(number)
}

/// Lets everything through.
pub(crate) fn all(_: &Letter) -> Fate {
    Fate::Deliver
}

/// Lets through what these nodes tell each other, and loses the rest.
pub(crate) fn among(nodes: &[NodeId]) -> impl Fn(&Letter) -> Fate + '_ {
    |letter| match nodes.contains(&letter.from) && nodes.contains(&letter.to) {
        true => Fate::Deliver,
        false => Fate::Drop,
    }
}

impl Rig {
    /// A store all of whose nodes have met.
    pub(crate) fn new(config: Config, nodes: usize) -> Self {
        let mut rig = Self::unmet(config, nodes);
        rig.deliver(all);
        rig
    }

    /// A new store, of nodes that have not heard of each other.
    pub(crate) fn unmet(config: Config, nodes: usize) -> Self {
        let members = Members::first(nodes).expect("a cluster");
        Replica::validate(&config, &members).expect("valid");
        let machines = members.iter().map(|id| (id, Machine::default())).collect();
        let mut rig = Self {
            config,
            members: members.clone(),
            machines,
            wire: VecDeque::new(),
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

    /// The replicas of `key`, and then all other nodes.
    pub(crate) fn preference(&self, key: &str) -> Vec<NodeId> {
        let ring = quorum::Ring::new(
            &self.members,
            self.config.virtual_nodes(),
            self.config.replication(),
        );
        let mut nodes = ring.expect("valid").replicas(&Key::from(key)).to_vec();
        nodes.extend(self.members.iter().filter(|node| !nodes.contains(node)).collect::<Vec<_>>());
        nodes
    }

    pub(crate) fn gauge(&self, id: NodeId, name: &str) -> u64 {
        let gauges = self.node(id).gauges();
        gauges.iter().find(|(gauge, _)| *gauge == name).expect("a gauge").1
    }

    /// From now on the wall clock of `id` is so far ahead.
    pub(crate) fn set_ahead(&mut self, id: NodeId, ahead: Duration) {
        self.ahead.insert(id, ahead);
    }

    /// From now on disks sync so.
    pub(crate) fn set_sync(&mut self, sync: Sync) {
        self.sync = sync;
    }

    pub(crate) fn request(&mut self, node: NodeId, request: Request) -> RequestId {
        self.requests += 1;
        let id = RequestId::new(0, self.requests);
        self.input(node, Input::Request { id, body: request });
        id
    }

    /// Asks all of them in one batch.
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

    /// Asks, lets everything through, and returns the answer.
    #[track_caller]
    pub(crate) fn done(&mut self, node: NodeId, request: Request) -> Reply {
        let id = self.request(node, request);
        self.deliver(all);
        self.answer(id).expect("an answer").clone().expect("success")
    }

    /// Asks, lets messages have their fates, and returns what a read saw.
    #[track_caller]
    pub(crate) fn read(&mut self, node: NodeId, key: &str, fate: impl Fn(&Letter) -> Fate) -> Seen {
        let id = self.request(node, Request::get(key));
        self.deliver(fate);
        match self.answer(id) {
            Some(Ok(Reply::Value { value, .. })) => Seen(value.clone()),
            other => panic!("a read of {key} at {node} ended as {other:?}"),
        }
    }

    /// Hands out messages until none are left but those to be kept.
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

    /// Hands in a message that nobody need have sent.
    pub(crate) fn hand_over(&mut self, letter: Letter) {
        self.input(letter.to, Input::Message { from: letter.from, body: letter.message });
    }

    /// Lets time pass, with every node called when it wants to be. Messages stay on the wire.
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

    /// Lets time pass, and every message through, in small steps.
    pub(crate) fn run(&mut self, span: Duration, fate: impl Fn(&Letter) -> Fate) {
        let step = Duration::from_millis(10);
        for _ in 0..span.as_millis().div_ceil(step.as_millis()) {
            self.pass(step);
            self.deliver(&fate);
        }
    }

    /// What is on its disk, synced or not.
    pub(crate) fn disk(&self, id: NodeId) -> &[Record] {
        let machine = &self.machines[&id];
        &machine.records()[machine.needed_from()..]
    }

    /// What may be there instead: from any of the records on that the node has let go of.
    pub(crate) fn disks(&self, id: NodeId) -> impl Iterator<Item = &[Record]> {
        let machine = &self.machines[&id];
        (0..=machine.needed_from()).map(|from| &machine.records()[from..])
    }

    /// The node dies; what was not synced is gone.
    pub(crate) fn crash(&mut self, id: NodeId) {
        self.machines.get_mut(&id).expect("a member").crash(0);
    }

    /// The node dies, and so does its disk.
    pub(crate) fn wipe(&mut self, id: NodeId) {
        self.machines.insert(id, Machine::default());
    }

    /// The node dies, and gets a disk with these records.
    pub(crate) fn replace_disk(&mut self, id: NodeId, records: Vec<Record>) {
        self.machines.insert(id, Machine::with_disk(records));
    }

    pub(crate) fn restart(&mut self, id: NodeId) {
        self.boots += 1;
        // What the node has let go is not there any more.
        let mut machine = Machine::with_disk(self.disk(id).to_vec());
        let booted = machine.boot(&self.config, (id, &self.members), self.clocks(id), self.boots);
        booted.expect("a sound disk");
        self.machines.insert(id, machine);
        self.settle(id);
    }

    /// Tells the nodes of so many in all, one after the other; those that are new have empty disks.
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

    /// Carries out what the node wants, and tells it of its disk.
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
                Effect::Persist(_) | Effect::Emit(_) | Effect::Forget { .. } => {}
            }
        }
    }

    fn clocks(&self, id: NodeId) -> Now {
        let wall = self.now + self.ahead.get(&id).copied().unwrap_or_default();
        Now { monotonic: self.now, wall: WallTime::from_nanos(wall.as_nanos()) }
    }
}

/// What a read saw; compares with text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Seen(pub(crate) Option<Value>);

impl PartialEq<&str> for Seen {
    fn eq(&self, text: &&str) -> bool {
        self.0 == Some(Value::from(*text))
    }
}
