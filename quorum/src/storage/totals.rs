//! Counts and sizes of a node's entries.

use serde::{Deserialize, Serialize};

use crate::keyspace::Keyspace;
use crate::usage::{LargeEntries, Size};
use crate::version::{Entry, Key};

/// The size in bytes above which an entry is large. A large entry is stored separately from its header on disk.
const LARGE: usize = 16 << 10;

/// An entry's size and tombstone flag, packed into one integer. Zero means that there is no entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Row(u32);

impl Row {
    pub(crate) const NONE: Self = Self(0);
    /// The on-disk row has not been looked up yet.
    pub(super) const UNKNOWN: Self = Self(u32::MAX);

    #[inline]
    pub(crate) fn of(key: &Key, entry: &Entry) -> Self {
        Self(1 + 2 * entry.size(key) as u32 + u32::from(entry.is_tombstone()))
    }

    /// Returns the combined size of the key and the value.
    pub(crate) fn bytes(self) -> usize {
        self.0.saturating_sub(1) as usize / 2
    }

    pub(crate) fn is_tombstone(self) -> bool {
        self != Self::NONE && self.0.is_multiple_of(2)
    }

    pub(crate) fn is_large(self) -> bool {
        self.bytes() > LARGE
    }

    /// Returns the base-2 logarithm of the entry's size in bytes, rounded up.
    fn size_class(self) -> usize {
        self.bytes().next_power_of_two().ilog2() as usize
    }
}

/// The counts and sizes of a set of entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Totals {
    keyspaces: [Size; Keyspace::ALL.len()],
    /// The number of large entries in each size class. Stored in a separate row, which older tables lack.
    #[serde(skip)]
    pub(super) large: [usize; u32::BITS as usize],
}

impl Totals {
    #[inline]
    pub(crate) fn add(&mut self, key: &Key, row: Row) {
        let size = &mut self.keyspaces[key.keyspace() as usize];
        *if row.is_tombstone() { &mut size.tombstones } else { &mut size.keys } += 1;
        size.bytes += row.bytes();
        if row.is_large() {
            self.large[row.size_class()] += 1;
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, key: &Key, row: Row) {
        if row == Row::NONE {
            return;
        }
        let size = &mut self.keyspaces[key.keyspace() as usize];
        *if row.is_tombstone() { &mut size.tombstones } else { &mut size.keys } -= 1;
        size.bytes -= row.bytes();
        if row.is_large() {
            let count = &mut self.large[row.size_class()];
            *count = count.saturating_sub(1);
        }
    }

    pub(super) fn of(&self, keyspace: Keyspace) -> Size {
        self.keyspaces[keyspace as usize]
    }

    /// Returns the sum over all keyspaces.
    #[inline]
    pub(super) fn sum(&self) -> Size {
        self.keyspaces.iter().fold(Size::default(), |sum, size| Size {
            keys: sum.keys + size.keys,
            tombstones: sum.tombstones + size.tombstones,
            bytes: sum.bytes + size.bytes,
        })
    }

    /// Returns the non-empty size classes of large entries, largest first.
    pub(super) fn large_entries(&self) -> Vec<LargeEntries> {
        let classes = self.large.iter().enumerate().rev().filter(|(_, count)| **count > 0);
        classes.map(|(class, &count)| LargeEntries { count, bytes_max: 1 << class }).collect()
    }
}
