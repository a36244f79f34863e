//! Last-write-wins keys, which are written in one round trip.
//!
//! The coordinator timestamps a write with its hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014)
//! and sends it to the replicas immediately. With timestamps alone, a store would lose the writes of a node whose clock
//! is behind. Two rules prevent that:
//!
//! ```text
//!  n1 ── Store(t 50) ──▶ n2, which holds t 70
//!     ◀─ Superseded(70) ─
//!     ── Store(t 71) ──▶                          the client receives this version
//! ```
//!
//! 1. *A replica reports a later timestamp.* The coordinator then *restamps* the write: it stores the write again,
//!    above all timestamps that the quorum reported. If write quorums overlap, a write is therefore ordered after all
//!    writes that completed before it began.
//! 2. *The coordinator compares its clock with the replicas' clocks.* If too few are within the
//!    [bound](crate::Config::with_clock_drift_max), the coordinator rejects the write before sending it. If quorums do
//!    not overlap, as with the local quorums of two datacentres, a write can therefore lose only to a write made at
//!    about the same time.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use cluster::explore::{Fingerprint, Frame};
use cluster::{NodeId, Now, Timestamp, WallTime};

use crate::keyspace::Keyspace;
use crate::version::{Key, Version};

/// The time for which a reading of a peer's clock stays valid. A jump of the local clock is detected immediately.
const READING_LASTS: Duration = Duration::from_secs(10);

/// A node's hybrid logical clock, with its readings of the peers' wall clocks.
#[derive(Clone, Debug, Default)]
pub(crate) struct HybridClock {
    /// The highest timestamp that the node has issued or observed.
    last: u64,
    readings: BTreeMap<NodeId, Reading>,
}

/// A reading of a peer's wall clock.
#[derive(Clone, Copy, Debug)]
struct Reading {
    wall: WallTime,
    /// The time of the request. The peer read its clock between `asked` and `answered`.
    asked: Timestamp,
    answered: Timestamp,
}

impl HybridClock {
    /// Advances the clock to the timestamp of `version`, if `key` is a last-write-wins key.
    #[inline]
    pub(crate) fn observe(&mut self, key: &Key, version: Version) {
        if key.keyspace() == Keyspace::Latest {
            self.last = self.last.max(version.counter());
        }
    }

    /// Returns the next timestamp. It is at most `drift_max` ahead of the wall clock, so a wrong timestamp does not
    /// spread.
    pub(crate) fn tick(&mut self, wall: WallTime, drift_max: Duration) -> u64 {
        let wall = wall.as_nanos();
        let next = self.last.saturating_add(1).clamp(wall, wall.saturating_add(nanos(drift_max)));
        self.last = next.clamp(1, Version::COUNTER_MAX - 1);
        self.last
    }

    /// Records that the clock of `node` showed `wall` at some time between `asked` and `answered`.
    pub(crate) fn record(
        &mut self,
        node: NodeId,
        wall: WallTime,
        asked: Timestamp,
        answered: Timestamp,
    ) {
        self.readings.insert(node, Reading { wall, asked, answered });
    }

    /// Returns `true` if a recent reading shows that the clock of `node` may be within `drift_max` of the local clock.
    pub(crate) fn agrees_with(&self, node: NodeId, now: Now, drift_max: Duration) -> bool {
        self.readings.get(&node).is_some_and(|reading| {
            let after = |since| reading.wall.as_nanos().saturating_add(nanos(since));
            let age = now.monotonic.since(reading.answered);
            let earliest = after(age).saturating_sub(nanos(drift_max));
            let latest = after(now.monotonic.since(reading.asked).saturating_add(drift_max));
            age <= READING_LASTS && (earliest..=latest).contains(&now.wall.as_nanos())
        })
    }

    /// Hashes the state for the model checker.
    pub(crate) fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.last.hash(into);
        for (node, reading) in &self.readings {
            (node, reading.wall.as_nanos(), reading.answered.since(reading.asked)).hash(into);
            into.write_u64(frame.until(reading.answered + READING_LASTS));
        }
    }
}

pub(crate) fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}
