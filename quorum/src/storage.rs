//! A replica's local storage.
//!
//! Each change becomes a [`record`] in the log and an entry in the [`memtable`]. A [`rewrite`] compacts the log. If the
//! node has an on-disk [`table`], the rewrite [spills](spill) entries to that table. At boot, a node
//! [restores](crate::restore) its state from the log.

mod checkpoint;
#[cfg(feature = "tables")]
pub(crate) mod fjall;
pub(crate) mod found;
pub(crate) mod log;
#[cfg(feature = "tables")]
mod long_keys;
mod memtable;
#[cfg(feature = "tables")]
mod prefetch;
pub(crate) mod record;
pub(crate) mod rewrite;
pub(crate) mod spill;
pub(crate) mod table;
#[cfg(test)]
mod tests;
mod totals;

use std::collections::BTreeSet;
use std::ops::{Bound, ControlFlow};

use cluster::PersistCount;

use crate::keyspace::Keyspace;
use crate::mutants::{Mutant, Planted};
use crate::storage::found::{Found, Slot};
use crate::storage::memtable::Memtable;
use crate::storage::spill::Spilled;
use crate::storage::totals::{Row, Totals};
use crate::usage::{LargeEntries, Size};
use crate::version::{Entry, Expiry, Key, Value, Version};

/// Returns the maximum number of entries moved to the on-disk table in one step.
fn spill_step() -> usize {
    platform::limit("spilled entries", 4096, 1..=16)
}

/// A replica's entries, ordered by key.
///
/// Invariant: no slot holds version zero, and a slot's version only increases. Only tombstones are removed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Storage {
    /// All entries or, with an on-disk table, the entries that are missing or outdated in the table.
    memtable: Memtable,
    revision: u64,
    /// The totals over all entries.
    totals: Totals,
    /// The totals over the entries in memory.
    in_memory: Totals,
    /// Invariant: contains the expiry time of every in-memory value that has a time to live.
    expiries: BTreeSet<(Expiry, Key)>,
    spilled: Option<Spilled>,
    /// In-memory keys whose on-disk rows have not been looked up yet. `totals` may count these keys twice.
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

    /// Returns the full entry for the lookup result `found`, reading it from disk if necessary.
    #[inline]
    pub(crate) fn entry(&self, key: &Key, found: Found<'_>) -> Entry {
        match found.entry {
            Some(entry) => entry.into_owned(),
            None => {
                self.spilled.as_ref().expect("an entry that is not in memory is on disk").entry(key)
            }
        }
    }

    /// Prefetches keys that are about to be looked up.
    pub(crate) fn prefetch<'a>(&self, keys: impl ExactSizeIterator<Item = &'a Key> + Clone) {
        self.memtable.prefetch(keys.clone());
        if let Some(spilled) = &self.spilled {
            spilled.prefetch(keys.filter(|key| self.memtable.get(key).is_none()));
        }
    }

    /// Returns the entries in memory. Without an on-disk table, these are all entries.
    pub(crate) fn in_memory(&self) -> impl Iterator<Item = (&Key, &Slot)> {
        self.memtable.from(Bound::Unbounded)
    }

    /// Returns the first in-memory entry after `last`.
    pub(crate) fn next_in_memory(&self, last: Option<&Key>) -> Option<(&Key, &Slot)> {
        self.memtable.from(last.map_or(Bound::Unbounded, Bound::Excluded)).next()
    }

    /// Returns the version of `key`, or zero if this replica has no entry for it.
    pub(crate) fn version(&self, key: &Key) -> Version {
        self.find(key).map_or(Version::ZERO, |found| found.header.version)
    }

    /// Returns `true` if `version` should replace the local version `held`.
    pub(crate) fn is_news(&self, version: Version, held: Version) -> bool {
        if self.planted.is(Mutant::TiesUnbroken) {
            return version.counter() > held.counter();
        }
        version > held
    }

    /// Stores `entry`, which must be newer than the current entry. `persisted` is the number of its log record.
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
                match &self.spilled {
                    None => {}
                    // The removal has already subtracted the row from the totals.
                    Some(spilled) if spilled.is_removed(&key) => slot.row = spilled.row(&key),
                    // Defer the lookup during log replay, because a disk read per key would slow down startup.
                    Some(_) if persisted == PersistCount::default() => {
                        slot.row = Row::UNKNOWN;
                        self.unsettled.push(key.clone());
                    }
                    Some(spilled) => {
                        slot.row = spilled.row(&key);
                        self.totals.remove(&key, slot.row);
                    }
                }
                self.memtable.insert(key, slot);
            }
        }
    }

    /// Looks up the on-disk rows of up to `max` keys whose lookup was deferred at startup.
    pub(crate) fn settle_rows(&mut self, max: usize) {
        let from = self.unsettled.len().saturating_sub(max);
        let keys = self.unsettled.split_off(from);
        self.spilled.iter().for_each(|spilled| spilled.prefetch(keys.iter()));
        for key in keys {
            self.settle_row(&key);
        }
    }

    /// Returns `true` if no lookup is deferred, so that all totals are exact.
    pub(crate) fn is_settled(&self) -> bool {
        self.unsettled.is_empty()
    }

    fn settle_row(&mut self, key: &Key) {
        if let (Some(slot), Some(spilled)) = (self.memtable.get_mut(key), &self.spilled) {
            settle(slot, key, spilled, &mut self.totals);
        }
    }

    /// Removes the entry of `key`. `persisted` is the number of the log record of the removal.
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

    /// Attaches the on-disk table and takes the initial totals from it.
    pub(crate) fn open(&mut self, spilled: Spilled) {
        self.totals = spilled.totals();
        self.spilled = Some(spilled);
    }

    pub(crate) fn spilled(&self) -> Option<&Spilled> {
        self.spilled.as_ref()
    }

    /// Writes a batch of in-memory entries to the on-disk table: entries after `last` that were logged before record
    /// number `before`.
    ///
    /// Returns the last key visited, or `None` at the end of the memtable, and the number of bytes written.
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
            if bytes >= bytes_max || rows.len() >= spill_step() {
                end = Some(key.clone());
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        });
        spilled.write(rows);
        (end, bytes)
    }

    /// Applies the removals logged before record number `before` to the on-disk table, then writes a checkpoint and
    /// starts a sync.
    pub(crate) fn finish_spilling(&mut self, before: PersistCount) {
        if let Some(spilled) = &mut self.spilled {
            spilled.drop_removed(before, |key| self.memtable.get(key).is_some());
            spilled.write_checkpoint();
        }
    }

    /// Records that the on-disk table has all changes logged before record number `before`.
    pub(crate) fn settle_table(&mut self, before: PersistCount) {
        self.spilled.iter_mut().for_each(|spilled| spilled.settle(before));
    }

    /// Evicts a batch of spilled entries from memory: entries after `last` that were logged before record number
    /// `before`.
    ///
    /// Returns the last key visited, or `None` at the end of the memtable.
    pub(crate) fn leave_to_table(
        &mut self,
        last: Option<&Key>,
        before: PersistCount,
    ) -> Option<Key> {
        let from = last.map_or(Bound::Unbounded, Bound::Excluded);
        let some = self.memtable.from(from).take(spill_step());
        let some: Vec<_> = some.map(|(key, slot)| (key.clone(), slot.persisted < before)).collect();
        let end = some.last().map(|(key, _)| key.clone()).filter(|_| some.len() == spill_step());
        for (key, _) in some.iter().filter(|(_, is_old)| *is_old) {
            self.leave_memory(key);
        }
        end
    }

    /// Returns the first `max` in-memory keys whose values expire at or before `upto`.
    pub(crate) fn expired(&self, upto: Expiry, max: usize) -> Vec<Key> {
        let expired = self.expiries.iter().take_while(|(until, _)| *until <= upto);
        expired.take(max).map(|(_, key)| key.clone()).collect()
    }

    /// Returns the entries after `last` in key order, or all entries if `last` is `None`.
    pub(crate) fn after(&self, last: Option<&Key>) -> Entries<'_> {
        self.from(last.map_or(Bound::Unbounded, Bound::Excluded))
    }

    /// Returns the entries whose keys are at least `first` and greater than `last`, in key order.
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

    /// Returns the total size of the keys and values in memory.
    pub(crate) fn bytes_in_memory(&self) -> usize {
        self.in_memory.sum().bytes
    }

    /// Returns the number of entries in memory.
    pub(crate) fn count_in_memory(&self) -> usize {
        let Size { keys, tombstones, .. } = self.in_memory.sum();
        keys + tombstones
    }

    /// Returns the number of changes made so far.
    pub(crate) fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the number of keys that have a value.
    pub(crate) fn keys(&self) -> usize {
        self.size().keys
    }

    /// Returns the number of keys that have a tombstone.
    pub(crate) fn tombstones(&self) -> usize {
        self.size().tombstones
    }

    /// Returns the total size of all entries.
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

/// Looks up the on-disk row of `key` if that lookup was deferred, and corrects `totals`.
fn settle(slot: &mut Slot, key: &Key, spilled: &Spilled, totals: &mut Totals) {
    if slot.row == Row::UNKNOWN {
        slot.row = spilled.row(key);
        totals.remove(key, slot.row);
    }
}

/// An iterator over stored entries in key order.
pub(crate) type Entries<'a> = Box<dyn Iterator<Item = (Key, Found<'a>)> + 'a>;

/// Merges two iterators that are sorted by key. For equal keys, the in-memory entry is newer and takes precedence.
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
