//! Naming, reading and creating segment files.

use std::io;
use std::ops::Range;

use crate::error::{Failed, Naming as _, UNREADABLE};
use crate::files::{EIO, Files, PAGE};
use crate::format::{self, FRAME_LEN, FrameHeader, HEADER_LEN, Kind, SegmentHeader, Sequence};

/// The name of the file that is locked while a log is open.
pub const LOCK: &str = "lock";
/// The temporary name of a segment that is being created.
pub(crate) const NEXT: &str = "next.tmp";

/// The parsed name of a file in a log's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Name {
    Lock,
    Next,
    Segment(u64),
    Spare(u64),
}

impl Name {
    /// Parses a file name. Returns `None` if the file does not belong to a log.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        match name {
            LOCK => return Some(Self::Lock),
            NEXT => return Some(Self::Next),
            _ => {}
        }
        let (kind, digits) = name.split_once('-')?;
        if digits.len() != 20 || !digits.bytes().all(|it| it.is_ascii_digit()) {
            return None;
        }
        let id = digits.parse().ok().filter(|&id| id > 0)?;
        match kind {
            "segment" => Some(Self::Segment(id)),
            "spare" => Some(Self::Spare(id)),
            _ => None,
        }
    }
}

/// Returns the file name of the segment with this number.
pub fn segment_name(id: u64) -> String {
    format!("segment-{id:020}")
}

pub(crate) fn spare_name(id: u64) -> String {
    format!("spare-{id:020}")
}

/// Returns the size of a read, in bytes.
fn chunk_len() -> usize {
    platform::limit("pages per read", 256, 2..=8) * PAGE as usize
}

/// A buffered reader that keeps a window of a file in memory.
pub(crate) struct Reader<F: Files> {
    file: F::File,
    pub(crate) name: String,
    pub(crate) len: u64,
    window: Vec<u8>,
    /// The file offset of the window. The first `filled` bytes of the window are valid.
    at: u64,
    filled: usize,
}

/// The reason why there is no valid frame at an offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NoFrame {
    /// The bytes are zero, or the file ends.
    Nothing,
    /// The bytes are not a frame header.
    Unknown,
    /// The length in the header exceeds the rest of the file.
    Short,
    /// The checksum does not match.
    Checksum,
    /// The byte at this offset is unreadable.
    Unreadable(u64),
}

impl NoFrame {
    pub(crate) fn problem(self) -> &'static str {
        match self {
            Self::Nothing => "found only zeroes or the end of the file",
            Self::Unknown => "the bytes are not a frame header",
            Self::Short => "the frame extends past the end of the file",
            Self::Checksum => "the frame's checksum does not match",
            Self::Unreadable(_) => UNREADABLE,
        }
    }
}

impl<F: Files> Reader<F> {
    pub(crate) fn open(files: &mut F, name: String) -> Result<Self, Failed> {
        let file = files.open(&name).or_failed("open", &name)?;
        let len = files.len(&file).or_failed("stat", &name)?;
        Ok(Self { file, name, len, window: Vec::new(), at: 0, filled: 0 })
    }

    /// Returns the `len` bytes at `offset`, or fewer if the file ends.
    pub(crate) fn bytes(
        &mut self,
        files: &mut F,
        offset: u64,
        len: usize,
    ) -> Result<&[u8], Failed> {
        let len = len.min(usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX));
        let inside = offset >= self.at && offset + len as u64 <= self.at + self.filled as u64;
        if !inside {
            let rest = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX);
            let want = len.max(chunk_len()).min(rest);
            if self.window.len() < want {
                self.window.resize(want, 0);
            }
            let unread = self.fill(files, offset, want).or_failed("read", &self.name)?;
            if let Some(source) = unread.filter(|_| self.filled < len) {
                let unreadable = Some(offset + self.filled as u64);
                return Err(Failed { action: "read", file: self.name.clone(), source, unreadable });
            }
        }
        let start = (offset - self.at) as usize;
        Ok(&self.window[start..(start + len).min(self.filled)])
    }

    /// Reads `want` bytes at `offset` into the window. If a page is unreadable, keeps the bytes before that page and
    /// returns the error as `Ok(Some(_))`.
    fn fill(&mut self, files: &mut F, offset: u64, want: usize) -> io::Result<Option<io::Error>> {
        (self.at, self.filled) = (offset, 0);
        match files.read_at(&self.file, offset, &mut self.window[..want]) {
            Err(error) if is_unreadable(&error) => {}
            read => {
                self.filled = read?;
                return Ok(None);
            }
        }
        while self.filled < want {
            let from = offset + self.filled as u64;
            let len = ((PAGE - from % PAGE) as usize).min(want - self.filled);
            let page = &mut self.window[self.filled..][..len];
            match files.read_at(&self.file, from, page) {
                Ok(0) => break,
                Err(error) if is_unreadable(&error) => return Ok(Some(error)),
                read => self.filled += read?,
            }
        }
        Ok(None)
    }

    /// Returns the header of the frame at `offset` if the frame is valid. The frame may belong to any segment.
    pub(crate) fn frame(
        &mut self,
        files: &mut F,
        offset: u64,
        log: u64,
        heed: bool,
    ) -> Result<Result<FrameHeader, NoFrame>, Failed> {
        match self.readable_frame(files, offset, log, heed) {
            Err(Failed { unreadable: Some(place), .. }) => Ok(Err(NoFrame::Unreadable(place))),
            found => found,
        }
    }

    fn readable_frame(
        &mut self,
        files: &mut F,
        offset: u64,
        log: u64,
        heed: bool,
    ) -> Result<Result<FrameHeader, NoFrame>, Failed> {
        let header = self.bytes(files, offset, FRAME_LEN)?;
        if !FrameHeader::is_likely(header) {
            let nothing = header.iter().all(|&it| it == 0);
            return Ok(Err(if nothing { NoFrame::Nothing } else { NoFrame::Unknown }));
        }
        let len = FRAME_LEN + FrameHeader::claimed_body(header) as usize;
        let frame = self.bytes(files, offset, len)?;
        if frame.len() < len {
            return Ok(Err(NoFrame::Short));
        }
        Ok(FrameHeader::verify(frame, log, heed).ok_or(NoFrame::Checksum))
    }

    /// Scans the rest of the file after the damage at `offset`, for evidence of whether the damaged location was
    /// durable.
    pub(crate) fn after_damage(
        &mut self,
        files: &mut F,
        offset: u64,
        log: u64,
        segment: u64,
    ) -> Result<AfterDamage, Failed> {
        let (end, used, last) = (offset, offset, Sequence::ZERO);
        let mut after = AfterDamage { proof: None, end, used, last, unreadable: None };
        let step = format::ALIGN_MIN as usize;
        let mut at = offset;
        while at < self.len {
            // Chunks overlap by one frame header, so that no header is missed at a chunk boundary.
            let len = match self.bytes(files, at, chunk_len()).map(<[u8]>::len) {
                Err(Failed { unreadable: Some(place), .. }) if place > at => (place - at) as usize,
                Err(Failed { unreadable: Some(place), .. }) => {
                    at = (place + 1).next_multiple_of(PAGE);
                    after.unreadable.get_or_insert(place..at).end = at;
                    after.end = after.end.max(at);
                    continue;
                }
                len => len?,
            };
            let chunk = self.bytes(files, at, len)?;
            if let Some(last) = chunk.iter().rposition(|&it| it != 0) {
                after.used = at + last as u64 + 1;
            }
            let likely = |place: &usize| FrameHeader::is_likely(&chunk[*place..]);
            let places: Vec<usize> = (0..chunk.len()).step_by(step).filter(likely).collect();
            let taken =
                if chunk.len() < chunk_len() { chunk.len() } else { chunk_len() - FRAME_LEN };
            for place in places.into_iter().filter(|&place| place < taken) {
                let place = at + place as u64;
                if place > offset {
                    self.look(files, (place, offset), (log, segment), &mut after)?;
                }
            }
            at += taken.max(1) as u64;
        }
        Ok(after)
    }

    fn look(
        &mut self,
        files: &mut F,
        (place, damage): (u64, u64),
        (log, segment): (u64, u64),
        after: &mut AfterDamage,
    ) -> Result<(), Failed> {
        // Check the location before reading the body. Records may contain many fake frame headers with large lengths.
        if !FrameHeader::claims_place(self.bytes(files, place, FRAME_LEN)?, segment, place) {
            return Ok(());
        }
        let Ok(frame) = self.frame(files, place, log, true)? else { return Ok(()) };
        after.last = after.last.max(frame.next_sequence().prev());
        after.end = after.end.max(frame.end());
        if frame.durable > damage && after.proof.is_none() {
            after.proof = Some(place);
        }
        Ok(())
    }
}

/// The result of scanning a segment after a damaged location.
#[derive(Clone, Debug)]
pub(crate) struct AfterDamage {
    /// The offset of the first valid frame that was written after the damaged location became durable.
    pub(crate) proof: Option<u64>,
    /// The end of the last valid frame or the last unreadable page, whichever is later.
    pub(crate) end: u64,
    /// The offset after the last non-zero byte.
    pub(crate) used: u64,
    /// The highest sequence number that a valid frame shows to have been used.
    pub(crate) last: Sequence,
    /// The range from the first unreadable byte to the end of the last unreadable page.
    pub(crate) unreadable: Option<Range<u64>>,
}

/// Returns `true` if `error` is a media error, in which case the rest of the file may still be readable.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(EIO)
}

/// The active segment, to which new frames are appended.
pub(crate) struct Active<T> {
    pub(crate) file: T,
    pub(crate) name: String,
    pub(crate) header: SegmentHeader,
    /// The end offset of the last frame. `checksum` is that frame's checksum.
    pub(crate) end: u64,
    pub(crate) checksum: u64,
    /// The value of `end` after the last marks that proved all earlier frames durable.
    pub(crate) proven: u64,
    /// The length of the file, including preallocated space.
    pub(crate) prepared: u64,
}

impl<T> Active<T> {
    pub(crate) fn next_frame(&self) -> u64 {
        format::align_up(self.end, self.header.align)
    }

    /// Returns the header of the next frame, with no records and no checksum. It declares all earlier frames durable.
    pub(crate) fn next_header(
        &self,
        kind: Kind,
        first: Sequence,
        floor: u64,
        body: &[u8],
    ) -> FrameHeader {
        let at = self.next_frame();
        FrameHeader {
            checksum: 0,
            kind,
            body: body.len() as u32,
            segment: self.header.segment,
            offset: at,
            durable: at,
            first,
            records: 0,
            floor,
        }
    }

    /// Returns the required file length if the last batch ends at `end`.
    pub(crate) fn with_room(&self, end: u64) -> u64 {
        with_room(end, self.header.align)
    }

    /// Returns `true` if the segment contains only its header and an empty start frame.
    pub(crate) fn is_fresh(&self) -> bool {
        self.end <= format::first_frame(self.header.align) + FRAME_LEN as u64
    }
}

/// Returns the file length required for frames up to `end`, plus reserved space for two frames that must fit even on a
/// full disk: the seal, and the mark of a compaction, which may be the only way to free space.
fn with_room(end: u64, align: u32) -> u64 {
    let seal = format::align_up(format::align_up(end, align) + FRAME_LEN as u64, align);
    seal + FRAME_LEN as u64
}

/// Encodes a frame from `header` and `body`. Returns the bytes and the checksum.
pub(crate) fn frame(header: FrameHeader, body: &[u8], log: u64) -> (Vec<u8>, u64) {
    let mut bytes = vec![0; FRAME_LEN];
    bytes.extend_from_slice(body);
    let checksum = header.seal(&mut bytes, log);
    (bytes, checksum)
}

/// Creates a segment under a temporary name, with the header, the start frame and the reserved space. A new file is
/// zero-filled up to `prepare` bytes, but a reused `spare` is not.
///
/// The file is renamed only after it is durable. A file with a segment name therefore has a valid start, and damage
/// there is never mistaken for a torn write.
pub(crate) fn begin<F: Files>(
    files: &mut F,
    header: SegmentHeader,
    head: Option<&[u8]>,
    spare: Option<&str>,
    prepare: u64,
    sync_dir: bool,
) -> Result<Active<F::File>, Failed> {
    let working = spare.unwrap_or(NEXT);
    let file = match spare {
        Some(spare) => files.open(spare).or_failed("open", spare)?,
        None => files.create(NEXT).or_failed("create", NEXT)?,
    };
    let at = format::first_frame(header.align);
    let mut body = Vec::new();
    if let Some(head) = head {
        body.extend_from_slice(&format::head_prefix(head.len()));
        body.extend_from_slice(head);
    }
    let start = FrameHeader {
        checksum: 0,
        kind: Kind::Start,
        body: body.len() as u32,
        segment: header.segment,
        offset: at,
        durable: 0,
        first: header.first,
        records: 0,
        floor: header.floor,
    };
    let (frame, checksum) = frame(start, &body, header.log);
    let mut bytes = header.encode().to_vec();
    debug_assert_eq!(bytes.len(), HEADER_LEN);
    bytes.resize(at as usize, 0);
    bytes.extend_from_slice(&frame);
    let end = bytes.len() as u64;
    let room = with_room(end, header.align);
    bytes.resize(if spare.is_none() { room.max(prepare) } else { room } as usize, 0);
    files.write_at(&file, 0, &bytes).or_failed("write", working)?;
    files.sync(&file).or_failed("sync", working)?;
    let name = segment_name(header.segment);
    files.rename(working, &name).or_failed("rename", working)?;
    if sync_dir {
        files.sync_dir().or_failed("sync the directory of", &name)?;
    }
    let prepared = files.len(&file).or_failed("stat", &name)?;
    Ok(Active { file, name, header, end, checksum, proven: 0, prepared })
}
