//! One node: a replica of its keys, and the coordinator of whatever clients ask it.

use std::collections::{BTreeMap, VecDeque};

use cluster::{
    AVAILABLE_PERCENT, Boot, CorruptRecords, DISK_REPLACED, EffectsOf, Epoch, Input, InputOf,
    InvalidConfig, Members, Node, NodeId, Now, PersistCount, RequestId, Rng, Role, Settings,
    Standing, Timestamp,
};

use crate::config::Config;
use crate::coordinator::batch::Batches;
use crate::coordinator::operation::Operations;
use crate::coordinator::quorums::Quorums;
use crate::error::Error;
use crate::expiry::horizon::Horizon;
use crate::keyspace::Keyspace;
use crate::keyspace::cell::Cells;
use crate::keyspace::latest::HybridClock;
use crate::keyspace::siblings::OwnWrites;
use crate::layout::ring::Ring;
use crate::layout::{Layouts, Placement, Relayout};
use crate::listing::Listing;
use crate::message::Message;
use crate::mutants::Mutant;
use crate::peers::Peers;
use crate::repair::anti_entropy::AntiEntropy;
use crate::repair::hints::Hints;
use crate::repair::rebuild::Rebuild;
use crate::repair::tombstones::Tombstones;
use crate::request::{Event, Request, Response, Status};
use crate::storage::Storage;
use crate::storage::record::Record;
use crate::storage::rewrite::Log;
use crate::storage::spill::Spilled;
use crate::usage::Usage;
use crate::version::{Entry, Incarnation, Key};

/// One node of a store.
///
/// As a replica it keeps the greatest version of each of its keys and answers for it only once it
/// is on disk. As a coordinator it carries out requests for any key, by messages to the key's
/// replicas; if it is one of them, it sends itself the same messages, without the network.
#[derive(Clone, Debug)]
pub struct Replica {
    pub(crate) id: NodeId,
    pub(crate) members: Members,
    pub(crate) config: Config,
    pub(crate) layouts: Layouts,
    pub(crate) placement: Placement,
    pub(crate) relayout: Relayout,
    pub(crate) quorums: Quorums,
    pub(crate) incarnation: Incarnation,
    /// The seed of this life, which tells it from others even if incarnations fail to.
    pub(crate) life: u64,
    pub(crate) storage: Storage,
    pub(crate) hints: Hints,
    pub(crate) peers: Peers,
    pub(crate) operations: Operations,
    pub(crate) batches: Batches,
    /// Requests for keys, by the count of the operation that asks for them.
    pub(crate) listings: BTreeMap<u64, Listing>,
    pub(crate) cells: Cells,
    pub(crate) clock: HybridClock,
    pub(crate) siblings: OwnWrites,
    pub(crate) anti_entropy: AntiEntropy,
    pub(crate) tombstones: Tombstones,
    pub(crate) horizon: Horizon,
    /// How many operations it has begun in this life.
    pub(crate) op_count: u64,
    /// How much of what it persisted is durable.
    pub(crate) durable: PersistCount,
    /// What came before the node could answer it.
    pub(crate) early: Vec<Early>,
    /// What it lacks since its disk was emptied; none if it is whole.
    pub(crate) rebuild: Option<Rebuild>,
    /// The record of this life's incarnation.
    pub(crate) booted: PersistCount,
    /// Whether operations are under way that are named by an incarnation which it has given up.
    pub(crate) has_old_names: bool,
    /// Messages to itself.
    pub(crate) inbox: VecDeque<Message>,
    /// Messages to itself that wait for the disk; ascending.
    pub(crate) held: VecDeque<(PersistCount, Message)>,
    pub(crate) next_probe: Timestamp,
    pub(crate) counts: Counts,
    pub(crate) log: Log,
    /// What a mutant counts instead of asking a quorum.
    pub(crate) own_counter: u64,
}

/// What waits until the node can answer it.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Early {
    Request(RequestId, Request),
    Message(NodeId, Message),
}

/// What a node counts since it booted.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// Messages that no right node can have sent here.
    pub(crate) dropped: u64,
    /// Answers that came after the operation was over, or twice.
    pub(crate) late: u64,
    /// Versions that a replica lacked, and was sent by a read or a comparison.
    pub(crate) repairs: u64,
    /// Tombstones that were dropped.
    pub(crate) collected: u64,
    /// Reads that wrote back before they answered.
    pub(crate) write_backs: u64,
    /// Operations on keys in `latest` that were stored a second time, above a later stamp.
    pub(crate) restamps: u64,
    /// Those that were refused, since the node's clock was too far from the replicas'.
    pub(crate) clock_refusals: u64,
    /// Speculative reads that asked their spare replicas.
    pub(crate) speculations: u64,
    pub(crate) hints_dropped: u64,
    pub(crate) hints_replayed: u64,
    pub(crate) unavailable: u64,
    pub(crate) timeouts: u64,
    pub(crate) resends: u64,
}

/// Shorthand for what all handlers append to.
pub(crate) type Out = EffectsOf<Replica>;

// Looking inside.
impl Replica {
    /// Which node this is.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Its life: one more than before at each boot.
    pub fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// The ring it places keys with: that of the current layout.
    pub fn ring(&self) -> &Ring {
        self.placement.current()
    }

    /// Which nodes hold data, as far as it knows.
    pub fn layouts(&self) -> &Layouts {
        &self.layouts
    }

    /// What it holds of `key`; [`Entry::NEVER`] if nothing.
    pub fn entry(&self, key: &Key) -> Entry {
        self.shown(key)
    }

    /// The same, as it is kept: of a cell, with its ballot.
    pub(crate) fn raw_entry(&self, key: &Key) -> Entry {
        self.storage.find(key).map_or(Entry::NEVER, |found| self.storage.entry(key, found))
    }

    /// All that it holds in memory, by key, deletions included: unless it has a [table](crate::Table), that is all. The
    /// entries of cells are of their ballots, and hold more than their values: see [`entry`](Self::entry).
    pub fn entries(&self) -> impl Iterator<Item = (&Key, &Entry)> {
        let own = self.storage.in_memory().filter(|(key, _)| self.is_shown(key));
        own.map(|(key, slot)| (key, &slot.entry))
    }

    /// Whether `key` is of clients, and belongs here.
    fn is_shown(&self, key: &Key) -> bool {
        key.layout_number().is_none() && (self.layouts.newest() == 1 || self.keeps(key))
    }

    /// How many changes its entries have seen in this life.
    pub fn revision(&self) -> u64 {
        self.storage.revision()
    }

    /// How much it holds in each keyspace.
    pub fn usage(&self) -> Usage {
        let size = |&keyspace: &Keyspace| (keyspace, self.storage.size_of(keyspace));
        let keyspaces = Keyspace::ALL.iter().map(size).collect();
        Usage { share: self.ring().share(self.id), keyspaces, large: self.storage.large_entries() }
    }

    /// How many hints it keeps for other nodes.
    pub fn hint_count(&self) -> usize {
        self.hints.count()
    }

    /// Whether it believes `node` live. It believes so of itself.
    #[inline]
    pub fn believes_live(&self, node: NodeId) -> bool {
        self.peers.is_live(node)
    }

    /// Whether its disk was empty when it came up.
    pub(crate) fn is_on_empty_disk(&self) -> bool {
        self.booted > PersistCount(1)
    }

    /// Whether it counts on `node`: it believes that it is live, and whole.
    pub(crate) fn counts_on(&self, node: NodeId) -> bool {
        let is_rebuilding =
            if node == self.id { !self.is_whole() } else { self.peers.is_rebuilding(node) };
        self.peers.is_live(node) && !is_rebuilding
    }

    /// Whether its disk has all that it ever had: if not, because it was emptied, the node counts towards no quorum.
    pub fn is_whole(&self) -> bool {
        self.rebuild.is_none()
    }

    pub(crate) fn status(&self) -> Status {
        Status {
            node: self.id,
            incarnation: self.incarnation,
            keys: self.storage.keys(),
            tombstones: self.storage.tombstones(),
            hints: self.hints.count(),
            hints_dropped: self.counts.hints_dropped,
            live: self.members.iter().map(|node| (node, self.counts_on(node))).collect(),
            guarantee: self.config.guarantee(),
        }
    }
}

/// Of how many keys a node looks up what its table has before it serves.
const SETTLED_AT_BOOT: usize = 2048;

/// More bytes than a message or a record takes beside a key and its value.
pub(crate) const ENTRY_HEAD: usize = 256;

impl Node for Replica {
    const PATTERN: &'static str = "quorum";

    type Config = Config;
    type Request = Request;
    type Response = Response;
    type Message = Message;
    type Record = Record;
    type Event = Event;

    fn validate(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        config.check(members)
    }

    fn message_max(config: &Config) -> usize {
        config.entry_bytes_max().saturating_add(ENTRY_HEAD)
    }

    fn settings(config: &Config, _members: &Members) -> Settings {
        config.settings()
    }

    fn boot(config: &Config, boot: Boot<Record>, out: &mut Out) -> Result<Self, CorruptRecords> {
        let Boot { id, members, now, seed, records } = boot;
        let corrupt = |position, problem: String| CorruptRecords { node: id, position, problem };
        let config = &config.with_outsiders(&members);
        let recorded = records.iter().rev().find_map(|record| match record {
            Record::Layouts(layouts) => Some(Layouts::clone(layouts)),
            _ => None,
        });
        let is_recorded = recorded.is_some();
        let layouts = recorded.unwrap_or_else(|| Layouts::first(&members, config));
        layouts.check(&members, config).map_err(|problem| corrupt(0, problem))?;
        let placement =
            Placement::new(&layouts).map_err(|invalid| corrupt(0, invalid.to_string()))?;
        let mut replica = Self {
            peers: Peers::new(id, &members, config),
            quorums: Quorums::new(config, id),
            storage: Storage::new(config.planted),
            hints: Hints::new(config),
            config: config.clone(),
            id,
            members,
            relayout: Relayout::new(is_recorded, &layouts),
            layouts,
            placement,
            incarnation: Incarnation::ZERO,
            life: seed,
            operations: Operations::default(),
            batches: Batches::default(),
            listings: BTreeMap::new(),
            cells: Cells::default(),
            clock: HybridClock::default(),
            siblings: OwnWrites::default(),
            anti_entropy: AntiEntropy::default(),
            tombstones: Tombstones::default(),
            horizon: Horizon::default(),
            op_count: 0,
            durable: PersistCount::default(),
            early: Vec::new(),
            rebuild: None,
            booted: PersistCount::default(),
            has_old_names: false,
            inbox: VecDeque::new(),
            held: VecDeque::new(),
            next_probe: now.monotonic,
            counts: Counts::default(),
            log: Log::default(),
            own_counter: 0,
        };
        let count = records.len();
        let opened = config.tables().map(|tables| replica.open_table(tables, &records));
        let is_table_lost = opened.unwrap_or(Ok(false)).map_err(|problem| corrupt(0, problem))?;
        let trusts_disks = config.trusts_disks || config.planted.is(Mutant::EmptyCounts);
        if count == 0 && replica.members.count() > 1 && !trusts_disks {
            // The first of all: a node that finds any other record without it takes its disk for whole.
            replica.write(Record::Emptied, out);
            replica.rebuild = Some(Rebuild::new(id, &replica.members));
        }
        // Once a log has been shortened, it may begin anywhere before what was written again.
        let is_shortened = records.iter().any(|record| matches!(record, Record::Again { .. }));
        match records.first() {
            None | Some(Record::Booted { .. } | Record::Emptied) => {}
            Some(_) if is_shortened => {}
            Some(first) => return Err(corrupt(0, format!("{first:?} before any boot"))),
        }
        for (position, record) in records.into_iter().enumerate() {
            replica.restore(record).map_err(|problem| corrupt(position, problem))?;
        }
        replica.rebuild_table(is_table_lost, out);
        replica.storage.settle_rows(SETTLED_AT_BOOT);
        // Only now, so that a log that was shortened in between comes to the same.
        let dropped = replica.hints.limit(config.hints_max(), config.hint_bytes_max());
        replica.counts.hints_dropped += dropped;
        // Before the first use of this life's incarnation it must be on disk: see `early`.
        let bumped = match replica.incarnation {
            same if config.planted.is(Mutant::IncarnationKept) && same != Incarnation::ZERO => {
                Some(same)
            }
            Incarnation::ZERO => Some(Incarnation::drawn(seed)),
            before => before.next(),
        };
        replica.incarnation =
            bumped.ok_or_else(|| corrupt(count, "no incarnation is left".into()))?;
        replica.booted = replica.write(Record::Booted { incarnation: replica.incarnation }, out);
        if replica.is_whole() && !is_recorded {
            replica.record_layouts(out);
        }
        if replica.layouts.newest() > 1 {
            replica.forget_lost(out);
            replica.tell_all_layouts(out);
        }
        replica.ask_sources(out);
        // Nodes that boot together shall not probe together.
        let interval = config.probe_interval();
        replica.next_probe += Rng::from_seed(seed).span(std::time::Duration::ZERO..=interval);
        Ok(replica)
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut Out) {
        // A sync is followed by the next as long as there is more to write, and no message is heard meanwhile.
        let writes_again = !matches!(input, Input::Durable(_));
        match input {
            Input::Request { id, body } => {
                if self.is_ready() {
                    self.request(now, id, body, out);
                } else if self.early.len() < self.config.operations_max() {
                    self.early.push(Early::Request(id, body));
                } else {
                    let operations = self.early.len();
                    out.respond_now(id, Err(Error::Overloaded { operations }));
                }
            }
            Input::Message { from, body } => {
                if from == self.id || !self.members.contains(from) {
                    self.counts.dropped += 1;
                } else {
                    self.receive(now, from, body, out);
                }
            }
            // Who is alive is found by probes, which also find a machine that is gone.
            Input::Ended { .. } => {}
            Input::Timer => self.timer(now, out),
            Input::Durable(count) => {
                self.durable = self.durable.max(count);
                self.end_rebuild();
            }
        }
        self.begin_decided(now, out);
        if self.has_old_names && self.is_named() {
            self.has_old_names = false;
            self.begin_anew(now, None, out);
        }
        if !self.early.is_empty() && self.is_ready() {
            for early in std::mem::take(&mut self.early) {
                match early {
                    Early::Request(id, body) => self.request(now, id, body, out),
                    Early::Message(from, body) => self.receive(now, from, body, out),
                }
            }
        }
        self.hear_itself(now, out);
        self.shorten_log(writes_again, out);
    }

    fn flush(&mut self, now: Now, out: &mut Out) {
        self.storage.spilled().into_iter().for_each(Spilled::check);
        self.begin_batches(now, out);
        self.hear_itself(now, out);
    }

    fn deadline(&self) -> Option<Timestamp> {
        let wakes = [self.operations.next_wake(), self.cells.next_wake(), Some(self.next_probe)];
        wakes.into_iter().flatten().min()
    }

    fn standing(&self, _now: Now) -> Standing {
        Standing { role: Role::Replica, epoch: Epoch::ZERO, leader: None }
    }

    fn problem(&self) -> Option<String> {
        self.layout_conflict().or_else(|| self.rebuild_obstacle())
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        let counts = &self.counts;
        let suspected = self.members.iter().filter(|&node| !self.peers.is_live(node)).count();
        vec![
            ("keys", self.storage.keys() as u64),
            ("tombstones", self.storage.tombstones() as u64),
            ("log-bytes", self.log.bytes() as u64),
            ("hints", self.hints.count() as u64),
            ("hints-dropped", counts.hints_dropped),
            ("hints-replayed", counts.hints_replayed),
            ("repairs", counts.repairs),
            ("collected", counts.collected),
            ("write-backs", counts.write_backs),
            ("speculations", counts.speculations),
            ("bytes", self.storage.size().bytes as u64),
            ("restamps", counts.restamps),
            ("clock-refusals", counts.clock_refusals),
            ("operations", (self.operations.len() + self.cells.len()) as u64),
            ("suspected", suspected as u64),
            ("layout", self.layouts.current.number()),
            ("layout-changes", u64::from(self.is_layout_changing())),
            (DISK_REPLACED, u64::from(!self.is_whole() && !self.may_be_new())),
            (AVAILABLE_PERCENT, self.available_percent()),
            ("unavailable", counts.unavailable),
            ("timeouts", counts.timeouts),
            ("resends", counts.resends),
            ("late", counts.late),
            ("dropped", counts.dropped),
        ]
    }
}

// Whether it can be called.
impl Replica {
    /// Whether this life's incarnation is durable, so that things may be named by it.
    pub(crate) fn is_named(&self) -> bool {
        self.durable >= self.booted
    }

    /// Whether it can answer requests: it is named, and it is known whether the store is new.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_named() && !self.may_be_new()
    }
}
