//! The state that all parts of a node share, and the effects of the input that is being handled.

use std::collections::VecDeque;
use std::hash::Hash;
use std::time::Duration;

use cluster::explore::{Fingerprint, Frame};
use cluster::{Boot, Effects, Members, NodeId, Now, PersistCount};

use crate::config::Config;
use crate::error::Error;
use crate::keyspace::latest;
use crate::keyspace::latest::HybridClock;
use crate::layout::placement::Placement;
use crate::layout::ring::Place;
use crate::layout::topology::{Topology, is_unlocated};
use crate::layout::write_levels::WriteLevels;
use crate::layout::{Layout, Layouts};
use crate::level::{Level, Needed, Tally};
use crate::message::Message;
use crate::mutants::Mutant;
use crate::peers::Peers;
use crate::quorums::Quorums;
use crate::request::{Event, Response};
use crate::storage::log::Log;
use crate::storage::record::Record;
use crate::version::{Incarnation, Key, OpId, Version};

/// The maximum total size of the entries in one message. A larger message would delay other messages.
const BYTES_MAX: usize = 1 << 20;
/// A typical upper bound on the duration of a round between datacentres.
const FAR_ROUND: Duration = Duration::from_millis(300);

/// The list of effects that all handlers append to.
pub(crate) type Out = Effects<Message, Record, Response, Event>;

/// The node's identity and its view of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Common {
    pub(crate) id: NodeId,
    pub(crate) members: Members,
    /// The configuration, with the datacentres that `topology` last returned.
    pub(crate) config: Config,
    pub(crate) topology: Topology,
    pub(crate) quorums: Quorums,
    pub(crate) layouts: Layouts,
    pub(crate) placement: Placement,
    pub(crate) peers: Peers,
    pub(crate) clock: HybridClock,
    pub(crate) counts: Counts,
    pub(crate) log: Log,
    pub(crate) incarnation: Incarnation,
    /// The random seed of this boot, which distinguishes boots even if a bug reuses an incarnation.
    pub(crate) seed: u64,
    /// The log position up to which records are durable.
    pub(crate) durable: PersistCount,
    /// Whether any operations in progress have ids from an incarnation that the node has abandoned.
    pub(crate) has_stale_ids: bool,
    /// Whether a rebuild is in progress. Only the rebuilder sets this.
    pub(crate) is_rebuilding: bool,
    /// Whether the node has lost its on-disk table and [keeps its log valid](crate::repair::rebuild) for that table,
    /// because the rebuild cannot fetch yet. Only the rebuilder sets this.
    pub(crate) awaits_table: bool,
    /// Whether the layout has been written to the log. Until then, the node uses the first layout that its
    /// configuration implies.
    pub(crate) is_recorded: bool,
    /// Whether a request for a key that this node does not own has arrived since the last probe.
    pub(crate) suspects_conflict: bool,
    write_levels: WriteLevels,
    /// Whether a message from a peer has arrived since boot.
    has_met_peer: bool,
    /// The log position of the last layout change. Peers are notified once this position is durable.
    recorded: PersistCount,
    /// The log position of the record that stores the current incarnation.
    booted: PersistCount,
    /// The number of operations started since boot.
    op_count: u64,
    /// The messages that the node has sent to itself.
    inbox: VecDeque<Message>,
    /// The messages to the node itself that are waiting for a log position to become durable, in ascending order.
    held: VecDeque<(PersistCount, Message)>,
}

/// The environment in which a part handles one input. Dereferences to the [`Common`] state.
pub(crate) struct Env<'a> {
    pub(crate) common: &'a mut Common,
    pub(crate) now: Now,
    pub(crate) out: &'a mut Out,
}

impl std::ops::Deref for Env<'_> {
    type Target = Common;

    fn deref(&self) -> &Common {
        self.common
    }
}

impl std::ops::DerefMut for Env<'_> {
    fn deref_mut(&mut self) -> &mut Common {
        self.common
    }
}

/// The node's metric counters since boot.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// Invalid messages, which a correct peer would not have sent to this node.
    pub(crate) dropped: u64,
    /// Duplicate replies, and replies that arrived after their operation had ended.
    pub(crate) late: u64,
    /// Entries sent to stale replicas by read repair or anti-entropy.
    pub(crate) repairs: u64,
    /// Tombstones that were dropped.
    pub(crate) collected: u64,
    /// Reads that needed a write-back before returning.
    pub(crate) write_backs: u64,
    /// Last-write-wins operations that were stored a second time, because a replica held a later timestamp.
    pub(crate) restamps: u64,
    /// Last-write-wins operations that were rejected, because the node's clock was too far from the replicas' clocks.
    pub(crate) clock_refusals: u64,
    /// Speculative reads that queried their spare replicas.
    pub(crate) speculations: u64,
    pub(crate) hints_dropped: u64,
    pub(crate) hints_replayed: u64,
    pub(crate) unavailable: u64,
    pub(crate) timeouts: u64,
    pub(crate) resends: u64,
}

/// Whether an entry is durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Safe {
    Yes,
    No,
}

impl Common {
    /// Creates the state of a booting node, with the layouts in its log or with the first layout.
    pub(crate) fn new(config: &Config, boot: &Boot<Record>) -> Result<Self, String> {
        let (id, members) = (boot.id, &boot.members);
        let config = config.with_outsiders(members);
        let recorded = boot.records.iter().rev().find_map(|record| match record {
            Record::Layouts(layouts) => Some(Layouts::clone(layouts)),
            _ => None,
        });
        let is_recorded = recorded.is_some();
        let mut layouts = recorded.unwrap_or_else(|| Layouts::first(members, &config));
        layouts.check(members, &config)?;
        let topology = Topology::new(config.datacentres());
        let config = config.with_datacentres(topology.datacentres(&layouts));
        if is_unlocated(config.datacentres(), id) {
            return Err(format!("{id} is in none of the configured datacentres: add it to one"));
        }
        let mut write_levels = std::mem::take(&mut layouts.current.write_levels);
        write_levels.check(&config)?;
        if !is_recorded {
            write_levels.insert(&config);
        }
        Ok(Self {
            id,
            members: members.clone(),
            quorums: Quorums::new(&config, id),
            placement: Placement::new(&layouts).map_err(|invalid| match config.datacentres() {
                [] => format!("{invalid}; correct the options"),
                _ => format!(
                    "{invalid}; correct the options, so that the datacentres name the current nodes {:?}",
                    members.as_slice()
                ),
            })?,
            peers: Peers::new(id, members, &config),
            config,
            topology,
            layouts,
            clock: HybridClock::default(),
            counts: Counts::default(),
            log: Log::default(),
            incarnation: Incarnation::ZERO,
            seed: boot.seed,
            durable: PersistCount::default(),
            has_stale_ids: false,
            is_rebuilding: false,
            awaits_table: false,
            is_recorded,
            suspects_conflict: false,
            write_levels,
            has_met_peer: false,
            recorded: PersistCount::default(),
            booted: PersistCount::default(),
            op_count: 0,
            inbox: VecDeque::new(),
            held: VecDeque::new(),
        })
    }

    /// Returns the log record of the layouts and the write levels.
    pub(crate) fn layouts_record(&self) -> Record {
        let mut layouts = Box::new(self.layouts.clone());
        layouts.current.write_levels = self.write_levels.clone();
        Record::Layouts(layouts)
    }

    /// Removes the next message that this node has sent to itself, unless the message still waits for a sync.
    pub(crate) fn next_own_message(&mut self) -> Option<Message> {
        while let Some((_, message)) = self.held.pop_front_if(|(needed, _)| *needed <= self.durable)
        {
            self.inbox.push_back(message);
        }
        self.inbox.pop_front()
    }

    /// Hashes the state for the model checker.
    pub(crate) fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        (self.incarnation, self.op_count, self.has_stale_ids, self.suspects_conflict).hash(into);
        (&self.peers, &self.layouts, self.is_recorded, self.recorded).hash(into);
        self.clock.fingerprint(frame, into);
        (&self.inbox, self.held.len()).hash(into);
        self.held.iter().for_each(|(needed, it)| (frame.behind(*needed), it).hash(into));
    }

    /// Returns `true` if the node booted with an empty disk.
    pub(crate) fn is_on_empty_disk(&self) -> bool {
        self.booted > PersistCount(1)
    }

    /// Returns `true` if `node` can count towards a quorum: it is believed live and is not rebuilding.
    pub(crate) fn counts_on(&self, node: NodeId) -> bool {
        let is_rebuilding =
            if node == self.id { !self.is_whole() } else { self.peers.is_rebuilding(node) };
        self.peers.is_live(node) && !is_rebuilding
    }

    /// Returns `true` if the current incarnation is durable, so that operation ids and versions may use it.
    pub(crate) fn is_named(&self) -> bool {
        self.durable >= self.booted
    }

    /// Returns the id of this node's operation number `count`.
    pub(crate) fn op_id(&self, count: u64) -> OpId {
        OpId { incarnation: self.incarnation, count }
    }

    /// Returns the id that the next operation will get.
    pub(crate) fn next_op(&self) -> OpId {
        self.op_id(self.op_count + 1)
    }

    /// Reserves `count` operation numbers for the other requests of a batch.
    pub(crate) fn skip_ops(&mut self, count: usize) {
        self.op_count += count as u64;
    }

    /// Returns `true` if the node has all its data.
    pub(crate) fn is_whole(&self) -> bool {
        !self.is_rebuilding
    }

    /// Admission control: checks that fewer than the maximum number of `operations` are in progress, that `level` is
    /// valid, and that the live replicas at `place` can satisfy every quorum in `needed`.
    pub(crate) fn admit(
        &mut self,
        operations: usize,
        place: Place,
        level: Option<Level>,
        needed: impl Iterator<Item = Needed> + Clone,
    ) -> Result<(), Error> {
        let replication = self.config.replication();
        if let Some(Level::Replicas(asked)) = level
            && !(1..=replication).contains(&asked)
        {
            return Err(Error::InvalidQuorum { asked, replication });
        }
        if operations >= self.config.operations_max() {
            return Err(Error::Overloaded { operations });
        }
        // Fast path: if all replicas are live and in sync, they satisfy any quorum.
        if self.placement.at(place).iter().all(|&node| self.counts_on(node)) {
            return Ok(());
        }
        let live = Tally::matching(self.placement.at(place), |node| self.peers.is_live(node));
        let counted = Tally::matching(self.placement.at(place), |node| self.counts_on(node));
        for tally in [live, counted] {
            let progress = needed.clone().map(|needed| self.progress(place, tally, needed));
            let missing = progress.filter(|(live, needed)| live < needed);
            if let Some((live, needed)) = missing.max_by_key(|&(_, needed)| needed) {
                self.counts.unavailable += 1;
                return Err(Error::Unavailable { live, needed });
            }
        }
        Ok(())
    }

    /// Allocates the id of a new operation.
    pub(crate) fn new_op(&mut self) -> OpId {
        self.op_count += 1;
        self.op_id(self.op_count)
    }

    /// Returns the version with `counter` for this node's operation number `count`.
    pub(crate) fn version(&self, counter: u64, count: u64) -> Version {
        Version::new(counter, self.id, self.op_id(count))
    }

    /// Returns the maximum total size of the entries in one message.
    pub(crate) fn shared_bytes_max(&self) -> usize {
        platform::limit("shared bytes", BYTES_MAX, 64..=1024).min(self.config.entry_bytes_max())
    }

    /// Returns `true` if `stamp` is ahead of the local clock by more than the maximum drift.
    pub(crate) fn is_from_the_future(&self, now: Now, stamp: u64) -> bool {
        stamp > now.wall.as_nanos().saturating_add(latest::nanos(self.config.clock_drift_max()))
    }

    /// Returns `true` if this node should store `key`. See `places`.
    #[inline]
    pub(crate) fn keeps(&self, key: &Key) -> bool {
        self.places(key, self.id)
    }

    /// Returns `true` if `node` is a replica of `key`. The internal keys of completed layout changes belong to no node.
    #[inline]
    pub(crate) fn places(&self, key: &Key, node: NodeId) -> bool {
        let current = self.layouts.current.number();
        let is_over = current > 1 && key.layout_number().is_some_and(|number| number <= current);
        self.placement.has(key, node) && !is_over
    }

    /// Returns the acknowledgement for a write of `version`, which may be superseded by a `later`
    /// counter.
    pub(crate) fn acknowledgement(
        &self,
        op: OpId,
        version: Version,
        later: Option<u64>,
    ) -> Message {
        match later {
            _ if !self.is_whole() => Message::Kept { op, version },
            Some(counter) => Message::Superseded { op, version, counter },
            None => Message::Stored { op, version },
        }
    }

    pub(crate) fn majority(&self) -> Needed {
        self.quorums.spread.needed(Level::Quorum, 0)
    }

    /// Returns a typical upper bound on the duration of a round. With several datacentres, a majority is assumed to
    /// include remote replicas.
    pub(crate) fn round_time(&self) -> Duration {
        let interval = self.config.resend_interval();
        if self.is_far() { interval.max(FAR_ROUND) } else { interval }
    }

    /// Whether other replicas may be in other datacentres.
    pub(crate) fn is_far(&self) -> bool {
        self.config.datacentres().len() > 1
    }

    /// Returns the number of replicas in `tally` that count towards `needed` at `place`, and the number required.
    #[inline]
    pub(crate) fn progress(&self, place: Place, tally: Tally, needed: Needed) -> (usize, usize) {
        let spread = &self.quorums.spread;
        if self.config.planted.is(Mutant::CountsOldLayout) {
            return spread.progress(tally.of(0..spread.replicas()), needed);
        }
        self.placement.progress(spread, place, tally, needed)
    }

    /// Returns `true` if the replicas in `tally` satisfy `needed` at `place`.
    #[inline]
    pub(crate) fn is_met(&self, place: Place, tally: Tally, needed: Needed) -> bool {
        let (counted, needed) = self.progress(place, tally, needed);
        counted >= needed
    }

    /// Returns `true` if the node must reject reads and writes. See [`Peers::is_excluded`].
    pub(crate) fn is_excluded(&self) -> bool {
        self.peers.is_excluded(|| self.layouts.current.nodes().into_iter().collect())
    }

    /// Returns the percentage of the ring, rounded down, for which this node has both a read and a write quorum.
    pub(crate) fn available_percent(&self) -> u64 {
        if self.is_excluded() {
            return 0;
        }
        let mut holders = self.layouts.current.nodes();
        holders.extend(self.layouts.next.iter().flat_map(Layout::nodes));
        let is_reached = |node| self.counts_on(node) && self.peers.has_replied(node);
        if holders.iter().copied().all(is_reached) {
            return 100;
        }
        let (mut available, mut all) = (0, 0);
        for (place, replicas) in self.placement.places() {
            let tally = Tally::matching(replicas, is_reached);
            let is_met = |needed| self.is_met(place, tally, needed);
            available += u64::from(is_met(self.quorums.read) && is_met(self.quorums.write));
            all += 1;
        }
        100 * available / all
    }

    /// Returns the initial tally for a request at `place`. Replicas that `needed` excludes are marked as having
    /// replied, so that they are not queried.
    pub(crate) fn unheard(&self, place: Place, needed: Needed) -> Tally {
        self.placement.unheard(&self.quorums.spread, place, needed)
    }
}

impl Env<'_> {
    /// Logs and enters `incarnation`, which must be durable before its first use.
    pub(crate) fn enter(&mut self, incarnation: Incarnation) {
        self.incarnation = incarnation;
        self.booted = self.write(Record::Booted { incarnation });
    }

    /// Logs and uses `layouts`. Returns the position of the record.
    pub(crate) fn use_layouts(&mut self, layouts: Layouts, placement: Placement) -> PersistCount {
        (self.layouts, self.placement) = (layouts, placement);
        self.recorded = self.record_layouts();
        self.recorded
    }

    pub(crate) fn record_layouts(&mut self) -> PersistCount {
        self.is_recorded = true;
        self.write(self.layouts_record())
    }

    /// Logs the configured write level if it is new. Called before each message from a peer is handled.
    pub(crate) fn record_write_level(&mut self) {
        let is_first = !std::mem::replace(&mut self.has_met_peer, true);
        if is_first && self.common.write_levels.insert(&self.common.config) {
            self.recorded = self.record_layouts();
        }
    }

    /// Moves this node to an incarnation after `incarnation`. This is needed when peers have fenced off the earlier
    /// incarnations, or when the node has lost the record of its writes in them.
    pub(crate) fn on_outlived(&mut self, incarnation: Incarnation) {
        // This may be a late reply to a message from an earlier incarnation.
        if incarnation < self.incarnation {
            return;
        }
        // An earlier replacement of the disk may have received the same report, and must not be mistaken for this one.
        let later = match self.is_whole() {
            true => incarnation.next(),
            false => incarnation.drawn_after(self.seed),
        };
        let Some(incarnation) = later else {
            self.counts.dropped += 1;
            return;
        };
        self.enter(incarnation);
        self.has_stale_ids = true;
    }

    /// Sends a reply to `to`. If the reply depends on data that is not durable yet, it is sent after the next sync.
    pub(crate) fn answer(&mut self, to: NodeId, message: Message, safe: Safe) {
        match safe {
            _ if self.config.planted.is(Mutant::AckBeforeDurable) => self.post(to, message),
            Safe::Yes => self.post(to, message),
            Safe::No if to == self.id => {
                self.common.held.push_back((self.out.persisted(), message));
            }
            Safe::No => self.out.send(to, message),
        }
    }

    /// Sends a message that makes no durability promise, to another node or to this node.
    pub(crate) fn post(&mut self, to: NodeId, message: Message) {
        if to == self.id {
            self.inbox.push_back(message);
        } else if self.recorded <= self.durable {
            self.out.send_now(to, message);
        } else {
            // Keep the message behind the layout announcement, which the peer needs before it serves a request.
            self.out.send(to, message);
        }
    }

    /// Appends `record` to the log.
    pub(crate) fn write(&mut self, record: Record) -> PersistCount {
        self.log.add(&record);
        self.out.persist(record)
    }

    pub(crate) fn note_answer(&mut self, from: NodeId) {
        if self.peers.answered(from) {
            self.out.emit(Event::Recovered { node: from });
        }
    }

    pub(crate) fn probe(&mut self) {
        for (node, is_newly_suspected) in self.common.peers.probe() {
            if is_newly_suspected {
                self.out.emit(Event::Suspected { node });
            }
            self.out.send_now(node, Message::Ping);
        }
    }
}
