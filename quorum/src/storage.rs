//! What a node holds as a replica.
//!
//! Each change is a [`record`] in the log, and an entry in the [`memtable`]. A [`rewrite`] keeps the log short; with a
//! [`table`] on the disk it [spills](spill) entries there. A node that boots [restores](restore) itself from its log.

mod checkpoint;
#[cfg(feature = "tables")]
pub(crate) mod fjall;
pub(crate) mod found;
#[cfg(feature = "tables")]
mod long_keys;
mod memtable;
#[cfg(feature = "tables")]
mod prefetch;
pub(crate) mod record;
mod restore;
pub(crate) mod rewrite;
pub(crate) mod spill;
pub(crate) mod table;
mod totals;

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use cluster::PersistCount;

use crate::expiry::Expiry;
use crate::keyspace::Keyspace;
use crate::mutants::{Mutant, Planted};
use crate::storage::found::Found;
use crate::storage::memtable::Memtable;
use crate::storage::spill::Spilled;
use crate::storage::totals::{Row, Totals};
use crate::usage::{LargeEntries, Size};
use crate::version::{Entry, Key, Value, Version};

/// One key's entry, and how safe it is.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    pub(crate) entry: Entry,
    /// The count of changes to the storage when this one was made; zero if that was before it came from the table.
    pub(crate) revision: u64,
    /// How much of the log must be durable for a crash to leave the entry here.
    pub(crate) persisted: PersistCount,
    /// What the table has under this key.
    row: Row,
}

/// How many entries are moved to the table at a time, at most.
const SPILL_STEP: usize = 4096;

/// Entries by key.
///
/// Invariant: no slot holds version zero, and a slot's version only ever grows. Only tombstones are removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Storage {
    /// All; or, if there is a table, those that it lacks or has an older version of.
    memtable: Memtable,
    revision: u64,
    /// Of all entries.
    totals: Totals,
    /// Of those in memory.
    in_memory: Totals,
    /// Invariant: when each value in memory expires that does.
    expiries: BTreeSet<(Expiry, Key)>,
    spilled: Option<Spilled>,
    /// Keys in memory of which it is not known what the table has. Until it is, `totals` may count them twice.
    unsettled: Vec<Key>,
    planted: Planted,
}

impl Storage {
    pub(crate) fn new(planted: Planted) -> Self {
        Self { planted, ..Self::default() }
    }

    #[inline]
    pub(crate) fn find(&self, key: &Key) -> Option<Found<'_>> {
        match self.memtable.get(key) {
            Some(slot) => Some(Found::in_memory(key, slot)),
            None => self.spilled.as_ref()?.find(key),
        }
    }

    /// The whole entry that was `found` under `key`.
    #[inline]
    pub(crate) fn entry(&self, key: &Key, found: Found<'_>) -> Entry {
        match found.entry {
            Some(entry) => entry.into_owned(),
            None => self.spilled.as_ref().expect("a table has what memory lacks").entry(key),
        }
    }

    /// These keys are looked up next.
    pub(crate) fn prefetch<'a>(&self, keys: impl ExactSizeIterator<Item = &'a Key> + Clone) {
        self.memtable.prefetch(keys.clone());
        if let Some(spilled) = &self.spilled {
            spilled.prefetch(keys.filter(|key| self.memtable.get(key).is_none()));
        }
    }

    /// Those in memory: all, unless there is a table.
    pub(crate) fn in_memory(&self) -> impl Iterator<Item = (&Key, &Slot)> {
        self.memtable.from(Bound::Unbounded)
    }

    /// The first of them after `last`.
    pub(crate) fn next_in_memory(&self, last: Option<&Key>) -> Option<(&Key, &Slot)> {
        self.memtable.from(last.map_or(Bound::Unbounded, Bound::Excluded)).next()
    }

    /// The version of `key`; zero if it was never written here.
    pub(crate) fn version(&self, key: &Key) -> Version {
        self.find(key).map_or(Version::ZERO, |found| found.header.version)
    }

    /// Whether `version` is to take the place of the one `held`.
    pub(crate) fn is_news(&self, version: Version, held: Version) -> bool {
        if self.planted.is(Mutant::TiesUnbroken) {
            return version.counter() > held.counter();
        }
        version > held
    }

    /// Holds `entry` from now on, which is news, and record number `persisted`.
    pub(crate) fn put(&mut self, key: Key, entry: Entry, persisted: PersistCount) {
        if entry.is_tombstone() && self.planted.is(Mutant::DeletionForgets) {
            return self.remove(&key, persisted);
        }
        self.revision += 1;
        let row = Row::of(&key, &entry);
        self.totals.add(&key, row);
        self.in_memory.add(&key, row);
        let until = expiry(&entry);
        self.expiries.extend(until.map(|until| (until, key.clone())));
        let mut slot = Slot { entry, revision: self.revision, persisted, row: Row::NONE };
        match self.memtable.get_mut(&key) {
            Some(held) => {
                slot.row = held.row;
                let Slot { entry: before, .. } = std::mem::replace(held, slot);
                let row = Row::of(&key, &before);
                self.totals.remove(&key, row);
                self.in_memory.remove(&key, row);
                if let Some(before) = expiry(&before).filter(|_| expiry(&before) != until) {
                    self.expiries.remove(&(before, key));
                }
            }
            None => {
                // To look for each while a node starts would take long.
                if self.spilled.is_some() && persisted == PersistCount::default() {
                    slot.row = Row::UNKNOWN;
                    self.unsettled.push(key.clone());
                } else if let Some(spilled) = &self.spilled {
                    slot.row = spilled.row(&key);
                    if !spilled.is_removed(&key) {
                        self.totals.remove(&key, slot.row);
                    }
                }
                self.memtable.insert(key, slot);
            }
        }
    }

    /// Looks what the table has of some keys that it was not asked for when the node started.
    pub(crate) fn settle_rows(&mut self, max: usize) {
        let from = self.unsettled.len().saturating_sub(max);
        let keys = self.unsettled.split_off(from);
        self.spilled.iter().for_each(|spilled| spilled.prefetch(keys.iter()));
        for key in keys {
            self.settle_row(&key);
        }
    }

    /// Whether all counts are exact.
    pub(crate) fn is_settled(&self) -> bool {
        self.unsettled.is_empty()
    }

    fn settle_row(&mut self, key: &Key) {
        if let (Some(slot), Some(spilled)) = (self.memtable.get_mut(key), &self.spilled) {
            settle(slot, key, spilled, &mut self.totals);
        }
    }

    /// Holds nothing of `key` any more, as record number `persisted` says.
    pub(crate) fn remove(&mut self, key: &Key, persisted: PersistCount) {
        self.settle_row(key);
        let Some(before) = self.find(key).map(|found| found.header.row) else { return };
        let in_table = self.memtable.get(key).map_or(before, |slot| slot.row);
        self.revision += 1;
        self.totals.remove(key, before);
        self.leave_memory(key);
        if let Some(spilled) = self.spilled.as_mut().filter(|_| in_table != Row::NONE) {
            spilled.remove(key.clone(), in_table, persisted);
        }
    }

    fn leave_memory(&mut self, key: &Key) {
        let Some(Slot { entry, .. }) = self.memtable.remove(key) else { return };
        self.in_memory.remove(key, Row::of(key, &entry));
        if let Some(until) = expiry(&entry) {
            self.expiries.remove(&(until, key.clone()));
        }
    }

    /// Begins with what is in the table.
    pub(crate) fn open(&mut self, spilled: Spilled) {
        self.totals = spilled.totals();
        self.spilled = Some(spilled);
    }

    pub(crate) fn spilled(&self) -> Option<&Spilled> {
        self.spilled.as_ref()
    }

    /// Moves some of what is in memory after `last`, and is older than record number `before`, to the table. Returns the last
    /// key that it has come to, none at the end, and how many bytes it has moved.
    pub(crate) fn spill(
        &mut self,
        last: Option<&Key>,
        before: PersistCount,
        bytes_max: usize,
    ) -> (Option<Key>, usize) {
        let Some(spilled) = &mut self.spilled else { return (None, 0) };
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let (mut rows, mut bytes, mut end) = (Vec::new(), 0, None);
        self.memtable.visit(from, |key, slot| {
            if slot.persisted < before {
                settle(slot, key, spilled, &mut self.totals);
                bytes += slot.entry.size(key);
                rows.extend(spilled.replace(key, slot.row, Some(&slot.entry)));
                slot.row = Row::of(key, &slot.entry);
            }
            if bytes >= bytes_max || rows.len() >= SPILL_STEP {
                end = Some(key.clone());
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        spilled.write(rows);
        (end, bytes)
    }

    /// Removes from the table what is gone by records that are older than number `before`, and has it make all safe.
    pub(crate) fn finish_spilling(&mut self, before: PersistCount) {
        if let Some(spilled) = &mut self.spilled {
            spilled.drop_removed(before, |key| self.memtable.get(key).is_some());
            spilled.write_checkpoint();
        }
    }

    /// The table has all that it was told before record number `before`.
    pub(crate) fn settle_table(&mut self, before: PersistCount) {
        self.spilled.iter_mut().for_each(|spilled| spilled.settle(before));
    }

    /// Drops some of what is in memory after `last`, and is older than record number `before`: the table has it. Returns the
    /// last key that it has come to, none at the end.
    pub(crate) fn leave_to_table(
        &mut self,
        last: Option<&Key>,
        before: PersistCount,
    ) -> Option<Key> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let some = self.memtable.from(from).take(SPILL_STEP);
        let some: Vec<_> = some.map(|(key, slot)| (key.clone(), slot.persisted < before)).collect();
        let end = some.last().map(|(key, _)| key.clone()).filter(|_| some.len() == SPILL_STEP);
        for (key, _) in some.iter().filter(|(_, is_old)| *is_old) {
            self.leave_memory(key);
        }
        end
    }

    /// The first `max` keys in memory with values that have expired by then.
    pub(crate) fn expired(&self, upto: Expiry, max: usize) -> Vec<Key> {
        let expired = self.expiries.iter().take_while(|(until, _)| *until <= upto);
        expired.take(max).map(|(_, key)| key.clone()).collect()
    }

    /// Those after `last`, by key; all if that is none.
    pub(crate) fn after(&self, last: Option<&Key>) -> Entries<'_> {
        self.from(last.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// Those from `first` on, and after `last` if there is one, by key.
    pub(crate) fn between(&self, first: &Key, last: Option<&Key>) -> Entries<'_> {
        self.from(match last {
            Some(last) if last >= first => Bound::Excluded(last),
            _ => Bound::Included(first),
        })
    }

    fn from(&self, first: Bound<&Key>) -> Entries<'_> {
        let in_memory = self.memtable.from(first);
        let in_memory = in_memory.map(|(key, slot)| (key.clone(), Found::in_memory(key, slot)));
        match &self.spilled {
            None => Box::new(in_memory),
            Some(spilled) => Box::new(merged(in_memory, spilled.from(first))),
        }
    }

    /// How large all entries in memory are together: keys and values.
    pub(crate) fn bytes_in_memory(&self) -> usize {
        self.in_memory.sum().bytes
    }

    /// How many entries are in memory.
    pub(crate) fn count_in_memory(&self) -> usize {
        let Size { keys, tombstones, .. } = self.in_memory.sum();
        keys + tombstones
    }

    /// How many changes there have been.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Keys with a value.
    pub(crate) fn keys(&self) -> usize {
        self.size().keys
    }

    /// Keys with a deletion.
    pub(crate) fn tombstones(&self) -> usize {
        self.size().tombstones
    }

    /// Of all entries.
    pub(crate) fn size(&self) -> Size {
        self.totals.sum()
    }

    pub(crate) fn size_of(&self, keyspace: Keyspace) -> Size {
        self.totals.of(keyspace)
    }

    pub(crate) fn large_entries(&self) -> Vec<LargeEntries> {
        self.totals.large_entries()
    }
}

/// Looks what the table has under this key, if that is not known.
fn settle(slot: &mut Slot, key: &Key, spilled: &Spilled, totals: &mut Totals) {
    if slot.row == Row::UNKNOWN {
        slot.row = spilled.row(key);
        if !spilled.is_removed(key) {
            totals.remove(key, slot.row);
        }
    }
}

/// Some of what is held, by key.
pub(crate) type Entries<'a> = Box<dyn Iterator<Item = (Key, Found<'a>)> + 'a>;

/// Both in the order of their keys. What is in memory is newer.
fn merged<'a>(
    in_memory: impl Iterator<Item = (Key, Found<'a>)> + 'a,
    rows: impl Iterator<Item = (Key, Found<'a>)> + 'a,
) -> impl Iterator<Item = (Key, Found<'a>)> + 'a {
    let (mut in_memory, mut rows) = (in_memory.peekable(), rows.peekable());
    std::iter::from_fn(move || {
        if let Some((key, _)) = in_memory.peek() {
            rows.next_if(|(row, _)| row == key);
            if rows.peek().is_none_or(|(row, _)| row > key) {
                return in_memory.next();
            }
        }
        rows.next()
    })
}

fn expiry(entry: &Entry) -> Option<Expiry> {
    entry.value.as_ref().and_then(Value::expiry)
}
