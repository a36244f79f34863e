//! The node adapter, which maps the storage of an `OmniPaxos` to records, its clock to deadlines and its messages to
//! sessions.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{Hash, Hasher};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use ::omnipaxos::ballot_leader_election::Ballot;
use ::omnipaxos::messages::Message;
use ::omnipaxos::util::LogEntry;
use ::omnipaxos::{ClusterConfig, OmniPaxos, OmniPaxosConfig, ServerConfig};
use cluster::{
    Boot, CorruptRecords, EffectsOf, Epoch, Input, InputOf, InvalidConfig, Members, Node, NodeId,
    Now, PersistCount, Redirect, RequestId, Rng, Role, Standing, Timestamp,
};

use crate::registers::{self, Ask, Replica, RivalNode};
use failures::operations::{Answer, Outcome, Refusal};

use super::link::{Arrival, Links, Packet};
use super::store::{Command, CommandId, Record, State, Store};
use crate::common::{check_ids, invalid_config, library_id, node_id};

/// The configuration of a cluster of [`Omni`] nodes.
#[derive(Clone, Debug)]
pub struct Config {
    /// The duration of one clock tick.
    tick: Duration,
    /// The length of a heartbeat round, in ticks. A leader that does not respond during one round is replaced at the
    /// end of the next round.
    election_ticks: u64,
    /// The retransmission interval for messages of the prepare phase, in ticks.
    resend_ticks: u64,
}

impl Default for Config {
    /// Uses rounds of 100 ms, so that failover takes about as long as in the other reference implementations.
    fn default() -> Self {
        Self { tick: Duration::from_millis(10), election_ticks: 10, resend_ticks: 10 }
    }
}

impl Config {
    fn library_config(&self, id: NodeId, members: &Members) -> OmniPaxosConfig {
        OmniPaxosConfig {
            cluster_config: ClusterConfig {
                configuration_id: 1,
                nodes: members.iter().map(library_id).collect(),
                flexible_quorum: None,
            },
            server_config: ServerConfig {
                pid: library_id(id),
                election_tick_timeout: self.election_ticks,
                resend_message_tick_timeout: self.resend_ticks,
                ..ServerConfig::default()
            },
        }
    }
}

/// A message between nodes: a session packet that carries the library's messages.
#[derive(Clone, Debug)]
pub struct Wire(pub Packet<Message<Command>>);

impl Hash for Wire {
    fn hash<H: Hasher>(&self, state: &mut H) {
        // The library's messages do not implement `Hash`. They contain no map, so their `Debug` output is stable.
        format!("{:?}", self.0).hash(state);
    }
}

/// One node of an Omni-Paxos cluster.
pub struct Omni {
    id: NodeId,
    paxos: OmniPaxos<Command, Store>,
    /// The records that the library wrote in the current batch.
    written: Receiver<Record>,
    /// The held-back outgoing messages, each with the number of records that must be durable first, in ascending order.
    unsent: VecDeque<(PersistCount, Message<Command>)>,
    /// The number of records that must be durable to cover all writes so far, excluding hints.
    needed: PersistCount,
    durable: PersistCount,
    links: Links<Message<Command>>,
    tick: Duration,
    tick_at: Timestamp,
    replica: Replica,
    applied: usize,
    life: u64,
    proposed: u64,
    /// The ballot under which this node accepted the pending requests.
    leads: Option<Ballot>,
    /// The pending requests, keyed by the sequence number of their command in this incarnation.
    pending: BTreeMap<u64, (RequestId, Ask)>,
}

impl Omni {
    /// Returns this node's ballot if the node is the leader and knows all entries that earlier leaders decided.
    fn leading(&self) -> Option<Ballot> {
        let leads = self.paxos.get_current_leader() == Some((library_id(self.id), true));
        leads.then(|| self.paxos.get_promise())
    }

    /// Returns the leader known to this node. A node that has promised its own ballot counts only while it is leading.
    fn leader(&self) -> Option<NodeId> {
        let (leader, _) = self.paxos.get_current_leader()?;
        node_id(leader).filter(|&leader| leader != self.id || self.leading().is_some())
    }

    fn ask(&mut self, request: RequestId, ask: Ask, out: &mut EffectsOf<Self>) {
        if ask == Ask::Committed {
            out.respond_now(request, Ok(Outcome::Log(self.replica.log().to_vec())));
            return;
        }
        self.fail_if_deposed(out);
        let Some(ballot) = self.leading() else {
            out.respond_now(request, Err(Refusal::NotLeader(self.leader())));
            return;
        };
        self.leads = Some(ballot);
        self.proposed += 1;
        let id = CommandId { node: self.id, life: self.life, count: self.proposed };
        match self.paxos.append(Command { id, ask }) {
            Ok(()) => {
                self.pending.insert(id.count, (request, ask));
            }
            // A reconfiguration is in progress, so nothing was appended.
            Err(_) => out.respond_now(request, Err(Refusal::Unavailable)),
        }
    }

    /// Fails the pending requests if the leadership under which they were accepted has ended.
    fn fail_if_deposed(&mut self, out: &mut EffectsOf<Self>) {
        if self.leads.is_none() || self.leads == self.leading() {
            return;
        }
        self.leads = None;
        let leader = self.leader();
        for (request, ask) in std::mem::take(&mut self.pending).into_values() {
            let refusal = match ask {
                // A read has no effect, even if it is decided later.
                Ask::Read { .. } | Ask::Committed => Refusal::NotLeader(leader),
                Ask::Write(_) => Refusal::Unknown,
            };
            out.respond_now(request, Err(refusal));
        }
    }

    /// Applies the decided entries and responds to their clients. A majority has durably accepted each decided entry.
    fn apply(&mut self, out: &mut EffectsOf<Self>) {
        let decided = self.paxos.read_decided_suffix(self.applied).unwrap_or_default();
        for entry in decided {
            let LogEntry::Decided(Command { id, ask }) = entry else {
                unreachable!("nothing is trimmed, snapshotted or reconfigured, and this is decided")
            };
            self.applied += 1;
            let write = match ask {
                Ask::Write(write) => Some(write),
                Ask::Read { .. } | Ask::Committed => None,
            };
            self.replica.apply((self.applied, id), write);
            let own = id.node == self.id && id.life == self.life;
            if let Some((request, ask)) = own.then(|| self.pending.remove(&id.count)).flatten() {
                let outcome = match ask {
                    Ask::Read { key } => Outcome::Value(self.replica.read(key)),
                    Ask::Write(_) | Ask::Committed => Outcome::Written,
                };
                out.respond_now(request, Ok(outcome));
            }
        }
    }

    /// Persists the library's writes and sends its messages. Each message waits until all earlier writes are durable,
    /// as with blocking storage. Hints are written last and do not delay any message.
    fn write_and_send(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        let (hints, records): (Vec<_>, Vec<_>) = self.written.try_iter().partition(Record::is_hint);
        for record in records {
            self.needed = out.persist(record);
        }
        if let Some(latest) = hints.into_iter().next_back() {
            out.persist(latest);
        }
        let mut messages = Vec::new();
        self.paxos.take_outgoing_messages(&mut messages);
        self.unsent.extend(messages.into_iter().map(|message| (self.needed, message)));
        let durable = self.durable;
        let ready = self.unsent.iter().take_while(|(needed, _)| *needed <= durable).count();
        for (_, message) in self.unsent.drain(..ready) {
            if let Some(to) = node_id(message.get_receiver()) {
                self.links.post(to, message);
            }
        }
        // Session packets make no durability promise. As with TCP, sessions stay alive while the process waits for the
        // disk.
        self.links.flush(now.monotonic, |to, packet| out.send_now(to, Wire(packet)));
    }
}

impl Node for Omni {
    type Config = Config;
    type Request = Ask;
    type Response = Answer;
    type Message = Wire;
    type Record = Record;
    type Event = ();

    fn validate(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        check_ids(members)?;
        let first = members.as_slice()[0];
        config.library_config(first, members).validate().map_err(invalid_config)
    }

    fn boot(
        config: &Config,
        boot: Boot<Record>,
        _out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        let Boot { id, members, now, seed, records } = boot;
        let count = records.len();
        let corrupt = |(position, problem)| CorruptRecords { node: id, position, problem };
        let state = State::recover(records).map_err(corrupt)?;
        let (sender, written) = channel();
        let paxos = config
            .library_config(id, &members)
            .build(Store::new(state, sender))
            .map_err(|error| corrupt((count, format!("{error:?}"))))?;
        let mut rng = Rng::from_seed(seed);
        let life = rng.next();
        Ok(Self {
            id,
            paxos,
            written,
            unsent: VecDeque::new(),
            needed: PersistCount(0),
            durable: PersistCount(0),
            links: Links::new(now.monotonic, members.others(id), rng),
            tick: config.tick,
            tick_at: now.monotonic + config.tick,
            replica: Replica::new(life),
            applied: 0,
            life,
            proposed: 0,
            leads: None,
            pending: BTreeMap::new(),
        })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        match input {
            Input::Request { id, body } => self.ask(id, body, out),
            Input::Message { from, body: Wire(packet) } => {
                for arrival in self.links.receive(now.monotonic, from, packet) {
                    match arrival {
                        Arrival::Letter(message) => self.paxos.handle_incoming(message),
                        Arrival::Reconnected => self.paxos.reconnected(library_id(from)),
                    }
                }
            }
            // Omni-Paxos detects leader failure only through ballot heartbeats.
            Input::Ended { .. } => {}
            Input::Timer => {
                if now.monotonic >= self.tick_at {
                    // Ticks that were missed during a pause are skipped, as with any ticker.
                    self.tick_at = now.monotonic + self.tick;
                    self.paxos.tick();
                }
            }
            Input::Durable(upto) => self.durable = upto,
        }
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        self.fail_if_deposed(out);
        self.apply(out);
        self.write_and_send(now, out);
    }

    fn deadline(&self) -> Option<Timestamp> {
        Some(self.links.deadline().map_or(self.tick_at, |links| links.min(self.tick_at)))
    }

    fn standing(&self, _now: Now) -> Standing {
        let promise = self.paxos.get_promise();
        let role = match self.leader() {
            Some(leader) if leader == self.id => Role::Leader,
            Some(_) => Role::Follower,
            None => Role::Candidate,
        };
        // Ballots are ordered by their number, then by node.
        let epoch = Epoch::new(u64::from(promise.n) << 32 | promise.pid);
        Standing { role, epoch, leader: self.leader() }
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("ballot", u64::from(self.paxos.get_promise().n)),
            ("log entries", self.paxos.get_accepted_idx() as u64),
            ("decided", self.paxos.get_decided_idx() as u64),
            ("applied", self.applied as u64),
            ("requests pending", self.pending.len() as u64),
        ]
    }

    fn redirect(response: &Answer) -> Option<Redirect> {
        registers::redirect(response)
    }
}

impl RivalNode for Omni {
    fn replica(&self) -> &Replica {
        &self.replica
    }
}
