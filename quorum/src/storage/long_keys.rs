//! Keys that are longer than `fjall` takes.
//!
//! Such a key is stored as its first bytes and a hash of the rest, and the rest goes in front of its row. So only keys that
//! share those first bytes are out of order on the disk, and a scan sorts them.

use std::borrow::Cow;
use std::ops::Bound;

use bytes::{Buf, Bytes};
use xxhash_rust::xxh3::xxh3_128;

/// How many bytes of a key are stored as they are. With the hash that is the most that `fjall` takes.
const PREFIX: usize = u16::MAX as usize - size_of::<u128>();

/// What `key` is stored as.
pub(super) fn stored_key(key: &[u8]) -> Cow<'_, [u8]> {
    match split(key) {
        Some((prefix, rest)) => [prefix, &xxh3_128(rest).to_be_bytes()].concat().into(),
        None => key.into(),
    }
}

/// What the `row` of `key` is stored as.
pub(super) fn stored_row(key: &[u8], row: Vec<u8>) -> Vec<u8> {
    match split(key) {
        Some((_, rest)) => [&(rest.len() as u64).to_be_bytes(), rest, &row].concat(),
        None => row,
    }
}

/// The row of `key` that was `stored` so.
pub(super) fn row(key: &[u8], stored: Bytes) -> Bytes {
    if split(key).is_some() { rest_and_row(stored).1 } else { stored }
}

/// The rows from `first` on, by key. `stored_from` gives the stored ones from a stored key on.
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

/// The first bytes of a long key and the rest; none of another key.
fn split(key: &[u8]) -> Option<(&[u8], &[u8])> {
    key.split_at_checked(PREFIX).filter(|(_, rest)| !rest.is_empty())
}

fn rest_and_row(mut stored: Bytes) -> (Bytes, Bytes) {
    let length = stored.get_u64() as usize;
    (stored.split_to(length), stored)
}
