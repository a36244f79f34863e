//! One request under way: what it has heard, and what it waits for.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use cluster::{Now, RequestId, Timestamp};

use crate::config::Guarantee;
use crate::coordinator::speculation::Speculation;
use crate::keyspace::siblings::{self, Addition};
use crate::layout::ring::Place;
use crate::level::Needed;
use crate::version::{Entry, Key, OpId, Value, Version};

/// Which replicas of a key have answered, each counted once.
///
/// Replicas are named by their place in the key's list, of which there are at most 65: the
/// [`REPLICATION_MAX`](crate::Config::REPLICATION_MAX), and one that a mutant adds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub(crate) struct Tally {
    seen: u128,
    counted: u128,
    count: usize,
}

impl Tally {
    /// Counts replica number `slot`, unless it has been counted.
    pub(crate) fn add(&mut self, slot: usize) {
        if !self.has(slot) {
            self.add_again(slot);
        }
    }

    /// Counts it even if it has been counted: what a mutant does.
    pub(crate) fn add_again(&mut self, slot: usize) {
        self.seen |= 1 << slot;
        self.counted |= 1 << slot;
        self.count += 1;
    }

    /// Replica number `slot` has answered, but does not count.
    pub(crate) fn hear(&mut self, slot: usize) {
        self.seen |= 1 << slot;
    }

    pub(crate) fn has(self, slot: usize) -> bool {
        self.seen & (1 << slot) != 0
    }

    fn is_counted(self, slot: usize) -> bool {
        self.counted & (1 << slot) != 0
    }

    pub(crate) fn count(self) -> usize {
        self.count
    }

    /// Those of so many replicas that do not count.
    pub(crate) fn others(self, replicas: usize) -> Self {
        let mut others = Self::default();
        (0..replicas).filter(|&slot| !self.is_counted(slot)).for_each(|slot| others.add(slot));
        others
    }

    /// The replicas with these numbers, numbered anew in this order.
    pub(crate) fn of(self, slots: impl Iterator<Item = usize>) -> Self {
        let mut tally = Self::default();
        let counted = slots.enumerate().filter(|&(_, slot)| self.is_counted(slot));
        counted.for_each(|(place, _)| tally.add(place));
        tally
    }

    /// How many of the replicas with these numbers count.
    pub(crate) fn count_in(self, slots: Range<usize>) -> usize {
        slots.filter(|&slot| self.is_counted(slot)).count()
    }
}

/// What the replies to a read have shown so far.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Replies {
    /// By place in the key's list.
    versions: Vec<Option<Version>>,
    pub(crate) replied: Tally,
    /// The greatest of all.
    pub(crate) best: Entry,
}

impl Replies {
    /// None of so many replicas, but for those that have `replied`.
    pub(crate) fn new(replicas: usize, replied: Tally) -> Self {
        Self { versions: vec![None; replicas], replied, best: Entry::NEVER }
    }

    /// Those of so many replicas that have `replied` hold `entry`.
    fn alike(replicas: usize, replied: Tally, entry: Entry) -> Self {
        let held = |slot| replied.is_counted(slot).then_some(entry.version);
        Self { versions: (0..replicas).map(held).collect(), replied, best: entry }
    }

    /// What any of so many replicas still answers comes too late.
    fn is_over(&mut self, replicas: usize) {
        (self.versions, self.replied) = (vec![None; replicas], Tally::default());
        (0..replicas).for_each(|slot| self.replied.hear(slot));
    }

    /// Notes what replica number `slot` holds.
    pub(crate) fn add(&mut self, slot: usize, key: &Key, entry: Entry) {
        let version = &mut self.versions[slot];
        *version = (*version).max(Some(entry.version));
        self.replied.add(slot);
        let best = std::mem::replace(&mut self.best, Entry::NEVER);
        self.best = match key.has_siblings() {
            true => siblings::merge(&best, &entry),
            false => best.merge(entry),
        };
    }

    /// The replicas that hold `version` or a greater one.
    pub(crate) fn carriers(&self, version: Version) -> Tally {
        let mut carriers = Tally::default();
        for (slot, held) in self.versions.iter().enumerate() {
            if held.is_some_and(|held| held >= version) {
                carriers.add(slot);
            }
        }
        carriers
    }

    /// The replicas that answered, and lack the best.
    pub(crate) fn stale(&self) -> impl Iterator<Item = usize> + '_ {
        let lacks = |held: &Option<Version>| held.is_some_and(|held| held < self.best.version);
        self.versions.iter().enumerate().filter(move |(_, held)| lacks(held)).map(|(slot, _)| slot)
    }
}

/// How far an operation has come.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Phase {
    /// A write asks for the largest version.
    Query {
        /// Which answers it needs.
        needed: Needed,
        replied: Tally,
        /// The largest counter so far.
        counter: u64,
        /// What to write then.
        value: Option<Value>,
        /// Which acknowledgements it will need.
        write_quorum: Needed,
    },
    /// A write to a key of siblings asks what there is.
    Gather {
        /// Which answers it needs.
        needed: Needed,
        replies: Replies,
        addition: Addition,
        /// Which acknowledgements it will need.
        write_quorum: Needed,
    },
    /// A write to a key in `latest` asks the replicas for their time.
    Clocks {
        /// Whose clocks must agree with the coordinator's, and which acknowledgements it will need.
        needed: Needed,
        agreed: Tally,
        /// What to write then.
        value: Option<Value>,
    },
    /// A write stores.
    Store { needed: Needed, entry: Entry, acked: Tally, stamp: Stamp },
    /// A read asks, or has been answered and listens to stragglers.
    Read {
        /// Which answers it needs.
        needed: Needed,
        /// Which replicas must carry what it returns; none if that does not matter.
        carriers_needed: Option<Needed>,
        replies: Replies,
    },
    /// Several reads ask, or have been answered and listen to stragglers. All replicas that have answered hold the same;
    /// a read of which they do not goes on alone.
    ReadMany {
        /// Which answers they need; the replicas that give them are enough to carry what is returned.
        needed: Needed,
        /// As of a single [`Read`](Self::Read).
        carriers_needed: Option<Needed>,
        replied: Tally,
        /// The numbers after that of the operation are theirs.
        reads: Vec<Shared>,
        /// The places of those that go on alone.
        alone: BTreeSet<usize>,
    },
    /// A read writes back what it will return, or has returned it and listens to stragglers.
    WriteBack { needed: Needed, entry: Entry, acked: Tally, replies: Replies },
}

/// Whether a write keeps the version with which it is being stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(crate) enum Stamp {
    Final,
    /// Only if no replica holds a later one: see [`latest`](crate::keyspace::latest).
    Tentative {
        /// The greatest counter that replicas have named.
        superseded_by: Option<u64>,
    },
}

impl Phase {
    /// A write that no replica has acknowledged yet.
    pub(crate) fn store(needed: Needed, entry: Entry, stamp: Stamp) -> Self {
        Self::Store { needed, entry, acked: Tally::default(), stamp }
    }

    /// Forgets which of so many replicas have answered, but for those that count as heard where that is needed.
    pub(crate) fn begin_anew(&mut self, replicas: usize, unheard: impl Fn(Needed) -> Tally) {
        match self {
            Self::Query { needed, replied, .. }
            | Self::ReadMany { needed, replied, .. }
            | Self::Clocks { needed, agreed: replied, .. } => {
                *replied = unheard(*needed);
            }
            Self::Store { acked, .. } => *acked = Tally::default(),
            Self::WriteBack { acked, replies, .. } => {
                *acked = Tally::default();
                replies.is_over(replicas);
            }
            Self::Read { needed, replies, .. } | Self::Gather { needed, replies, .. } => {
                *replies = Replies::new(replicas, unheard(*needed));
            }
        }
    }
}

/// A request that shares its messages with others.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Shared {
    /// The client to answer.
    pub(crate) request: RequestId,
    pub(crate) key: Key,
    /// What to write; its version is zero until the largest one is known. Or what was read.
    pub(crate) entry: Entry,
}

/// A request under way, or one that is answered and waits for its stragglers.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    /// The client to answer; none once that is done.
    pub(crate) request: Option<RequestId>,
    pub(crate) key: Key,
    /// What is written with it, to the same replicas; only where it writes.
    pub(crate) also: Vec<Shared>,
    pub(crate) place: Place,
    pub(crate) guarantee: Guarantee,
    pub(crate) phase: Phase,
    /// Its number when it began; [another](crate::Replica::begin_anew) may have taken its place.
    pub(crate) began: u64,
    /// When it ends, whatever it has come to.
    pub(crate) deadline: Timestamp,
    /// For how long those who were asked last may take to answer, before they are asked again.
    pub(crate) patience: Duration,
    /// When to look after it next.
    pub(crate) wake: Timestamp,
    /// For when its alarm is set, if it is.
    pub(crate) alarm: Option<Timestamp>,
    /// Of a speculative read.
    pub(crate) speculation: Option<Speculation>,
}

impl Operation {
    /// What it writes with `entry`, which is that of its key.
    pub(crate) fn written<'a>(
        &'a self,
        entry: &'a Entry,
    ) -> impl Iterator<Item = (&'a Key, &'a Entry)> {
        let also = self.also.iter().map(|write| (&write.key, &write.entry));
        std::iter::once((&self.key, entry)).chain(also)
    }

    /// The same, for a message.
    pub(crate) fn entries(&self, entry: &Entry) -> Vec<(Key, Entry)> {
        self.written(entry).map(|(key, entry)| (key.clone(), entry.clone())).collect()
    }

    /// Goes on to store `value` as `version`. The writes that share its messages get the same counter, and the next
    /// operation numbers.
    pub(crate) fn store(
        &mut self,
        version: Version,
        value: Option<Value>,
        needed: Needed,
        stamp: Stamp,
    ) {
        for (count, write) in (version.op().count + 1..).zip(&mut self.also) {
            let op = OpId { count, ..version.op() };
            write.entry.version = Version::new(version.counter(), version.writer(), op);
        }
        self.phase = Phase::store(needed, Entry { version, value }, stamp);
    }

    /// How many requests share its messages; the numbers after its own are theirs.
    pub(crate) fn sharing(&self) -> usize {
        match &self.phase {
            Phase::ReadMany { reads, .. } => reads.len(),
            _ => self.also.len(),
        }
    }

    /// Whether replica number `slot` has said all that the operation wants from it.
    pub(crate) fn has_heard(&self, slot: usize) -> bool {
        match &self.phase {
            Phase::Query { .. } | Phase::Clocks { .. } | Phase::Gather { .. } => false,
            Phase::Store { acked, .. } => acked.has(slot),
            Phase::Read { replies, .. } => replies.replied.has(slot) || self.spares(slot),
            Phase::ReadMany { replied, .. } => replied.has(slot) || self.spares(slot),
            Phase::WriteBack { acked, replies, .. } => {
                acked.has(slot) && (replies.replied.has(slot) || self.spares(slot))
            }
        }
    }

    /// The reads that share its messages.
    pub(crate) fn reads(&self) -> impl Iterator<Item = &Shared> {
        let shared = match &self.phase {
            Phase::ReadMany { reads, alone, .. } => Some((reads, alone)),
            _ => None,
        };
        shared.into_iter().flat_map(|(reads, alone)| {
            let places = reads.iter().enumerate();
            places.filter(|(place, _)| !alone.contains(place)).map(|(_, read)| read)
        })
    }

    /// Has read number `place` of several go on alone, unless it does. `replicas` is how many there are.
    pub(crate) fn leave(&mut self, place: usize, replicas: usize) -> Option<Self> {
        let Phase::ReadMany { needed, carriers_needed, replied, reads, alone } = &mut self.phase
        else {
            return None;
        };
        let Shared { request, key, entry } = reads.get(place)?;
        if !alone.insert(place) {
            return None;
        }
        let replies = Replies::alike(replicas, *replied, entry.clone());
        let phase = Phase::Read { needed: *needed, carriers_needed: *carriers_needed, replies };
        let (request, key) = (self.request.and(Some(*request)), key.clone());
        Some(Self { request, key, also: Vec::new(), phase, alarm: None, ..*self })
    }

    /// Leaves it its own key, and returns an operation for each write that shared its messages.
    pub(crate) fn part(&mut self) -> Vec<Self> {
        let part = |Shared { request, key, entry }| {
            let phase = match self.phase {
                Phase::Query { needed, write_quorum, .. } => {
                    let (replied, value) = (Tally::default(), entry.value);
                    Phase::Query { needed, replied, counter: 0, value, write_quorum }
                }
                Phase::Clocks { needed, .. } => {
                    Phase::Clocks { needed, agreed: Tally::default(), value: entry.value }
                }
                Phase::Store { needed, stamp, .. } => Phase::store(needed, entry, stamp),
                // No write shares the messages of these.
                Phase::Read { .. }
                | Phase::ReadMany { .. }
                | Phase::WriteBack { .. }
                | Phase::Gather { .. } => return None,
            };
            let request = self.request.and(Some(request));
            Some(Self { request, key, also: Vec::new(), phase, alarm: None, ..*self })
        };
        std::mem::take(&mut self.also).into_iter().filter_map(part).collect()
    }

    /// Replicas have just been asked, and have so long to answer.
    pub(crate) fn wait(&mut self, now: Now, patience: Duration) {
        self.patience = patience;
        self.wake = self.deadline.min(now.monotonic + patience);
    }
}

/// All operations that a node coordinates, by count, with their alarms.
///
/// Most answers change neither when an operation is looked after next, nor where it is in memory.
///
/// Invariant: `alarms` has one element for each operation, at its `alarm`, which is its `wake` while it is not taken
/// out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Operations {
    under_way: BTreeMap<u64, Box<Operation>>,
    /// How many requests share the messages of others.
    sharing: usize,
    alarms: BTreeSet<(Timestamp, u64)>,
}

impl Operations {
    /// How many there are, counting each request.
    pub(crate) fn len(&self) -> usize {
        self.under_way.len() + self.sharing
    }

    /// All of them, by count.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &Operation)> {
        self.under_way.iter().map(|(&count, operation)| (count, &**operation))
    }

    /// Takes an operation out, to work on it. The caller puts it back, or ends it.
    pub(crate) fn take(&mut self, count: u64) -> Option<Box<Operation>> {
        let taken = self.under_way.remove(&count)?;
        self.sharing -= taken.sharing();
        Some(taken)
    }

    pub(crate) fn put(&mut self, count: u64, mut operation: Box<Operation>) {
        if operation.alarm != Some(operation.wake) {
            self.end(count, &mut operation);
            self.alarms.insert((operation.wake, count));
            operation.alarm = Some(operation.wake);
        }
        self.sharing += operation.sharing();
        self.under_way.insert(count, operation);
    }

    /// An operation that was taken out is over, or goes on by another count.
    pub(crate) fn end(&mut self, count: u64, operation: &mut Operation) {
        if let Some(at) = operation.alarm.take() {
            self.alarms.remove(&(at, count));
        }
    }

    /// When the next one is to be looked after.
    pub(crate) fn next_wake(&self) -> Option<Timestamp> {
        self.alarms.first().map(|&(at, _)| at)
    }

    /// The next one that is due at `now`.
    pub(crate) fn next_due(&self, now: Timestamp) -> Option<u64> {
        self.alarms.first().filter(|&&(at, _)| at <= now).map(|&(_, count)| count)
    }
}
