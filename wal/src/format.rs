//! The on-disk format, as specified in `FORMAT.md`. This module does no I/O.

use std::fmt;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The sequence number of a record. Numbers start at 1, increase by one per record, and are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Sequence(u64);

impl Sequence {
    /// The sequence number that precedes the first record.
    pub const ZERO: Self = Self(0);

    /// Creates a sequence number from an integer.
    pub const fn new(number: u64) -> Self {
        Self(number)
    }

    /// Returns the sequence number as an integer.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// Returns the next sequence number.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    pub(crate) const fn plus(self, count: u32) -> Self {
        Self(self.0.saturating_add(count as u64))
    }

    pub(crate) const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl fmt::Debug for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "r{}", self.0)
    }
}

impl fmt::Display for Sequence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

pub(crate) const VERSION: u32 = 1;
/// The length of a segment's header, in bytes.
pub(crate) const HEADER_LEN: usize = 96;
/// The length of a frame's header, in bytes.
pub(crate) const FRAME_LEN: usize = 64;
/// The size of the length prefix before each record or head, in bytes.
pub(crate) const ITEM_LEN: usize = 4;
/// The minimum alignment of frames, in bytes.
pub(crate) const ALIGN_MIN: u32 = 8;
const ALIGN_MAX: u32 = 4096;

const SEGMENT_MAGIC: [u8; 8] = *b"wal-sgmt";
const FRAME_MAGIC: [u8; 4] = *b"walf";
/// The bit in an item's length prefix that marks the item as a head.
const HEAD_BIT: u32 = 1 << 31;

pub(crate) fn is_align(align: u32) -> bool {
    align.is_power_of_two() && (ALIGN_MIN..=ALIGN_MAX).contains(&align)
}

pub(crate) fn align_up(offset: u64, align: u32) -> u64 {
    offset.next_multiple_of(u64::from(align))
}

pub(crate) fn first_frame(align: u32) -> u64 {
    align_up(HEADER_LEN as u64, align)
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct SegmentHeader {
    pub(crate) align: u32,
    /// The log ID, chosen at random when the log is created. It distinguishes the files of different logs.
    pub(crate) log: u64,
    /// The segment number. Numbers are consecutive and start at 1.
    pub(crate) segment: u64,
    /// The sequence number of the segment's first record, or of the next record if the segment is empty.
    pub(crate) first: Sequence,
    /// The end offset of the previous segment's last frame, followed by that frame's checksum.
    pub(crate) previous_end: u64,
    pub(crate) previous_checksum: u64,
    /// The oldest segment that is still needed.
    pub(crate) floor: u64,
    /// Whether the file was reused and may contain stale data.
    pub(crate) recycled: bool,
}

/// The reason why a segment header cannot be decoded.
#[derive(Debug)]
pub(crate) enum HeaderProblem {
    Version(u32),
    Bad(&'static str),
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> [u8; HEADER_LEN] {
        let mut bytes = [0; HEADER_LEN];
        bytes[8..16].copy_from_slice(&SEGMENT_MAGIC);
        bytes[16..20].copy_from_slice(&VERSION.to_le_bytes());
        bytes[20..24].copy_from_slice(&self.align.to_le_bytes());
        let words = [
            self.log,
            self.segment,
            self.first.0,
            self.previous_end,
            self.previous_checksum,
            self.floor,
            u64::from(self.recycled),
        ];
        for (place, word) in bytes[24..].as_chunks_mut().0.iter_mut().zip(words) {
            *place = word.to_le_bytes();
        }
        let checksum = xxh3_64_with_seed(&bytes[8..], 0);
        bytes[..8].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    pub(crate) fn decode(bytes: &[u8], heed: bool) -> Result<Self, HeaderProblem> {
        let bad = |problem| Err(HeaderProblem::Bad(problem));
        if bytes.len() < HEADER_LEN {
            return bad("the file ends within its header, expected 96 bytes");
        }
        let bytes = &bytes[..HEADER_LEN];
        if bytes[8..16] != SEGMENT_MAGIC {
            return bad("the file is not a segment, expected `wal-sgmt` at byte 8");
        }
        let version = u32_at(bytes, 16);
        if version != VERSION {
            return Err(HeaderProblem::Version(version));
        }
        if heed && u64_at(bytes, 0) != xxh3_64_with_seed(&bytes[8..], 0) {
            return bad("the header's checksum does not match, expected a match");
        }
        let align = u32_at(bytes, 20);
        if !is_align(align) {
            return bad("the alignment is invalid, expected a power of two from 8 to 4096");
        }
        Ok(Self {
            align,
            log: u64_at(bytes, 24),
            segment: u64_at(bytes, 32),
            first: Sequence(u64_at(bytes, 40)),
            previous_end: u64_at(bytes, 48),
            previous_checksum: u64_at(bytes, 56),
            floor: u64_at(bytes, 64),
            recycled: u64_at(bytes, 72) & 1 == 1,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// The records and heads written by one sync.
    Batch = 0,
    /// A frame without a body, written only to record the durable offset and the floor in its header.
    Mark = 1,
    /// The first frame of a segment. It holds the head as of the segment's creation.
    Start = 2,
    /// The last frame of a segment. It records that a next segment exists.
    Seal = 3,
    /// Replaces corrupt records that were discarded. Sequence numbers resume after the lost range.
    Gap = 4,
}

impl Kind {
    fn of(code: u32) -> Option<Self> {
        let all = [Self::Batch, Self::Mark, Self::Start, Self::Seal, Self::Gap];
        all.into_iter().find(|&kind| kind as u32 == code)
    }
}

/// The header of a frame, which is the checksummed unit of data in a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct FrameHeader {
    pub(crate) checksum: u64,
    pub(crate) kind: Kind,
    /// The length of the body, in bytes.
    pub(crate) body: u32,
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    /// The offset up to which the segment was durable when the frame was written.
    pub(crate) durable: u64,
    /// The sequence number of the frame's first record, or of the next record if the frame has no records.
    pub(crate) first: Sequence,
    pub(crate) records: u32,
    /// The oldest segment that is still needed.
    pub(crate) floor: u64,
}

impl FrameHeader {
    pub(crate) fn end(&self) -> u64 {
        self.offset + FRAME_LEN as u64 + u64::from(self.body)
    }

    pub(crate) fn next_sequence(&self) -> Sequence {
        self.first.plus(self.records)
    }

    /// Returns `true` if `bytes` is long enough for a frame header and has the frame magic.
    pub(crate) fn is_likely(bytes: &[u8]) -> bool {
        bytes.len() >= FRAME_LEN && bytes[8..12] == FRAME_MAGIC
    }

    /// Returns the unverified body length from the header at the start of `bytes`.
    pub(crate) fn claimed_body(bytes: &[u8]) -> u32 {
        u32_at(bytes, 12)
    }

    /// Returns `true` if the unverified header at the start of `bytes` names this `segment` and `offset`.
    pub(crate) fn claims_place(bytes: &[u8], segment: u64, offset: u64) -> bool {
        (u64_at(bytes, 16), u64_at(bytes, 24)) == (segment, offset)
    }

    /// Encodes the header into the start of `frame`, which must already contain the body. Returns the frame's checksum.
    pub(crate) fn seal(&self, frame: &mut [u8], log: u64) -> u64 {
        frame[8..12].copy_from_slice(&FRAME_MAGIC);
        frame[12..16].copy_from_slice(&self.body.to_le_bytes());
        let words = [self.segment, self.offset, self.durable, self.first.0, self.floor];
        for (place, word) in frame[16..56].as_chunks_mut().0.iter_mut().zip(words) {
            *place = word.to_le_bytes();
        }
        frame[56..60].copy_from_slice(&self.records.to_le_bytes());
        frame[60..64].copy_from_slice(&(self.kind as u32).to_le_bytes());
        let checksum = xxh3_64_with_seed(&frame[8..], log);
        frame[..8].copy_from_slice(&checksum.to_le_bytes());
        checksum
    }

    /// Decodes the header of `frame`, which must have the length given in the header. Returns `None` if the checksum
    /// does not match or the kind is unknown.
    pub(crate) fn verify(frame: &[u8], log: u64, heed: bool) -> Option<Self> {
        let checksum = u64_at(frame, 0);
        if heed && checksum != xxh3_64_with_seed(&frame[8..], log) {
            return None;
        }
        Some(Self {
            checksum,
            kind: Kind::of(u32_at(frame, 60))?,
            body: u32_at(frame, 12),
            segment: u64_at(frame, 16),
            offset: u64_at(frame, 24),
            durable: u64_at(frame, 32),
            first: Sequence(u64_at(frame, 40)),
            floor: u64_at(frame, 48),
            records: u32_at(frame, 56),
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Item<'a> {
    Record(&'a [u8]),
    Head(&'a [u8]),
}

pub(crate) fn record_prefix(len: usize) -> [u8; ITEM_LEN] {
    (len as u32).to_le_bytes()
}

pub(crate) fn head_prefix(len: usize) -> [u8; ITEM_LEN] {
    (len as u32 | HEAD_BIT).to_le_bytes()
}

/// Removes the first item from `body` and returns it. Returns `None` if `body` is empty or malformed.
pub(crate) fn take_item<'a>(body: &mut &'a [u8]) -> Option<Item<'a>> {
    let (prefix, rest) = body.split_first_chunk::<ITEM_LEN>()?;
    let prefix = u32::from_le_bytes(*prefix);
    let (item, rest) = rest.split_at_checked((prefix & !HEAD_BIT) as usize)?;
    *body = rest;
    Some(if prefix & HEAD_BIT == 0 { Item::Record(item) } else { Item::Head(item) })
}
