//! Assembles received bytes into frames.

use super::budget::Share;
use super::connection::{Connection, KEPT_MAX, ReadOutcome};
use super::frame::{self, Frame};
use crate::net::limits::GREETING_MAX;
use crate::net::refusal::{ConnectionError, Reason, Refused};

/// The maximum number of consecutive reads from a connection before other connections are served.
const READS_MAX: usize = 8;

/// A frame decoder that buffers a partially received frame.
#[derive(Debug)]
pub(crate) struct Reader {
    partial: Vec<u8>,
    share: Share,
    /// Whether the first frame has arrived.
    begun: bool,
    body_max: usize,
}

/// The state of the socket after reading.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// No more data is available at the moment.
    Drained,
    /// More data may be available.
    More,
    /// The other side has closed the connection.
    End,
}

impl Reader {
    /// Creates a reader for bodies of at most `body_max` bytes. The first frame is limited to `GREETING_MAX`.
    pub(crate) fn new(share: Share, body_max: usize) -> Self {
        Self { partial: Vec::new(), share, begun: false, body_max }
    }

    /// Reads the available data and calls `each` for every complete frame.
    pub(crate) fn read(
        &mut self,
        connection: &Connection,
        room: &mut [u8],
        mut each: impl FnMut(Frame<'_>) -> Result<(), ConnectionError>,
    ) -> Result<Progress, ConnectionError> {
        for _ in 0..platform::limit("reads per turn", READS_MAX, 1..=8) {
            match connection.read(room)? {
                ReadOutcome::Bytes(count) => self.take(&room[..count], &mut each)?,
                ReadOutcome::Nothing => return Ok(Progress::Drained),
                ReadOutcome::End => return Ok(Progress::End),
            }
        }
        Ok(Progress::More)
    }

    /// Processes received bytes and buffers any trailing partial frame.
    fn take(
        &mut self,
        bytes: &[u8],
        each: &mut impl FnMut(Frame<'_>) -> Result<(), ConnectionError>,
    ) -> Result<(), ConnectionError> {
        if self.partial.is_empty() {
            let used = self.frames(bytes, each)?;
            self.partial.extend_from_slice(&bytes[used..]);
        } else {
            let mut partial = std::mem::take(&mut self.partial);
            partial.extend_from_slice(bytes);
            let used = self.frames(&partial, each)?;
            partial.drain(..used);
            self.partial = partial;
        }
        // Release the capacity of a large frame if only a few bytes remain.
        let kept =
            if self.partial.is_empty() { KEPT_MAX } else { 4 * self.partial.len().max(KEPT_MAX) };
        if self.partial.capacity() > kept {
            self.partial.shrink_to(KEPT_MAX);
        }
        Ok(self.count()?)
    }

    /// Charges the partial frame, and all later partial frames, to `share`.
    pub(crate) fn charge(&mut self, share: Share) -> Result<(), Refused> {
        self.share = share;
        self.count()
    }

    /// Returns the size of the buffered partial frame, in bytes.
    pub(crate) fn waiting(&self) -> usize {
        self.partial.len()
    }

    /// Resizes the budget share to cover the partial frame. Fails if the budget is exhausted.
    pub(crate) fn count(&mut self) -> Result<(), Refused> {
        if self.share.resize(self.partial.len()) {
            Ok(())
        } else {
            Err(Refused::new(Reason::Overloaded, "too much waits here to take a part of a frame"))
        }
    }

    /// Calls `each` for every complete frame in `bytes`, and returns the number of bytes consumed.
    fn frames(
        &mut self,
        bytes: &[u8],
        each: &mut impl FnMut(Frame<'_>) -> Result<(), ConnectionError>,
    ) -> Result<usize, ConnectionError> {
        let mut used = 0;
        loop {
            let body_max = if self.begun { self.body_max } else { GREETING_MAX };
            let Some(frame) = frame::next(&bytes[used..], body_max)? else { return Ok(used) };
            self.begun = true;
            used += frame.len();
            each(frame)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::transport::budget::Budget;
    use crate::net::transport::frame::Kind;

    #[test]
    fn receive_buffer_shrinks_after_a_large_frame() {
        let (budget, body_max) = (Budget::new(1 << 20), 1 << 20);
        let mut reader = Reader::new(budget.share(), body_max);
        let mut bytes = Vec::new();
        for len in [10, 200_000, 10] {
            frame::append(Kind::Message, &vec![7u8; len], body_max, &mut bytes).expect("a frame");
        }
        let mut on_frame = 0;
        for state in bytes.chunks(1 << 16) {
            let mut each = |_: Frame<'_>| {
                on_frame += 1;
                Ok(())
            };
            reader.take(state, &mut each).expect("frames");
        }
        assert_eq!((on_frame, reader.partial.len()), (3, 0));
        assert!(reader.partial.capacity() <= KEPT_MAX, "{}", reader.partial.capacity());
    }
}
