//! The thread that writes to a table and monitors its health.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use fjall::{AbstractTree, Database, Keyspace, PersistMode};

use super::directory::{self, Watch};
use super::error::{advice, cause, damaged};
use super::journal;
use crate::storage::long_keys::{stored_key, stored_row};

/// The number of bytes written between syncs. It is small because the node's log usually shares the disk and has to
/// wait for each sync.
pub(super) const PIECE: u64 = 8 << 20;

/// The interval between checks of the table's files and of the background worker.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval while waiting for the background worker to catch up.
const STALL: Duration = Duration::from_millis(5);
/// After a commit, `fjall` stalls while it has at least this many full write buffers.
const SEALED_MAX: usize = 4;
/// After a commit, `fjall` stalls while level 0 has at least this many runs.
const RUNS_MAX: usize = 30;

/// The prefix of the keys that number the batches. These keys are hidden from the table's user.
///
/// Each batch inserts its own key and removes the key of the previous batch. The first batch also inserts key zero,
/// which is never removed. If `fjall` loses a batch but keeps later batches, either key zero is missing or a third key
/// remains.
pub(super) const BATCH_KEY: &[u8] = b"\0\0quorum batch ";

pub(super) enum Work {
    Write(Vec<(Vec<u8>, Option<Vec<u8>>)>),
    Clear,
    Sync,
}

/// The state that the writer shares with the node.
pub(super) struct Progress {
    /// The table's directory.
    pub(super) path: PathBuf,
    pub(super) submitted: AtomicUsize,
    pub(super) done: AtomicUsize,
    /// The first failure, as a message for the operator.
    pub(super) failure: OnceLock<String>,
}

impl Progress {
    pub(super) fn new(path: PathBuf) -> Self {
        let (submitted, done, failure) = Default::default();
        Self { path, submitted, done, failure }
    }

    /// Records `error` unless the table has already failed, and returns the first failure.
    pub(super) fn fail(&self, error: &io::Error) -> &String {
        self.failure.get_or_init(|| {
            let advice = match error.kind() {
                io::ErrorKind::InvalidData => {
                    directory::note_damage(&self.path, error);
                    "; at its next start the node rebuilds the table if other nodes have copies"
                }
                _ => advice(error),
            };
            format!("the table in {} failed: {error}{advice}", self.path.display())
        })
    }
}

pub(super) struct Writer {
    database: Database,
    rows: Keyspace,
    progress: Arc<Progress>,
    /// The size at which a write buffer is full.
    buffer_max: u64,
    /// The number of the last batch.
    batch: u64,
    /// The number of bytes written since the last sync.
    unsynced: u64,
    watch: Watch,
    checked_at: Instant,
}

impl Writer {
    /// Creates the writer. Fails if the table has lost a batch but kept later batches.
    pub(super) fn new(
        database: Database,
        rows: Keyspace,
        buffer_max: u64,
        progress: Arc<Progress>,
    ) -> io::Result<Self> {
        let (batch, watch) = (last_batch(&rows)?, Watch::new(&progress.path, &rows)?);
        // Earlier releases wrote neither batch numbers nor checkpoints, so no other check would detect this loss.
        if batch == 0
            && let Some(tail) = journal::find_tail_with_batch(&progress.path)?
        {
            return Err(damaged(format!("its journal is damaged before {}", tail.display())));
        }
        let checked_at = Instant::now();
        Ok(Self { database, rows, progress, buffer_max, batch, unsynced: 0, watch, checked_at })
    }

    /// Executes `work` until its sender is dropped or the table fails.
    pub(super) fn run(mut self, work: &Receiver<Work>) {
        loop {
            let done = match work.recv_timeout(CHECK_INTERVAL) {
                Ok(work) => self.carry_out(work),
                Err(RecvTimeoutError::Timeout) => Ok(()),
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if let Err(error) = done.and_then(|()| self.check_if_due()) {
                self.progress.fail(&error);
                return;
            }
        }
    }

    fn carry_out(&mut self, work: Work) -> io::Result<()> {
        match work {
            Work::Write(rows) => self.write(rows)?,
            Work::Clear => {
                self.rows.clear().map_err(cause)?;
                self.batch = 0;
            }
            Work::Sync => {
                self.database.persist(PersistMode::SyncAll).map_err(cause)?;
                // Check the files first, because the node drops log records once this sync completes.
                self.watch.check(&self.rows)?;
            }
        }
        self.progress.done.fetch_add(1, Ordering::Release);
        Ok(())
    }

    fn write(&mut self, rows: Vec<(Vec<u8>, Option<Vec<u8>>)>) -> io::Result<()> {
        self.wait_for_worker()?;
        let mut batch = self.database.batch();
        for (key, row) in rows {
            self.unsynced += (key.len() + row.as_ref().map_or(0, Vec::len)) as u64;
            match row {
                Some(row) => batch.insert(&self.rows, &*stored_key(&key), stored_row(&key, row)),
                None => batch.remove(&self.rows, &*stored_key(&key)),
            }
        }
        match self.batch {
            0 => batch.insert(&self.rows, batch_key(0), []),
            previous => batch.remove(&self.rows, batch_key(previous)),
        }
        self.batch += 1;
        batch.insert(&self.rows, batch_key(self.batch), []);
        batch.commit().map_err(cause)?;
        self.seal_if_full().map_err(cause)?;
        if self.unsynced >= PIECE {
            self.unsynced = 0;
            self.database.persist(PersistMode::SyncData).map_err(cause)?;
        }
        Ok(())
    }

    /// Waits until the next commit cannot stall. A stalled commit never returns if the background worker fails.
    fn wait_for_worker(&mut self) -> io::Result<()> {
        loop {
            // The commit may fill one more buffer, and each buffer becomes a run.
            let sealed = self.rows.tree.sealed_memtable_count() + 1;
            if sealed < SEALED_MAX && self.rows.tree.l0_run_count() + sealed < RUNS_MAX {
                return Ok(());
            }
            self.check_if_due()?;
            std::thread::sleep(STALL);
        }
    }

    /// Starts a new write buffer if the current buffer is full.
    ///
    /// Without this, each write would request the rotation from the `fjall` worker. During a long compaction those
    /// requests fill the worker's queue, and the worker deadlocks when it enqueues a flush.
    fn seal_if_full(&self) -> fjall::Result<()> {
        if self.rows.tree.active_memtable().size() > self.buffer_max {
            self.rows.rotate_memtable()?;
        }
        Ok(())
    }

    fn check_if_due(&mut self) -> io::Result<()> {
        if self.checked_at.elapsed() < CHECK_INTERVAL {
            return Ok(());
        }
        self.checked_at = Instant::now();
        self.watch.check(&self.rows)?;
        // This call does not sync, but it fails if the background worker has failed.
        self.database.persist(PersistMode::Buffer).map_err(cause)
    }
}

fn batch_key(number: u64) -> Vec<u8> {
    [BATCH_KEY, &number.to_be_bytes()].concat()
}

/// Returns the number of the last batch, or zero if there is none. See [`BATCH_KEY`].
fn last_batch(rows: &Keyspace) -> io::Result<u64> {
    let mut numbers = Vec::new();
    for row in rows.prefix(BATCH_KEY).take(3) {
        let key = row.key().map_err(cause)?;
        numbers.extend(key.last_chunk().copied().map(u64::from_be_bytes));
    }
    match numbers[..] {
        [] => Ok(0),
        [0, last] => Ok(last),
        _ => Err(damaged("it has lost a write and kept later ones")),
    }
}
