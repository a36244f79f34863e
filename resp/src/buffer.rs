//! A queue of bytes in one contiguous allocation.

/// The size of one socket read, in bytes. After a read, the thread may move on to the next client.
pub(crate) const PIECE: usize = 64 << 10;

/// A byte queue. Bytes are appended at the back and consumed from the front, in amortized constant time per byte.
#[derive(Default)]
pub(crate) struct Buffer {
    bytes: Vec<u8>,
    /// The number of consumed bytes at the front of `bytes`.
    start: usize,
}

impl Buffer {
    /// Returns the bytes that have not been consumed yet.
    pub(crate) fn unread(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len() - self.start
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the vector to append to.
    pub(crate) fn back(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Removes the first `count` unread bytes. A large allocation is freed once the buffer is empty.
    pub(crate) fn consume(&mut self, count: usize) {
        self.start += count;
        if self.is_empty() && self.bytes.capacity() > PIECE {
            *self = Self::default();
        } else if self.start >= self.len() / 4 {
            self.bytes.drain(..self.start);
            self.start = 0;
        }
    }
}
