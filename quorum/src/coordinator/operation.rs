//! The state of a pending request: the replies received so far and the replies still required.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use cluster::explore::{Fingerprint, Frame};
use cluster::{Now, RequestId, Timestamp};

use crate::config::Guarantee;
use crate::keyspace::siblings;
use crate::keyspace::siblings::Addition;
use crate::layout::ring::Place;
use crate::level::{Needed, Tally};
use crate::version::{Entry, Key, OpId, Value, Version};

/// The replies that a read has received so far.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Replies {
    /// The version that each replica returned, indexed by slot.
    versions: Vec<Option<Version>>,
    pub(crate) replied: Tally,
    /// The newest entry among the replies. For a key with siblings, this is the merge of all replies.
    pub(crate) best: Entry,
}

impl Replies {
    /// Creates an empty set of replies for `replicas` slots. No reply is expected from the slots in `replied`.
    pub(crate) fn new(replicas: usize, replied: Tally) -> Self {
        Self { versions: vec![None; replicas], replied, best: Entry::NEVER }
    }

    /// Creates a set of replies in which every replica counted in `replied` returned `entry`.
    fn alike(replicas: usize, replied: Tally, entry: Entry) -> Self {
        let held = |slot| replied.is_counted(slot).then_some(entry.version);
        Self { versions: (0..replicas).map(held).collect(), replied, best: entry }
    }

    /// Discards the recorded versions and stops waiting for further replies.
    fn is_over(&mut self, replicas: usize) {
        (self.versions, self.replied) = (vec![None; replicas], Tally::default());
        (0..replicas).for_each(|slot| self.replied.hear(slot));
    }

    /// Records that replica number `slot` holds `entry`.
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

    /// Returns the replicas that hold `version` or a newer version.
    pub(super) fn carriers(&self, version: Version) -> Tally {
        (0..self.versions.len()).filter(|&slot| self.versions[slot] >= Some(version)).collect()
    }

    /// Returns the slots of the replicas that replied with a version older than `best`.
    pub(super) fn stale(&self) -> impl Iterator<Item = usize> + '_ {
        let lacks = |held: &Option<Version>| held.is_some_and(|held| held < self.best.version);
        self.versions.iter().enumerate().filter(move |(_, held)| lacks(held)).map(|(slot, _)| slot)
    }
}

/// The current phase of an operation.
#[derive(Clone, Debug, Hash)]
pub(crate) enum Phase {
    /// A write is querying the replicas for the highest version.
    Query {
        /// The quorum that must reply to the query.
        needed: Needed,
        replied: Tally,
        /// The highest counter received so far.
        counter: u64,
        /// The value to write after the query.
        value: Option<Value>,
        /// The quorum that must acknowledge the write.
        write_quorum: Needed,
    },
    /// A write to a key with siblings is reading the key's current state.
    Gather {
        /// The quorum that must reply to the read.
        needed: Needed,
        replies: Replies,
        addition: Addition,
        /// The quorum that must acknowledge the write.
        write_quorum: Needed,
    },
    /// A write to a last-write-wins key is reading the replicas' clocks.
    Clocks {
        /// The quorum whose clocks must agree with the coordinator's clock. This is also the write quorum.
        needed: Needed,
        agreed: Tally,
        /// The value to write once the clocks agree.
        value: Option<Value>,
    },
    /// A write is waiting for the replicas to store and acknowledge the entry.
    Store { needed: Needed, entry: Entry, acked: Tally, stamp: Stamp },
    /// A read is waiting for a quorum, or has replied to the client and is waiting for stragglers.
    Read {
        /// The quorum that must reply to the read.
        needed: Needed,
        /// The quorum that must hold the version before the read returns it, or `None` if the read does not write back.
        carriers_needed: Option<Needed>,
        replies: Replies,
    },
    /// A batch of reads is waiting for a quorum or for stragglers. All replies so far agree on every read in the batch.
    /// A read whose replies differ leaves the batch and continues as a separate operation.
    ReadMany {
        /// The quorum that must reply. Any such quorum also satisfies `carriers_needed`.
        needed: Needed,
        /// The same as in a single [`Read`](Self::Read).
        carriers_needed: Option<Needed>,
        replied: Tally,
        /// The reads in the batch. They use the operation numbers that follow the number of the batch.
        reads: Vec<Shared>,
        /// The indices of the reads that have left the batch.
        alone: BTreeSet<usize>,
    },
    /// A read is writing back the entry that it will return, or has returned the entry and is waiting for stragglers.
    WriteBack { needed: Needed, entry: Entry, acked: Tally, replies: Replies },
}

/// Whether the version of a write can still change.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub(crate) enum Stamp {
    Final,
    /// The write is restamped if a replica holds a later timestamp. See [`latest`](crate::keyspace::latest).
    Tentative {
        /// The highest superseding counter that a replica has reported.
        superseded_by: Option<u64>,
    },
}

impl Phase {
    /// Returns the phase of a write that no replica has acknowledged yet.
    pub(crate) fn store(needed: Needed, entry: Entry, stamp: Stamp) -> Self {
        Self::Store { needed, entry, acked: Tally::default(), stamp }
    }

    /// Discards the replies received so far. `unheard` returns the initial tally for a quorum.
    pub(crate) fn restart(&mut self, replicas: usize, unheard: impl Fn(Needed) -> Tally) {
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

/// A request in a batch, which shares its messages with the other requests in the batch.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Shared {
    /// The client request to respond to.
    pub(crate) request: RequestId,
    pub(crate) key: Key,
    /// The entry to write, or the entry that was read. A write has version zero until the version query completes.
    pub(crate) entry: Entry,
}

/// A request in progress, or a request that has been answered and is waiting for stragglers.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    /// The client request to respond to, or `None` once the response has been sent.
    pub(crate) request: Option<RequestId>,
    pub(crate) key: Key,
    /// The other writes in the batch, which go to the same replicas. Empty for reads.
    pub(crate) also: Vec<Shared>,
    pub(crate) place: Place,
    pub(crate) guarantee: Guarantee,
    pub(crate) phase: Phase,
    /// The original operation number. A [restarted](super::Coordinator::restart) operation runs under a new number.
    pub(crate) began: u64,
    /// The time at which the operation ends, regardless of its progress.
    pub(crate) deadline: Timestamp,
    /// The current resend timeout.
    pub(crate) patience: Duration,
    /// The time at which the operation's timer should fire next.
    pub(crate) wake: Timestamp,
    /// The time for which the timer is registered in `Operations::alarms`, if it is registered.
    pub(crate) alarm: Option<Timestamp>,
    /// The additional state of a speculative read.
    pub(crate) speculation: Option<Speculation>,
}

impl Operation {
    /// Returns all writes of the operation: `entry` for its own key, followed by the rest of the batch.
    pub(super) fn written<'a>(
        &'a self,
        entry: &'a Entry,
    ) -> impl Iterator<Item = (&'a Key, &'a Entry)> {
        let also = self.also.iter().map(|write| (&write.key, &write.entry));
        std::iter::once((&self.key, entry)).chain(also)
    }

    /// Like `written`, but returns owned entries for a message.
    pub(crate) fn entries(&self, entry: &Entry) -> Vec<(Key, Entry)> {
        self.written(entry).map(|(key, entry)| (key.clone(), entry.clone())).collect()
    }

    /// Enters the `Store` phase to write `value` as `version`. The other writes in the batch get the same counter and
    /// the following operation numbers.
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

    /// Returns how many requests are batched with this operation. Their ids directly follow this operation's id.
    pub(super) fn sharing(&self) -> usize {
        match &self.phase {
            Phase::ReadMany { reads, .. } => reads.len(),
            _ => self.also.len(),
        }
    }

    /// Returns the number of requests that this operation executes.
    pub(super) fn requests(&self) -> usize {
        match &self.phase {
            Phase::ReadMany { reads, .. } => reads.len(),
            _ => 1 + self.also.len(),
        }
    }

    /// Returns `true` if the operation expects no further reply from replica number `slot`.
    pub(super) fn has_heard(&self, slot: usize) -> bool {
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

    /// Returns the reads that are still part of the batch.
    pub(super) fn reads(&self) -> impl Iterator<Item = &Shared> {
        let shared = match &self.phase {
            Phase::ReadMany { reads, alone, .. } => Some((reads, alone)),
            _ => None,
        };
        shared.into_iter().flat_map(|(reads, alone)| {
            let places = reads.iter().enumerate();
            places.filter(|(place, _)| !alone.contains(place)).map(|(_, read)| read)
        })
    }

    /// Splits the read at index `place` off the batch and returns it as a separate operation. Returns `None` if the
    /// read has already left. `replicas` is the number of replicas of the key.
    pub(super) fn leave(&mut self, place: usize, replicas: usize) -> Option<Self> {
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

    /// Splits a write batch. This operation keeps its own key, and each other write is returned as a separate
    /// operation.
    pub(super) fn part(&mut self) -> Vec<Self> {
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
                // These phases never have batched writes.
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

    /// Sets the timer to fire after `patience`, or at the deadline if that is earlier. Called after sending to the
    /// replicas.
    pub(crate) fn wait(&mut self, now: Now, patience: Duration) {
        self.patience = patience;
        self.wake = self.deadline.min(now.monotonic + patience);
    }
}

/// All operations that a node coordinates, indexed by operation number, with their timers.
///
/// Operations are boxed and timers are updated only when they change, so most replies neither move an operation in
/// memory nor touch `alarms`.
///
/// Invariant: `alarms` has one element per operation, at the operation's `alarm`. `alarm` equals `wake` unless the
/// operation has been taken out.
#[derive(Clone, Debug, Default)]
pub(crate) struct Operations {
    under_way: BTreeMap<u64, Box<Operation>>,
    /// The total number of requests in the operations.
    requests: usize,
    alarms: BTreeSet<(Timestamp, u64)>,
}

impl Operations {
    /// Returns the number of operations, including each batched request.
    pub(crate) fn len(&self) -> usize {
        self.requests
    }

    /// Returns all operations, ordered by operation number.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &Operation)> {
        self.under_way.iter().map(|(&count, operation)| (count, &**operation))
    }

    /// Removes an operation for processing. The caller must pass it to `put` or `end` afterwards.
    pub(crate) fn take(&mut self, count: u64) -> Option<Box<Operation>> {
        let taken = self.under_way.remove(&count)?;
        self.requests -= taken.requests();
        Some(taken)
    }

    pub(crate) fn put(&mut self, count: u64, mut operation: Box<Operation>) {
        if operation.alarm != Some(operation.wake) {
            self.end(count, &mut operation);
            self.alarms.insert((operation.wake, count));
            operation.alarm = Some(operation.wake);
        }
        self.requests += operation.requests();
        self.under_way.insert(count, operation);
    }

    /// Cancels the timer of a removed operation that has ended or that continues under a new number.
    pub(crate) fn end(&mut self, count: u64, operation: &mut Operation) {
        if let Some(at) = operation.alarm.take() {
            self.alarms.remove(&(at, count));
        }
    }

    /// Returns the time at which the next timer fires.
    pub(crate) fn next_wake(&self) -> Option<Timestamp> {
        self.alarms.first().map(|&(at, _)| at)
    }

    /// Returns the number of the next operation whose timer is due at `now`.
    pub(super) fn next_due(&self, now: Timestamp) -> Option<u64> {
        self.alarms.first().filter(|&&(at, _)| at <= now).map(|&(_, count)| count)
    }
}

/// The state of a speculative read: the spare replicas that it skipped, and the time at which it queried the others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speculation {
    pub(crate) spare: Tally,
    pub(crate) asked: Timestamp,
    /// The time at which the spare replicas were queried, if they were.
    pub(crate) spare_asked: Option<Timestamp>,
}

impl Operation {
    /// Returns `true` if this is a speculative read that has not queried the spare replica `slot` so far.
    #[inline]
    pub(super) fn spares(&self, slot: usize) -> bool {
        self.speculation.is_some_and(|it| it.spare_asked.is_none() && it.spare.has(slot))
    }

    pub(super) fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        (self.request, &self.key, &self.also, self.guarantee, &self.phase, self.began).hash(into);
        (frame.until(self.deadline), self.patience).hash(into);
        // The times at which replicas were queried follow from `deadline` and `wake`.
        self.speculation.map(|it| (it.spare, it.spare_asked.is_some())).hash(into);
        into.write_u64(frame.until(self.wake));
    }
}
