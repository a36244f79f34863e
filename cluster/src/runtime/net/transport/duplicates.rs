//! Detects a large frame that equals one in transit.
//!
//! A protocol that resends after a timeout cannot tell a lost message from a large one on a slow link. Each further copy
//! would delay the reply, and cause more resends.

use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use super::frame::HEADER;

/// The size of the smallest frame that is compared, in bytes. Copies of smaller frames cost less than the search.
const FRAME_MIN: usize = 4 << 10;
/// The time for which a frame may stay in the queues of the OS and the network after it has been written.
const TRANSIT: Duration = Duration::from_millis(250);

/// A header has the length and a checksum, so a collision is as unlikely as undetected corruption, and only loses a
/// message.
type Header = [u8; HEADER];

/// The large frames that may not have arrived yet.
#[derive(Debug)]
pub(super) struct Duplicates {
    /// The headers in `unwritten` and `sent`.
    all: BTreeSet<Header>,
    /// The frames in the send buffer, each with the value of `written` at its end.
    unwritten: VecDeque<(Header, u64)>,
    /// The frames that have left the buffer, each with that time.
    sent: VecDeque<(Header, Instant)>,
    /// The number of bytes that have left the buffer.
    written: u64,
    frame_min: usize,
}

impl Duplicates {
    pub(super) fn new() -> Self {
        // Probes are equal by design, so they must stay below the limit.
        let frame_min = platform::limit("duplicate frame", FRAME_MIN, 128..=512);
        let (all, unwritten, sent) = Default::default();
        Self { all, unwritten, sent, written: 0, frame_min }
    }

    fn header<'a>(&self, frame: &'a [u8]) -> Option<&'a Header> {
        frame.first_chunk().filter(|_| frame.len() >= self.frame_min)
    }

    /// Returns `true` if a frame that equals `frame` is in transit. Only a large frame needs the `clock`.
    pub(super) fn contains(&mut self, frame: &[u8], clock: impl FnOnce() -> Instant) -> bool {
        let Some(header) = self.header(frame) else { return false };
        let now = clock();
        while let Some((arrived, _)) = self.sent.pop_front_if(|it| it.1 + TRANSIT <= now) {
            self.all.remove(&arrived);
        }
        self.all.contains(header)
    }

    /// Records `frame`, which follows `ahead` unwritten bytes.
    pub(super) fn insert(&mut self, frame: &[u8], ahead: usize) {
        if let Some(&header) = self.header(frame) {
            self.all.insert(header);
            self.unwritten.push_back((header, self.written + (ahead + frame.len()) as u64));
        }
    }

    /// Records that `count` further bytes have been written.
    pub(super) fn advance(&mut self, count: usize, clock: impl Fn() -> Instant) {
        self.written += count as u64;
        while let Some((header, _)) = self.unwritten.pop_front_if(|it| it.1 <= self.written) {
            self.sent.push_back((header, clock()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::{Duplicates, FRAME_MIN, TRANSIT};

    #[test]
    fn large_frame_is_a_duplicate_until_shortly_after_its_last_byte_is_written() {
        let [small, first, second] =
            [(1, 1), (2, 0), (3, 0)].map(|(byte, less)| vec![byte; FRAME_MIN - less]);
        let (mut duplicates, start) = (Duplicates::new(), Instant::now());
        let at = |halves: u32| move || start + TRANSIT * halves / 2;
        duplicates.advance(7, at(0));
        duplicates.insert(&small, 0);
        duplicates.insert(&first, small.len());
        assert!(!duplicates.contains(&small, at(0)) && !duplicates.contains(&second, at(0)));
        duplicates.insert(&second, small.len() + first.len());
        duplicates.advance(small.len() + first.len() - 1, at(0));
        assert!(duplicates.contains(&first, at(8)));
        duplicates.advance(1, at(8));
        assert!(duplicates.contains(&first, at(9)));
        assert!(!duplicates.contains(&first, at(10)) && duplicates.contains(&second, at(10)));
    }
}
