//! Segments: the names of their files, how they are read, how one is begun.

use std::io;
use std::ops::Range;

use crate::error::{Failed, Naming as _, UNREADABLE};
use crate::files::{EIO, Files, PAGE};
use crate::format::{self, FRAME_LEN, FrameHeader, HEADER_LEN, Kind, SegmentHeader, Sequence};

/// The name of the file that is locked while a log is open.
pub const LOCK: &str = "lock";
/// A segment that is not finished yet.
pub(crate) const NEXT: &str = "next.tmp";

/// What a file in the directory of a log is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Name {
    Lock,
    Next,
    Segment(u64),
    Spare(u64),
}

impl Name {
    /// None for a file that is not ours.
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

/// How much is read at a time, in bytes.
const CHUNK: usize = 1 << 20;

/// Reads a file through a window.
pub(crate) struct Reader<T> {
    file: T,
    pub(crate) name: String,
    pub(crate) len: u64,
    window: Vec<u8>,
    /// Where the window begins, and how much of it is filled.
    at: u64,
    filled: usize,
}

/// Why there is no frame at some place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NoFrame {
    /// Zeroes, or the end of the file.
    Nothing,
    /// Something else.
    Unknown,
    /// A header that claims more than the file has.
    Short,
    /// The checksum does not match.
    Checksum,
    /// The disk does not read this byte.
    Unreadable(u64),
}

impl NoFrame {
    pub(crate) fn problem(self) -> &'static str {
        match self {
            Self::Nothing => "nothing is there",
            Self::Unknown => "what is there does not begin as a frame does",
            Self::Short => "the frame there claims to be longer than the file",
            Self::Checksum => "the checksum of the frame there does not match",
            Self::Unreadable(_) => UNREADABLE,
        }
    }
}

impl<T: Send> Reader<T> {
    pub(crate) fn open<F: Files<File = T>>(files: &mut F, name: String) -> Result<Self, Failed> {
        let file = files.open(&name).or_failed("open", &name)?;
        let len = files.len(&file).or_failed("measure", &name)?;
        Ok(Self { file, name, len, window: Vec::new(), at: 0, filled: 0 })
    }

    /// The `len` bytes at `offset`, or as many as there are.
    pub(crate) fn bytes<F: Files<File = T>>(
        &mut self,
        files: &mut F,
        offset: u64,
        len: usize,
    ) -> Result<&[u8], Failed> {
        let len = len.min(usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX));
        let inside = offset >= self.at && offset + len as u64 <= self.at + self.filled as u64;
        if !inside {
            let rest = usize::try_from(self.len.saturating_sub(offset)).unwrap_or(usize::MAX);
            let want = len.max(CHUNK).min(rest);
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

    /// Has the window begin at `offset`, with `want` bytes, or as many as there are before one that
    /// the disk does not read: then returns the error.
    fn fill<F: Files<File = T>>(
        &mut self,
        files: &mut F,
        offset: u64,
        want: usize,
    ) -> io::Result<Option<io::Error>> {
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

    /// The frame at `offset`, if it is sound, whatever segment it is of.
    pub(crate) fn frame<F: Files<File = T>>(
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

    fn readable_frame<F: Files<File = T>>(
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

    /// What follows the header of a frame that was found.
    pub(crate) fn body<F: Files<File = T>>(
        &mut self,
        files: &mut F,
        frame: &FrameHeader,
        offset: u64,
    ) -> Result<&[u8], Failed> {
        self.bytes(files, offset + FRAME_LEN as u64, frame.body as usize)
    }

    /// What the rest of the file, from after `offset` on, says about damage at `offset`.
    pub(crate) fn after_damage<F: Files<File = T>>(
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
            // Overlapping by a header, so that none is missed where two chunks meet.
            let len = match self.bytes(files, at, CHUNK).map(<[u8]>::len) {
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
            let taken = if chunk.len() < CHUNK { chunk.len() } else { CHUNK - FRAME_LEN };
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

    fn look<F: Files<File = T>>(
        &mut self,
        files: &mut F,
        (place, damage): (u64, u64),
        (log, segment): (u64, u64),
        after: &mut AfterDamage,
    ) -> Result<(), Failed> {
        // Before its body is read: records may hold what looks like frames, many and long ones.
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

/// What comes after damage.
#[derive(Clone, Debug)]
pub(crate) struct AfterDamage {
    /// The first sound frame that was written when the damaged place was durable.
    pub(crate) proof: Option<u64>,
    /// Where the last sound frame ends, or the last page that the disk does not read.
    pub(crate) end: u64,
    /// Where the zeroes up to the end of the file begin.
    pub(crate) used: u64,
    /// The last record number that a sound frame names.
    pub(crate) last: Sequence,
    /// From the first byte that the disk does not read to the end of the last such page.
    pub(crate) unreadable: Option<Range<u64>>,
}

/// Whether the disk does not read what is there, where it may well read the rest of the file.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(EIO)
}

/// The segment that is written to.
pub(crate) struct Active<T> {
    pub(crate) file: T,
    pub(crate) name: String,
    pub(crate) header: SegmentHeader,
    /// Where the last frame ends, and its checksum.
    pub(crate) end: u64,
    pub(crate) checksum: u64,
    /// Where it ended when marks were last written that prove all before them.
    pub(crate) proven: u64,
    /// Up to where bytes were written, zeroes mostly.
    pub(crate) prepared: u64,
}

impl<T> Active<T> {
    /// Where the next frame begins.
    pub(crate) fn next_frame(&self) -> u64 {
        format::align_up(self.end, self.header.align)
    }

    /// How far the file must reach when the last batch ends at `end`.
    pub(crate) fn with_room(&self, end: u64) -> u64 {
        with_room(end, self.header.align)
    }

    /// Whether nothing was written to it but how it begins.
    pub(crate) fn is_fresh(&self) -> bool {
        self.end <= format::first_frame(self.header.align) + FRAME_LEN as u64
    }
}

/// After frames up to `end`, room is kept for what must be written on a full disk, too: the mark of a
/// compaction, which may be how room is made, and the seal. Returns where that ends.
fn with_room(end: u64, align: u32) -> u64 {
    let seal = format::align_up(format::align_up(end, align) + FRAME_LEN as u64, align);
    seal + FRAME_LEN as u64
}

/// A frame of its own, with its header written.
pub(crate) fn frame(header: FrameHeader, body: &[u8], log: u64) -> (Vec<u8>, u64) {
    let mut bytes = vec![0; FRAME_LEN];
    bytes.extend_from_slice(body);
    let checksum = header.seal(&mut bytes, log);
    (bytes, checksum)
}

/// Makes a segment under another name: header, first frame, room and, unless it is written over an old
/// one, `prepare` bytes in all. When it is all durable, and only then, it gets its name: a segment
/// that has its name has a sound beginning, so damage there is never taken for a torn write.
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
    let prepared = files.len(&file).or_failed("measure", &name)?;
    Ok(Active { file, name, header, end, checksum, proven: 0, prepared })
}
