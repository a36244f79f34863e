//! What a lookup or a scan finds under a key.
//!
//! Writes, listings and repair need an entry's version and not its value. So they get its [`Header`], and a large value stays
//! on the disk until a caller [asks for it](super::Storage::entry).

use std::borrow::Cow;

use cluster::PersistCount;
use serde::{Deserialize, Serialize};

use crate::expiry::Expiry;
use crate::storage::Slot;
use crate::storage::totals::Row;
use crate::version::{Entry, Key, Value, Version};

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

/// One key's header, and how safe its entry is.
#[derive(Clone, Debug)]
pub(crate) struct Found<'a> {
    pub(crate) header: Header,
    /// As in a [`Slot`]; zero in the table.
    pub(crate) revision: u64,
    /// As in a [`Slot`]; zero in the table.
    pub(crate) persisted: PersistCount,
    /// None if the table has it, and it was not read.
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

    /// How many bytes the table has to read for the whole entry.
    pub(crate) fn unread_bytes(&self) -> usize {
        if self.entry.is_some() { 0 } else { self.header.row.bytes() }
    }
}
