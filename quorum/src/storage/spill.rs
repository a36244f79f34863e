//! Entries in a table.
//!
//! | key | row |
//! |---|---|
//! | `=` | which table it is, and how much is in it |
//! | `k` and the key's text | the entry |

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cluster::{NodeId, PersistCount, encoding};
use serde::{Deserialize, Serialize};

use crate::storage::table::{Table, Tables};
use crate::storage::{Row, Slot, Totals};
use crate::version::{Entry, Key};

const HEAD: &[u8] = b"=";
const ENTRY: u8 = b'k';

/// The table of a node, and what is known of it.
#[derive(Clone)]
pub(crate) struct Spilled {
    table: Arc<dyn Table>,
    head: Head,
    /// Rows that do not count any more, each with the record that says so.
    removed: BTreeMap<Key, (Row, PersistCount)>,
    recent: Recent,
}

/// How many entries are remembered.
const RECENT: usize = 4096;
/// How large they may be, in bytes.
const RECENT_SIZE: usize = 1 << 10;

/// What the table was found to have of some keys: a request asks for its key more than once.
#[derive(Default)]
struct Recent(Mutex<HashMap<Key, Option<Entry>>>);

impl Recent {
    fn lock(&self) -> MutexGuard<'_, HashMap<Key, Option<Entry>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// It begins anew.
impl Clone for Recent {
    fn clone(&self) -> Self {
        Self::default()
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Head {
    /// Drawn when it was begun: a node's log says to which table it belongs.
    id: u64,
    totals: Totals,
}

impl fmt::Debug for Spilled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spilled").field("head", &self.head).finish_non_exhaustive()
    }
}

fn name(key: &Key) -> Vec<u8> {
    [&[ENTRY], key.as_str().as_bytes()].concat()
}

fn encoded(value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    encoding::append(value, &mut bytes).expect("entries have an encoding");
    bytes
}

impl Spilled {
    /// The table of `node`, which its log says is the one named `id`. If it names none, the log has all that is needed, and
    /// the table begins empty.
    pub(crate) fn open(
        tables: &dyn Tables,
        node: NodeId,
        id: Option<u64>,
        seed: u64,
    ) -> Result<Self, String> {
        let table = tables.open(node).map_err(|error| error.to_string())?;
        let head = match id {
            Some(id) => {
                let head = table.get(HEAD).map(|head| encoding::read::<Head>(&head)).transpose()?;
                let found = head.map_or("none".into(), |head| format!("table {:x}", head.id));
                let head = head.filter(|head| head.id == id);
                head.ok_or_else(|| format!("expected table {id:x}, found {found}"))?
            }
            None => {
                table.clear();
                let head = Head { id: seed, totals: Totals::default() };
                table.write(vec![(HEAD.to_vec(), Some(encoded(&head)))]);
                head
            }
        };
        Ok(Self { table, head, removed: BTreeMap::new(), recent: Recent::default() })
    }

    pub(crate) fn id(&self) -> u64 {
        self.head.id
    }

    pub(crate) fn totals(&self) -> Totals {
        self.head.totals
    }

    pub(crate) fn slot(&self, key: &Key) -> Option<Slot> {
        if self.is_removed(key) { None } else { self.entry(key).map(|entry| slot(key, entry)) }
    }

    /// These keys are looked up next.
    pub(crate) fn prefetch<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let unread = keys.filter(|key| !self.recent.lock().contains_key(key));
        self.table.prefetch(&mut unread.map(name));
    }

    fn entry(&self, key: &Key) -> Option<Entry> {
        if let Some(found) = self.recent.lock().get(key) {
            return found.clone();
        }
        let found = self.table.get(&name(key)).map(|row| entry(&row));
        if found.as_ref().is_none_or(|entry| entry.size(key) <= RECENT_SIZE) {
            let mut recent = self.recent.lock();
            if recent.len() >= RECENT {
                recent.clear();
            }
            recent.insert(key.clone(), found.clone());
        }
        found
    }

    /// What the table has of `key`, though it may not count any more.
    pub(crate) fn row(&self, key: &Key) -> Row {
        match self.removed.get(key) {
            Some((row, _)) => *row,
            None => self.entry(key).map_or(Row::NONE, |entry| Row::of(key, &entry)),
        }
    }

    pub(crate) fn is_removed(&self, key: &Key) -> bool {
        self.removed.contains_key(key)
    }

    /// The entries from there on, by key.
    pub(crate) fn from(&self, first: Bound<&Key>) -> impl Iterator<Item = (Key, Slot)> + '_ {
        let first = match first {
            Bound::Unbounded => Bound::Included(vec![ENTRY]),
            bound => bound.map(name),
        };
        let rows = self.table.from(first.as_ref().map(Vec::as_slice));
        let entries = rows.map(|(name, row)| {
            let key = Key::from(std::str::from_utf8(&name[1..]).expect("keys are text"));
            let slot = slot(&key, entry(&row));
            (key, slot)
        });
        entries.filter(|(key, _)| !self.removed.contains_key(key))
    }

    /// The `row` of `key` does not count any more, as record number `persisted` says.
    pub(crate) fn remove(&mut self, key: Key, row: Row, persisted: PersistCount) {
        self.removed.insert(key, (row, persisted));
    }

    /// Removes the rows that do not count any more, as records say that are older than number `before`; but for keys that
    /// are `in_memory` again, whose rows are replaced.
    pub(crate) fn drop_removed(&mut self, before: PersistCount, in_memory: impl Fn(&Key) -> bool) {
        let (mut gone, mut rows) = (Vec::new(), Vec::new());
        for (key, (row, persisted)) in &mut self.removed {
            if *persisted < before && !in_memory(key) {
                gone.push((key.clone(), std::mem::take(row)));
            }
        }
        for (key, row) in gone {
            rows.push(self.replace(&key, row, None));
        }
        self.write(rows);
    }

    /// All is safe that was told before record number `before`.
    pub(crate) fn settle(&mut self, before: PersistCount) {
        self.removed.retain(|_, (_, persisted)| *persisted >= before);
        // What was read before that may be older.
        self.recent.lock().clear();
    }

    /// What is to be written so that the table has `entry` under `key` in place of `row`.
    pub(crate) fn replace(
        &mut self,
        key: &Key,
        row: Row,
        entry: Option<&Entry>,
    ) -> (Vec<u8>, Option<Vec<u8>>) {
        self.recent.lock().remove(key);
        self.head.totals.remove_row(key, row);
        entry.iter().for_each(|entry| self.head.totals.add(key, entry));
        (name(key), entry.map(encoded))
    }

    /// Writes what was [replaced](Self::replace).
    pub(crate) fn write(&mut self, mut rows: Vec<(Vec<u8>, Option<Vec<u8>>)>) {
        if !rows.is_empty() {
            rows.push((HEAD.to_vec(), Some(encoded(&self.head))));
            self.table.write(rows);
        }
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.table.is_busy()
    }

    pub(crate) fn is_safe(&self) -> bool {
        self.table.is_safe()
    }

    pub(crate) fn persist(&self) {
        self.table.persist();
    }
}

fn entry(row: &[u8]) -> Entry {
    encoding::read(row).expect("a table holds what was written to it")
}

fn slot(key: &Key, entry: Entry) -> Slot {
    let row = Row::of(key, &entry);
    Slot { entry, revision: 0, persisted: PersistCount::default(), row }
}
