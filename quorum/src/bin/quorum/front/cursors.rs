//! Where the scans of Redis clients are.
//!
//! A scan goes on after a key, but clients take only a number as a cursor. So the node remembers which key each number
//! stands for, and does so for all connections: a client with a pool asks for each page on another one.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorum::Key;

/// How many cursors a node remembers. A scan takes two.
const CURSORS_MAX: usize = 4096;
/// How long their keys may be together, in bytes.
const BYTES_MAX: usize = 32 << 20;
/// The greatest cursor. JavaScript rounds greater numbers.
const NUMBER_MAX: u64 = (1 << 53) - 1;

/// The cursors that this node has given out, the oldest first.
#[derive(Default)]
pub(super) struct Cursors(Mutex<VecDeque<Cursor>>);

struct Cursor {
    number: u64,
    /// The cursor that the client sent when it got this one.
    previous: u64,
    after: Key,
}

impl Cursors {
    /// A new cursor for the scan that has come from `previous` up to the key `after`. The oldest ones make room.
    pub(super) fn open(&self, previous: u64, after: Key) -> u64 {
        // Random, so that a cursor of another node or an earlier process is refused, and skips no keys.
        let number = 1 + RandomState::new().hash_one(previous) % NUMBER_MAX;
        let mut cursors = self.lock();
        let size = |cursor: &Cursor| cursor.after.as_str().len();
        let mut bytes = after.as_str().len() + cursors.iter().map(size).sum::<usize>();
        while (cursors.len() >= CURSORS_MAX || bytes > BYTES_MAX)
            && let Some(oldest) = cursors.pop_front()
        {
            bytes -= size(&oldest);
        }
        cursors.push_back(Cursor { number, previous, after });
        number
    }

    /// The key after which the scan goes on; none if the cursor is unknown. It stays valid, since the reply may get
    /// lost. The cursor before it goes, so a long scan does not push out those of slower clients.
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
    fn a_long_scan_does_not_push_out_a_slow_one() {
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
    fn abandoned_scans_are_forgotten_by_their_number_and_by_their_size() {
        for (count, length) in [(CURSORS_MAX, 1), (4, BYTES_MAX / 4)] {
            let (cursors, key) = (Cursors::default(), Key::from("k".repeat(length)));
            let numbers: Vec<u64> = (0..=count).map(|_| cursors.open(0, key.clone())).collect();
            assert!(cursors.resume(numbers[0]).is_none());
            assert!(cursors.resume(numbers[1]).is_some());
        }
    }
}
