//! Recovery: reads a log when it is opened, and classifies any damage.
//!
//! **Damage is a torn write if nothing proves that the damaged location was durable.** Otherwise it is corruption.
//! There are three kinds of proof:
//! - a valid later frame that was written after the location became durable,
//! - a later segment,
//! - for the start of a segment, the file name, which is assigned only after the start is durable.

use std::collections::VecDeque;
use std::ops::Range;

use crate::error::{Corrupt, Failed, OpenError, UNREADABLE};
use crate::files::Files;
use crate::format::{
    self, FRAME_LEN, FrameHeader, HEADER_LEN, HeaderProblem, Item, Kind, SegmentHeader, Sequence,
};
use crate::mutants::Mutant;
use crate::options::Options;
use crate::segment::{Active, NoFrame, Reader, segment_name};

/// An item that is replayed, in log order, when a log is opened.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replay<'a> {
    /// The value of the head at this point in the log, as set by [`Wal::set_head`](crate::Wal::set_head). A head that
    /// was set before the oldest remaining record is replayed first, even if the records before it were compacted away.
    Head(&'a [u8]),
    /// A record.
    Record {
        /// The sequence number of the record.
        sequence: Sequence,
        /// The contents of the record.
        bytes: &'a [u8],
    },
}

/// The result of recovery, returned when a log is opened.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Recovered {
    /// The sequence number of the first replayed record, or of the next record if the log is empty. This may be lower
    /// than [`Wal::first_kept`](crate::Wal::first_kept), because opening completes an interrupted compaction after the
    /// replay.
    pub first: Sequence,
    /// The sequence number that the next record will get.
    pub next: Sequence,
    /// The latest value of the head, or `None` if the head was never set.
    pub head: Option<Vec<u8>>,
    /// The torn write that was removed from the end of the log, if any.
    pub torn: Option<Torn>,
    /// The sequence numbers of corrupt records that were discarded
    /// ([`OnCorruption::Truncate`](crate::OnCorruption::Truncate)) by this open or an earlier open. Head updates
    /// between those records are lost too. An empty range means that the lost records, if any, are unknown, as when the
    /// oldest segment is missing. A gap is reported until compaction drops its segment.
    pub gaps: Vec<Range<Sequence>>,
    /// The corruption that caused this open to discard data, if any.
    pub corrupt: Option<Corrupt>,
}

/// The remains of an unfinished write.
///
/// This data was never reported durable, with one exception: the disk may have lost the last batches before a crash, if
/// they shared a 4 KiB page. Nothing proves that those batches were durable until [`Wal::close`](crate::Wal::close) is
/// called.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Torn {
    /// The name of the segment file.
    pub file: String,
    /// The byte offset at which the torn write starts.
    pub offset: u64,
    /// The length of the torn write, up to the last non-zero byte.
    pub bytes: u64,
}

/// The state of a log after recovery.
pub(crate) struct Found<T> {
    pub(crate) recovered: Recovered,
    pub(crate) active: Active<T>,
    /// The segments before the active segment, oldest first, each with the sequence number of its first record.
    pub(crate) older: VecDeque<(u64, Sequence)>,
    pub(crate) floor: u64,
}

/// The position at which reading a segment stopped, and the reason.
pub(crate) struct Stop {
    /// The offset at which the next frame would begin.
    pub(crate) at: u64,
    /// The last valid frame.
    pub(crate) last: FrameHeader,
    pub(crate) why: Why,
}

pub(crate) enum Why {
    /// The segment is complete, according to the next segment's header.
    Whole,
    /// The end of the log: no later data was ever durable. `wipe` is the end of the region to erase, if any, and `torn`
    /// is its length.
    End {
        wipe: Option<u64>,
        torn: u64,
    },
    Corrupt(Corrupt),
}

pub(crate) struct Recovery<'a, F: Files> {
    pub(crate) files: &'a mut F,
    pub(crate) options: &'a Options,
    /// A trait object, so that recovery is not compiled again for each caller.
    pub(crate) visit: &'a mut dyn FnMut(Replay<'_>),
    pub(crate) log: u64,
    /// The sequence number that the next record must have.
    pub(crate) expected: Sequence,
    pub(crate) floor: u64,
    pub(crate) recovered: Recovered,
}

fn corrupt<T: Into<String>>(file: String, offset: u64, problem: T) -> Corrupt {
    Corrupt { file, offset, problem: problem.into() }
}

impl<'a, F: Files> Recovery<'a, F> {
    pub(crate) fn new(
        files: &'a mut F,
        options: &'a Options,
        visit: &'a mut dyn FnMut(Replay<'_>),
    ) -> Self {
        Self {
            files,
            options,
            visit,
            log: 0,
            expected: Sequence::ZERO,
            floor: 0,
            recovered: Recovered::default(),
        }
    }

    fn heed(&self) -> bool {
        !self.options.planted.is(Mutant::IgnoresChecksum)
    }

    /// Replays the segments `ids`, which must be sorted and non-empty. Then repairs the end of the log and marks it as
    /// durable.
    pub(crate) fn run(mut self, ids: &[u64]) -> Result<Found<F::File>, OpenError> {
        let (headers, trouble) = self.headers(ids)?;
        if let Some(trouble) = &trouble
            && (headers.is_empty() || !self.options.truncates())
        {
            return Err(self.refusal(ids, trouble.clone()));
        }
        self.log = headers[0].log;
        self.expected = headers[0].first;
        self.recovered.first = headers[0].first;
        let mut stops: Vec<Stop> = Vec::new();
        let mut damage = None;
        for (place, header) in headers.iter().enumerate() {
            let stop = self.segment(header, headers.get(place + 1), place == 0)?;
            damage = match &stop {
                Ok(Stop { why: Why::Corrupt(why), .. }) | Err(why) => Some(why.clone()),
                Ok(_) => None,
            };
            stops.extend(stop);
            if damage.is_some() {
                break;
            }
        }
        let damage = damage.or(trouble).or_else(|| self.missing_start(ids[0]));
        match damage {
            Some(damage) if !self.options.truncates() || stops.is_empty() => {
                Err(self.refusal(ids, damage))
            }
            Some(damage) => self.repair(ids, &headers, &stops, damage),
            None => self.repair_tail(&headers, &stops),
        }
    }

    /// Reads the segment headers up to the first segment that is missing or has an invalid header. Returns the valid
    /// headers and that problem, if any.
    fn headers(&mut self, ids: &[u64]) -> Result<(Vec<SegmentHeader>, Option<Corrupt>), OpenError> {
        let mut headers: Vec<SegmentHeader> = Vec::new();
        for (place, &id) in ids.iter().enumerate() {
            let due = ids[0] + place as u64;
            if id != due {
                let problem =
                    format!("the file is missing, expected it before {}", segment_name(id));
                return Ok((headers, Some(corrupt(segment_name(due), 0, problem))));
            }
            match self.header(id, headers.last())? {
                Ok(header) => headers.push(header),
                Err(problem) => return Ok((headers, Some(corrupt(segment_name(id), 0, problem)))),
            }
        }
        Ok((headers, None))
    }

    fn header(
        &mut self,
        id: u64,
        previous: Option<&SegmentHeader>,
    ) -> Result<Result<SegmentHeader, String>, OpenError> {
        let heed = self.heed();
        let name = segment_name(id);
        let mut reader = Reader::open(self.files, name.clone())?;
        let bytes = match reader.bytes(self.files, 0, HEADER_LEN) {
            Err(Failed { unreadable: Some(_), .. }) => return Ok(Err(UNREADABLE.to_owned())),
            bytes => bytes?,
        };
        let header = match SegmentHeader::decode(bytes, heed) {
            Ok(header) => header,
            Err(HeaderProblem::Version(found)) => {
                return Err(OpenError::Version { file: name, found, expected: format::VERSION });
            }
            Err(HeaderProblem::Bad(problem)) => return Ok(Err(problem.to_owned())),
        };
        if header.segment != id {
            let problem = format!("the header is for segment {}, expected {id}", header.segment);
            return Ok(Err(problem));
        }
        if let Some(previous) = previous {
            if header.log != previous.log {
                return Ok(Err("it belongs to another log, expected one log per directory".into()));
            }
            if header.first < previous.first {
                return Ok(Err(format!(
                    "the first record is {}, expected at least {}",
                    header.first, previous.first
                )));
            }
        }
        Ok(Ok(header))
    }

    /// Reads and replays one segment. The inner error means that the start of the segment is damaged.
    fn segment(
        &mut self,
        header: &SegmentHeader,
        next: Option<&SegmentHeader>,
        oldest: bool,
    ) -> Result<Result<Stop, Corrupt>, OpenError> {
        let heed = self.heed();
        let name = segment_name(header.segment);
        self.floor = self.floor.max(header.floor);
        let mut at = format::first_frame(header.align);
        let mut last: Option<FrameHeader> = None;
        let mut reader = Reader::open(self.files, name.clone())?;
        loop {
            if let (Some(next), Some(frame)) = (next, last)
                && frame.end() >= next.previous_end
            {
                return Ok(Ok(Stop { at, last: frame, why: self.check_end(header, &frame, next) }));
            }
            let found = reader.frame(self.files, at, self.log, heed)?;
            let sound = match found {
                Ok(frame) if self.is_here(&frame, header, at) => frame,
                other => {
                    let proven = next.is_some() || last.is_none();
                    let why = self.unsound(&mut reader, header, other, at, proven)?;
                    let Some(last) = last else { return Ok(Err(must_be_corrupt(why))) };
                    return Ok(Ok(Stop { at, last, why }));
                }
            };
            if sound.kind == Kind::Seal {
                let why = corrupt(
                    segment_name(header.segment + 1),
                    0,
                    format!("the file is missing, expected it because {name} is sealed"),
                );
                let Some(last) = last else { return Ok(Err(why)) };
                return Ok(Ok(Stop { at, last, why: Why::Corrupt(why) }));
            }
            if let Err(problem) = self.show(&mut reader, &sound, at, oldest, last.is_none())? {
                let why = corrupt(name, at, problem);
                let Some(last) = last else { return Ok(Err(why)) };
                return Ok(Ok(Stop { at, last, why: Why::Corrupt(why) }));
            }
            last = Some(sound);
            at = format::align_up(sound.end(), header.align);
        }
    }

    fn is_here(&self, frame: &FrameHeader, header: &SegmentHeader, at: u64) -> bool {
        let any = self.options.planted.is(Mutant::RecycledRecordsRead);
        any || (frame.segment == header.segment && frame.offset == at)
    }

    /// Checks that a segment, which was read up to the frame `last`, ends exactly as the header `next` specifies.
    fn check_end(&self, header: &SegmentHeader, last: &FrameHeader, next: &SegmentHeader) -> Why {
        let whole = last.end() == next.previous_end
            && (last.checksum == next.previous_checksum || !self.heed())
            && self.expected == next.first;
        if whole {
            return Why::Whole;
        }
        let problem = format!(
            "the segment ends at byte {} before {}, expected byte {} and {} according to the next segment",
            last.end(),
            self.expected,
            next.previous_end,
            next.first
        );
        Why::Corrupt(corrupt(segment_name(header.segment), last.offset, problem))
    }

    /// Decides whether the lack of a valid frame of this segment at `at` is the end of the log or corruption.
    fn unsound(
        &mut self,
        reader: &mut Reader<F>,
        header: &SegmentHeader,
        found: Result<FrameHeader, NoFrame>,
        at: u64,
        proven: bool,
    ) -> Result<Why, OpenError> {
        let name = segment_name(header.segment);
        // Never treat an unreadable region as torn, because a later read may succeed.
        if let Err(NoFrame::Unreadable(place)) = found {
            return Ok(Why::Corrupt(corrupt(name, place, UNREADABLE)));
        }
        let mut problem = match found {
            Err(no) => no.problem().to_owned(),
            Ok(frame) if header.recycled && frame.segment < header.segment => {
                format!(
                    "found a stale frame of segment {}, which used this file before",
                    frame.segment
                )
            }
            Ok(frame) => {
                // The frame is valid but belongs to another location. A torn write cannot cause this.
                let problem = format!(
                    "the frame belongs to segment {} at byte {}, expected a frame for this location",
                    frame.segment, frame.offset
                );
                return Ok(Why::Corrupt(corrupt(name, at, problem)));
            }
        };
        if proven {
            problem.push_str(", expected a valid frame: a later write proves it was durable");
            return Ok(Why::Corrupt(corrupt(name, at, problem)));
        }
        let after = reader.after_damage(self.files, at, self.log, header.segment)?;
        if let Some(proof) = after.proof
            && !self.options.planted.is(Mutant::CutsInTheMiddle)
        {
            problem.push_str(&format!(
                ", expected a valid frame: the frame at byte {proof} proves it was durable"
            ));
            return Ok(Why::Corrupt(corrupt(name, at, problem)));
        }
        // The unreadable pages may contain the proof that `at` was durable.
        if let Some(pages) = after.unreadable {
            return Ok(Why::Corrupt(corrupt(name, pages.start, UNREADABLE)));
        }
        // In a recycled file, anything that is not a frame of this segment may be stale data.
        let used = match found {
            _ if !header.recycled => after.used,
            Err(NoFrame::Checksum) => {
                let claimed = FrameHeader::claimed_body(reader.bytes(self.files, at, FRAME_LEN)?);
                (at + FRAME_LEN as u64 + u64::from(claimed)).min(reader.len).max(after.end)
            }
            Ok(_) | Err(_) => after.end,
        };
        let wipe = (used > at).then_some(used);
        Ok(Why::End { wipe, torn: used - at })
    }

    /// Validates the contents of a frame with a correct checksum, and replays its items.
    fn show(
        &mut self,
        reader: &mut Reader<F>,
        frame: &FrameHeader,
        at: u64,
        oldest: bool,
        opening: bool,
    ) -> Result<Result<(), String>, OpenError> {
        let mut body = reader.bytes(self.files, at + FRAME_LEN as u64, frame.body as usize)?;
        if frame.durable > at {
            return Ok(Err("the frame claims that bytes after it are durable".into()));
        }
        if opening != (frame.kind == Kind::Start) {
            return Ok(Err("a frame is out of order, expected one `Start`, at the start".into()));
        }
        if frame.kind == Kind::Gap {
            let Some(from) = body.first_chunk::<8>().filter(|_| frame.first >= self.expected)
            else {
                return Ok(Err("malformed gap frame, expected the first lost record".into()));
            };
            let from = Sequence::new(u64::from_le_bytes(*from));
            self.recovered.gaps.push(from..frame.first);
            self.expected = frame.first;
            self.floor = self.floor.max(frame.floor);
            return Ok(Ok(()));
        }
        if frame.first != self.expected {
            return Ok(Err(format!(
                "the frame's first record is {}, expected {}",
                frame.first, self.expected
            )));
        }
        let mut sequence = frame.first;
        while !body.is_empty() {
            match format::take_item(&mut body) {
                Some(Item::Record(bytes)) => {
                    (self.visit)(Replay::Record { sequence, bytes });
                    sequence = sequence.next();
                }
                Some(Item::Head(head)) => {
                    self.recovered.head = Some(head.to_vec());
                    if !opening || oldest {
                        (self.visit)(Replay::Head(head));
                    }
                }
                None => {
                    return Ok(Err("the frame is malformed, expected complete items".into()));
                }
            }
        }
        if sequence != frame.next_sequence() {
            return Ok(Err("the frame's record count does not match its header".into()));
        }
        if opening && frame.body == 0 {
            self.recovered.head = None;
        }
        self.expected = sequence;
        self.floor = self.floor.max(frame.floor);
        Ok(Ok(()))
    }

    /// Returns the error for `damage`, with a remedy if only compacted segments are affected. A copy in several passes
    /// leaves such segments behind.
    fn refusal(&mut self, ids: &[u64], mut damage: Corrupt) -> OpenError {
        if let Some(start) = self.newest_floor(ids).map(segment_name)
            && damage.file < start
        {
            damage.problem += &format!(
                "; the log begins with {start}, so delete the older segments, which a copy has left"
            );
        }
        OpenError::Corrupt(damage)
    }

    /// Returns the floor that the newest of the segments `ids` records, if it is among them. The oldest and the newest
    /// segment must belong to the same log.
    fn newest_floor(&mut self, ids: &[u64]) -> Option<u64> {
        let [oldest, newest] =
            [ids.first()?, ids.last()?].map(|&id| self.header(id, None).ok()?.ok());
        let newest = newest.filter(|it| oldest.is_some_and(|oldest| oldest.log == it.log))?;
        let mut reader = Reader::open(self.files, segment_name(newest.segment)).ok()?;
        let (mut floor, mut at) = (newest.floor, format::first_frame(newest.align));
        while let Ok(Ok(frame)) = reader.frame(self.files, at, newest.log, true)
            && self.is_here(&frame, &newest, at)
        {
            floor = floor.max(frame.floor);
            at = format::align_up(frame.end(), newest.align);
        }
        ids.contains(&floor).then_some(floor)
    }

    fn missing_start(&mut self, oldest: u64) -> Option<Corrupt> {
        if oldest <= self.floor || self.options.planted.is(Mutant::ForgetsFloor) {
            return None;
        }
        let problem =
            format!("the file is missing, expected it as the oldest segment, not {oldest}");
        Some(corrupt(segment_name(self.floor), 0, problem))
    }
}

/// Extracts the corruption from `why`. Damage at the start of a segment is never a torn write.
fn must_be_corrupt(why: Why) -> Corrupt {
    match why {
        Why::Corrupt(corrupt) => corrupt,
        Why::Whole | Why::End { .. } => unreachable!("the start of a segment is always durable"),
    }
}
