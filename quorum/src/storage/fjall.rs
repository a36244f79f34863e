//! On-disk storage backed by `fjall`, with one directory per node.

#![allow(clippy::disallowed_methods, reason = "the simulation omits `fjall`")]

mod directory;
mod error;
#[cfg(test)]
mod faults;
mod journal;
mod writer;

use std::collections::BTreeSet;
use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use bytes::Bytes;
use cluster::NodeId;
use cluster::store::fail_node;
use fjall::compaction::Leveled;
use fjall::config::PinningPolicy;
use fjall::{Database, Keyspace, KeyspaceCreateOptions};
use platform::sync::lock;

pub use self::error::capture_table_errors;
use self::error::{advice, cause, damaged};
use self::writer::{BATCH_KEY, PIECE, Progress, Work, Writer};
use crate::storage::long_keys::{self, stored_key};
use crate::storage::prefetch::Prefetcher;
use crate::storage::table::{Table, Tables};

/// The maximum size of the engine's journal, which is replayed when a node starts.
const JOURNAL_BYTES: u64 = 64 << 20;
const MIB: usize = 1 << 20;
/// The capacity of the writer thread's queue. The node blocks when the queue is full.
const QUEUE: usize = 32;

/// Returns on-disk storage for [`Config::with_tables`](crate::Config::with_tables).
///
/// Each node uses a subdirectory of `path` that is named after the node, such as `n1`. The storage engine uses about
/// `memory` bytes, in addition to the [node's own memory limit](crate::Config::with_memory_max).
pub fn tables_in(path: impl Into<PathBuf>, memory: usize) -> impl Tables {
    InDirectories { path: path.into(), memory, missing: Mutex::default() }
}

struct InDirectories {
    path: PathBuf,
    memory: usize,
    /// The nodes whose table was missing, so that the last `open` has created an empty one.
    missing: Mutex<BTreeSet<NodeId>>,
}

/// A table backed by the `fjall` crate. Writes may block, so they run on a dedicated thread.
struct Fjall {
    rows: Keyspace,
    prefetcher: Prefetcher,
    progress: Arc<Progress>,
    /// The queue of the writer thread. `None` only during drop.
    work: Option<SyncSender<Work>>,
    thread: Option<JoinHandle<()>>,
}

/// Joins the writer thread, so that the directory can be opened again.
impl Drop for Fjall {
    fn drop(&mut self) {
        self.work = None;
        self.thread.take().map(JoinHandle::join);
    }
}

impl Fjall {
    fn open(path: &Path, memory: usize) -> io::Result<Self> {
        directory::prepare(path)?;
        let share = |part: usize| (memory / part).max(MIB) as u64;
        let builder = Database::builder(path)
            // The remaining memory is for write buffers. The OS also caches the files.
            .cache_size(share(4))
            .max_journaling_size(JOURNAL_BYTES)
            .manual_journal_persist(true)
            // With two workers, one spins while the other compacts.
            .worker_threads(1);
        // `fjall` panics on some unexpected files.
        let opened = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| builder.open()));
        let database = opened.map_err(|_| damaged("its files are inconsistent"))?.map_err(cause)?;
        // One buffer receives writes while others are being flushed.
        let buffer_max = share(4).min(2 * PIECE);
        let options = || {
            let tables = Leveled::default().with_table_target_size(2 * PIECE);
            let options = KeyspaceCreateOptions::default().max_memtable_size(buffer_max);
            // This pins the filters and indexes of the small upper levels. Those of the deeper levels are partitioned and go
            // through the cache, so memory does not grow with the data.
            options
                .compaction_strategy(Arc::new(tables))
                .filter_block_pinning_policy(PinningPolicy::all(true))
                .index_block_pinning_policy(PinningPolicy::all(true))
        };
        let rows = database.keyspace("rows", options).map_err(cause)?;
        directory::sync_trees(path)?;
        let cached = rows.clone();
        // Errors are ignored here, because the node reads the row again and handles them then.
        let prefetcher = Prefetcher::start(move |key| drop(cached.get(stored_key(key))))?;
        let progress = Arc::new(Progress::new(path.to_owned()));
        let writer = Writer::new(database, rows.clone(), buffer_max, Arc::clone(&progress))?;
        let (work, queue) = sync_channel(QUEUE);
        let thread = std::thread::Builder::new().name("table".into());
        let thread = thread.spawn(move || writer.run(&queue))?;
        Ok(Self { rows, prefetcher, progress, work: Some(work), thread: Some(thread) })
    }

    fn tell(&self, work: Work) {
        self.progress.submitted.fetch_add(1, Ordering::Release);
        // If the writer thread has exited, it has already recorded its failure.
        let _ = self.work.as_ref().map(|thread| thread.send(work));
    }

    /// Stops the node. Without its table, the node would give wrong replies about the keys that it cannot read.
    fn fail(&self, error: fjall::Error) -> ! {
        fail_node(self.progress.fail(&cause(error)).clone())
    }

    /// Returns the number of submitted work items that have not completed.
    fn left(&self) -> usize {
        self.check();
        let done = self.progress.done.load(Ordering::Acquire);
        self.progress.submitted.load(Ordering::Acquire) - done
    }
}

impl InDirectories {
    /// Calls `action` with the directory of `node`, and adds the directory and the verb `attempt` to any error.
    fn with_directory<T>(
        &self,
        node: NodeId,
        attempt: &str,
        action: impl FnOnce(&Path) -> io::Result<T>,
    ) -> io::Result<T> {
        let path = self.path.join(node.to_string());
        action(&path).map_err(|error| {
            let (path, advice) = (path.display(), advice(&error));
            let message = format!("cannot {attempt} the table in {path}: {error}{advice}");
            io::Error::new(error.kind(), message)
        })
    }
}

impl Tables for InDirectories {
    fn open(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        match self.with_directory(node, "open", directory::entries)?.is_empty() {
            true => lock(&self.missing).insert(node),
            false => lock(&self.missing).remove(&node),
        };
        Ok(Arc::new(self.with_directory(node, "open", |path| Fjall::open(path, self.memory))?))
    }

    fn create(&self, node: NodeId) -> io::Result<Arc<dyn Table>> {
        self.with_directory(node, "remove", directory::empty)?;
        self.open(node)
    }

    #[cfg_attr(not(feature = "tracing"), expect(unused_variables))]
    fn set_aside(&self, node: NodeId, problem: &str) -> io::Result<()> {
        // An operator would take the renamed, empty table for the lost one.
        if lock(&self.missing).contains(&node) {
            #[cfg(feature = "tracing")]
            tracing::warn!(
                %node, problem, path = %self.path.join(node.to_string()).display(),
                "the table is missing, so the node fetches its data from the other replicas; it waits while too many of \
                 them have lost data too"
            );
            return Ok(());
        }
        let aside = self.with_directory(node, "rename", directory::set_aside)?;
        #[cfg(feature = "tracing")]
        tracing::warn!(
            %node, problem, old = %aside.display(),
            "the table is unusable, so the node fetches its data from the other replicas; it waits while too many of \
             them have lost data too; delete the old table when the node counts again"
        );
        Ok(())
    }
}

impl Table for Fjall {
    fn get(&self, key: &[u8]) -> Option<Bytes> {
        let begun = Instant::now();
        let row = self.rows.get(stored_key(key)).unwrap_or_else(|error| self.fail(error));
        self.prefetcher.note_read(key, begun.elapsed());
        row.map(|row| long_keys::row(key, Bytes::copy_from_slice(&row)))
    }

    fn prefetch(&self, keys: &mut dyn Iterator<Item = Vec<u8>>) {
        self.prefetcher.announce(keys);
    }

    fn from(&self, first: Bound<&[u8]>) -> Box<dyn Iterator<Item = (Bytes, Bytes)> + '_> {
        Box::new(long_keys::scan(first, |first| {
            let rows = self.rows.range::<&[u8], _>((first, Bound::Unbounded)).map(|row| {
                let (key, row) = row.into_inner().unwrap_or_else(|error| self.fail(error));
                (Bytes::copy_from_slice(&key), Bytes::copy_from_slice(&row))
            });
            rows.filter(|(key, _)| !key.starts_with(BATCH_KEY))
        }))
    }

    fn write(&self, rows: Vec<(Vec<u8>, Option<Vec<u8>>)>) {
        self.tell(Work::Write(rows));
    }

    fn is_busy(&self) -> bool {
        self.left() >= QUEUE / 2
    }

    fn persist(&self) {
        self.tell(Work::Sync);
    }

    fn is_safe(&self) -> bool {
        self.left() == 0
    }

    fn check(&self) {
        if let Some(failure) = self.progress.failure.get() {
            fail_node(failure.clone());
        }
    }

    fn clear(&self) {
        self.tell(Work::Clear);
        while !self.is_safe() {
            std::thread::yield_now();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::Duration;

    use fjall::AbstractTree;

    use super::*;

    pub(super) fn wait_until_safe(table: &Fjall) {
        let deadline = Instant::now() + Duration::from_secs(120);
        while !table.is_safe() {
            assert!(Instant::now() < deadline, "timed out waiting for the rows to be written");
            std::thread::yield_now();
        }
    }

    #[test]
    fn failure_to_open_a_table_on_a_full_disk_names_the_remedy() {
        let tables =
            InDirectories { path: "tables".into(), memory: MIB, missing: Mutex::default() };
        let is_advised = |kind: io::ErrorKind| {
            let result = tables.with_directory::<()>(NodeId::new(1), "open", |_| Err(kind.into()));
            result.unwrap_err().to_string().contains("free some space")
        };
        assert!(is_advised(io::ErrorKind::StorageFull));
        assert!(!is_advised(io::ErrorKind::PermissionDenied));
    }

    #[test]
    fn keys_of_any_length_are_found_and_keep_their_order() {
        let directory = tempfile::tempdir().expect("a directory");
        let table = Fjall::open(directory.path(), 4 * MIB).expect("the table opens");
        let mut expected = BTreeMap::new();
        for length in [0, 65_518, 65_519, 65_534, 65_535, 200_000] {
            for (fill, last) in [(b'a', b'a'), (b'a', b'b'), (b'a', b'z'), (b'b', b'a')] {
                let key = [vec![fill; length], vec![last]].concat();
                expected.insert(key, format!("{length} {fill} {last}").into_bytes());
            }
        }
        let keys: Vec<_> = expected.keys().cloned().collect();
        table.write(expected.iter().map(|(key, row)| (key.clone(), Some(row.clone()))).collect());
        let removed = keys.iter().step_by(5).inspect(|key| drop(expected.remove(*key)));
        table.write(removed.map(|key| (key.clone(), None)).collect());
        table.persist();
        wait_until_safe(&table);
        drop(table);

        let table = Fjall::open(directory.path(), 4 * MIB).expect("the table reopens");
        for (nth, key) in keys.iter().enumerate() {
            assert_eq!(
                table.get(key).as_deref(),
                expected.get(key).map(|row| &row[..]),
                "key {nth}"
            );
            for first in [Bound::Included(&key[..]), Bound::Excluded(&key[..])] {
                let found = table.from(first).map(|(key, row)| (key.to_vec(), row.to_vec()));
                let rows = expected.range::<[u8], _>((first, Bound::Unbounded));
                assert!(
                    found.eq(rows.map(|(key, row)| (key.clone(), row.clone()))),
                    "from key {nth}"
                );
            }
        }
    }

    #[test]
    fn full_write_buffer_is_rotated_before_the_next_write() {
        let directory = tempfile::tempdir().expect("a directory");
        let table = Fjall::open(directory.path(), 4 * MIB).expect("the table opens");
        // Each row fills a buffer, faster than the worker flushes them.
        for key in 0..16 {
            table.write(vec![(vec![key], Some(vec![key; 2 * MIB]))]);
            wait_until_safe(&table);
            assert_eq!(table.rows.tree.active_memtable().size(), 0, "after row {key}");
        }
        assert_eq!(table.from(Bound::Unbounded).count(), 16);
    }
}
