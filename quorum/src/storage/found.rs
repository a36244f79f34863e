//! The result of looking up or scanning a key.
//!
//! Writes, listings and repair need an entry's version but not its value. They use the entry's [`Header`], and a large
//! value stays on disk until a caller [reads it](super::Storage::entry).

use std::borrow::Cow;

use cluster::PersistCount;
use serde::{Deserialize, Serialize};

use crate::storage::totals::Row;
use crate::version::{Entry, Expiry, Key, Value, Version};

/// An entry without the bytes of its value.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) version: Version,
    pub(crate) row: Row,
    pub(crate) expiry: Option<Expiry>,
}

impl Header {
    #[inline]
    pub(crate) fn of(key: &Key, entry: &Entry) -> Self {
        let expiry = entry.value.as_ref().and_then(Value::expiry);
        Self { version: entry.version, row: Row::of(key, entry), expiry }
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.row.is_tombstone()
    }
}

/// A key's header and the durability metadata of its entry.
#[derive(Clone, Debug)]
pub(crate) struct Found<'a> {
    pub(crate) header: Header,
    /// The revision of the entry's [`Slot`], or zero for an on-disk entry.
    pub(crate) revision: u64,
    /// The log record number of the entry's [`Slot`], or zero for an on-disk entry.
    pub(crate) persisted: PersistCount,
    /// The full entry, or `None` if it is on disk and has not been read.
    pub(super) entry: Option<Cow<'a, Entry>>,
}

impl<'a> Found<'a> {
    #[inline]
    pub(super) fn in_memory(key: &Key, slot: &'a Slot) -> Self {
        let Slot { ref entry, revision, persisted, .. } = *slot;
        Self {
            header: Header::of(key, entry),
            revision,
            persisted,
            entry: Some(Cow::Borrowed(entry)),
        }
    }

    pub(super) fn in_table(header: Header, entry: Option<Entry>) -> Self {
        Self {
            header,
            revision: 0,
            persisted: PersistCount::default(),
            entry: entry.map(Cow::Owned),
        }
    }

    /// Returns the number of bytes that must be read from disk to get the full entry.
    pub(crate) fn unread_bytes(&self) -> usize {
        if self.entry.is_some() { 0 } else { self.header.row.bytes() }
    }
}

/// A key's in-memory entry and its durability metadata.
#[derive(Clone, Debug)]
pub(crate) struct Slot {
    pub(crate) entry: Entry,
    /// The storage revision at which this entry was written, or zero for an entry loaded from the on-disk table.
    pub(crate) revision: u64,
    /// The number of log records that must be durable for this entry to survive a crash.
    pub(crate) persisted: PersistCount,
    /// A summary of the on-disk table's row for this key.
    pub(super) row: Row,
}
