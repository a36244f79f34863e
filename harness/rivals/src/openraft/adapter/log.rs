//! The log and the vote of a node.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::{Arc, Mutex};

use ::openraft::storage::{LogFlushed, RaftLogStorage};
use ::openraft::{AnyError, Entry, LogId, LogState, RaftLogReader, StorageIOError, Vote};
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::{StorageResult, TypeConfig, lock};

/// The approximate maximum number of bytes per append to a lagging follower, so that the follower can respond in time.
const APPEND_BYTES_MAX: usize = 2 << 20;

/// A change to the log.
#[derive(Clone, Serialize, Deserialize)]
#[serde(bound = "")]
#[non_exhaustive]
pub enum Record<C: TypeConfig> {
    /// Replaces the vote.
    Vote(Vote<u64>),
    /// Appends an entry.
    Entry(Entry<C>),
    /// Removes all entries from this index onwards.
    Truncate(u64),
    /// Removes all entries up to and including this entry.
    Purge(LogId<u64>),
}

/// The in-memory copy of a log, which serves all reads.
#[derive(Default)]
pub struct Memory<C: TypeConfig> {
    vote: Option<Vote<u64>>,
    purged: Option<LogId<u64>>,
    entries: BTreeMap<u64, Entry<C>>,
}

impl<C: TypeConfig> Memory<C> {
    /// Applies `records` in order.
    pub fn apply(&mut self, records: impl IntoIterator<Item = Record<C>>) {
        for record in records {
            match record {
                Record::Vote(vote) => self.vote = Some(vote),
                Record::Entry(entry) => drop(self.entries.insert(entry.log_id.index, entry)),
                Record::Truncate(from) => drop(self.entries.split_off(&from)),
                Record::Purge(last) => {
                    self.entries = self.entries.split_off(&(last.index + 1));
                    self.purged = Some(last);
                }
            }
        }
    }
}

/// Determines how changes to a [`Log`] become durable.
pub trait Durability<C: TypeConfig>: Clone + Send + Sync + 'static {
    /// Applies `records` to `memory` before returning, and calls `done` once they are durable.
    fn write(
        &self,
        memory: &Mutex<Memory<C>>,
        records: impl Iterator<Item = Record<C>> + Send,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> impl Future<Output = io::Result<()>> + Send;

    /// Returns the approximate size of `entry` in bytes. By default, appends are not limited by size.
    fn size(_entry: &Entry<C>) -> usize {
        0
    }

    /// Stores the id of the last committed entry, which is optional in openraft.
    fn save_committed(&self, _committed: Option<LogId<u64>>) {}

    /// Returns the id that [`save_committed`](Self::save_committed) stored.
    fn read_committed(&self) -> Option<LogId<u64>> {
        None
    }
}

/// Keeps the log only in memory.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Volatile;

impl<C: TypeConfig> Durability<C> for Volatile {
    async fn write(
        &self,
        memory: &Mutex<Memory<C>>,
        records: impl Iterator<Item = Record<C>> + Send,
        done: impl FnOnce(io::Result<()>) + Send + 'static,
    ) -> io::Result<()> {
        lock(memory).apply(records);
        done(Ok(()));
        Ok(())
    }
}

/// The log storage of a node.
#[derive(Clone, Default)]
pub struct Log<C: TypeConfig, D> {
    memory: Arc<Mutex<Memory<C>>>,
    durability: D,
}

impl<C: TypeConfig, D: Durability<C>> Log<C, D> {
    /// Creates a log with the recovered contents `memory`.
    pub fn new(memory: Arc<Mutex<Memory<C>>>, durability: D) -> Self {
        Self { memory, durability }
    }

    /// Writes `record` and waits until it is durable.
    async fn save(&self, record: Record<C>) -> io::Result<()> {
        let (sender, durable) = oneshot::channel();
        let done = |written| drop(sender.send(written));
        self.durability.write(&self.memory, std::iter::once(record), done).await?;
        durable.await.map_err(io::Error::other)?
    }
}

fn write_error(error: io::Error) -> StorageIOError<u64> {
    StorageIOError::write(AnyError::new(&error))
}

impl<C: TypeConfig, D: Durability<C>> RaftLogReader<C> for Log<C, D> {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: R,
    ) -> StorageResult<Vec<Entry<C>>> {
        Ok(lock(&self.memory).entries.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn limited_get_log_entries(
        &mut self,
        from: u64,
        to: u64,
    ) -> StorageResult<Vec<Entry<C>>> {
        let (memory, mut bytes) = (lock(&self.memory), 0);
        let entries = memory.entries.range(from..to).map(|(_, entry)| entry);
        let batch = entries.take_while(|entry| {
            let fits = bytes < APPEND_BYTES_MAX;
            bytes += D::size(entry);
            fits
        });
        Ok(batch.cloned().collect())
    }
}

impl<C: TypeConfig, D: Durability<C>> RaftLogStorage<C> for Log<C, D> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> StorageResult<LogState<C>> {
        let memory = lock(&self.memory);
        let last = memory.entries.last_key_value().map(|(_, entry)| entry.log_id);
        Ok(LogState { last_purged_log_id: memory.purged, last_log_id: last.or(memory.purged) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote<u64>) -> StorageResult<()> {
        Ok(self.save(Record::Vote(*vote)).await.map_err(write_error)?)
    }

    async fn read_vote(&mut self) -> StorageResult<Option<Vote<u64>>> {
        Ok(lock(&self.memory).vote)
    }

    async fn save_committed(&mut self, committed: Option<LogId<u64>>) -> StorageResult<()> {
        self.durability.save_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> StorageResult<Option<LogId<u64>>> {
        Ok(self.durability.read_committed())
    }

    async fn append<I>(&mut self, entries: I, callback: LogFlushed<C>) -> StorageResult<()>
    where
        I: IntoIterator<Item = Entry<C>, IntoIter: Send> + Send,
    {
        let records = entries.into_iter().map(Record::Entry);
        let done = |written| callback.log_io_completed(written);
        Ok(self.durability.write(&self.memory, records, done).await.map_err(write_error)?)
    }

    async fn truncate(&mut self, log_id: LogId<u64>) -> StorageResult<()> {
        Ok(self.save(Record::Truncate(log_id.index)).await.map_err(write_error)?)
    }

    async fn purge(&mut self, log_id: LogId<u64>) -> StorageResult<()> {
        Ok(self.save(Record::Purge(log_id)).await.map_err(write_error)?)
    }
}
