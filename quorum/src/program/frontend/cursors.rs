//! The cursors of Redis `SCAN` commands.
//!
//! A scan resumes after a key, but Redis clients only accept a number as a cursor. The node therefore maps each number
//! to a key. All connections share this map, because a client with a connection pool may request each page on a
//! different connection.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorum::Key;

/// The maximum number of cursors that a node stores. Each scan uses two.
const CURSORS_MAX: usize = 4096;
/// The maximum total size of the keys in all cursors, in bytes.
const BYTES_MAX: usize = 32 << 20;
/// The largest cursor number. JavaScript clients would round larger numbers.
const NUMBER_MAX: u64 = (1 << 53) - 1;

/// The cursors that this node has issued, oldest first.
#[derive(Default)]
pub(super) struct Cursors(Mutex<VecDeque<Cursor>>);

struct Cursor {
    number: u64,
    /// The cursor that the client sent in the request that created this cursor.
    previous: u64,
    after: Key,
}

impl Cursors {
    /// Creates a cursor for a scan that has advanced from the cursor `previous` to the key `after`. Evicts the oldest
    /// cursors if a limit is reached.
    pub(super) fn open(&self, previous: u64, after: Key) -> u64 {
        // The number is random, so a cursor from another node or an earlier process is rejected instead of skipping
        // keys.
        let number = 1 + platform::random() % NUMBER_MAX;
        let mut cursors = self.lock();
        let size = |cursor: &Cursor| cursor.after.as_str().len();
        let mut bytes = after.as_str().len() + cursors.iter().map(size).sum::<usize>();
        let count_max = platform::limit("scan cursors", CURSORS_MAX, 2..=8);
        while (cursors.len() >= count_max || bytes > BYTES_MAX)
            && let Some(oldest) = cursors.pop_front()
        {
            bytes -= size(&oldest);
        }
        cursors.push_back(Cursor { number, previous, after });
        number
    }

    /// Returns the key after which the scan resumes, or `None` if the cursor is unknown.
    ///
    /// The cursor stays valid, because the reply may be lost. The previous cursor of the scan is removed, so that a
    /// long scan does not evict the cursors of slower clients.
    pub(super) fn resume(&self, number: u64) -> Option<Key> {
        let mut cursors = self.lock();
        let cursor = cursors.iter().rev().find(|cursor| cursor.number == number)?;
        let (previous, after) = (cursor.previous, cursor.after.clone());
        cursors.retain(|cursor| cursor.number != previous);
        Some(after)
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Cursor>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_scan_does_not_evict_the_cursor_of_a_slow_scan() {
        let cursors = Cursors::default();
        let slow = cursors.open(0, "a".into());
        let mut fast = 0;
        for page in 0..3 * CURSORS_MAX {
            fast = cursors.open(fast, page.to_string().into());
            assert_eq!(cursors.resume(fast), Some(page.to_string().into()));
        }
        assert_eq!(cursors.resume(slow), Some("a".into()));
    }

    #[test]
    fn oldest_cursor_is_evicted_at_the_count_or_size_limit() {
        for (count, length) in [(CURSORS_MAX, 1), (4, BYTES_MAX / 4)] {
            let (cursors, key) = (Cursors::default(), Key::from("k".repeat(length)));
            let numbers: Vec<u64> = (0..=count).map(|_| cursors.open(0, key.clone())).collect();
            assert!(cursors.resume(numbers[0]).is_none());
            assert!(cursors.resume(numbers[1]).is_some());
            cursors.open(0, "k".repeat(2 * length).into());
            assert_eq!(cursors.resume(numbers[2]).is_some(), length == 1);
            assert!(cursors.resume(numbers[3]).is_some());
        }
    }

    #[test]
    fn cursors_are_exact_as_floats_and_unknown_to_other_nodes() {
        let (here, there) = (Cursors::default(), Cursors::default());
        for _ in 0..100 {
            there.open(0, "a".into());
            let number = here.open(0, "a".into());
            assert!((1..1 << 53).contains(&number) && there.resume(number).is_none());
        }
    }
}
