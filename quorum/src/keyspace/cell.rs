//! Cells: keys that are written on a condition, one writer after the other.
//!
//! A register takes whatever is written, so it cannot count or be a lock: two who read 7 both write 8. A cell is changed by
//! consensus among its replicas: CASPaxos (Rystsov, "CASPaxos: Replicated State Machines without logs", 2018), which is
//! Paxos for one value that goes on changing.
//!
//! ```text
//!  proposer                      every replica
//!     │ ── Prepare(ballot) ────▶  promises to accept no lesser ballot, and tells what it has accepted
//!     │ ◀───────── Promised ──
//!     │    from a majority: the value of the greatest ballot is the current one. The change is made of it
//!     │ ── Store(ballot) ──────▶  accepts the new value, unless it has promised a greater ballot since
//!     │ ◀─────────── Stored ──
//!     ▼    from a majority: done
//! ```
//! Promises and values are on the disk before they are answered for.
//!
//! A read promises nothing: if a majority has accepted the same ballot, that is its answer, after one round trip. Only where
//! replicas differ it proposes what it found anew.
//!
//! # Two who propose at once
//! The lesser ballot is refused, and its proposer tries again. By then it has to know whether its first try took effect after
//! all, since the other one may have found it at a replica and built on it. So a cell names the changes that it
//! was last made of. If they do not reach back far enough, the end of the request is unknown, and is said to be.
//!
//! So that they do not outbid each other for ever, a replica leaves the one that it has promised first some time for its change,
//! unless another has tried more often. And changes that one node proposes of one cell wait for each other there.
//!
//! # A replica that takes another one's place
//! After a lost disk, or a change of the layout, a node fetches its cells. It fetches their promises too: a majority has
//! promised, and the proposer's value may still be on its way to one replica. A lesser ballot must not be chosen meanwhile.
//!
//! The node cannot tell whether a fetched entry below such a promise was chosen. So it reports the entry to proposers, but
//! does not count as having accepted it, until it accepts a ballot that keeps the promise.
//!
//! # A key is a register or a cell, never both
//! [`Key::cell`] names a cell. To a replica it is a key like any other, whose version is a ballot and whose value holds
//! a [`Cell`]: so hints, repair, lists, rebuilt disks and short logs work as for registers. Only promises are kept beside.

mod acceptor;
mod answers;
mod proposer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{Hash, Hasher};
use std::ops::Bound;
use std::time::Duration;

use cluster::explore::{Fingerprint, Frame};
use cluster::{Now, PersistCount, Timestamp, encoding};
use serde::{Deserialize, Serialize};

use crate::expiry::{self, Expiry, stored};
use crate::storage::record::Record;
use crate::version::{Entry, Key, Value, Version};

pub(crate) use proposer::Proposal;

/// How many of the changes that a cell was made of it names.
const NAMED: usize = 12;

/// When a cell is written: see [`Request::only_if`](crate::Request::only_if).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    /// If it holds nothing.
    Absent,
    /// If it holds something.
    Present,
    /// If this is its last write: nobody has written since it was read. [`Version::ZERO`] if there was none.
    Version(Version),
}

/// What a request wants of a cell.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
pub(crate) enum Change {
    Read,
    Write { value: Option<Value>, condition: Option<Condition>, time_to_live: Option<Duration> },
}

/// What a cell holds, as the value of its key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Cell {
    /// Of the write that it holds: that write's ballot. Other ballots may carry it on.
    version: Version,
    #[serde(with = "stored")]
    value: Option<Value>,
    /// The versions before this one, the last one first.
    before: Vec<Version>,
}

impl Cell {
    /// What `entry` holds.
    fn of(entry: &Entry) -> Self {
        let cell = entry.value.as_ref().and_then(|value| encoding::read(value.as_bytes()).ok());
        // A key of that name may have been written before there were cells.
        cell.unwrap_or_else(|| {
            let Entry { version, value } = entry.clone();
            Self { version, value, before: Vec::new() }
        })
    }

    fn into_entry(self, ballot: Version) -> Entry {
        let mut bytes = Vec::new();
        encoding::append(&self, &mut bytes).expect("numbers and bytes have an encoding");
        Entry { version: ballot, value: Some(bytes.into()) }
    }

    /// Whether `version` is this one, or in what it was made of; none if that is too long ago to know. Each version is
    /// greater than the one that it was made of.
    fn has_been(&self, version: Version) -> Option<bool> {
        let mut versions = std::iter::once(self.version).chain(self.before.iter().copied());
        versions.find(|&earlier| earlier <= version).map(|earlier| earlier == version)
    }

    /// What becomes of it by a write with this version; none if the condition does not hold.
    fn written(&self, change: &Change, version: Version, now: Now) -> Option<Self> {
        let Change::Write { value, condition, time_to_live } = change else { return None };
        let has_value = expiry::has_value(&self.shown(), now);
        let holds = match condition {
            None => true,
            Some(Condition::Absent) => !has_value,
            Some(Condition::Present) => has_value,
            Some(Condition::Version(version)) => *version == self.version,
        };
        let until = time_to_live.map(|span| Expiry::after(now, span));
        let value = value.clone().map(|value| value.lasting(until));
        let before = std::iter::once(self.version).chain(self.before.iter().copied());
        let before = before.take(NAMED).collect();
        holds.then_some(Self { version, value, before })
    }

    /// As its readers see it.
    fn shown(&self) -> Entry {
        Entry { version: self.version, value: self.value.clone() }
    }
}

/// What readers see of a cell whose replica holds `entry`.
pub(crate) fn shown(entry: &Entry) -> Entry {
    Cell::of(entry).shown()
}

/// A replica accepts nothing below this ballot.
#[derive(Clone, Copy, Debug)]
struct Promise {
    ballot: Version,
    /// How much of the log must be durable for it to survive a crash.
    persisted: PersistCount,
    /// Until then the proposer has its turn: no other node is promised anything, unless it has tried more often.
    turn_ends: Timestamp,
    tries: u32,
    /// Whether the replica has fetched the cell under this promise or an earlier one, and has accepted nothing since.
    is_inherited: bool,
}

/// What a node keeps for cells.
///
/// Invariants: a promise is greater than the ballot that the replica has accepted; `alarms` has one element for each
/// proposal, at its `wake`; `waiting` has each key whose turn a proposal of this node has, and `queued` are in it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cells {
    /// As a replica: what it has promised to proposers that have not made use of it.
    promises: BTreeMap<Key, Promise>,
    /// As a proposer: the proposals that are under way, by operation.
    proposals: BTreeMap<u64, Box<Proposal>>,
    alarms: BTreeSet<(Timestamp, u64)>,
    /// Changes of keys that a proposal of this node is changing: they would only outbid each other.
    waiting: BTreeMap<Key, VecDeque<Box<Proposal>>>,
    queued: usize,
}

impl Cells {
    pub(crate) fn len(&self) -> usize {
        self.proposals.len() + self.queued
    }

    fn keep(&mut self, proposal: Box<Proposal>) {
        self.alarms.insert((proposal.wake, proposal.count));
        self.proposals.insert(proposal.count, proposal);
    }

    /// Takes a proposal out, to work on it.
    fn take(&mut self, count: u64) -> Option<Box<Proposal>> {
        let proposal = self.proposals.remove(&count)?;
        self.alarms.remove(&(proposal.wake, count));
        Some(proposal)
    }

    /// Drops the proposals for `key` without answering them. No client may be waiting for one.
    pub(crate) fn cancel(&mut self, key: &Key) {
        let of_key = self.proposals.iter().filter(|(_, proposal)| proposal.key == *key);
        for count in of_key.map(|(&count, _)| count).collect::<Vec<_>>() {
            self.take(count);
        }
        self.waiting.remove(key);
    }

    /// The next one that is due at `now`.
    fn take_due(&mut self, now: Timestamp) -> Option<Box<Proposal>> {
        let &(_, count) = self.alarms.first().filter(|&&(at, _)| at <= now)?;
        self.take(count)
    }

    /// When the next proposal is to be looked after.
    pub(crate) fn next_wake(&self) -> Option<Timestamp> {
        self.alarms.first().map(|&(at, _)| at)
    }

    /// A boot finds this in the log.
    pub(crate) fn restore(&mut self, key: Key, ballot: Version) {
        let (persisted, turn_ends) = (PersistCount::default(), Timestamp::ZERO);
        let is_inherited = self.is_inherited(&key);
        self.promises.insert(key, Promise { ballot, persisted, turn_ends, tries: 0, is_inherited });
    }

    /// The replica keeps a promise that came with a fetched cell.
    pub(crate) fn inherit(&mut self, key: Key, ballot: Version, persisted: PersistCount) {
        let turn_ends = Timestamp::ZERO;
        let promise = Promise { ballot, persisted, turn_ends, tries: 0, is_inherited: true };
        self.promises.insert(key, promise);
    }

    fn is_inherited(&self, key: &Key) -> bool {
        self.promises.get(key).is_some_and(|promise| promise.is_inherited)
    }

    /// The ballot that is promised for `key`; zero if none is.
    pub(crate) fn promise(&self, key: &Key) -> Version {
        self.promises.get(key).map_or(Version::ZERO, |promise| promise.ballot)
    }

    /// The replica holds this version of `key` now: lesser promises are kept by that.
    pub(crate) fn holds(&mut self, key: &Key, version: Version) {
        if self.promises.get(key).is_some_and(|promise| promise.ballot <= version) {
            self.promises.remove(key);
        }
    }

    /// The cells that something is promised of, from the first one after `after` on.
    pub(crate) fn promised(&self, after: Option<&Key>) -> impl Iterator<Item = &Key> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.promises.range::<Key, _>((from, Bound::Unbounded)).map(|(key, _)| key)
    }

    /// The node is no replica of `key` any more.
    pub(crate) fn forget_promise(&mut self, key: &Key) {
        self.promises.remove(key);
    }

    /// What a disk must say of the promises.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let record = |(key, &Promise { ballot, is_inherited, .. }): (&Key, _)| match is_inherited {
            true => Record::Inherited { key: key.clone(), ballot },
            false => Record::Promised { key: key.clone(), ballot },
        };
        self.promises.iter().map(record)
    }

    /// What makes its state, for the search of every schedule.
    pub(crate) fn fingerprint(
        &self,
        durable: PersistCount,
        frame: &Frame<'_>,
        into: &mut Fingerprint,
    ) {
        into.write_usize(self.promises.len());
        for (key, &Promise { ballot, persisted, turn_ends, tries, is_inherited }) in &self.promises
        {
            (key, ballot, tries, is_inherited).hash(into);
            into.write_u64(frame.until(turn_ends));
            into.write_u64(if persisted <= durable { 0 } else { frame.behind(persisted) + 1 });
        }
        into.write_usize(self.proposals.len());
        for (count, proposal) in &self.proposals {
            count.hash(into);
            proposal.fingerprint(frame, into);
        }
        into.write_usize(self.waiting.len());
        for (key, waiting) in &self.waiting {
            key.hash(into);
            into.write_usize(waiting.len());
            waiting.iter().for_each(|proposal| proposal.fingerprint(frame, into));
        }
    }
}
