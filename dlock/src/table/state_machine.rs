//! The lock table's implementation of [`StateMachine`], and its snapshots.

use std::collections::BTreeMap;
use std::sync::Arc;

use raft::{Image, LogIndex, Part, Snapshot, StateMachine, Unreadable};
use serde::Serialize;

use crate::mutants::Mutant;
use crate::{
    Action, Arrival, Command, FencingToken, LockTable, LogTime, Output, Query, Reply, Resource,
};

use super::ended::Ended;
use super::lock::{Limits, Lock};
use super::wait_queue::LastAsked;

impl StateMachine for LockTable {
    type Command = Command;
    type Output = Output;
    type Query = Query;
    type Answer = Reply;
    type Snapshot = TableSnapshot;

    fn apply(&mut self, _index: LogIndex, command: &Command) -> Output {
        self.apply_command(command)
    }

    fn query(&self, query: &Query) -> Reply {
        self.look(query, self.time)
    }

    fn size_of(command: &Command) -> usize {
        command_size(&command.action)
    }
}

/// Returns the approximate size of a command with `action`, in bytes.
pub(crate) fn command_size(action: &Action) -> usize {
    let named = match action {
        Action::Acquire { resource, owner, .. }
        | Action::Wait { resource, owner, .. }
        | Action::Release { resource, owner, .. }
        | Action::Renew { resource, owner, .. }
        | Action::Cancel { resource, owner, .. } => resource.as_str().len() + owner.as_str().len(),
        Action::Tick | Action::Limit { .. } => 0,
    };
    size_of::<Command>() + named
}

/// The replicated state, without the indexes that are derived from it.
type Agreed<Locks, Ended> = (LogTime, FencingToken, Arrival, Locks, Ended);

/// A serialized snapshot of a [`LockTable`].
#[derive(Clone, Debug)]
pub struct TableSnapshot {
    bytes: Arc<[u8]>,
    /// The number of bytes read so far.
    read: usize,
}

impl TableSnapshot {
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn of(table: &impl Serialize) -> Self {
        let bytes = postcard::to_vec(table).expect("plain data is serializable");
        Self { bytes: bytes.into(), read: 0 }
    }
}

impl Snapshot<LockTable> for TableSnapshot {
    /// Serializes the table in the oldest format that can represent it, for compatibility with earlier releases.
    ///
    /// The limits are appended unless they equal `Limits::FIRST`. If any waiter has an inactivity timeout, both the
    /// limits and these timeouts are appended.
    fn take(table: &LockTable) -> Self {
        let LockTable { time, last_token, last_arrival, ref locks, ref ended, limits, .. } = *table;
        let held = locks.values().map(|lock| lock.token).max().unwrap_or_default();
        let forgets_token = table.planted.is(Mutant::SnapshotForgetsToken);
        let last_token = if forgets_token { held } else { last_token };
        let forgets_ended = table.planted.is(Mutant::SnapshotForgetsEnded);
        let none = Ended::default();
        let ended = if forgets_ended { &none } else { ended };
        let agreed: Agreed<_, _> = (time, last_token, last_arrival, locks, ended);
        let waiters = locks.values().flat_map(|lock| lock.waiters.iter());
        // The inactivity timeouts of all waiters, ordered by lock and then by queue position.
        let heard: Vec<Option<LastAsked>> = waiters.map(|waiter| waiter.heard).collect();
        if heard.iter().any(Option::is_some) {
            Self::of(&((agreed, limits), heard))
        } else if limits == Limits::FIRST {
            Self::of(&agreed)
        } else {
            Self::of(&(agreed, limits))
        }
    }

    fn read(&mut self, max: usize) -> Part {
        let end = self.read.saturating_add(max.max(1)).min(self.bytes.len());
        let part = self.bytes[self.read..end].to_vec();
        self.read = end;
        if part.is_empty() { Part::End } else { Part::Bytes(part) }
    }

    fn restore(table: &mut LockTable, bytes: &[u8]) -> Result<(), Unreadable> {
        let none: Agreed<BTreeMap<Resource, Lock>, Ended> = Default::default();
        let mut read = ((none, Limits::FIRST), Vec::<Option<LastAsked>>::new());
        // Try each format in turn. Decoding with the wrong format fails on missing or trailing bytes.
        if Image::restore(&mut read.0.0, bytes).is_err()
            && Image::restore(&mut read.0, bytes).is_err()
        {
            Image::restore(&mut read, bytes)?;
        }
        let (((time, last_token, last_arrival, mut locks, ended), limits), heard) = read;
        let waiters = locks.values_mut().flat_map(|lock| lock.waiters.iter_mut());
        for (waiter, heard) in waiters.zip(heard) {
            waiter.heard = heard;
        }
        let lease = |(resource, lock): (&Resource, &Lock)| (lock.expires_at, resource.clone());
        table.lease_ends = locks.iter().map(lease).collect();
        let waits = |(resource, lock): (&Resource, &Lock)| {
            lock.waiters.iter().map(|waiter| waiter.end(resource)).collect::<Vec<_>>()
        };
        table.wait_ends = locks.iter().flat_map(waits).collect();
        (table.time, table.last_token, table.last_arrival) = (time, last_token, last_arrival);
        (table.locks, table.ended, table.limits) = (locks, ended, limits);
        table.check().map_err(Unreadable)
    }
}

impl LockTable {
    /// Returns `true` if both tables are equal in all state that a snapshot must restore.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        // Destructure every field, so that a new field cannot be overlooked here or in the snapshot.
        let Self {
            limits,
            planted: _,
            time,
            last_token,
            last_arrival,
            locks,
            ended,
            lease_ends,
            wait_ends,
            own_clock: _,
        } = self;
        (limits, time, last_token, last_arrival)
            == (&other.limits, &other.time, &other.last_token, &other.last_arrival)
            && (locks, ended) == (&other.locks, &other.ended)
            && (lease_ends, wait_ends) == (&other.lease_ends, &other.wait_ends)
    }
}
