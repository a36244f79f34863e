//! The configuration, which must be the same on all nodes of a lock service.

use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::InvalidConfig;

use crate::LockTable;
#[cfg(feature = "mutants")]
use crate::mutants::Mutant;
use crate::mutants::Planted;
use crate::table::Limits;

/// The maximum size of a command in bytes. This bounds the names, of which the lock table stores thousands.
pub(crate) const COMMAND_MAX: usize = 4096;

/// The settings of a lock service. [`Config::default`] is safe on a local network.
///
/// The values passed to setters such as [`Config::with_ttl_default`] are validated when the cluster starts. All nodes
/// must use the same values.
#[derive(Clone, Debug)]
pub struct Config {
    election_timeout: RangeInclusive<Duration>,
    textbook_elections: bool,
    trusting_disks: bool,
    /// Whether the node joins an existing cluster, and so must not bootstrap one.
    pub(crate) joins: bool,
    pub(crate) heartbeat: Duration,
    spare_interval: Duration,
    ttl_default: Duration,
    ttl_min: Duration,
    ttl_max: Duration,
    waiters_max: usize,
    holds_max: usize,
    pub(crate) waiter_silence_max: Duration,
    snapshot_every: u64,
    keep_behind: u64,
    pub(crate) planted: Planted,
}

impl Default for Config {
    /// Returns the default configuration:
    /// - a default TTL of 30 s, and allowed TTLs from 10 ms to one hour;
    /// - at most 1024 waiters per lock, each of which is dropped after 10 s without a retry;
    /// - at most 1024 holds per owner and lock;
    /// - an election timeout of 150 to 300 ms, and a heartbeat every 50 ms;
    /// - a snapshot every 10 000 commands, with the 1000 commands before it kept in the log.
    fn default() -> Self {
        Self {
            election_timeout: Duration::from_millis(150)..=Duration::from_millis(300),
            textbook_elections: false,
            trusting_disks: false,
            joins: false,
            heartbeat: Duration::from_millis(50),
            spare_interval: Duration::ZERO,
            ttl_default: Duration::from_secs(30),
            ttl_min: Duration::from_millis(10),
            ttl_max: Duration::from_secs(3600),
            waiters_max: Limits::FIRST.waiters_max,
            holds_max: Limits::FIRST.holds_max,
            waiter_silence_max: Duration::from_secs(10),
            snapshot_every: platform::limit("snapshot_every", 10_000, 4..=100) as u64,
            keep_behind: platform::limit("keep_behind", 1_000, 0..=20) as u64,
            planted: Planted::default(),
        }
    }
}

// Setters.
impl Config {
    /// Sets the range of the time that a follower waits for the leader before starting an election.
    ///
    /// Each timeout is drawn at random from the range, and must be longer than [`Config::with_heartbeat`].
    #[must_use]
    pub fn with_election_timeout(mut self, range: RangeInclusive<Duration>) -> Self {
        self.election_timeout = range;
        self
    }

    /// Sets the interval between the leader's heartbeats.
    #[must_use]
    pub fn with_heartbeat(mut self, period: Duration) -> Self {
        self.heartbeat = period;
        self
    }

    /// Sets the minimum time between two messages to a follower that the leader does not need for a majority. The
    /// default is zero. See [`raft::Config::with_spare_interval`].
    #[must_use]
    pub fn with_spare_interval(mut self, interval: Duration) -> Self {
        self.spare_interval = interval;
        self
    }

    /// Sets the TTL for requests that specify none. It must lie between [`Config::with_ttl_min`] and
    /// [`Config::with_ttl_max`].
    #[must_use]
    pub fn with_ttl_default(mut self, ttl: Duration) -> Self {
        self.ttl_default = ttl;
        self
    }

    /// Sets the minimum TTL, which must be greater than zero.
    ///
    /// A lease shorter than one round of replication expires before its holder receives the grant.
    #[must_use]
    pub fn with_ttl_min(mut self, ttl: Duration) -> Self {
        self.ttl_min = ttl;
        self
    }

    /// Sets the maximum TTL.
    ///
    /// A dead holder's lock is freed within this time, measured from the last leader change and excluding any time
    /// without a leader.
    #[must_use]
    pub fn with_ttl_max(mut self, ttl: Duration) -> Self {
        self.ttl_max = ttl;
        self
    }

    /// Sets the maximum number of waiters per lock. Zero disables waiting.
    ///
    /// The leader's setting applies from the moment that it is elected. Existing waiters stay in the queue.
    #[must_use]
    pub fn with_waiters_max(mut self, count: usize) -> Self {
        self.waiters_max = count;
        self
    }

    /// Uses elections as described in the Raft paper, without the extensions that [`raft`] enables by default. See
    /// [`raft::Config::with_textbook_elections`].
    #[must_use]
    pub fn with_textbook_elections(mut self) -> Self {
        self.textbook_elections = true;
        self
    }

    /// Disables the detection of replaced disks, for model checking. See [`raft::Config::trusting_disks`].
    #[must_use]
    pub fn trusting_disks(mut self) -> Self {
        self.trusting_disks = true;
        self
    }

    /// Sets the maximum number of reentrant holds that an owner may have on a lock. It must be at least 1.
    ///
    /// As with the limit on [waiters](Config::with_waiters_max), the leader's setting applies.
    #[must_use]
    pub fn with_holds_max(mut self, count: usize) -> Self {
        self.holds_max = count;
        self
    }

    /// Sets the log time after which a waiter that has not repeated its request is removed from the queue.
    ///
    /// Without this timeout, each dead waiter would be granted the lock and hold it for a full TTL. The value must be
    /// greater than zero. [`Locks`](crate::Locks) repeats its request at least every two seconds, so use a few times
    /// that interval. Each wait uses the leader's setting at the time that the wait starts.
    #[must_use]
    pub fn with_waiter_silence_max(mut self, span: Duration) -> Self {
        self.waiter_silence_max = span;
        self
    }

    /// Sets the number of commands between snapshots of the lock table. A snapshot allows the log to be compacted.
    #[must_use]
    pub fn with_snapshot_every(mut self, commands: u64) -> Self {
        self.snapshot_every = commands;
        self
    }

    /// Sets the number of commands kept in the log before the latest snapshot, for followers that lag slightly.
    #[must_use]
    pub fn with_keep_behind(mut self, commands: u64) -> Self {
        self.keep_behind = commands;
        self
    }

    /// Plants the bug `mutant`, to verify that the checkers detect it.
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

// Getters and validation.
impl Config {
    /// Returns an empty lock table with these settings, for applying commands directly.
    pub fn table(&self) -> LockTable {
        LockTable::new(self.limits(), self.planted)
    }

    pub(crate) fn limits(&self) -> Limits {
        Limits { waiters_max: self.waiters_max, holds_max: self.holds_max }
    }

    pub(crate) fn raft(&self) -> raft::Config<LockTable> {
        self.raft_for(COMMAND_MAX)
    }

    /// Returns the settings of a log that drives `M` with commands of at most `command_max` bytes.
    pub(crate) fn raft_for<M: raft::StateMachine + From<LockTable>>(
        &self,
        command_max: usize,
    ) -> raft::Config<M> {
        let config = raft::Config::new(M::from(LockTable::new(Limits::FIRST, self.planted)))
            .with_election_timeout(self.election_timeout.clone())
            .with_heartbeat(self.heartbeat)
            .with_spare_interval(self.spare_interval)
            .with_snapshot_every(self.snapshot_every)
            .with_keep_behind(self.keep_behind)
            .with_entry_bytes_max(command_max);
        let config = if self.trusting_disks { config.trusting_disks() } else { config };
        let config =
            if self.joins { <raft::Raft<M> as cluster::Node>::joining(config) } else { config };
        if self.textbook_elections { config.with_textbook_elections() } else { config }
    }

    /// Returns the requested TTL, or the default if `asked` is `None`.
    ///
    /// # Errors
    /// Returns [`crate::Error::InvalidTtl`] if the TTL is outside the configured range.
    pub(crate) fn ttl(&self, asked: Option<Duration>) -> Result<Duration, crate::Error> {
        let ttl = asked.unwrap_or(self.ttl_default);
        let (min, max) = (self.ttl_min, self.ttl_max);
        if (min..=max).contains(&ttl) {
            Ok(ttl)
        } else {
            Err(crate::Error::InvalidTtl { ttl, min, max })
        }
    }

    /// Validates the lock table's settings. `raft` validates the log's settings.
    pub(crate) fn check(&self) -> Result<(), InvalidConfig> {
        let invalid = |field, value: Duration, expected: String| {
            Err(InvalidConfig::new(field, format!("{value:?}"), expected))
        };
        if self.ttl_min.is_zero() {
            return invalid("ttl_min", self.ttl_min, "more than zero".to_owned());
        }
        if self.ttl_max < self.ttl_min {
            let expected = format!("at least ttl_min ({:?})", self.ttl_min);
            return invalid("ttl_max", self.ttl_max, expected);
        }
        if self.ttl(None).is_err() {
            let expected = format!("ttl_min to ttl_max ({:?} to {:?})", self.ttl_min, self.ttl_max);
            return invalid("ttl_default", self.ttl_default, expected);
        }
        if self.waiter_silence_max.is_zero() {
            let expected = "more than zero".to_owned();
            return invalid("waiter_silence_max", self.waiter_silence_max, expected);
        }
        if self.holds_max == 0 || u32::try_from(self.holds_max).is_err() {
            let expected = format!("1 to {}", u32::MAX);
            return Err(InvalidConfig::new("holds_max", self.holds_max, expected));
        }
        Ok(())
    }
}
