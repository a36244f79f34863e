//! What a store is configured with.

mod check;
mod guarantee;

use std::sync::Arc;
use std::time::Duration;

use cluster::store::RECORD_MAX;
use cluster::{Members, NodeId};
use serde::{Deserialize, Serialize};

use crate::layout::datacentre::Datacentre;
use crate::level::{Level, Spread};
use crate::mutants::{Mutant, Planted};
use crate::node::ENTRY_HEAD;
use crate::storage::table::{AnyTables, Tables};

pub use guarantee::Guarantee;

/// How writes get their versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Versioning {
    /// A writer asks a read quorum for the largest version, then writes a greater one: two round
    /// trips, and no clock (Lynch and Shvartsman 1997, after Attiya, Bar-Noy and Dolev 1995).
    Tagged,
    /// A writer takes the time of its wall clock: one round trip, last write wins. A write by a
    /// clock that is behind is acknowledged and lost, unlike one to a key in [`latest`](crate::Key::latest).
    WallClock,
}

/// What a read does about replicas that lack the version it returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Repair {
    /// Writes it back until a write quorum has it, then answers; skips that when the replies show
    /// that a write quorum has it already. No later read returns less.
    WriteBack,
    /// Answers, then writes it to the replicas that lack it. A later read may return less.
    Background,
    /// Nothing. Replicas that missed a write depend on hints and later writes alone.
    Off,
}

/// The configuration of a store, alike on all its nodes.
///
/// The default is the strict one: three replicas, two to read, two to write, tagged versions,
/// write-back; see [`Config::guarantee`]. A store needs at least as many nodes as replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    replication: usize,
    datacentres: Vec<Datacentre>,
    read_level: Level,
    write_level: Level,
    virtual_nodes: usize,
    versioning: Versioning,
    repair: Repair,
    timeout: Duration,
    resend_interval: Duration,
    probe_interval: Duration,
    suspect_after: Duration,
    clock_drift_max: Duration,
    anti_entropy_interval: Duration,
    hints_max: usize,
    hint_bytes_max: usize,
    hint_window: Duration,
    hint_replay_batch: usize,
    has_speculative_reads: bool,
    operations_max: usize,
    entry_bytes_max: usize,
    stale_bytes_max: usize,
    tables: Option<AnyTables>,
    memory_max: usize,
    pub(crate) trusts_disks: bool,
    pub(crate) planted: Planted,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            replication: 3,
            datacentres: Vec::new(),
            read_level: Level::Replicas(2),
            write_level: Level::Replicas(2),
            virtual_nodes: 64,
            versioning: Versioning::Tagged,
            repair: Repair::WriteBack,
            timeout: Duration::from_millis(500),
            resend_interval: Duration::from_millis(100),
            probe_interval: Duration::from_millis(100),
            suspect_after: Duration::from_millis(300),
            clock_drift_max: Duration::from_millis(500),
            anti_entropy_interval: Duration::from_secs(1),
            hints_max: 100_000,
            hint_bytes_max: 256 << 20,
            hint_window: Duration::from_secs(3 * 60 * 60),
            hint_replay_batch: 64,
            has_speculative_reads: false,
            operations_max: 65_536,
            entry_bytes_max: 8 << 20,
            stale_bytes_max: 64 << 20,
            tables: None,
            memory_max: 256 << 20,
            trusts_disks: false,
            planted: Planted::default(),
        }
    }
}

// Setting. Nothing is checked before `Config::check`.
impl Config {
    /// N replicas of each key, R to answer a read, W to acknowledge a write.
    #[must_use]
    pub fn with_quorums(mut self, replication: usize, read: usize, write: usize) -> Self {
        self.replication = replication;
        self.with_levels(Level::Replicas(read), Level::Replicas(write))
    }

    /// R and W as levels: those of requests that choose none.
    #[must_use]
    pub fn with_levels(mut self, read: Level, write: Level) -> Self {
        (self.read_level, self.write_level) = (read, write);
        self
    }

    /// Where the nodes are, each in one datacentre. N is then what [these have](Datacentre::with_replication) together.
    ///
    /// Requests at local levels wait for no other datacentre. Others take a round trip or two between
    /// datacentres: let the [timeout](Config::with_timeout) be a second at least. Then a write at any level crosses to each
    /// datacentre once, and is passed on there; else only one at a local level does. A node in
    /// another datacentre is [suspected](Config::with_suspect_after) after a second at the earliest.
    #[must_use]
    pub fn with_datacentres(mut self, datacentres: impl IntoIterator<Item = Datacentre>) -> Self {
        self.datacentres = datacentres.into_iter().collect();
        self
    }

    /// N: how many nodes hold each key. At most [`Config::REPLICATION_MAX`], and no more than the
    /// cluster has nodes.
    #[must_use]
    pub fn with_replication(mut self, replication: usize) -> Self {
        self.replication = replication;
        self
    }

    /// R: how many replicas must answer a read, and a writer's question for the largest version.
    #[must_use]
    pub fn with_read_quorum(mut self, read_quorum: usize) -> Self {
        self.read_level = Level::Replicas(read_quorum);
        self
    }

    /// W: how many replicas must have stored a write durably before it is acknowledged.
    #[must_use]
    pub fn with_write_quorum(mut self, write_quorum: usize) -> Self {
        self.write_level = Level::Replicas(write_quorum);
        self
    }

    /// How many points of the ring each node owns. More spread keys more evenly.
    #[must_use]
    pub fn with_virtual_nodes(mut self, virtual_nodes: usize) -> Self {
        self.virtual_nodes = virtual_nodes;
        self
    }

    /// How writes get their versions.
    #[must_use]
    pub fn with_versioning(mut self, versioning: Versioning) -> Self {
        self.versioning = versioning;
        self
    }

    /// What reads do about replicas that lag behind.
    #[must_use]
    pub fn with_repair(mut self, repair: Repair) -> Self {
        self.repair = repair;
        self
    }

    /// How long a request is tried before it ends as unknown or timed out.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// After how long a replica that is believed live and has not answered is asked again; the next time after twice as
    /// long, and so on: what is large may still be on its way.
    #[must_use]
    pub fn with_resend_interval(mut self, resend_interval: Duration) -> Self {
        self.resend_interval = resend_interval;
        self
    }

    /// How often every other node is probed, and hints are replayed.
    #[must_use]
    pub fn with_probe_interval(mut self, probe_interval: Duration) -> Self {
        self.probe_interval = probe_interval;
        self
    }

    /// After how long without an answer a node is suspected, rounded up to whole probe intervals.
    #[must_use]
    pub fn with_suspect_after(mut self, suspect_after: Duration) -> Self {
        self.suspect_after = suspect_after;
        self
    }

    /// How far a node's wall clock may be from those of a write quorum. Beyond it, the node refuses writes to keys in
    /// [`latest`](crate::Key::latest): see [`Error::is_clock_drift`](crate::Error::is_clock_drift).
    #[must_use]
    pub fn with_clock_drift_max(mut self, clock_drift_max: Duration) -> Self {
        self.clock_drift_max = clock_drift_max;
        self
    }

    /// How often a node compares two thousand of its keys with the other replicas, and sends them what they lack; rounded up
    /// to whole [probe intervals](Config::with_probe_interval). Where there was something to do, it goes on at once. Deleted
    /// keys leave the disk after that. With [`Repair::Off`] it compares nothing. With several datacentres the interval is
    /// at least the [timeout](Config::with_timeout).
    #[must_use]
    pub fn with_anti_entropy_interval(mut self, anti_entropy_interval: Duration) -> Self {
        self.anti_entropy_interval = anti_entropy_interval;
        self
    }

    /// The most hints that one node keeps for others; what does not fit is dropped and counted.
    /// Each datacentre has an equal part of it. Zero turns hinted handoff off.
    #[must_use]
    pub fn with_hints_max(mut self, hints_max: usize) -> Self {
        self.hints_max = hints_max;
        self
    }

    /// How large the hints of one node may be together, keys and values, in bytes; what does not fit is dropped
    /// and counted.
    #[must_use]
    pub fn with_hint_bytes_max(mut self, hint_bytes_max: usize) -> Self {
        self.hint_bytes_max = hint_bytes_max;
        self
    }

    /// For how long a silent node gets hints. After that, those kept for it are dropped and counted, and
    /// [anti-entropy](Config::with_anti_entropy_interval) repairs it when it is back. With [`Repair::Off`] nothing else
    /// would, so hints last.
    #[must_use]
    pub fn with_hint_window(mut self, hint_window: Duration) -> Self {
        self.hint_window = hint_window;
        self
    }

    /// Whether a read first asks only the fastest replicas that are enough, and the others once one of these is slower
    /// than its own 99th percentile. That saves messages, and changes no guarantee; but a read repairs only the replicas
    /// that it has asked. Without it, a read asks all replicas at once. Nodes may differ in this.
    #[must_use]
    pub fn with_speculative_reads(mut self, has_speculative_reads: bool) -> Self {
        self.has_speculative_reads = has_speculative_reads;
        self
    }

    /// The most hints replayed to one node in one probe interval; fewer where they are large, and more rarely where
    /// they are not answered.
    #[must_use]
    pub fn with_hint_replay_batch(mut self, hint_replay_batch: usize) -> Self {
        self.hint_replay_batch = hint_replay_batch;
        self
    }

    /// The most operations that one node coordinates at a time, those among them that are answered
    /// and listen to stragglers; beyond it, requests are refused. From half of it on, those that are answered do not
    /// listen to replicas that are believed dead, or that lag by so many operations: what these miss they get as hints, or
    /// when a read repairs it.
    #[must_use]
    pub fn with_operations_max(mut self, operations_max: usize) -> Self {
        self.operations_max = operations_max;
        self
    }

    /// How large a key and its value may be together, in bytes; a write of more is refused. At most
    /// [`Config::ENTRY_BYTES_MAX`]; and where nodes are processes, a frame must take it
    /// (`cluster::net::Limits::frame_max`).
    #[must_use]
    pub fn with_entry_bytes_max(mut self, entry_bytes_max: usize) -> Self {
        self.entry_bytes_max = entry_bytes_max;
        self
    }

    /// How many stale bytes a node's log may hold, beyond as much as it holds of what is needed: then the node writes
    /// the needed part again, little by little, and lets go of the rest. At least 1 KiB.
    #[must_use]
    pub fn with_stale_bytes_max(mut self, stale_bytes_max: usize) -> Self {
        self.stale_bytes_max = stale_bytes_max;
        self
    }

    /// Has each node keep its entries in a table on its disk, and only the last ones in memory: for more data than fits
    /// there, and so that a node starts in a moment. A node that has once had its table does not start without it.
    #[must_use]
    pub fn with_tables(mut self, tables: impl Tables) -> Self {
        self.tables = Some(AnyTables(Arc::new(tables)));
        self
    }

    /// How many bytes of entries a node with a [table](Config::with_tables) may have in memory, about.
    #[must_use]
    pub fn with_memory_max(mut self, memory_max: usize) -> Self {
        self.memory_max = memory_max;
        self
    }

    /// Has a node with an empty disk count at once, as one that never held anything: for models, and where something
    /// else keeps a node that has lost its disk from coming back under its name. Reads may miss what only that disk and
    /// few others had.
    #[must_use]
    pub fn trusting_disks(mut self) -> Self {
        self.trusts_disks = true;
        self
    }

    /// Plants a known bug.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn plant(mut self, mutant: Mutant) -> Self {
        self.planted = Planted::of(mutant);
        self
    }

    /// Plants `bug`, replacing any bug planted before.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn plant_bug(mut self, bug: crate::Bug) -> Self {
        self.planted = Planted::of_bug(bug);
        self
    }
}

// Reading.
impl Config {
    /// The most replicas of one key.
    pub const REPLICATION_MAX: usize = 64;

    /// The most that a key and its value [may be allowed](Config::with_entry_bytes_max) to have together, in bytes: a
    /// little less than the [longest record](RECORD_MAX) of a journal.
    pub const ENTRY_BYTES_MAX: usize = RECORD_MAX - ENTRY_HEAD;

    /// N: how many nodes hold each key.
    pub fn replication(&self) -> usize {
        match &self.datacentres[..] {
            [] => self.replication,
            datacentres => datacentres.iter().map(Datacentre::replication).sum(),
        }
    }

    /// Where the nodes are; nothing if all are in one place.
    pub fn datacentres(&self) -> &[Datacentre] {
        &self.datacentres
    }

    /// R: how many replicas must answer a read, at least.
    pub fn read_quorum(&self) -> usize {
        self.least(self.read_level)
    }

    /// W: how many replicas must have stored a write, at least.
    pub fn write_quorum(&self) -> usize {
        self.least(self.write_level)
    }

    /// The level of reads that choose none.
    pub fn read_level(&self) -> Level {
        self.read_level
    }

    /// The level of writes that choose none.
    pub fn write_level(&self) -> Level {
        self.write_level
    }

    fn least(&self, level: Level) -> usize {
        let spread = self.spread();
        spread.everywhere(level).map(|needed| spread.least(needed)).min().unwrap_or(0)
    }

    pub(crate) fn spread(&self) -> Spread {
        match &self.datacentres[..] {
            [] => Spread::new([self.replication]),
            datacentres => Spread::new(datacentres.iter().map(Datacentre::replication)),
        }
    }

    /// The same, but for a mutant: with one more replica of each key.
    pub(crate) fn with_outsiders(&self, members: &Members) -> Self {
        let extra = usize::from(self.planted.is(Mutant::OutsidersCount));
        let replication = (self.replication + extra).min(members.count());
        Self { replication, ..self.clone() }
    }

    /// The place of the datacentre of `node`.
    pub(crate) fn datacentre_of(&self, node: NodeId) -> usize {
        let is_here = |datacentre: &Datacentre| datacentre.zone_of(node).is_some();
        self.datacentres.iter().position(is_here).unwrap_or(0)
    }

    /// Whether two nodes are in different datacentres.
    pub(crate) fn are_apart(&self, one: NodeId, other: NodeId) -> bool {
        self.datacentres.len() > 1 && self.datacentre_of(one) != self.datacentre_of(other)
    }

    /// How many points of the ring each node owns.
    pub fn virtual_nodes(&self) -> usize {
        self.virtual_nodes
    }

    /// How writes get their versions.
    pub fn versioning(&self) -> Versioning {
        self.versioning
    }

    /// What reads do about replicas that lag behind.
    pub fn repair(&self) -> Repair {
        self.repair
    }

    /// How long a request is tried.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// After how long a silent replica is asked again.
    pub fn resend_interval(&self) -> Duration {
        self.resend_interval
    }

    /// How often nodes are probed, and hints replayed.
    pub fn probe_interval(&self) -> Duration {
        self.probe_interval
    }

    /// After how long a silent node is suspected.
    pub fn suspect_after(&self) -> Duration {
        self.suspect_after
    }

    /// How far a node's wall clock may be from the replicas', for writes to keys in `latest`.
    pub fn clock_drift_max(&self) -> Duration {
        self.clock_drift_max
    }

    /// How often a node compares some of its keys with the other replicas.
    pub fn anti_entropy_interval(&self) -> Duration {
        self.anti_entropy_interval
    }

    /// With each how manieth probe that is.
    pub(crate) fn anti_entropy_probes(&self) -> u32 {
        let interval = self.probe_interval.as_nanos().max(1);
        // A new comparison abandons the last one, so each must leave time for the answers of other datacentres.
        let least = if self.datacentres.len() > 1 { self.timeout } else { Duration::ZERO };
        let probes = self.anti_entropy_interval.max(least).as_nanos().div_ceil(interval);
        u32::try_from(probes).unwrap_or(u32::MAX).max(1)
    }

    /// The most hints that one node keeps.
    pub fn hints_max(&self) -> usize {
        self.hints_max
    }

    /// How large the hints of one node may be together, in bytes.
    pub fn hint_bytes_max(&self) -> usize {
        self.hint_bytes_max
    }

    /// For how long a silent node gets hints.
    pub fn hint_window(&self) -> Duration {
        self.hint_window
    }

    /// Whether a read first asks only as many replicas as it needs.
    pub fn has_speculative_reads(&self) -> bool {
        self.has_speculative_reads
    }

    /// The most hints replayed to one node in one probe interval.
    pub fn hint_replay_batch(&self) -> usize {
        self.hint_replay_batch
    }

    /// The most operations that one node coordinates at a time.
    pub fn operations_max(&self) -> usize {
        self.operations_max
    }

    /// How large a key and its value may be together, in bytes.
    pub fn entry_bytes_max(&self) -> usize {
        self.entry_bytes_max
    }

    pub(crate) fn tables(&self) -> Option<&dyn Tables> {
        self.tables.as_ref().map(|AnyTables(tables)| &**tables)
    }

    /// How many bytes of entries a node with a table may have in memory.
    pub fn memory_max(&self) -> usize {
        self.memory_max
    }

    /// How many stale bytes a log may hold, beyond as much as it holds of what is needed.
    pub fn stale_bytes_max(&self) -> usize {
        self.stale_bytes_max
    }
}
