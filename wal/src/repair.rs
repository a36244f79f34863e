//! Repairs a log after replay: erases a torn tail, makes the remaining data durable, and discards corrupt data if the
//! options allow it.

use crate::error::{Corrupt, Failed, Naming as _, OpenError};
use crate::files::{Files, PAGE};
use crate::format::{self, FRAME_LEN, FrameHeader, Kind, SegmentHeader, Sequence};
use crate::mutants::Mutant;
use crate::recovery::{Found, Recovery, Stop, Torn, Why};
use crate::segment::{self, Active, Reader, is_unreadable, segment_name};

const GAP_LEN: u64 = FRAME_LEN as u64 + 8;

impl<F: Files> Recovery<'_, F> {
    /// Completes recovery of a log without corruption. Erases the torn tail, if any, and makes the remaining data
    /// durable.
    pub(crate) fn repair_tail(
        mut self,
        headers: &[SegmentHeader],
        stops: &[Stop],
    ) -> Result<Found<F::File>, OpenError> {
        let (Some(header), Some(stop)) = (headers.last(), stops.last()) else {
            unreachable!("a log has at least one segment, or is damaged")
        };
        let mut active = self.activate(header, stop)?;
        self.files.sync_dir().or_failed("sync the directory of", &active.name)?;
        if let Why::End { wipe: Some(wipe), torn } = stop.why {
            let file = active.name.clone();
            self.recovered.torn = Some(Torn { file, offset: stop.at, bytes: torn });
            if self.options.planted.is(Mutant::KeepsTornTail) {
                active.end = stop.at + torn;
            } else {
                wipe_out(self.files, &active, stop.at, wipe)?;
            }
        }
        if stop.last.kind == Kind::Gap {
            // The repair has not finished. After a failed sync, its zeroes exist only in the page cache.
            wipe_out(self.files, &active, stop.at, active.prepared.max(stop.at))?;
        }
        self.seal_previous(headers, stops)?;
        if !self.options.planted.is(Mutant::TrustsPageCache) {
            self.write_again(&active, stop)?;
            if !is_proven(&stop.last) || stop.last.floor != self.floor {
                prove(self.files, &mut active, self.expected, self.floor)?;
            }
        }
        self.finish(headers, active)
    }

    fn activate(
        &mut self,
        header: &SegmentHeader,
        stop: &Stop,
    ) -> Result<Active<F::File>, OpenError> {
        let name = segment_name(header.segment);
        let file = self.files.open(&name).or_failed("open", &name)?;
        let prepared = self.files.len(&file).or_failed("stat", &name)?;
        let (end, checksum) = (stop.last.end(), stop.last.checksum);
        let proven = if is_proven(&stop.last) { end } else { 0 };
        Ok(Active { file, name, header: *header, end, checksum, proven, prepared })
    }

    /// Rewrites the seal of the second-to-last segment. The process may have crashed before the seal was written or
    /// synced, so even a readable seal may exist only in the page cache.
    fn seal_previous(
        &mut self,
        headers: &[SegmentHeader],
        stops: &[Stop],
    ) -> Result<(), OpenError> {
        let ([.., header, next], [.., stop, _]) = (headers, stops) else { return Ok(()) };
        if self.options.planted.is(Mutant::ForgetsSeal) {
            return Ok(());
        }
        let mut active = self.activate(header, stop)?;
        match write_frame(self.files, &mut active, Kind::Seal, next.first, self.floor, &[]) {
            // Earlier releases reserved no space for the seal, or the seal's page may be bad. The next open retries.
            Err(failed) if failed.is_full() => Ok(()),
            Err(failed) if failed.action == "write" && is_unreadable(&failed.source) => Ok(()),
            other => Ok(other?),
        }
    }

    /// Rewrites and syncs the last frame, before a mark declares it durable. The frame may exist only in the page
    /// cache, either because the process crashed before the sync, or because a failed sync marked the pages as clean.
    fn write_again(&mut self, active: &Active<F::File>, stop: &Stop) -> Result<(), OpenError> {
        let from = stop.last.durable;
        let len = (stop.last.end() - from) as usize;
        let name = active.name.clone();
        let mut reader = Reader::open(self.files, name.clone())?;
        let bytes = reader.bytes(self.files, from, len)?.to_vec();
        self.files.write_at(&active.file, from, &bytes).or_failed("write", &name)?;
        self.files.sync(&active.file).or_failed("sync", &name)?;
        Ok(())
    }

    /// Discards everything from the damage onwards. After a crash during the repair, the log is either still corrupt
    /// and can be repaired again, or it reports the gap.
    pub(crate) fn repair(
        mut self,
        ids: &[u64],
        headers: &[SegmentHeader],
        stops: &[Stop],
        damage: Corrupt,
    ) -> Result<Found<F::File>, OpenError> {
        let kept = stops.len();
        let (header, stop) = (&headers[kept - 1], &stops[kept - 1]);
        let lost_from = self.expected;
        let mut active = self.activate(header, stop)?;
        // The mark below must not follow the gap frame directly, or it would prove a gap whose sync has failed.
        let mut end = stop.at + GAP_LEN + u64::from(header.align);
        let mut last = self.expected.prev();
        let mut unreadable = None;
        for &id in ids.iter().filter(|&&id| id >= header.segment) {
            let here = id == header.segment;
            let mut reader = Reader::open(self.files, segment_name(id))?;
            let from = if here { stop.at } else { 0 };
            let after = reader.after_damage(self.files, from, self.log, id)?;
            last = last.max(after.last);
            if here {
                end = end.max(after.end);
                unreadable = after.unreadable;
            }
        }
        self.write_again(&active, stop)?;
        // The floor may have been recorded in a lost frame, so reset it to the oldest existing segment.
        self.floor = ids[0];
        self.expected = last.next();
        // The gap frame may overwrite the only proof of the corruption (such as a seal), and may itself be torn. Write
        // a mark after all existing frames first, so that a proof remains.
        let kept_end = std::mem::replace(&mut active.end, end);
        write_frame(self.files, &mut active, Kind::Mark, self.expected, self.floor, &[])?;
        active.end = kept_end;
        // An old frame that follows the gap directly would prove it too.
        let next = format::align_up(stop.at + GAP_LEN, header.align);
        if unreadable.as_ref().is_none_or(|pages| !pages.contains(&next)) {
            wipe_out(self.files, &active, next, next + 8)?;
        }
        // An unreadable page cannot be partially written, so overwrite such pages completely.
        if let Some(pages) = unreadable {
            wipe_out(self.files, &active, pages.start, pages.end)?;
        }
        let body = lost_from.get().to_le_bytes();
        write_frame(self.files, &mut active, Kind::Gap, self.expected, self.floor, &body)?;
        // An interrupted repair may have removed a segment without a sync.
        self.files.sync_dir().or_failed("sync the directory of", &active.name)?;
        for &id in ids.iter().rev().filter(|&&id| id > header.segment) {
            let name = segment_name(id);
            self.files.remove(&name).or_failed("remove", &name)?;
            self.files.sync_dir().or_failed("sync the directory of", &name)?;
        }
        wipe_out(self.files, &active, active.end, active.prepared)?;
        prove(self.files, &mut active, self.expected, self.floor)?;
        self.recovered.gaps.push(lost_from..self.expected);
        self.recovered.corrupt = Some(damage);
        self.finish(&headers[..kept], active)
    }

    fn finish(
        mut self,
        headers: &[SegmentHeader],
        active: Active<F::File>,
    ) -> Result<Found<F::File>, OpenError> {
        self.recovered.next = self.expected;
        if self.options.planted.is(Mutant::ReusesSequence) && self.expected.get() > 1 {
            self.recovered.next = self.expected.prev();
        }
        let older = headers.iter().map(|it| (it.segment, it.first));
        let older = older.filter(|&(id, _)| id != active.header.segment).collect();
        Ok(Found { recovered: self.recovered, active, older, floor: self.floor })
    }
}

/// Durably overwrites `from..to` with zeroes, so that no remains of a torn write can be misread later.
fn wipe_out<F: Files>(
    files: &mut F,
    active: &Active<F::File>,
    from: u64,
    to: u64,
) -> Result<(), Failed> {
    let zeroes = vec![0; (to - from).min(1 << 20) as usize];
    let mut at = from;
    while at < to {
        let len = ((to - at) as usize).min(zeroes.len());
        files.write_at(&active.file, at, &zeroes[..len]).or_failed("write", &active.name)?;
        at += len as u64;
    }
    files.sync(&active.file).or_failed("sync", &active.name)
}

/// Returns `true` if `last` is a mark on a later page than the data that it proves durable.
fn is_proven(last: &FrameHeader) -> bool {
    last.kind == Kind::Mark && last.offset >= last.durable.next_multiple_of(PAGE)
}

/// Records that all of `active` is durable, by writing consecutive marks until a mark starts on a later page than the
/// existing data. Writes no marks if the disk is full, because the remaining space is reserved for compaction.
pub(crate) fn prove<F: Files>(
    files: &mut F,
    active: &mut Active<F::File>,
    first: Sequence,
    floor: u64,
) -> Result<(), Failed> {
    let start = active.next_frame();
    let mut mark = active.next_header(Kind::Mark, first, floor, &[]);
    let mut bytes = Vec::new();
    let checksum = loop {
        let (frame, checksum) = segment::frame(mark, &[], active.header.log);
        bytes.extend_from_slice(&frame);
        if is_proven(&mark) {
            break checksum;
        }
        mark.offset = format::align_up(mark.end(), active.header.align);
        bytes.resize((mark.offset - start) as usize, 0);
    };
    let room = active.with_room(mark.end());
    if room > active.prepared {
        match wipe_out(files, active, active.prepared, room) {
            Err(failed) if failed.is_full() => return Ok(()),
            other => other?,
        }
        active.prepared = room;
    }
    files.write_at(&active.file, start, &bytes).or_failed("write", &active.name)?;
    files.sync(&active.file).or_failed("sync", &active.name)?;
    (active.end, active.checksum, active.proven) = (mark.end(), checksum, mark.end());
    Ok(())
}

/// Appends a frame without records to `active`, and syncs it.
pub(crate) fn write_frame<F: Files>(
    files: &mut F,
    active: &mut Active<F::File>,
    kind: Kind,
    first: Sequence,
    floor: u64,
    body: &[u8],
) -> Result<(), Failed> {
    let header = active.next_header(kind, first, floor, body);
    let (bytes, checksum) = segment::frame(header, body, active.header.log);
    debug_assert_eq!(bytes.len(), FRAME_LEN + body.len());
    files.write_at(&active.file, header.offset, &bytes).or_failed("write", &active.name)?;
    files.sync(&active.file).or_failed("sync", &active.name)?;
    (active.end, active.checksum) = (header.end(), checksum);
    active.prepared = active.prepared.max(active.end);
    Ok(())
}
