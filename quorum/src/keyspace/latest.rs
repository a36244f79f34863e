//! Keys of which the last write wins, in one round trip.
//!
//! The coordinator stamps a write with its hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014) and
//! sends it to the replicas at once. Stores that do no more lose the writes of a node whose clock is behind. Here two
//! rules prevent that:
//!
//! ```text
//!  n1 ── Store(t 50) ──▶ n2, which holds t 70
//!     ◀─ Superseded(70) ─
//!     ── Store(t 71) ──▶                          the client is told of this one
//! ```
//! 1. *A replica says when it holds a later stamp.* The coordinator then stores the write again, above all stamps that
//!    its quorum has named. So a write follows all that were complete before it, if write quorums overlap.
//! 2. *A coordinator compares its clock with the replicas'.* If too few are within the
//!    [bound](crate::Config::with_clock_drift_max), it refuses the write before it sends anything. So where quorums do not
//!    overlap, as those of two datacentres, a write loses only to one that came at about the same time.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use cluster::explore::{Fingerprint, Frame};
use cluster::{NodeId, Now, Timestamp, WallTime};

use crate::coordinator::operation::{Operation, Phase, Stamp, Tally};
use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::layout::ring::Place;
use crate::level::Needed;
use crate::mutants::Mutant;
use crate::node::{Out, Replica};
use crate::version::{Key, OpId, Version};

/// For how long a reading of another node's clock is used. A jump of the node's own clock shows at once.
const READING_LASTS: Duration = Duration::from_secs(10);

/// A node's hybrid logical clock, and what it knows of the other nodes' wall clocks.
#[derive(Clone, Debug, Default)]
pub(crate) struct HybridClock {
    /// The greatest stamp that the node has given or seen.
    last: u64,
    readings: BTreeMap<NodeId, Reading>,
}

/// What another node's wall clock showed.
#[derive(Clone, Copy, Debug)]
struct Reading {
    wall: WallTime,
    /// When this node asked, and when the answer came: the clock was read in between.
    asked: Timestamp,
    answered: Timestamp,
}

impl HybridClock {
    /// Later stamps exceed that of `version`, if `key` has stamps.
    #[inline]
    pub(crate) fn observe(&mut self, key: &Key, version: Version) {
        if key.keyspace() == Keyspace::Latest {
            self.last = self.last.max(version.counter());
        }
    }

    /// The next stamp. It is at most `drift_max` ahead of the wall clock, so one wrong stamp does not spread.
    fn tick(&mut self, wall: WallTime, drift_max: Duration) -> u64 {
        let wall = wall.as_nanos();
        let next = self.last.saturating_add(1).clamp(wall, wall.saturating_add(nanos(drift_max)));
        self.last = next.clamp(1, Version::COUNTER_MAX - 1);
        self.last
    }

    /// Whether the clock of `node` may be within `drift_max` of this node's, by a recent reading.
    fn agrees_with(&self, node: NodeId, now: Now, drift_max: Duration) -> bool {
        self.readings.get(&node).is_some_and(|reading| {
            let after = |since| reading.wall.as_nanos().saturating_add(nanos(since));
            let age = now.monotonic.since(reading.answered);
            let earliest = after(age).saturating_sub(nanos(drift_max));
            let latest = after(now.monotonic.since(reading.asked).saturating_add(drift_max));
            age <= READING_LASTS && (earliest..=latest).contains(&now.wall.as_nanos())
        })
    }

    /// What makes its state, for the search of every schedule.
    pub(crate) fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.last.hash(into);
        for (node, reading) in &self.readings {
            (node, reading.wall.as_nanos(), reading.answered.since(reading.asked)).hash(into);
            into.write_u64(frame.until(reading.answered + READING_LASTS));
        }
    }
}

fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

// The coordinator.
impl Replica {
    /// The replicas at `place` whose clocks are known to agree with this node's. Those that are not asked count as heard.
    pub(crate) fn agreeing_clocks(&self, now: Now, place: Place, needed: Needed) -> Tally {
        let mut agreed = self.unheard(place, needed);
        for (slot, &node) in self.placement.at(place).iter().enumerate() {
            if self.is_in_step(now, node) {
                agreed.add(slot);
            }
        }
        agreed
    }

    fn is_in_step(&self, now: Now, node: NodeId) -> bool {
        node == self.id
            || self.clock.agrees_with(node, now, self.config.clock_drift_max())
            || self.config.planted.is(Mutant::IgnoresClockDrift)
    }

    /// Stamps the writes of operation number `count`, if enough clocks agree with this node's. True if it did.
    pub(crate) fn stamp(&mut self, now: Now, count: u64, operation: &mut Operation) -> bool {
        let Phase::Clocks { needed, agreed, value } = &mut operation.phase else { return false };
        if !self.is_met(operation.place, *agreed, *needed) {
            return false;
        }
        let (needed, value) = (*needed, value.take());
        let counter = self.clock.tick(now.wall, self.config.clock_drift_max());
        let version = self.version(counter, count);
        operation.store(version, value, needed, Stamp::Tentative { superseded_by: None });
        true
    }

    /// A replica has told its time. The write goes on once enough clocks agree, and is refused once too few can.
    pub(crate) fn on_time(
        &mut self,
        now: Now,
        from: NodeId,
        op: OpId,
        wall: WallTime,
        out: &mut Out,
    ) {
        let Some((mut operation, slot)) = self.answered(from, op) else { return };
        let place = operation.place;
        let Phase::Clocks { needed, agreed, .. } = &mut operation.phase else {
            self.counts.late += 1;
            return self.operations.put(op.count, operation);
        };
        let asked = operation.deadline - self.config.timeout();
        self.clock.readings.insert(from, Reading { wall, asked, answered: now.monotonic });
        match self.is_in_step(now, from) {
            true => agreed.add(slot),
            false => agreed.hear(slot),
        }
        let (needed, mut may_agree, mut live) = (*needed, *agreed, Tally::default());
        for (slot, &node) in self.placement.at(place).iter().enumerate() {
            if self.peers.is_live(node) {
                may_agree.add(slot);
                live.add(slot);
            }
        }
        if self.stamp(now, op.count, &mut operation) {
            operation.wait(now, self.config.resend_interval());
            self.ask_all(op.count, &operation, out);
        } else if !self.is_met(place, may_agree, needed) {
            let (live, needed) = self.progress(place, live, needed);
            let error = Error::Unavailable { live, needed };
            self.counts.unavailable += 1;
            self.counts.clock_refusals += u64::from(error.is_clock_drift());
            return self.fail(op.count, operation, error, out);
        }
        self.operations.put(op.count, operation);
    }

    /// A write quorum has the writes of an operation, and a replica held a later stamp: stores them again above `counter`.
    pub(crate) fn restamp(
        &mut self,
        now: Now,
        (count, mut operation): (u64, Box<Operation>),
        counter: u64,
        out: &mut Out,
    ) {
        let Phase::Store { needed, entry, stamp, .. } = &mut operation.phase else { return };
        if !operation.also.is_empty() && self.is_from_the_future(now, counter) {
            // Only the key that has such a stamp shall follow it: each write asks again, alone.
            *stamp = Stamp::Tentative { superseded_by: None };
            self.operations.end(count, &mut operation);
            let others = operation.part();
            self.ask_anew(now, operation, out);
            return others.into_iter().for_each(|other| self.ask_anew(now, Box::new(other), out));
        }
        let (needed, value) = (*needed, entry.value.take());
        let version = self.version(counter.max(entry.version.counter()) + 1, count);
        self.clock.observe(&operation.key, version);
        self.counts.restamps += 1;
        operation.store(version, value, needed, Stamp::Final);
        operation.wait(now, self.config.resend_interval());
        self.ask_all(count, &operation, out);
        self.operations.put(count, operation);
    }

    /// Whether no clock within the bound has given this stamp yet.
    pub(crate) fn is_from_the_future(&self, now: Now, stamp: u64) -> bool {
        stamp > now.wall.as_nanos().saturating_add(nanos(self.config.clock_drift_max()))
    }
}

// A replica.
impl Replica {
    /// The stamp that a write of `key` must exceed, if that of `version` does not. Dropped tombstones count, since another
    /// replica may still hold them.
    #[inline]
    pub(crate) fn superseding(&self, key: &Key, version: Version) -> Option<u64> {
        if key.keyspace() != Keyspace::Latest {
            return None;
        }
        let (held, collected) = (self.storage.version(key), self.tombstones.collected.counter);
        (held > version || collected >= version.counter()).then(|| held.counter().max(collected))
    }
}
