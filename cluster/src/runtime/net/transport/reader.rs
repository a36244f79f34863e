//! Assembles received bytes into frames.

use std::time::{Duration, Instant};

use super::budget::Share;
use super::connection::{Connection, KEPT_MAX, ReadOutcome};
use super::frame::{self, Frame};
use crate::net::limits::GREETING_MAX;
use crate::net::refusal::{ConnectionError, Reason, Refused};

/// The maximum number of consecutive reads from a connection before other connections are served.
const READS_MAX: usize = 8;
/// A partial frame must grow by [`GROWTH_MIN`] bytes within this time. After a damaged length, the following
/// frames would otherwise disappear in a body that takes hours to complete. The length of a TLS record can be damaged
/// too, so an incomplete record counts as a part of the frame.
const GROWTH_PERIOD: Duration = Duration::from_secs(3);
const GROWTH_MIN: usize = 16 << 10;
/// The minimum interval between two results [`Progress::Growing`].
const REPORT_INTERVAL: Duration = Duration::from_millis(10);

/// A frame decoder that buffers a partially received frame.
#[derive(Debug)]
pub(crate) struct Reader {
    partial: Vec<u8>,
    share: Share,
    /// Whether the first frame has arrived.
    begun: bool,
    period: Option<Period>,
    body_max: usize,
}

/// The span over which the growth of the partial frame is measured.
#[derive(Clone, Copy, Debug)]
struct Period {
    start: Instant,
    /// The size of the partial frame at the start.
    size: usize,
    follows_slow_one: bool,
    /// The time at which the frame began, or its growth was last reported.
    reported_at: Instant,
}

/// The state of the socket after reading.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// No more data is available at the moment.
    Drained,
    /// Like `Drained`, and a frame that takes long to arrive has grown.
    Growing,
    /// More data may be available.
    More,
    /// The other side has closed the connection.
    End,
}

impl Reader {
    /// Creates a reader for bodies of at most `body_max` bytes. The first frame is limited to `GREETING_MAX`.
    pub(crate) fn new(share: Share, body_max: usize) -> Self {
        Self { partial: Vec::new(), share, begun: false, period: None, body_max }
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
                ReadOutcome::Nothing(0) if self.partial.is_empty() => {
                    // A TLS record may end without any part of a frame.
                    self.period = None;
                    return Ok(Progress::Drained);
                }
                ReadOutcome::Nothing(encrypted) => {
                    return Ok(self.check_growth(self.partial.len() + encrypted, platform::now())?);
                }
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
            // A refused connection is read until it closes, and its next bytes begin a new period.
            let used = self.frames(&partial, each).inspect_err(|_| self.period = None)?;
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

    /// Returns the time at which a [`read`](Self::read) judges the growth of the partial frame, even without new data.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.period.map(|it| it.start + GROWTH_PERIOD)
    }

    /// Fails if the partial frame has grown too slowly to `size` in two consecutive periods. A pause of this process
    /// causes only one.
    fn check_growth(&mut self, size: usize, now: Instant) -> Result<Progress, Refused> {
        let reported_at = self.period.map_or(now, |it| it.reported_at);
        let next = Period { start: now, size, follows_slow_one: false, reported_at };
        let period = self.period.get_or_insert(next);
        // A record shrinks when it is decrypted.
        match size.saturating_sub(period.size) {
            GROWTH_MIN.. if now >= reported_at + REPORT_INTERVAL => {
                *period = Period { reported_at: now, ..next };
                return Ok(Progress::Growing);
            }
            GROWTH_MIN.. => *period = next,
            _ if now < period.start + GROWTH_PERIOD => {}
            _ if period.follows_slow_one => {
                let detail = "a frame arrives too slowly, or its length is damaged";
                return Err(Refused::new(Reason::Silent, detail));
            }
            _ => *period = Period { follows_slow_one: true, ..next },
        }
        Ok(Progress::Drained)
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
            (self.begun, self.period) = (true, None);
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

    #[test]
    fn damaged_frame_ends_its_period() {
        let (budget, mut bytes) = (Budget::new(1 << 20), Vec::new());
        let (mut reader, mut each) = (Reader::new(budget.share(), 1000), |_: Frame<'_>| Ok(()));
        frame::append(Kind::Message, &vec![7u8; 100], 1000, &mut bytes).expect("a frame");
        reader.take(&bytes[..50], &mut each).expect("a partial frame");
        reader.check_growth(50, Instant::now()).expect("a new period");
        assert!(reader.take(&vec![0; bytes.len() - 50], &mut each).is_err());
        assert_eq!(reader.deadline(), None);
        reader.take(&bytes[..1], &mut each).expect("a shorter partial frame");
        assert_eq!(reader.check_growth(1, Instant::now()).ok(), Some(Progress::Drained));
    }

    #[test]
    fn growth_is_reported_only_after_enough_bytes_and_time() {
        let (mut reader, start) = (Reader::new(Budget::new(0).share(), 0), Instant::now());
        let arrivals = [(0, 1), (9, GROWTH_MIN), (10, GROWTH_MIN), (19, GROWTH_MIN), (99, 1)];
        let mut size = 0;
        let reported = arrivals.map(|(millis, count)| {
            size += count;
            reader.check_growth(size, start + Duration::from_millis(millis)).ok()
                == Some(Progress::Growing)
        });
        assert_eq!(reported, [false, false, true, false, false]);
    }

    #[test]
    fn decrypted_record_may_shrink_the_frame() {
        let (mut reader, now) = (Reader::new(Budget::new(0).share(), 0), Instant::now());
        for size in [100, 90] {
            assert_eq!(reader.check_growth(size, now).ok(), Some(Progress::Drained));
        }
    }

    #[test]
    fn frame_is_refused_after_two_slow_periods() {
        // Each arrival has the seconds since the start, and a number of bytes.
        let first_refused = |arrivals: &[(u64, usize)]| {
            let (mut reader, start) = (Reader::new(Budget::new(0).share(), 0), Instant::now());
            let mut size = 0;
            arrivals.iter().position(|&(seconds, count)| {
                size += count;
                reader.check_growth(size, start + Duration::from_secs(seconds)).is_err()
            })
        };
        assert_eq!(first_refused(&[(0, 40), (2, 40), (3, 40), (5, 40), (6, 40)]), Some(4));
        assert_eq!(first_refused(&[(0, 40), (60, 40), (120, 40)]), Some(2));
        assert_eq!(first_refused(&[(0, 40), (3, 0), (5, 0), (6, 0)]), Some(3));
        assert_eq!(first_refused(&[(0, 40), (60, 40), (61, GROWTH_MIN), (120, 40)]), None);
    }
}
