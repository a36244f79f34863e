//! Detects a large frame that equals one in the send buffer.
//!
//! A protocol that resends after a timeout cannot tell a lost message from a large one on a slow link. Each further copy
//! would delay the reply, and cause more resends.

use std::collections::VecDeque;

use super::frame::HEADER;

/// The size of the smallest frame that is compared, in bytes. Copies of smaller frames cost less than the search.
const FRAME_MIN: usize = 16 << 10;

/// The large frames that have not been written completely.
#[derive(Debug)]
pub(super) struct Duplicates {
    /// The header of each frame, and the value of `written` at its end. A header has the length and a checksum, so a
    /// collision is as unlikely as undetected corruption, and only loses a message.
    frames: VecDeque<([u8; HEADER], u64)>,
    /// The number of bytes that have left the buffer.
    written: u64,
    frame_min: usize,
}

impl Duplicates {
    pub(super) fn new() -> Self {
        let frame_min = platform::limit("duplicate frame", FRAME_MIN, HEADER..=512);
        Self { frames: VecDeque::new(), written: 0, frame_min }
    }

    /// Returns `true` if a frame that equals `frame` is still waiting.
    pub(super) fn contains(&self, frame: &[u8]) -> bool {
        frame.len() >= self.frame_min && self.frames.iter().any(|it| frame.starts_with(&it.0))
    }

    /// Records `frame`, which follows `ahead` unwritten bytes.
    pub(super) fn insert(&mut self, frame: &[u8], ahead: usize) {
        if let Some(header) = frame.first_chunk().filter(|_| frame.len() >= self.frame_min) {
            self.frames.push_back((*header, self.written + (ahead + frame.len()) as u64));
        }
    }

    /// Records that `count` further bytes have been written.
    pub(super) fn advance(&mut self, count: usize) {
        self.written += count as u64;
        while self.frames.front().is_some_and(|it| it.1 <= self.written) {
            self.frames.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duplicates, FRAME_MIN};

    #[test]
    fn large_frame_is_a_duplicate_until_its_last_byte_is_written() {
        let [small, first, second] =
            [(1, 1), (2, 0), (3, 0)].map(|(byte, less)| vec![byte; FRAME_MIN - less]);
        let mut duplicates = Duplicates::new();
        duplicates.advance(7);
        duplicates.insert(&small, 0);
        duplicates.insert(&first, small.len());
        assert!(!duplicates.contains(&small) && !duplicates.contains(&second));
        duplicates.insert(&second, small.len() + first.len());
        duplicates.advance(small.len() + first.len() - 1);
        assert!(duplicates.contains(&first));
        duplicates.advance(1);
        assert!(!duplicates.contains(&first) && duplicates.contains(&second));
    }
}
