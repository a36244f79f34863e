//! Follows the boundaries of received TLS records, because `rustls` does not report an incomplete record.

use std::io::{self, Read};

/// The size of a record's header. Its last two bytes are the length of the body (RFC 8446, section 5.1).
const HEADER_LEN: usize = 5;

/// A position in a sequence of records.
#[derive(Default)]
pub(super) struct Records {
    /// The number of received bytes of the current record.
    received: usize,
    /// The last two received bytes of its header.
    body_len: u16,
}

impl Records {
    /// Returns the number of received bytes that belong to an incomplete record.
    pub(super) fn incomplete(&self) -> usize {
        self.received
    }

    /// Returns a reader that advances this position while it reads from `stream`.
    pub(super) fn follow<R: Read>(&mut self, stream: R) -> impl Read {
        Followed { records: self, stream }
    }

    fn advance(&mut self, mut bytes: &[u8]) {
        while let Some(&first) = bytes.first() {
            let count = if self.received < HEADER_LEN {
                self.body_len = self.body_len << 8 | u16::from(first);
                1
            } else {
                bytes.len().min(self.record_len() - self.received)
            };
            bytes = &bytes[count..];
            self.received = (self.received + count) % self.record_len();
        }
    }

    fn record_len(&self) -> usize {
        HEADER_LEN + usize::from(self.body_len)
    }
}

struct Followed<'a, R> {
    records: &'a mut Records,
    stream: R,
}

impl<R: Read> Read for Followed<'_, R> {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        self.stream.read(room).inspect(|&count| self.records.advance(&room[..count]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn incomplete_record_is_measured_however_the_bytes_are_split() {
        let record =
            |len: u16| [&[23, 3, 3], &len.to_be_bytes()[..], &vec![7; len.into()]].concat();
        let all = [300, 0, 1, 256].map(record);
        let expected = Vec::from_iter(all.iter().flat_map(|it| (1..it.len()).chain([0])));
        let bytes = all.concat();
        for step in 1..=bytes.len() {
            let (mut records, mut total) = (Records::default(), 0);
            for chunk in bytes.chunks(step) {
                total += records.follow(chunk).read(&mut [0; 1024]).expect("a read from memory");
                assert_eq!(records.incomplete(), expected[total - 1], "{total} in steps of {step}");
            }
        }
    }
}
