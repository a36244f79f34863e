//! The storage engine behind `quorum run --disk-storage`. It replaces `fjall`, which uses the real file system.
//!
//! A table is a journal of batches in the node's data directory, so it shares that directory's faults and mistakes.
//! Like `fjall`, it opens without an error after it has lost its newest writes.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use cluster::NodeId;
use cluster::store::{Journal, OpenError, Store, fail_node, remedy_for};
use platform::fs;
use platform::sync::lock;
use quorum::Config;
use quorum::tables::{Table, Tables};

type Batch = Vec<(Bytes, Option<Bytes>)>;
type Rows = BTreeMap<Bytes, Bytes>;

/// Adds the tables in `directory` to `config`.
pub(crate) fn attach(config: Config, directory: PathBuf, _memory: usize) -> Config {
    config.with_tables(Directory(directory))
}

struct Directory(PathBuf);

struct Journaled(Mutex<Contents>);

struct Contents {
    journal: Journal<Batch>,
    /// The rows of the durable batches.
    rows: Rows,
    pending: VecDeque<Batch>,
}

impl Tables for Directory {
    fn open(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        let (journal, batches) =
            Journal::open(self.0.join(node.to_string())).map_err(|error| match error {
                // A journal also counts a failed read as damage. `fjall` passes that error on.
                OpenError::Corrupt { ref problem, .. } if !problem.contains("I/O error") => {
                    io::Error::new(ErrorKind::InvalidData, error)
                }
                OpenError::Corrupt { .. } | OpenError::Failed { .. } => io::Error::other(error),
            })?;
        let mut rows = Rows::new();
        batches.into_iter().for_each(|batch| apply(&mut rows, batch));
        Ok(Arc::new(Journaled(Mutex::new(Contents { journal, rows, pending: VecDeque::new() }))))
    }

    fn create(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        let path = self.0.join(node.to_string());
        let advise = |it| io::Error::other(format!("{}: {it}{}", path.display(), remedy_for(&it)));
        fs::if_present(fs::remove_dir_all(&path)).map_err(advise)?;
        self.open(node)
    }
}

fn apply(rows: &mut Rows, batch: Batch) {
    for (key, row) in batch {
        match row {
            Some(row) => rows.insert(key, row),
            None => rows.remove(&key),
        };
    }
}

impl Contents {
    /// Makes a random, non-empty prefix of the pending batches durable.
    fn flush(&mut self) {
        let Some(last) = (platform::random() as usize).checked_rem(self.pending.len()) else {
            return;
        };
        let batch = Batch::from_iter(self.pending.drain(..=last).flatten());
        if let Err(error) = self.journal.append(batch.clone()).and_then(|()| self.journal.sync()) {
            fail_node(error.to_string());
        }
        apply(&mut self.rows, batch);
    }
}

impl Table for Journaled {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        lock(&self.0).rows.get(key).cloned()
    }

    fn from(&self, first: Bound<&[u8]>) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + '_> {
        let next = |first: Bound<&[u8]>| {
            let contents = lock(&self.0);
            let (key, row) = contents.rows.range::<[u8], _>((first, Bound::Unbounded)).next()?;
            Some((key.clone(), row.clone()))
        };
        Box::new(std::iter::successors(next(first), move |(key, _)| next(Bound::Excluded(key))))
    }

    fn write(&self, rows: Vec<(Vec<u8>, Option<Vec<u8>>)>) {
        let batch = rows.into_iter().map(|(key, row)| (key.into(), row.map(Bytes::from)));
        lock(&self.0).pending.push_back(batch.collect());
    }

    fn is_busy(&self) -> bool {
        lock(&self.0).pending.len() > 2
    }

    fn persist(&self) {}

    fn is_safe(&self) -> bool {
        lock(&self.0).pending.is_empty()
    }

    /// Reports a failure, and does the work of a background thread, which falls behind at random.
    fn check(&self) {
        let contents = &mut *lock(&self.0);
        if let Err(error) = contents.journal.check() {
            fail_node(error.to_string());
        }
        if platform::random().is_multiple_of(4) {
            contents.flush();
        }
    }

    fn clear(&self) {
        let contents = &mut *lock(&self.0);
        contents.pending = [contents.rows.keys().map(|key| (key.clone(), None)).collect()].into();
        contents.flush();
    }
}
