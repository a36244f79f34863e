//! Support for keys that exceed the key length limit of `fjall`.
//!
//! A long key is stored as its prefix followed by a hash of the remainder, and the remainder is prepended to the row.
//! Only keys that share the whole prefix are out of order on disk, and a scan sorts those keys in memory.

use std::borrow::Cow;
use std::ops::Bound;

use bytes::{Buf, Bytes};
use xxhash_rust::xxh3::xxh3_128;

/// The number of key bytes stored verbatim. Prefix and hash together have the maximum key length of `fjall`.
const PREFIX: usize = u16::MAX as usize - size_of::<u128>();

/// Returns the on-disk form of `key`.
pub(super) fn stored_key(key: &[u8]) -> Cow<'_, [u8]> {
    match split(key) {
        Some((prefix, rest)) => [prefix, &xxh3_128(rest).to_be_bytes()].concat().into(),
        None => key.into(),
    }
}

/// Returns the on-disk form of the `row` of `key`.
pub(super) fn stored_row(key: &[u8], row: Vec<u8>) -> Vec<u8> {
    match split(key) {
        Some((_, rest)) => [&(rest.len() as u64).to_be_bytes(), rest, &row].concat(),
        None => row,
    }
}

/// Extracts the row of `key` from its on-disk form.
pub(super) fn row(key: &[u8], stored: Bytes) -> Bytes {
    if split(key).is_some() { rest_and_row(stored).1 } else { stored }
}

/// Returns the rows from `first` onwards in key order. `stored_from` scans the on-disk rows from an on-disk key.
pub(super) fn scan<I: Iterator<Item = (Bytes, Bytes)>, F: FnOnce(Bound<&[u8]>) -> I>(
    first: Bound<&[u8]>,
    stored_from: F,
) -> impl Iterator<Item = (Bytes, Bytes)> + use<I, F> {
    let start = match first {
        Bound::Included(key) | Bound::Excluded(key) if key.len() > PREFIX => {
            Bound::Excluded(&key[..PREFIX])
        }
        _ => first,
    };
    let (mut stored, mut sorted) = (stored_from(start).peekable(), Vec::new());
    let rows = std::iter::from_fn(move || {
        sorted.pop().or_else(|| {
            let (key, row) = stored.next()?;
            let Some((prefix, _)) = split(&key) else { return Some((key, row)) };
            let alike = std::iter::from_fn(|| stored.next_if(|(key, _)| key.starts_with(prefix)));
            let rows = std::iter::once(row).chain(alike.map(|(_, row)| row)).map(rest_and_row);
            sorted.extend(rows.map(|(rest, row)| (Bytes::from([prefix, &rest].concat()), row)));
            sorted.sort_unstable_by(|(one, _), (other, _)| other.cmp(one));
            sorted.pop()
        })
    });
    let first = first.map(<[u8]>::to_vec);
    rows.skip_while(move |(key, _)| match &first {
        Bound::Included(first) => key < first,
        Bound::Excluded(first) => key <= first,
        Bound::Unbounded => false,
    })
}

/// Splits a long key into its prefix and the remainder. Returns `None` for a short key.
fn split(key: &[u8]) -> Option<(&[u8], &[u8])> {
    key.split_at_checked(PREFIX).filter(|(_, rest)| !rest.is_empty())
}

fn rest_and_row(mut stored: Bytes) -> (Bytes, Bytes) {
    let length = stored.get_u64() as usize;
    (stored.split_to(length), stored)
}
