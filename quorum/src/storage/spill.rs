//! The layout of entries in the on-disk table.
//!
//! | key | row |
//! |---|---|
//! | `#` | the number of large entries in each size class |
//! | `=` | the head: the table's id, its totals and its [checkpoint](super::checkpoint) |
//! | `b` followed by the key | the entry, if it is large |
//! | `k` followed by the key | the entry or, for a large entry, a stub of version zero whose value is the header |
//!
//! With this layout, key scans and writes that need the old version never read a large value.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::io;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cluster::store::fail_node;
use cluster::{NodeId, PersistCount, encoding};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::storage::found::{Found, Header};
use crate::storage::table::{Table, Tables};
use crate::storage::totals::{Row, Totals};
use crate::version::{Entry, Key, Value, Version};

const LARGE_COUNTS: &[u8] = b"#";
const HEAD: &[u8] = b"=";
const BLOB: u8 = b'b';
const ENTRY: u8 = b'k';

/// A table key with its new row, or with `None` to delete the row.
type Write = (Vec<u8>, Option<Vec<u8>>);

/// A node's on-disk table and its in-memory metadata.
#[derive(Clone)]
pub(crate) struct Spilled {
    table: Arc<dyn Table>,
    head: Head,
    /// Whether the log has dropped records and has no checkpoint of this table.
    pub(super) needs_checkpoint: bool,
    /// Rows that are logically removed, each with the number of the log record of the removal.
    removed: BTreeMap<Key, (Row, PersistCount)>,
    recent: Recent,
}

/// The capacity of the lookup cache, in entries.
const RECENT: usize = 4096;
/// The maximum size of a cached entry in bytes. For a larger entry, only the header is cached.
const RECENT_SIZE: usize = 1 << 10;

/// A cache of recent table lookups. It helps because a request looks up its key more than once.
#[derive(Default)]
struct Recent(Mutex<HashMap<Key, Option<Found<'static>>>>);

impl Recent {
    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Option<Found<'static>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A clone starts with an empty cache.
impl Clone for Recent {
    fn clone(&self) -> Self {
        Self::default()
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Head {
    /// A random id, generated when the table was created.
    pub(super) id: u64,
    totals: Totals,
    /// The number of completed spills.
    pub(super) checkpoint: u64,
    /// Whether the table was created to replace a lost table.
    pub(crate) is_replacement: bool,
}

impl Head {
    /// Returns the number that identifies this table and its checkpoint in the log.
    pub(super) fn mark(&self) -> u64 {
        self.id.wrapping_add(self.checkpoint)
    }

    fn read(row: &[u8]) -> Result<Self, String> {
        // Earlier releases wrote only the first two fields.
        let earlier = |(id, totals)| Self { id, totals, checkpoint: 0, is_replacement: false };
        encoding::read(row).or_else(|_| encoding::read(row).map(earlier))
    }
}

impl fmt::Debug for Spilled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spilled").field("head", &self.head).finish_non_exhaustive()
    }
}

fn name(kind: u8, key: &Key) -> Vec<u8> {
    [&[kind], key.as_str().as_bytes()].concat()
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    encoding::encode(value, &mut bytes).expect("entries are serializable");
    bytes
}

impl Spilled {
    /// Opens the table of `node`. Returns `None` if the table has no head row.
    pub(super) fn open(tables: &dyn Tables, node: NodeId) -> io::Result<Option<Self>> {
        let damaged = |problem| {
            io::Error::new(io::ErrorKind::InvalidData, format!("the table's head: {problem}"))
        };
        let table = tables.open(node)?;
        let Some(row) = table.get(HEAD) else { return Ok(None) };
        let mut head = Head::read(&row).map_err(damaged)?;
        if let Some(counts) = table.get(LARGE_COUNTS) {
            head.totals.large = encoding::read(&counts).map_err(damaged)?;
        }
        Ok(Some(Self::new(table, head, false)))
    }

    /// Replaces the table of `node` with an empty table.
    pub(super) fn create(
        tables: &dyn Tables,
        node: NodeId,
        id: u64,
        is_replacement: bool,
    ) -> io::Result<Self> {
        let table = tables.create(node)?;
        let head = Head { id, totals: Totals::default(), checkpoint: 0, is_replacement };
        table.write(vec![(HEAD.to_vec(), Some(encoded(&head)))]);
        Ok(Self::new(table, head, is_replacement))
    }

    fn new(table: Arc<dyn Table>, head: Head, needs_checkpoint: bool) -> Self {
        Self { table, head, needs_checkpoint, removed: BTreeMap::new(), recent: Recent::default() }
    }

    pub(crate) fn head(&self) -> &Head {
        &self.head
    }

    pub(crate) fn totals(&self) -> Totals {
        self.head.totals
    }

    pub(crate) fn find(&self, key: &Key) -> Option<Found<'static>> {
        if self.is_removed(key) { None } else { self.look_up(key) }
    }

    /// Reads the full entry of a key that was [found](Self::find).
    pub(crate) fn entry(&self, key: &Key) -> Entry {
        let lost = || fail_node(format!("the table has lost the row of {key:?}"));
        let row = |kind| self.table.get(&name(kind, key)).unwrap_or_else(lost);
        let entry: Entry = decoded(&row(ENTRY));
        if entry.version.is_zero() { decoded(&row(BLOB)) } else { entry }
    }

    /// Prefetches keys that are about to be looked up.
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let unread = keys.filter(|key| !self.recent.lock().contains_key(key));
        self.table.prefetch(&mut unread.map(|key| name(ENTRY, key)));
    }

    fn look_up(&self, key: &Key) -> Option<Found<'static>> {
        if let Some(found) = self.recent.lock().get(key) {
            return found.clone();
        }
        let found = self.table.get(&name(ENTRY, key)).map(|row| found(key, &row));
        let size_max = platform::limit("bytes of a cached lookup", RECENT_SIZE, 16..=256);
        if key.as_str().len() <= size_max {
            let remembered =
                found.as_ref().map(|found| match found.header.row.bytes() <= size_max {
                    true => found.clone(),
                    false => Found::in_table(found.header, None),
                });
            let mut recent = self.recent.lock();
            if recent.len() >= platform::limit("cached lookups", RECENT, 1..=16) {
                recent.clear();
            }
            recent.insert(key.clone(), remembered);
        }
        found
    }

    /// Returns the summary of the on-disk row of `key`, even if the row is logically removed.
    pub(crate) fn row(&self, key: &Key) -> Row {
        match self.removed.get(key) {
            Some((row, _)) => *row,
            None => self.look_up(key).map_or(Row::NONE, |found| found.header.row),
        }
    }

    pub(crate) fn is_removed(&self, key: &Key) -> bool {
        self.removed.contains_key(key)
    }

    /// Returns the entries from `first` onwards in key order.
    pub(crate) fn from(&self, first: Bound<&Key>) -> impl Iterator<Item = (Key, Found<'_>)> + '_ {
        let first = match first {
            Bound::Unbounded => Bound::Included(vec![ENTRY]),
            bound => bound.map(|key| name(ENTRY, key)),
        };
        let rows = self.table.from(first.as_ref().map(Vec::as_slice));
        let entries = rows.map(|(name, row)| {
            let key = Key::from(std::str::from_utf8(&name[1..]).expect("keys are text"));
            let found = found(&key, &row);
            (key, found)
        });
        entries.filter(|(key, _)| !self.removed.contains_key(key))
    }

    /// Marks the `row` of `key` as removed by log record number `persisted`.
    pub(crate) fn remove(&mut self, key: Key, row: Row, persisted: PersistCount) {
        self.removed.insert(key, (row, persisted));
    }

    /// Deletes the rows that were marked as removed before log record number `before`. Skips keys that are `in_memory`
    /// again, because a spill overwrites their rows.
    pub(crate) fn drop_removed(&mut self, before: PersistCount, in_memory: impl Fn(&Key) -> bool) {
        let (mut gone, mut rows) = (Vec::new(), Vec::new());
        for (key, (row, persisted)) in &mut self.removed {
            if *persisted < before && !in_memory(key) {
                gone.push((key.clone(), std::mem::take(row)));
            }
        }
        for (key, row) in gone {
            rows.extend(self.replace(&key, row, None));
        }
        self.write(rows);
    }

    /// Records that all changes logged before record number `before` are durable in the table.
    pub(crate) fn settle(&mut self, before: PersistCount) {
        self.removed.retain(|_, (_, persisted)| *persisted >= before);
        // Cached lookups may predate those changes.
        self.recent.lock().clear();
    }

    /// Returns the writes that replace the `row` of `key` with `entry`, and updates the totals.
    pub(crate) fn replace(
        &mut self,
        key: &Key,
        row: Row,
        entry: Option<&Entry>,
    ) -> impl Iterator<Item = Write> + use<> {
        self.recent.lock().remove(key);
        self.head.totals.remove(key, row);
        let header = entry.map(|entry| Header::of(key, entry));
        header.iter().for_each(|header| self.head.totals.add(key, header.row));
        let (own, blob) = match header.filter(|header| header.row.is_large()) {
            Some(header) => {
                let stub = Entry { version: Version::ZERO, value: Some(Value::encoded(&header)) };
                (Some(encoded(&stub)), entry.map(encoded))
            }
            None => (entry.map(encoded), None),
        };
        let blob = (blob.is_some() || row.is_large()).then(|| (name(BLOB, key), blob));
        std::iter::once((name(ENTRY, key), own)).chain(blob)
    }

    /// Submits the writes returned by [`replace`](Self::replace), together with the updated totals.
    pub(crate) fn write(&mut self, mut rows: Vec<Write>) {
        if rows.iter().any(|(name, _)| name[0] == BLOB) {
            rows.push((LARGE_COUNTS.to_vec(), Some(encoded(&self.head.totals.large))));
        }
        if !rows.is_empty() {
            rows.push((HEAD.to_vec(), Some(encoded(&self.head))));
            self.table.write(rows);
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.table.is_busy()
    }

    /// Ends a spill: writes the next checkpoint and starts syncing the table.
    pub(crate) fn write_checkpoint(&mut self) {
        self.head.checkpoint += 1;
        self.table.write(vec![(HEAD.to_vec(), Some(encoded(&self.head)))]);
        self.table.persist();
    }

    /// Returns the [mark](Head::mark) of the last checkpoint once it is durable. The caller appends it to the log.
    pub(crate) fn take_durable_mark(&mut self) -> Option<u64> {
        self.table.is_safe().then(|| {
            self.needs_checkpoint = false;
            self.head.mark()
        })
    }

    /// Stops the node if the table has failed.
    pub(crate) fn check(&self) {
        self.table.check();
    }
}

fn decoded<T: DeserializeOwned>(row: &[u8]) -> T {
    let damaged = |problem| fail_node(format!("the table has a damaged row: {problem}"));
    encoding::read(row).unwrap_or_else(damaged)
}

fn found(key: &Key, row: &[u8]) -> Found<'static> {
    match decoded(row) {
        Entry { version: Version::ZERO, value: Some(header) } => {
            Found::in_table(decoded(header.as_bytes()), None)
        }
        entry => Found::in_table(Header::of(key, &entry), Some(entry)),
    }
}
