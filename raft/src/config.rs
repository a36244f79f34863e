//! The settings that all nodes of a cluster share.

mod check;
mod settings;

use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Members, NodeId};

use crate::StateMachine;
use crate::membership::configuration::Configuration;
use crate::mutants::{Mutant, Planted};

/// The approximate overhead of an entry in a message, in bytes.
const ENTRY_HEAD: usize = 64;

/// The settings of a node.
///
/// The initial voters and witnesses, whether disks are trusted, and whether leases are enabled must be the same on
/// every node. With leases, so must the minimum election timeout. Nodes compare only these
/// [settings](cluster::Node::settings) when they connect.
///
/// | setting | default |
/// |---|---|
/// | [`voters`](Config::with_voters) | all members |
/// | [`witnesses`](Config::with_witnesses) | none |
/// | [`election_timeout`](Config::with_election_timeout) | 150 to 300 ms |
/// | [`heartbeat`](Config::with_heartbeat) | 50 ms |
/// | [`spare_interval`](Config::with_spare_interval) | zero |
/// | [`entries_max`](Config::with_entries_max) | 1024 |
/// | [`inflight_max`](Config::with_inflight_max) | 256 |
/// | [`pending_max`](Config::with_pending_max) | 65 536 |
/// | [`pending_bytes_max`](Config::with_pending_bytes_max) | 256 MiB |
/// | [`pre_vote`](Config::with_pre_vote) | on |
/// | [`check_quorum`](Config::with_check_quorum) | on |
/// | [`stickiness`](Config::with_stickiness) | on |
/// | [`lease`](Config::with_lease) | off: no bound on clock drift is assumed |
/// | [`disk_patience`](Config::with_disk_patience) | 4 election timeouts |
/// | [`rank`](Config::with_rank) | no preference |
/// | [`entry_bytes_max`](Config::with_entry_bytes_max) | 1 MiB |
/// | [`append_bytes_max`](Config::with_append_bytes_max) | 4 MiB |
/// | [`inflight_bytes_max`](Config::with_inflight_bytes_max) | 64 MiB |
/// | [`snapshot_every`](Config::with_snapshot_every) | 100 000 entries |
/// | [`snapshot_bytes`](Config::with_snapshot_bytes) | 64 MiB |
/// | [`keep_behind`](Config::with_keep_behind) | 10 000 entries |
/// | [`lag_max`](Config::with_lag_max) | 1 000 000 entries |
/// | [`kept_bytes_max`](Config::with_kept_bytes_max) | 512 MiB |
/// | [`chunk_bytes`](Config::with_chunk_bytes) | 256 KiB |
/// | [`sessions_max`](Config::with_sessions_max) | 4096 |
/// | [`trusting_disks`](Config::trusting_disks) | no: a node that has lost its disk does not count |
#[derive(Clone)]
pub struct Config<S> {
    pub(crate) machine: S,
    /// The initial voters, or `None` for all members.
    pub(crate) voters: Option<BTreeSet<NodeId>>,
    pub(crate) witnesses: BTreeSet<NodeId>,
    pub(crate) election_timeout: RangeInclusive<Duration>,
    pub(crate) heartbeat: Duration,
    pub(crate) spare_interval: Duration,
    pub(crate) entries_max: usize,
    pub(crate) inflight_max: usize,
    pub(crate) pending_max: usize,
    pub(crate) pending_bytes_max: usize,
    pub(crate) pre_vote: bool,
    pub(crate) check_quorum: bool,
    pub(crate) stickiness: bool,
    /// The maximum clock drift between nodes in parts per million, or `None` if leases are disabled.
    pub(crate) lease_drift_ppm: Option<u32>,
    /// The disk timeout, in multiples of the maximum election timeout. Zero disables the timeout.
    pub(crate) disk_patience: u32,
    pub(crate) rank: Option<Rank>,
    pub(crate) entry_bytes_max: usize,
    pub(crate) append_bytes_max: usize,
    pub(crate) inflight_bytes_max: usize,
    pub(crate) snapshot_every: u64,
    pub(crate) snapshot_bytes: u64,
    pub(crate) keep_behind: u64,
    pub(crate) lag_max: u64,
    pub(crate) kept_bytes_max: u64,
    pub(crate) chunk_bytes: usize,
    pub(crate) sessions_max: u32,
    pub(crate) trusts_disks: bool,
    pub(crate) fixes_stamps: bool,
    /// Whether the node joins an existing cluster, and so must not bootstrap one.
    pub(crate) joins: bool,
    pub(crate) planted: Planted,
}

/// A function that returns a node's rank as leader. Lower ranks are preferred.
pub(crate) type Rank = Arc<dyn Fn(NodeId) -> u32 + Send + Sync>;

impl<S: StateMachine> Config<S> {
    /// Returns the default settings for replicas that start as clones of `machine`.
    ///
    /// `machine` is the state before the first command. It is not persisted, so it must be the same on every node and
    /// at every start.
    pub fn new(machine: S) -> Self {
        Self {
            machine,
            voters: None,
            witnesses: BTreeSet::new(),
            election_timeout: Duration::from_millis(150)..=Duration::from_millis(300),
            heartbeat: Duration::from_millis(50),
            spare_interval: Duration::ZERO,
            entries_max: platform::limit("entries_max", 1024, 1..=32),
            inflight_max: platform::limit("inflight_max", 256, 1..=16),
            pending_max: 65_536,
            pending_bytes_max: 256 << 20,
            pre_vote: true,
            check_quorum: true,
            stickiness: true,
            lease_drift_ppm: None,
            disk_patience: 4,
            rank: None,
            entry_bytes_max: 1 << 20,
            append_bytes_max: 4 << 20,
            inflight_bytes_max: 64 << 20,
            snapshot_every: 100_000,
            snapshot_bytes: 64 << 20,
            keep_behind: platform::limit("keep_behind", 10_000, 0..=20) as u64,
            lag_max: 1_000_000,
            kept_bytes_max: 512 << 20,
            chunk_bytes: platform::limit("chunk_bytes", 256 << 10, 256..=2048),
            sessions_max: platform::limit("sessions_max", 4096, 4..=64) as u32,
            trusts_disks: false,
            fixes_stamps: false,
            joins: false,
            planted: Planted::default(),
        }
    }

    /// Sets the initial voters, which form the configuration until the log contains a later configuration.
    ///
    /// All initial voters must contact each other before the first election, so a new cluster is unavailable until all
    /// of them are running. The other members wait to be [added](crate::Change). There must be at least one voter, and
    /// every voter must be a member. The setting must not change while any node has no configuration in its log or
    /// snapshot.
    ///
    /// **Do not start an initial voter on an empty disk if it is the only initial voter, or if all other initial voters
    /// have lost their disks.** No remaining node would recognize it, so it would bootstrap a separate cluster. When
    /// you replace initial voters permanently, give the new machines different ids. The server of a single group
    /// [prevents this mistake](cluster::Node::founders) if it reaches a member with a log.
    #[must_use]
    pub fn with_voters(mut self, voters: impl IntoIterator<Item = NodeId>) -> Self {
        self.voters = Some(voters.into_iter().collect());
        self
    }

    /// Sets the initial voters that are [witnesses](crate::Kind::Witness), which vote but store no commands.
    ///
    /// At most half of the voters may be witnesses. This setting may change only under the same conditions as the
    /// initial voters.
    #[must_use]
    pub fn with_witnesses(mut self, witnesses: impl IntoIterator<Item = NodeId>) -> Self {
        self.witnesses = witnesses.into_iter().collect();
        self
    }

    /// Sets the time without contact from a leader after which a node starts an election. Each timeout is chosen at
    /// random from `range` (§5.2).
    ///
    /// The start of the range must exceed the heartbeat interval. The margin should be larger than the longest message
    /// delay, and larger than the longest disk sync, command or query, because a node sends nothing during these. The
    /// width of the range should be many times the message latency.
    #[must_use]
    pub fn with_election_timeout(mut self, range: RangeInclusive<Duration>) -> Self {
        self.election_timeout = range;
        self
    }

    /// Sets the interval at which the leader sends heartbeats.
    #[must_use]
    pub fn with_heartbeat(mut self, interval: Duration) -> Self {
        self.heartbeat = interval;
        self
    }

    /// Sets the minimum time between two messages to a follower that the leader does not need for a majority. It must
    /// not exceed half of the heartbeat interval, and has no effect in a cluster with witnesses.
    ///
    /// A few milliseconds save many messages and syncs. In return, such a follower lags by up to this time, and a request
    /// takes up to this time longer if another node is suddenly slow. Acknowledged writes are as durable as with zero.
    #[must_use]
    pub fn with_spare_interval(mut self, interval: Duration) -> Self {
        self.spare_interval = interval;
        self
    }

    /// Sets the maximum number of entries per append message. Must be at least 1.
    #[must_use]
    pub fn with_entries_max(mut self, count: usize) -> Self {
        self.entries_max = count;
        self
    }

    /// Sets the maximum number of unacknowledged non-empty appends per follower. Must be at least 1.
    #[must_use]
    pub fn with_inflight_max(mut self, count: usize) -> Self {
        self.inflight_max = count;
        self
    }

    /// Sets the number of uncommitted entries, and of unconfirmed reads, at which the leader rejects further requests.
    /// Must be at least 1.
    #[must_use]
    pub fn with_pending_max(mut self, count: usize) -> Self {
        self.pending_max = count;
        self
    }

    /// Sets the total size of uncommitted commands, as measured by [`StateMachine::size_of`], at which the leader
    /// rejects further commands. A single pending command may exceed this limit.
    ///
    /// The limit also applies backpressure to followers. A follower that holds this many unapplied bytes acknowledges
    /// only the entries that it has applied. Writes that need this follower then wait until it has caught up.
    #[must_use]
    pub fn with_pending_bytes_max(mut self, bytes: usize) -> Self {
        self.pending_bytes_max = bytes;
        self
    }

    /// Enables or disables pre-vote (§9.6 of the thesis).
    ///
    /// With pre-vote, a node checks that a majority would vote for it before it starts an election, so a node that
    /// cannot win does not disrupt the leader. A voter with a longer log sends the node the missing entries. A node
    /// that can reach a majority can therefore win, unless the missing entries exceed one message or are already
    /// compacted (see [`with_keep_behind`](Config::with_keep_behind)).
    #[must_use]
    pub fn with_pre_vote(mut self, on: bool) -> Self {
        self.pre_vote = on;
        self
    }

    /// Sets whether the leader steps down after the maximum election timeout without contact from a majority (§6.2 of
    /// the thesis). Stepping down lets clients learn that this node cannot serve them.
    #[must_use]
    pub fn with_check_quorum(mut self, on: bool) -> Self {
        self.check_quorum = on;
        self
    }

    /// Sets whether a node ignores vote requests within the minimum election timeout after contact from a leader
    /// (§4.2.3 of the thesis).
    #[must_use]
    pub fn with_stickiness(mut self, on: bool) -> Self {
        self.stickiness = on;
        self
    }

    /// Configures elections as in the Raft paper, by disabling pre-vote, check-quorum, leader stickiness and the disk
    /// timeout.
    #[must_use]
    pub fn with_textbook_elections(self) -> Self {
        self.with_pre_vote(false)
            .with_check_quorum(false)
            .with_stickiness(false)
            .with_disk_patience(0)
    }

    /// Enables leader leases for [`ReadLevel::Lease`](crate::ReadLevel::Lease) (§6.4.1 of the thesis). Leases assume
    /// that **no node's clock ever runs more than `drift_ppm` parts per million faster than another's**.
    ///
    /// A lease starts at the beginning of a round that a majority has acknowledged. It lasts for the minimum election
    /// timeout divided by one plus the drift. If a clock violates the assumption, lease reads may be stale, but nothing
    /// else is affected. Suspending a machine or pausing a VM violates the assumption unless the monotonic clock keeps
    /// running: a leader may briefly rely on an expired lease after it resumes.
    ///
    /// Leases require leader stickiness and check-quorum. With leases, a node does not vote within the minimum election
    /// timeout after it boots, because it may have granted a lease before the restart.
    #[must_use]
    pub fn with_lease(mut self, drift_ppm: u32) -> Self {
        self.lease_drift_ppm = Some(drift_ppm);
        self
    }

    /// Turns [leases](Config::with_lease) off, which is the default.
    #[must_use]
    pub fn without_lease(mut self) -> Self {
        self.lease_drift_ppm = None;
        self
    }

    /// Sets the disk timeout, in multiples of the maximum election timeout. Zero disables the timeout.
    ///
    /// If a disk completes no sync within this time, its node steps down and starts no election until the disk makes
    /// progress. This matters only if the node keeps running while its disk is stalled, as in the simulator. A stalled
    /// real disk blocks the node's thread, so the other nodes elect a leader after an election timeout regardless of
    /// this setting.
    #[must_use]
    pub fn with_disk_patience(mut self, timeouts: u32) -> Self {
        self.disk_patience = timeouts;
        self
    }

    /// Sets the nodes' preference as leader. Before a node starts an election, it waits an extra delay of its rank
    /// times the width of the election timeout range. Rank zero is the most preferred, and is the default for all
    /// nodes.
    ///
    /// A rank never deposes a leader, and elections take longer while the preferred nodes are down. `rank` must return
    /// the same value for a given node on every node and at all times.
    #[must_use]
    pub fn with_rank(mut self, rank: impl Fn(NodeId) -> u32 + Send + Sync + 'static) -> Self {
        self.rank = Some(Arc::new(rank));
        self
    }

    /// Sets the maximum size of a command, as measured by [`StateMachine::size_of`]. Larger commands are rejected.
    ///
    /// Must be at most 128 MiB, because a node stops if a record is too large for its journal. If nodes run in separate
    /// processes, a command must also fit into a frame (`cluster::net::Limits::frame_max`). The client does not send a
    /// command that exceeds the frame limit, and the call fails with `CallError::TooLarge`.
    #[must_use]
    pub fn with_entry_bytes_max(mut self, bytes: usize) -> Self {
        self.entry_bytes_max = bytes;
        self
    }

    /// Sets the maximum total size of the commands in one append message. A message with a single command may exceed
    /// this limit. Must be at most 128 MiB and, like the largest command, must fit into a frame.
    #[must_use]
    pub fn with_append_bytes_max(mut self, bytes: usize) -> Self {
        self.append_bytes_max = bytes;
        self
    }

    /// Sets the number of unacknowledged bytes at which the leader stops sending entries to a follower. This limit
    /// applies in addition to [`inflight_max`](Config::with_inflight_max).
    #[must_use]
    pub fn with_inflight_bytes_max(mut self, bytes: usize) -> Self {
        self.inflight_bytes_max = bytes;
        self
    }

    /// Sets the number of entries between snapshots, which let a node compact its log (§7).
    ///
    /// Snapshots are taken at indexes that are multiples of `entries`, so that all nodes take the same snapshots. Must
    /// be at least 1. `u64::MAX` leaves only the [snapshots triggered by size](Config::with_snapshot_bytes).
    ///
    /// The cost of a snapshot grows with the state. A node therefore skips a multiple if its last snapshot exceeded 1
    /// MiB and the log since then is smaller than that snapshot.
    #[must_use]
    pub fn with_snapshot_every(mut self, entries: u64) -> Self {
        self.snapshot_every = entries;
        self
    }

    /// Sets the total size of the commands since the last snapshot, as measured by [`StateMachine::size_of`], that
    /// triggers an early snapshot.
    ///
    /// The effective threshold is at least half the size of the last snapshot. Must be at least 1. `u64::MAX` disables
    /// this trigger.
    #[must_use]
    pub fn with_snapshot_bytes(mut self, bytes: u64) -> Self {
        self.snapshot_bytes = bytes;
        self
    }

    /// Sets the number of entries before a snapshot that a node keeps in memory, so that a follower that is slightly
    /// behind needs no snapshot. These entries are lost on restart.
    #[must_use]
    pub fn with_keep_behind(mut self, entries: u64) -> Self {
        self.keep_behind = entries;
        self
    }

    /// Sets the maximum number of entries before its latest snapshot that the leader keeps for lagging followers. The
    /// entries are kept only for a follower that makes progress, through the log or through an earlier snapshot. Must
    /// be at least [`keep_behind`](Config::with_keep_behind).
    ///
    /// The value should exceed the number of entries written during a snapshot transfer. Otherwise the entries after
    /// the snapshot are compacted before the transfer ends, so the follower needs another snapshot and never catches
    /// up. Raise the default if you have gigabytes of state, a slow link and many small writes.
    #[must_use]
    pub fn with_lag_max(mut self, entries: u64) -> Self {
        self.lag_max = entries;
        self
    }

    /// Sets the maximum total size of the commands before its latest snapshot that a node keeps in memory for
    /// followers, as measured by [`StateMachine::size_of`]. The limit applies regardless of the number of entries.
    ///
    /// The effective limit is at least twice the size of the latest snapshot, because a follower that is receiving a
    /// snapshot needs the entries after it. Sizes are accounted in whole intervals between snapshots.
    #[must_use]
    pub fn with_kept_bytes_max(mut self, bytes: u64) -> Self {
        self.kept_bytes_max = bytes;
        self
    }

    /// Sets the size of the snapshot chunk in each message and record. Must be between 1 byte and 128 MiB.
    #[must_use]
    pub fn with_chunk_bytes(mut self, bytes: usize) -> Self {
        self.chunk_bytes = bytes;
        self
    }

    /// Sets the maximum number of open sessions. Opening a further session evicts the least recently used session. Must
    /// be at least 1.
    #[must_use]
    pub fn with_sessions_max(mut self, count: u32) -> Self {
        self.sessions_max = count;
        self
    }

    /// Identifies nodes by their id alone, and does not detect lost or copied disks.
    ///
    /// Nodes then have no [`DiskId`](crate::Disk), initial voters need not contact each other before the first
    /// election, and configurations name no disks. Use this for nodes that you drive manually, for model checking, or
    /// if something else prevents a node with a lost or copied disk from rejoining under its old id. Such a node could
    /// vote twice, or lack entries that it had acknowledged. The setting must never change during the lifetime of a
    /// cluster.
    ///
    /// The log does not record the initial voters in this mode. Set them with [`with_voters`](Self::with_voters) if
    /// the member list may ever change.
    #[must_use]
    pub fn trusting_disks(mut self) -> Self {
        self.trusts_disks = true;
        self
    }

    /// Enables a planted bug, to test that the checkers detect it.
    #[cfg(feature = "mutants")]
    #[must_use]
    pub fn plant(mut self, mutant: crate::Mutant) -> Self {
        self.planted = Planted::of(mutant);
        self
    }

    /// Returns the maximum size of a message: the payload, plus an estimate for the indexes and terms of its entries.
    pub(crate) fn message_max(&self) -> usize {
        let carried = self.entry_bytes_max.max(self.append_bytes_max).max(self.chunk_bytes);
        carried.saturating_add(self.entries_max.saturating_mul(ENTRY_HEAD))
    }

    /// Returns the configuration that applies to an empty log.
    pub(crate) fn first_configuration(&self, members: &Members) -> Configuration {
        let first = match &self.voters {
            Some(voters) => Configuration::of(voters.iter().copied()),
            None => Configuration::of(members.iter()),
        };
        first.witnessed(&self.witnesses)
    }

    /// Returns the minimum election timeout, which is also the duration of leader stickiness.
    pub(crate) fn election_timeout_min(&self) -> Duration {
        *self.election_timeout.start()
    }

    /// Returns the time that a leader stays in office without contact from a majority.
    pub(crate) fn quorum_timeout(&self) -> Duration {
        *self.election_timeout.end()
    }

    /// Returns the duration of a lease, or `None` if leases are disabled.
    pub(crate) fn lease(&self) -> Option<Duration> {
        let drift_ppm = self.lease_drift_ppm?;
        if self.planted.is(Mutant::LeaseIgnoresDrift) {
            return Some(self.election_timeout_min());
        }
        let nanos = self.election_timeout_min().as_nanos() * 1_000_000
            / (1_000_000 + u128::from(drift_ppm));
        Some(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)))
    }

    /// Returns the disk timeout, or `None` if it is disabled.
    pub(crate) fn disk_patience(&self) -> Option<Duration> {
        let patience = self.election_timeout.end().saturating_mul(self.disk_patience);
        (!patience.is_zero()).then_some(patience)
    }

    /// Returns the extra time that `node` waits before it starts an election, due to its rank.
    pub(crate) fn rank_delay(&self, node: NodeId) -> Duration {
        self.rank.as_ref().map_or(Duration::ZERO, |rank| {
            let (least, most) = (self.election_timeout.start(), self.election_timeout.end());
            most.saturating_sub(*least).saturating_mul(rank(node))
        })
    }
}

impl<S: StateMachine + Default> Default for Config<S> {
    fn default() -> Self {
        Self::new(S::default())
    }
}

impl<S> fmt::Debug for Config<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("voters", &self.voters)
            .field("witnesses", &self.witnesses)
            .field("election_timeout", &self.election_timeout)
            .field("heartbeat", &self.heartbeat)
            .field("spare_interval", &self.spare_interval)
            .field("entries_max", &self.entries_max)
            .field("inflight_max", &self.inflight_max)
            .field("pending_max", &self.pending_max)
            .field("pending_bytes_max", &self.pending_bytes_max)
            .field("pre_vote", &self.pre_vote)
            .field("check_quorum", &self.check_quorum)
            .field("stickiness", &self.stickiness)
            .field("lease_drift_ppm", &self.lease_drift_ppm)
            .field("disk_patience", &self.disk_patience)
            .field("entry_bytes_max", &self.entry_bytes_max)
            .field("append_bytes_max", &self.append_bytes_max)
            .field("inflight_bytes_max", &self.inflight_bytes_max)
            .field("snapshot_every", &self.snapshot_every)
            .field("snapshot_bytes", &self.snapshot_bytes)
            .field("keep_behind", &self.keep_behind)
            .field("lag_max", &self.lag_max)
            .field("kept_bytes_max", &self.kept_bytes_max)
            .field("chunk_bytes", &self.chunk_bytes)
            .field("sessions_max", &self.sessions_max)
            .field("trusts_disks", &self.trusts_disks)
            .field("joins", &self.joins)
            .field("planted", &self.planted)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use super::*;
    use crate::{Image, LogIndex};

    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Idle;

    impl StateMachine for Idle {
        type Command = ();
        type Output = ();
        type Query = ();
        type Answer = ();
        type Snapshot = Image<Self>;

        fn apply(&mut self, _: LogIndex, (): &()) {}

        fn query(&self, (): &()) {}
    }

    #[test]
    fn error_names_the_setting_that_exceeds_the_record_limit() {
        let members = Members::first(3).expect("three members are valid");
        let check = |[entry, append, chunk]: [usize; 3]| {
            let config = Config::<Idle>::default().with_entry_bytes_max(entry);
            config.with_append_bytes_max(append).with_chunk_bytes(chunk).validate(&members)
        };
        let most = [128 << 20; 3];
        assert_eq!(check(most), Ok(()));
        let names = ["entry_bytes_max", "append_bytes_max", "chunk_bytes"];
        for (at, name) in names.into_iter().enumerate() {
            let mut sizes = most;
            sizes[at] += 1;
            assert_eq!(check(sizes).expect_err("the size exceeds the limit").field, name);
        }
    }
}
