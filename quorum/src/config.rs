//! The configuration of a store.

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
use crate::storage::table::{AnyTables, Tables};
use crate::version::ENTRY_HEAD;

/// The consistency guarantee of a reply, ordered from weakest to strongest.
///
/// A guarantee holds among all requests to the same key whose replies carry the same or a stronger guarantee. To those
/// requests, a write with a weaker guarantee may take effect at any time, or never.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Guarantee {
    /// With repair enabled, all replicas of the key converge on the same version once faults stop, through hints, read
    /// repair or anti-entropy. Until then a read may return any value that was written, and an acknowledged write may
    /// lose to an earlier write.
    Convergent,
    /// In addition to convergence, a read returns the last write that completed before the read began, a concurrent
    /// write, or a write with an unknown outcome. A read may observe a concurrent or unknown write that a later read
    /// does not observe.
    Regular,
    /// In addition to regularity, the key behaves as a single atomic register: every request takes effect at one
    /// instant between its start and its reply.
    Linearizable,
}

/// The method by which a write gets its version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Versioning {
    /// The coordinator queries a read quorum for the highest version, then writes a higher version. This takes two
    /// round trips and needs no clock (Lynch and Shvartsman 1997, after Attiya, Bar-Noy and Dolev 1995).
    Tagged,
    /// The coordinator uses its wall clock as the version. This takes one round trip, and the last write wins. If the
    /// clock is behind, a write can be acknowledged and then lost. Keys in [`latest`](crate::Key::latest) guard against
    /// that.
    WallClock,
}

/// The read repair mode: the way a read handles replicas that lack the version it returns.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Repair {
    /// The read writes the version back to a write quorum before returning, unless the replies show that a write quorum
    /// already has it. No later read returns an older version.
    WriteBack,
    /// The read returns first, then sends the version to the stale replicas. A later read may return an older version.
    Background,
    /// Reads repair nothing. Replicas that missed a write rely on hints and later writes alone.
    Off,
}

/// The configuration of a node.
///
/// All nodes must have the same replication factors, datacentre names, read and write levels, virtual nodes, entry size
/// limit and versioning. Over TCP, a node refuses a peer that differs in one of these. Other settings may differ.
///
/// A node refuses to restart with a read level that could miss the writes of an earlier configuration, unless one of the
/// two configurations is only [convergent](Guarantee::Convergent).
///
/// The default is linearizable: N = 3, R = 2, W = 2, tagged versions and write-back. See [`Config::guarantee`]. A store
/// needs at least N nodes.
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
    /// The maximum size of a new key. Only the program sets it, because a node does not know the size of its frames.
    pub(crate) key_bytes_max: Option<usize>,
    pub(crate) trusts_disks: bool,
    /// Whether the node joins an existing store, and so must not bootstrap one.
    pub(crate) joins: bool,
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
            hints_max: platform::limit("hints_max", 100_000, 0..=30),
            hint_bytes_max: 256 << 20,
            hint_window: Duration::from_secs(3 * 60 * 60),
            hint_replay_batch: platform::limit("hint_replay_batch", 64, 1..=8),
            has_speculative_reads: false,
            operations_max: 65_536,
            entry_bytes_max: 8 << 20,
            stale_bytes_max: platform::limit("stale_bytes_max", 64 << 20, 1 << 10..=64 << 10),
            tables: None,
            memory_max: 256 << 20,
            key_bytes_max: None,
            trusts_disks: false,
            joins: false,
            planted: Planted::default(),
        }
    }
}

// Setters. Values are not validated until `Config::check`.
impl Config {
    /// Sets the number of replicas of each key (N), the read quorum (R) and the write quorum (W).
    #[must_use]
    pub fn with_quorums(mut self, replication: usize, read: usize, write: usize) -> Self {
        self.replication = replication;
        self.with_levels(Level::Replicas(read), Level::Replicas(write))
    }

    /// Sets R and W as consistency levels. They apply to requests that do not specify a level.
    #[must_use]
    pub fn with_levels(mut self, read: Level, write: Level) -> Self {
        (self.read_level, self.write_level) = (read, write);
        self
    }

    /// Assigns each node to one datacentre. N becomes the sum of the datacentres' [replication
    /// factors](Datacentre::with_replication).
    ///
    /// Requests at local levels do not wait for other datacentres, except that a write which is not convergent first
    /// queries a read quorum. Requests at other levels take one or two round trips
    /// between datacentres, so set the [timeout](Config::with_timeout) to at least one second. With such a timeout,
    /// every write is sent once to each remote datacentre and forwarded within it. With a shorter timeout, only writes
    /// at local levels are forwarded. A node in another datacentre is [suspected](Config::with_suspect_after) after one
    /// second at the earliest.
    #[must_use]
    pub fn with_datacentres(mut self, datacentres: impl IntoIterator<Item = Datacentre>) -> Self {
        self.datacentres = datacentres.into_iter().collect();
        self
    }

    /// Sets N, the number of replicas of each key. N must not exceed [`Config::REPLICATION_MAX`] or the number of
    /// nodes.
    #[must_use]
    pub fn with_replication(mut self, replication: usize) -> Self {
        self.replication = replication;
        self
    }

    /// Sets R, the number of replicas that must reply to a read, and to the version query of a write.
    #[must_use]
    pub fn with_read_quorum(mut self, read_quorum: usize) -> Self {
        self.read_level = Level::Replicas(read_quorum);
        self
    }

    /// Sets W, the number of replicas that must store a write durably before the write is acknowledged.
    #[must_use]
    pub fn with_write_quorum(mut self, write_quorum: usize) -> Self {
        self.write_level = Level::Replicas(write_quorum);
        self
    }

    /// Sets the number of ring points per node. More points distribute the keys more evenly.
    #[must_use]
    pub fn with_virtual_nodes(mut self, virtual_nodes: usize) -> Self {
        self.virtual_nodes = virtual_nodes;
        self
    }

    /// Sets the method by which writes get their versions.
    #[must_use]
    pub fn with_versioning(mut self, versioning: Versioning) -> Self {
        self.versioning = versioning;
        self
    }

    /// Sets the read repair mode.
    #[must_use]
    pub fn with_repair(mut self, repair: Repair) -> Self {
        self.repair = repair;
        self
    }

    /// Sets the time after which a request times out or ends with an unknown outcome.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the time after which a request is resent to a live replica that has not replied. The interval doubles with
    /// each resend, because a large message may still be in transit.
    #[must_use]
    pub fn with_resend_interval(mut self, resend_interval: Duration) -> Self {
        self.resend_interval = resend_interval;
        self
    }

    /// Sets the interval at which a node probes its peers and replays hints.
    #[must_use]
    pub fn with_probe_interval(mut self, probe_interval: Duration) -> Self {
        self.probe_interval = probe_interval;
        self
    }

    /// Sets the time without a reply after which a node is suspected. The time is rounded up to whole probe intervals.
    #[must_use]
    pub fn with_suspect_after(mut self, suspect_after: Duration) -> Self {
        self.suspect_after = suspect_after;
        self
    }

    /// Sets the maximum difference between a node's wall clock and the clocks of a write quorum. Beyond this bound, the
    /// node rejects writes to keys in [`latest`](crate::Key::latest). See
    /// [`Error::is_clock_drift`](crate::Error::is_clock_drift).
    #[must_use]
    pub fn with_clock_drift_max(mut self, clock_drift_max: Duration) -> Self {
        self.clock_drift_max = clock_drift_max;
        self
    }

    /// Sets the interval between anti-entropy steps, rounded up to whole [probe
    /// intervals](Config::with_probe_interval).
    ///
    /// In each step, a node compares about two thousand keys with the other replicas and sends them the entries that
    /// they lack. If a step finds more work, the next step does not wait for the interval. Deleted keys are removed
    /// from disk only after they have been compared. [`Repair::Off`] disables anti-entropy. With several datacentres,
    /// the interval is at least the [timeout](Config::with_timeout).
    #[must_use]
    pub fn with_anti_entropy_interval(mut self, anti_entropy_interval: Duration) -> Self {
        self.anti_entropy_interval = anti_entropy_interval;
        self
    }

    /// Sets the maximum number of hints that a node stores for its peers. Further hints are dropped and counted. The
    /// limit is divided equally among the datacentres. Zero disables hinted handoff.
    #[must_use]
    pub fn with_hints_max(mut self, hints_max: usize) -> Self {
        self.hints_max = hints_max;
        self
    }

    /// Sets the maximum total size of the keys and values in a node's hints, in bytes. Further hints are dropped and
    /// counted.
    #[must_use]
    pub fn with_hint_bytes_max(mut self, hint_bytes_max: usize) -> Self {
        self.hint_bytes_max = hint_bytes_max;
        self
    }

    /// Sets how long hints are kept for an unresponsive node. After this time its hints are dropped and counted, and
    /// [anti-entropy](Config::with_anti_entropy_interval) repairs the node when it returns. With [`Repair::Off`] there
    /// is no anti-entropy, so hints never expire.
    #[must_use]
    pub fn with_hint_window(mut self, hint_window: Duration) -> Self {
        self.hint_window = hint_window;
        self
    }

    /// Enables or disables speculative reads. This setting may differ between nodes.
    ///
    /// A speculative read first queries only the fastest replicas that form a quorum. It queries the other replicas
    /// once a reply takes longer than that replica's 99th percentile latency. This saves messages and changes no
    /// guarantee, but the read repairs only the replicas that it queried. Without speculation, a read queries all
    /// replicas immediately.
    #[must_use]
    pub fn with_speculative_reads(mut self, has_speculative_reads: bool) -> Self {
        self.has_speculative_reads = has_speculative_reads;
        self
    }

    /// Sets the maximum number of hints replayed to one node per probe interval. Batches of large hints are smaller,
    /// and replay backs off while hints go unacknowledged.
    #[must_use]
    pub fn with_hint_replay_batch(mut self, hint_replay_batch: usize) -> Self {
        self.hint_replay_batch = hint_replay_batch;
        self
    }

    /// Sets the maximum number of operations that a node coordinates concurrently. Further requests are rejected.
    ///
    /// The count includes operations that have replied to the client and still wait for slow replicas. Once half the
    /// limit is reached, those operations stop waiting for replicas that are suspected or that lag by half the limit.
    /// Such replicas receive the missed writes through hints or read repair.
    #[must_use]
    pub fn with_operations_max(mut self, operations_max: usize) -> Self {
        self.operations_max = operations_max;
        self
    }

    /// Sets the maximum combined size of a key and its value, in bytes. Larger writes are rejected.
    ///
    /// The limit must not exceed [`Config::ENTRY_BYTES_MAX`]. If the nodes run as separate processes, an entry must
    /// also fit into a network frame (`cluster::net::Limits::frame_max`). A listing needs room for a key twice.
    #[must_use]
    pub fn with_entry_bytes_max(mut self, entry_bytes_max: usize) -> Self {
        self.entry_bytes_max = entry_bytes_max;
        self
    }

    /// Sets the log compaction threshold, which must be at least 1 KiB. When the stale records in a node's log exceed
    /// its live records by this many bytes, the node incrementally rewrites the live records and discards the old log.
    #[must_use]
    pub fn with_stale_bytes_max(mut self, stale_bytes_max: usize) -> Self {
        self.stale_bytes_max = stale_bytes_max;
        self
    }

    /// Enables on-disk storage. Each node stores its entries in a table on disk and keeps only recent writes in memory.
    /// The data can then exceed memory, and nodes start quickly. A node that has used on-disk storage cannot start
    /// without it.
    #[must_use]
    pub fn with_tables(mut self, tables: impl Tables) -> Self {
        self.tables = Some(AnyTables(Arc::new(tables)));
        self
    }

    /// Sets the approximate number of bytes of entries that a node with [on-disk storage](Config::with_tables) keeps in
    /// memory.
    #[must_use]
    pub fn with_memory_max(mut self, memory_max: usize) -> Self {
        self.memory_max = memory_max;
        self
    }

    /// Makes a node with an empty disk count towards quorums immediately, as if it had never stored any data.
    ///
    /// Use this for model checking, or if an external mechanism prevents a node that lost its disk from rejoining under
    /// the same id. Otherwise, reads may miss writes whose quorum included the lost disk.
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
    pub fn plant_bug(mut self, bug: crate::mutants::Bug) -> Self {
        self.planted = Planted::of_bug(bug);
        self
    }
}

// Getters.
impl Config {
    /// The maximum number of replicas of a key.
    pub const REPLICATION_MAX: usize = 64;

    /// The upper bound for the [entry size limit](Config::with_entry_bytes_max), in bytes. It is slightly below the
    /// [maximum record size](RECORD_MAX) of the write-ahead log.
    pub const ENTRY_BYTES_MAX: usize = RECORD_MAX - ENTRY_HEAD;

    /// Returns N, the number of replicas of each key.
    pub fn replication(&self) -> usize {
        match &self.datacentres[..] {
            [] => self.replication,
            datacentres => datacentres.iter().map(Datacentre::replication).sum(),
        }
    }

    /// Returns the datacentres, or an empty slice if none are configured.
    pub fn datacentres(&self) -> &[Datacentre] {
        &self.datacentres
    }

    /// Returns R, the minimum number of replicas that must reply to a read.
    pub fn read_quorum(&self) -> usize {
        self.least(self.read_level)
    }

    /// Returns W, the minimum number of replicas that must store a write.
    pub fn write_quorum(&self) -> usize {
        self.least(self.write_level)
    }

    /// Returns the default consistency level of reads.
    pub fn read_level(&self) -> Level {
        self.read_level
    }

    /// Returns the default consistency level of writes.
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

    /// Returns a copy of the configuration. The planted bug `OutsidersCount` adds one replica of each key to the copy.
    pub(crate) fn with_outsiders(&self, members: &Members) -> Self {
        let extra = usize::from(self.planted.is(Mutant::OutsidersCount));
        let replication = (self.replication + extra).min(members.count());
        Self { replication, ..self.clone() }
    }

    /// Returns the index of the datacentre that contains `node`.
    pub(crate) fn datacentre_of(&self, node: NodeId) -> usize {
        let is_here = |datacentre: &Datacentre| datacentre.zone_of(node).is_some();
        self.datacentres.iter().position(is_here).unwrap_or(0)
    }

    /// Whether two nodes are in different datacentres.
    pub(crate) fn are_apart(&self, one: NodeId, other: NodeId) -> bool {
        self.datacentres.len() > 1 && self.datacentre_of(one) != self.datacentre_of(other)
    }

    /// Returns the number of ring points per node.
    pub fn virtual_nodes(&self) -> usize {
        self.virtual_nodes
    }

    /// Returns the method by which writes get their versions.
    pub fn versioning(&self) -> Versioning {
        self.versioning
    }

    /// Returns the read repair mode.
    pub fn repair(&self) -> Repair {
        self.repair
    }

    /// Returns the request timeout.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns the time after which a request is resent to a replica that has not replied.
    pub fn resend_interval(&self) -> Duration {
        self.resend_interval
    }

    /// Returns the interval at which a node probes its peers and replays hints.
    pub fn probe_interval(&self) -> Duration {
        self.probe_interval
    }

    /// Returns the time without a reply after which a node is suspected.
    pub fn suspect_after(&self) -> Duration {
        self.suspect_after
    }

    /// Returns the maximum difference between a node's wall clock and the replicas' clocks for writes to keys in
    /// `latest`.
    pub fn clock_drift_max(&self) -> Duration {
        self.clock_drift_max
    }

    /// Returns the interval between anti-entropy steps.
    pub fn anti_entropy_interval(&self) -> Duration {
        self.anti_entropy_interval
    }

    /// Returns the anti-entropy interval as a number of probe intervals.
    pub(crate) fn anti_entropy_probes(&self) -> u32 {
        let interval = self.probe_interval.as_nanos().max(1);
        // A new step abandons the previous step, so the interval must allow for replies from other datacentres.
        let least = if self.datacentres.len() > 1 { self.timeout } else { Duration::ZERO };
        let probes = self.anti_entropy_interval.max(least).as_nanos().div_ceil(interval);
        u32::try_from(probes).unwrap_or(u32::MAX).max(1)
    }

    /// Returns the maximum number of hints that a node stores.
    pub fn hints_max(&self) -> usize {
        self.hints_max
    }

    /// Returns the maximum total size of a node's hints, in bytes.
    pub fn hint_bytes_max(&self) -> usize {
        self.hint_bytes_max
    }

    /// Returns how long hints are kept for an unresponsive node.
    pub fn hint_window(&self) -> Duration {
        self.hint_window
    }

    /// Returns `true` if a read first queries only as many replicas as it needs.
    pub fn has_speculative_reads(&self) -> bool {
        self.has_speculative_reads
    }

    /// Returns the maximum number of hints replayed to one node per probe interval.
    pub fn hint_replay_batch(&self) -> usize {
        self.hint_replay_batch
    }

    /// Returns the maximum number of operations that a node coordinates concurrently.
    pub fn operations_max(&self) -> usize {
        self.operations_max
    }

    /// Returns the maximum combined size of a key and its value, in bytes.
    pub fn entry_bytes_max(&self) -> usize {
        self.entry_bytes_max
    }

    pub(crate) fn tables(&self) -> Option<&dyn Tables> {
        self.tables.as_ref().map(|AnyTables(tables)| &**tables)
    }

    /// Returns the number of bytes of entries that a node with on-disk storage may keep in memory.
    pub fn memory_max(&self) -> usize {
        self.memory_max
    }

    /// Returns the number of bytes by which the stale records in a log may exceed the live records before compaction
    /// starts.
    pub fn stale_bytes_max(&self) -> usize {
        self.stale_bytes_max
    }
}
