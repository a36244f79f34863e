//! `Scribe`, the scripted node of these tests. It persists the values that clients submit and records the messages that
//! it receives.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::sim::{Options, Sim};
use cluster::{
    Boot, Cluster, Completion, CorruptRecords, EffectsOf, Epoch, Input, InputOf, InvalidConfig,
    Members, Node, NodeId, Now, PersistCount, Redirect, RequestId, Role, Standing, Timestamp,
};
use serde::{Deserialize, Serialize};

pub(crate) struct Scribe {
    pub(crate) config: Config,
    id: NodeId,
    members: Members,
    pub(crate) born: Now,
    pub(crate) seed: u64,
    /// All records that the node recovered at boot or has written since.
    pub(crate) written: Vec<u64>,
    pub(crate) heard: Vec<(NodeId, Note)>,
    /// The peers whose exit was reported to the node.
    pub(crate) ended: Vec<NodeId>,
    pub(crate) durable: PersistCount,
    pub(crate) flushes: u64,
    pub(crate) inputs: u64,
    pub(crate) due: Option<Timestamp>,
    /// The deadline and the actual firing time of each timer, on the node's clock.
    pub(crate) rings: Vec<(Timestamp, Timestamp)>,
    rings_left: u32,
    /// The time budget of the last flush.
    pub(crate) patience: Option<Duration>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Config {
    /// Whether the node responds before its record is durable, which is the bug that gating prevents.
    pub(crate) eager: bool,
    /// The node that accepts [`Ask::Lead`]. The other nodes redirect to this node.
    pub(crate) leader: Option<NodeId>,
    /// Whether each node redirects to another node, which creates a redirect loop.
    pub(crate) confused: bool,
    /// The role that the node reports. `None` means `Role::Replica`.
    pub(crate) role: Option<Role>,
    /// The name of a gauge that the node reports as 1.
    pub(crate) flag: Option<&'static str>,
    /// A reference count for detecting leaks. Each live node and host holds a clone.
    pub(crate) witness: Arc<()>,
    /// A record value that makes the boot fail.
    pub(crate) poison: Option<u64>,
    /// The time for which the node busy-waits on each message.
    pub(crate) work: Duration,
    pub(crate) invalid: bool,
    /// A setting that must be equal on all nodes.
    pub(crate) mode: Option<u8>,
    pub(crate) message_max: usize,
}

#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(crate) enum Ask {
    /// Persists the value and sends `Soon` to all peers. Once the value is durable, sends `Safe` and responds.
    Append(u64),
    /// Returns the number of records.
    Count,
    /// Never gets a response.
    Ignore,
    /// Gets two responses.
    Twice,
    /// Sends `count` numbered messages to `to`.
    Flood {
        to: NodeId,
        count: u64,
    },
    /// Sets the timer to fire after the given delay. `None` sets the deadline to `Timestamp::MAX`.
    RingIn(Option<Duration>),
    /// Fires the timer the given number of times, each time as soon as possible.
    RingAtOnce(u32),
    /// Forgets the records older than the given record number, counted from boot.
    Forget(u64),
    /// Succeeds on the leader, and returns a redirect on other nodes.
    Lead,
    /// Returns the numbers received so far, in order.
    Heard,
    Panic,
    /// Returns the length of the payload.
    Weigh(Vec<u8>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Answer {
    Done,
    Count(u64),
    Heard(Vec<u64>),
    NotHere(Option<NodeId>),
}

#[derive(Clone, Copy, Debug, Hash, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Note {
    /// The value has been written but may not be durable yet.
    Soon(u64),
    /// The value is durable.
    Safe(u64),
    Numbered(u64),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum News {
    Booted {
        records: usize,
    },
    Wrote(u64),
    /// A numbered message has arrived.
    Heard(u64),
}

impl Scribe {
    pub(crate) fn numbers(&self) -> Vec<u64> {
        let number = |note: &Note| match note {
            Note::Numbered(number) => Some(*number),
            Note::Soon(_) | Note::Safe(_) => None,
        };
        self.heard.iter().filter_map(|(_, note)| number(note)).collect()
    }

    fn ask(&mut self, now: Now, id: RequestId, ask: Ask, out: &mut EffectsOf<Self>) {
        match ask {
            Ask::Append(value) => {
                self.written.push(value);
                out.persist(value);
                for peer in self.members.others(self.id) {
                    out.send(peer, Note::Safe(value));
                    out.send_now(peer, Note::Soon(value));
                }
                if self.config.eager {
                    out.respond_now(id, Answer::Done);
                } else {
                    out.respond(id, Answer::Done);
                }
                out.emit(News::Wrote(value));
            }
            Ask::Count => out.respond_now(id, Answer::Count(self.written.len() as u64)),
            Ask::Ignore => {}
            Ask::Twice => {
                out.respond(id, Answer::Done);
                out.respond(id, Answer::Count(2));
            }
            Ask::Flood { to, count } => {
                (0..count).for_each(|number| out.send(to, Note::Numbered(number)));
                out.respond(id, Answer::Done);
            }
            Ask::RingIn(span) => {
                self.due = Some(span.map_or(Timestamp::MAX, |span| now.monotonic + span));
                self.rings_left = 1;
                out.respond(id, Answer::Done);
            }
            Ask::RingAtOnce(times) => {
                self.due = Some(Timestamp::ZERO);
                self.rings_left = times;
                out.respond(id, Answer::Done);
            }
            Ask::Forget(before) => {
                out.forget(PersistCount(before));
                out.respond(id, Answer::Done);
            }
            Ask::Lead if self.config.leader == Some(self.id) => out.respond(id, Answer::Done),
            Ask::Lead if self.config.confused => {
                let other = self.members.others(self.id).next();
                out.respond(id, Answer::NotHere(other));
            }
            Ask::Lead => out.respond(id, Answer::NotHere(self.config.leader)),
            Ask::Heard => out.respond(id, Answer::Heard(self.numbers())),
            Ask::Panic => panic!("the scribe was told to"),
            Ask::Weigh(bytes) => out.respond(id, Answer::Count(bytes.len() as u64)),
        }
    }
}

impl Node for Scribe {
    const PATTERN: &'static str = "scribe";
    const CHANGES_MEMBERS: bool = true;

    type Config = Config;
    type Request = Ask;
    type Response = Answer;
    type Message = Note;
    type Record = u64;
    type Event = News;

    fn validate(config: &Config, _: &Members) -> Result<(), InvalidConfig> {
        if config.invalid {
            return Err(InvalidConfig::new("invalid", true, "false"));
        }
        Ok(())
    }

    fn boot(
        config: &Config,
        boot: Boot<u64>,
        out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        if let Some(position) = boot.records.iter().position(|&it| Some(it) == config.poison) {
            let problem = "poison, expected none".to_owned();
            return Err(CorruptRecords { node: boot.id, position, problem });
        }
        out.emit(News::Booted { records: boot.records.len() });
        Ok(Self {
            config: config.clone(),
            id: boot.id,
            members: boot.members,
            born: boot.now,
            seed: boot.seed,
            written: boot.records,
            heard: Vec::new(),
            ended: Vec::new(),
            durable: PersistCount::default(),
            flushes: 0,
            inputs: 0,
            due: None,
            rings: Vec::new(),
            rings_left: 0,
            patience: None,
        })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        self.inputs += 1;
        match input {
            Input::Request { id, body } => self.ask(now, id, body, out),
            Input::Message { from, body } => {
                let begun = Instant::now();
                while begun.elapsed() < self.config.work {}
                self.heard.push((from, body));
                if let Note::Numbered(number) = body {
                    out.emit(News::Heard(number));
                }
            }
            Input::Ended { node } => self.ended.push(node),
            Input::Timer => {
                if let Some(due) = self.due.filter(|&due| due <= now.monotonic) {
                    self.rings.push((due, now.monotonic));
                    self.rings_left = self.rings_left.saturating_sub(1);
                    self.due = self.due.filter(|_| self.rings_left > 0);
                }
            }
            Input::Durable(count) => {
                assert!(count > self.durable, "{count:?} after {:?}", self.durable);
                assert!(count <= out.persisted(), "{count:?} of {:?}", out.persisted());
                self.durable = count;
            }
        }
    }

    fn flush(&mut self, _: Now, out: &mut EffectsOf<Self>) {
        self.patience = out.patience();
        self.flushes += 1;
    }

    fn deadline(&self) -> Option<Timestamp> {
        self.due
    }

    fn on_members_changed(&mut self, _: Now, members: &Members, _: &mut EffectsOf<Self>) {
        self.members = members.clone();
    }

    fn settings(config: &Config, _: &Members) -> cluster::Settings {
        config.mode.iter().fold(cluster::Settings::new(), |it, mode| it.with("mode", mode))
    }

    fn message_max(config: &Config) -> usize {
        config.message_max
    }

    fn problem(&self) -> Option<String> {
        self.config.flag.map(str::to_owned)
    }

    fn handover_request() -> Option<(Ask, Duration)> {
        Some((Ask::Append(0), Duration::from_secs(20)))
    }

    fn access(request: &Ask) -> cluster::Access {
        match request {
            Ask::Count => cluster::Access::Read,
            Ask::Append(_) => cluster::Access::Write,
            _ => cluster::Access::Admin,
        }
    }

    fn standing(&self, _: Now) -> Standing {
        let role = self.config.role.unwrap_or(Role::Replica);
        Standing { role, epoch: Epoch::ZERO, leader: self.config.leader }
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        let mut gauges = vec![
            ("written", self.written.len() as u64),
            ("heard", self.heard.len() as u64),
            ("ended", self.ended.len() as u64),
            ("rings", self.rings.len() as u64),
            ("flushes", self.flushes),
            ("inputs", self.inputs),
        ];
        gauges.extend(self.config.flag.map(|name| (name, 1)));
        gauges
    }

    fn redirect(response: &Answer) -> Option<Redirect> {
        match response {
            Answer::NotHere(to) => Some(Redirect { to: *to }),
            Answer::Done | Answer::Count(_) | Answer::Heard(_) => None,
        }
    }
}

pub(crate) fn n(number: u32) -> NodeId {
    NodeId::new(number)
}

pub(crate) fn members(count: usize) -> Members {
    Members::first(count).expect("a valid cluster")
}

pub(crate) fn sim(nodes: usize, seed: u64) -> Sim<Scribe> {
    configured(nodes, Config::default(), Options::seeded(seed))
}

pub(crate) fn configured(nodes: usize, config: Config, options: Options) -> Sim<Scribe> {
    Sim::new(config, members(nodes), options).expect("a valid configuration")
}

/// Advances the simulation by `millis` milliseconds, and returns the completions.
pub(crate) fn pass<N: Node>(sim: &mut Sim<N>, millis: u64) -> Vec<Completion<N::Response>> {
    let until = sim.now() + Duration::from_millis(millis);
    std::iter::from_fn(|| sim.poll(until)).collect()
}

/// Submits `ask` to `node`, runs the simulation until the response arrives, and asserts that the response is `Done`.
#[track_caller]
pub(crate) fn done(sim: &mut Sim<Scribe>, node: u32, ask: Ask) {
    let id = sim.submit(n(node), ask);
    let completion = sim.poll(sim.now() + Duration::from_secs(1)).expect("an answer");
    assert_eq!((completion.request, completion.outcome), (id, Ok(Answer::Done)));
}

pub(crate) fn numbers(sim: &Sim<Scribe>, node: u32) -> Vec<u64> {
    sim.node(n(node)).expect("it is up").numbers()
}

/// Waits in real time until `condition` holds.
#[track_caller]
pub(crate) fn eventually(what: impl Debug, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(20);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until: {what:?}");
        std::thread::yield_now();
    }
}
