//! The commands that iterate over all keys.
//!
//! The leader does nothing else while it answers a query, so the keys are fetched one page at a time. A key never moves
//! to another partition, so a scan finds every key that exists throughout the scan, even if other keys are added or
//! removed.

use bytes::Bytes;
use raft::CallError;
use resp::{REPLY_MAX, Reply, Scan, integer, matches};

use super::{Access, failed};
use crate::program::map::Wanted;

/// The number of keys requested per page, and the upper limit for the `COUNT` of `SCAN`.
fn page_keys() -> u64 {
    platform::limit("keys per scan", 1_000, 1..=20) as u64
}

/// Executes `SCAN cursor [MATCH pattern] [COUNT count] [TYPE type]`.
pub(super) fn scan(access: &Access, scan: &Scan) -> Result<Reply, Reply> {
    let page = page(access, scan.cursor, scan.count.min(page_keys()));
    let (next, keys) = page.map_err(|error| failed(&error))?;
    let keys = keys.into_iter().filter(|key| scan.fits(key));
    Ok(Scan::reply(next, keys.map(|key| key.to_vec())))
}

pub(super) fn keys(access: &Access, pattern: &[u8]) -> Result<Reply, Reply> {
    let (mut found, mut bytes, mut cursor) = (Vec::new(), 0, 0);
    loop {
        let (next, keys) = page(access, cursor, page_keys()).map_err(|error| failed(&error))?;
        for key in keys.into_iter().filter(|key| matches(pattern, key)) {
            bytes += key.len() + size_of::<Reply>();
            if bytes > REPLY_MAX {
                return Err(Reply::too_long());
            }
            found.push(Reply::Bytes(key.to_vec()));
        }
        if next == 0 {
            return Ok(Reply::Array(found));
        }
        cursor = next;
    }
}

/// Returns the cursor of the next page (0 after the last page) and the page of keys that starts at partition `part`.
fn page(access: &Access, part: u64, count: u64) -> Result<(u64, Vec<Bytes>), CallError> {
    let mut values = access.look(vec![Wanted::Page { part, count }])?.into_iter().flatten();
    let next = values.next().and_then(|next| integer(&next)).unwrap_or(0);
    Ok((next as u64, values.collect()))
}
