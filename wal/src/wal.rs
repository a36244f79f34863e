//! The `Wal` type: opening, appending, syncing and compaction.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use crate::background::StoppableJob;
use crate::directory::{first_segment, remove, survey};
use crate::error::{AppendError, Failed, Naming as _, OpenError, Poisoned, SyncError};
use crate::files::{Files, Os, PAGE};
use crate::format::{self, FRAME_LEN, FrameHeader, ITEM_LEN, Kind, SegmentHeader, Sequence};
use crate::mutants::Mutant;
use crate::options::Options;
use crate::recovery::{Found, Recovered, Recovery, Replay};
use crate::repair::{prove, write_frame};
use crate::segment::{self, Active, LOCK, NEXT, Name, segment_name, spare_name};
use crate::segment_pool::SegmentPool;

/// A write-ahead log that is open for appending.
///
/// A log has a single owner, and every method that accesses the disk blocks. Background threads ([`Files::beside`])
/// only create zero-filled files and remove old segments. They are stopped and joined when the `Wal` is dropped.
///
/// **Append any number of records, [`sync`](Wal::sync) once, and only then act on the records.** Records that are not
/// synced when the `Wal` is dropped are discarded.
///
/// Guarantees:
/// 1. Once `sync` has returned successfully, the records survive any crash, unchanged and in append order.
/// 2. The records of a `sync` that did not complete are recovered either completely or not at all.
/// 3. Sequence numbers are consecutive, except for [`Recovered::gaps`].
/// 4. Recovery never returns a record that was not appended.
pub struct Wal<F: Files = Os> {
    files: F,
    options: Options,
    active: Active<F::File>,
    /// The segments before the active segment, oldest first, each with the sequence number of its first record.
    older: VecDeque<(u64, Sequence)>,
    segment_pool: SegmentPool,
    floor: u64,
    /// The sequence number of the first unsynced record, or of the next record if all records are synced.
    first: Sequence,
    /// The next batch: space for the frame header, followed by the unsynced items.
    buffer: Vec<u8>,
    waiting: u32,
    /// The latest head, which may be unsynced. `safe_head` is the head as of the last sync.
    head: Option<Vec<u8>>,
    safe_head: Option<Vec<u8>>,
    zeroes: Vec<u8>,
    poison: Option<Poisoned>,
    /// The background job that removes dropped segments.
    removal: Option<StoppableJob<VecDeque<u64>>>,
    /// The directory lock. Declared last, so that it is released after all background jobs have stopped.
    _lock: Option<F::Lock>,
}

/// The maximum capacity that the batch buffer keeps after a sync, in bytes.
const BUFFER_KEPT: usize = 4 << 20;
/// The maximum number of zeroed pages per write.
const ZEROES_MAX: usize = 1024;

impl Wal<Os> {
    /// Opens or creates the log in the directory `path`, and calls `visit` for each record and head, in log order. If
    /// an error is returned, the caller must discard everything that `visit` received.
    ///
    /// # Errors
    /// See [`OpenError`]. A failed open never loses durable data.
    pub fn open(
        path: impl AsRef<Path>,
        options: Options,
        visit: impl FnMut(Replay<'_>),
    ) -> Result<(Self, Recovered), OpenError> {
        options.check()?;
        let path = path.as_ref();
        if !options.create
            && !platform::fs::is_dir(path).or_failed("check", &path.display().to_string())?
        {
            return Err(OpenError::Missing);
        }
        let files = Os::open(path).or_failed("make", &path.display().to_string())?;
        Self::open_in(files, options, visit)
    }

    /// Returns `true` if the directory `path` contains a log, so that [`open`](Wal::open) would not create a new log.
    ///
    /// # Errors
    /// Fails if the directory may exist, but cannot be read.
    pub fn exists(path: impl AsRef<Path>) -> std::io::Result<bool> {
        let files = platform::fs::if_present(platform::fs::list(path.as_ref()))?;
        let mut names = files.iter().flatten().filter_map(|it| it.0.to_str().and_then(Name::parse));
        Ok(names.any(|name| matches!(name, Name::Segment(_))))
    }

    /// Like [`exists`](Wal::exists), but an unreadable directory counts as empty.
    #[deprecated = "use `exists`, which does not take an unreadable log for a missing one"]
    pub fn is_begun(path: impl AsRef<Path>) -> bool {
        Self::exists(path).unwrap_or(false)
    }
}

impl<F: Files> Wal<F> {
    /// Like [`Wal::open`], but for any implementation of `Files`.
    ///
    /// # Errors
    /// See [`OpenError`].
    pub fn open_in(
        files: F,
        options: Options,
        mut visit: impl FnMut(Replay<'_>),
    ) -> Result<(Self, Recovered), OpenError> {
        Self::recover(files, options, &mut visit)
    }

    fn recover(
        mut files: F,
        options: Options,
        visit: &mut dyn FnMut(Replay<'_>),
    ) -> Result<(Self, Recovered), OpenError> {
        options.check()?;
        // Check the directory first. Locking creates a file, which must not be left behind if the open is rejected.
        survey(&mut files, &options)?;
        let lock = if options.planted.is(Mutant::SkipsLock) {
            None
        } else {
            let locked = || OpenError::Locked { file: LOCK.to_owned() };
            Some(files.lock(LOCK).or_failed("lock", LOCK)?.ok_or_else(locked)?)
        };
        // List the files again, because the previous holder of the lock may have changed them.
        let (segments, mut spares, unfinished) = survey(&mut files, &options)?;
        let Found { recovered, active, older, floor } = if segments.is_empty() {
            let (active, first) = (first_segment(&mut files, &options)?, Sequence::ZERO.next());
            let recovered = Recovered { first, next: first, ..Recovered::default() };
            Found { recovered, active, older: VecDeque::new(), floor: 1 }
        } else {
            Recovery::new(&mut files, &options, visit).run(&segments)?
        };
        if unfinished && !segments.is_empty() {
            files.remove(NEXT).or_failed("remove", NEXT)?;
        }
        // Remove excess spares, because the limit may have been lowered.
        for spare in spares.drain(options.spares_max.min(spares.len())..) {
            files.remove(&spare).or_failed("remove", &spare)?;
        }
        let mut wal = Self {
            files,
            active,
            older,
            segment_pool: SegmentPool::new(spares, &options),
            floor,
            first: recovered.next,
            buffer: vec![0; FRAME_LEN],
            waiting: 0,
            head: recovered.head.clone(),
            safe_head: recovered.head.clone(),
            zeroes: Vec::new(),
            poison: None,
            removal: None,
            options,
            _lock: lock,
        };
        wal.drop_segments()?;
        Ok((wal, recovered))
    }

    /// Appends a record to the in-memory batch and returns its sequence number. The record is durable after the next
    /// sync.
    ///
    /// # Errors
    /// See [`AppendError`]. The log is unchanged after an error.
    pub fn append(&mut self, record: &[u8]) -> Result<Sequence, AppendError> {
        self.admit(record.len())?;
        self.buffer.extend_from_slice(&format::record_prefix(record.len()));
        self.buffer.extend_from_slice(record);
        Ok(self.appended())
    }

    /// Appends a single record that is the concatenation of `parts`.
    ///
    /// # Errors
    /// The same as for [`Wal::append`].
    pub fn append_parts(&mut self, parts: &[IoSlice<'_>]) -> Result<Sequence, AppendError> {
        let len = parts.iter().map(|part| part.len()).sum();
        self.admit(len)?;
        self.buffer.extend_from_slice(&format::record_prefix(len));
        for part in parts {
            self.buffer.extend_from_slice(part);
        }
        Ok(self.appended())
    }

    /// Appends a record that `write` encodes directly into the batch buffer, which avoids a copy. `write` must only
    /// append to the vector. If `write` panics, the partial record is discarded.
    ///
    /// # Errors
    /// The same as for [`Wal::append`]. The record is discarded after an error.
    pub fn append_with(
        &mut self,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Result<Sequence, AppendError> {
        self.admit(0)?;
        let start = self.buffer.len();
        let mut part = Part { buffer: &mut self.buffer, start, whole: false };
        part.buffer.extend_from_slice(&[0; ITEM_LEN]);
        write(part.buffer);
        part.whole = true;
        drop(part);
        let len = self.buffer.len().saturating_sub(start + ITEM_LEN);
        if let Err(refused) = self.admit_after(start, len) {
            self.buffer.truncate(start);
            return Err(refused);
        }
        self.buffer[start..start + ITEM_LEN].copy_from_slice(&format::record_prefix(len));
        Ok(self.appended())
    }

    /// Sets the head, a small value that survives compaction because every segment starts with a copy of it. Like a
    /// record, the update is buffered in order, and is durable after the next sync.
    ///
    /// # Errors
    /// The same as for [`Wal::append`]. The length limit for records also applies to the head.
    pub fn set_head(&mut self, head: &[u8]) -> Result<(), AppendError> {
        self.admit(head.len())?;
        self.buffer.extend_from_slice(&format::head_prefix(head.len()));
        self.buffer.extend_from_slice(head);
        head.clone_into(self.head.get_or_insert_default());
        Ok(())
    }

    fn admit(&self, len: usize) -> Result<(), AppendError> {
        self.admit_after(self.buffer.len(), len)
    }

    /// Checks that an item of `len` bytes may be appended after the first `used` bytes of the buffer.
    fn admit_after(&self, used: usize, len: usize) -> Result<(), AppendError> {
        self.sound()?;
        if len > self.options.record_bytes_max {
            return Err(AppendError::TooLong { len, max: self.options.record_bytes_max });
        }
        let max = self.options.batch_bytes_max;
        if used - FRAME_LEN + ITEM_LEN + len > max || self.waiting == u32::MAX {
            return Err(AppendError::BatchFull { max });
        }
        Ok(())
    }

    fn appended(&mut self) -> Sequence {
        self.waiting += 1;
        self.last()
    }

    /// Makes all appended records durable, and returns the sequence number of the last durable record.
    ///
    /// This takes one disk write, or more if a new segment is started. If nothing is unsynced, there is no I/O.
    ///
    /// # Errors
    /// See [`SyncError`]. After an error, the log rejects all further writes.
    pub fn sync(&mut self) -> Result<Sequence, SyncError> {
        self.sound()?;
        if self.buffer.len() > FRAME_LEN {
            self.poisoning(Self::write_batch)?;
        }
        Ok(self.first.prev())
    }

    /// Syncs and starts a new segment, so that all earlier records can be compacted away.
    ///
    /// # Errors
    /// The same as for [`Wal::sync`].
    pub fn roll_over(&mut self) -> Result<(), SyncError> {
        self.sync()?;
        self.poisoning(Self::next_segment)
    }

    /// Syncs, and then drops the segments whose records all precede `before`. Returns the sequence number of the first
    /// record that is kept. The active segment is never dropped (see [`Wal::roll_over`]).
    ///
    /// # Errors
    /// The same as for [`Wal::sync`]. Records from `before` onwards are never dropped, even after an error.
    pub fn compact(&mut self, before: Sequence) -> Result<Sequence, SyncError> {
        self.sync()?;
        let starts = self.older.iter().copied().skip(1);
        let starts = starts.chain([(self.active.header.segment, self.active.header.first)]);
        let most = self.options.planted.is(Mutant::CompactsTooMuch);
        let reach = if most { before.next().next() } else { before };
        let floor = starts.rev().find(|&(_, first)| first <= reach).map(|(id, _)| id);
        let Some(floor) = floor.filter(|&floor| floor > self.floor) else {
            return Ok(self.first_kept());
        };
        self.floor = floor;
        self.poisoning(|wal| {
            // Record the new floor first, and then drop the segments oldest first, so that a crash never leaves a hole
            // in the log.
            if !wal.options.planted.is(Mutant::ForgetsFloor) {
                wal.write_floor()?;
            }
            wal.drop_segments()
        })?;
        Ok(self.first_kept())
    }

    /// Syncs and closes the log.
    ///
    /// Unless the disk is full, this also records that all data is durable. The next open can then distinguish the loss
    /// of a sector or page in the last records from a torn write.
    ///
    /// # Errors
    /// The same as for [`Wal::sync`].
    pub fn close(mut self) -> Result<(), SyncError> {
        self.sync()?;
        if self.active.proven == self.active.end {
            return Ok(());
        }
        self.poisoning(|wal| prove(&mut wal.files, &mut wal.active, wal.first, wal.floor))
    }

    /// Returns the sequence number of the last appended record. For an empty log, this is the number before that of the
    /// next record.
    pub fn last(&self) -> Sequence {
        self.first.plus(self.waiting).prev()
    }

    /// Returns the sequence number of the last durable record.
    pub fn durable(&self) -> Sequence {
        self.first.prev()
    }

    /// Returns the sequence number of the oldest record in the log, or of the next record if the log is empty.
    pub fn first_kept(&self) -> Sequence {
        self.older.front().map_or(self.active.header.first, |&(_, first)| first)
    }

    /// Returns the latest head, even if it is not synced yet.
    pub fn head(&self) -> Option<&[u8]> {
        self.head.as_deref()
    }

    /// Returns the random id that the log received when it was created. A copy of the log has the same id.
    pub fn id(&self) -> u64 {
        self.active.header.log
    }

    /// Returns the number of segments.
    pub fn segments(&self) -> usize {
        self.older.len() + 1
    }

    /// Returns the numbers of the segments that the log needs. See [`segment_name`].
    pub fn needed_segments(&self) -> std::ops::RangeInclusive<u64> {
        self.floor..=self.active.header.segment
    }

    /// Returns `true` if another file has taken the name of the active segment. Records that the log has written since
    /// then would be missing after a restart.
    ///
    /// # Errors
    /// Returns any I/O error, also if the segment was deleted.
    pub fn is_replaced(&mut self) -> std::io::Result<bool> {
        self.files.is_replaced(&self.active.name, &self.active.file)
    }

    fn sound(&self) -> Result<(), Poisoned> {
        match &self.poison {
            Some(poison) => Err(poison.clone()),
            None => Ok(()),
        }
    }

    /// Runs `act`, and poisons the log if it fails.
    fn poisoning(
        &mut self,
        act: impl FnOnce(&mut Self) -> Result<(), Failed>,
    ) -> Result<(), SyncError> {
        act(self).map_err(|failed| {
            if !self.options.planted.is(Mutant::RetriesFailedSync) {
                let because = format!("{} {}: {}", failed.action, failed.file, failed.source);
                self.poison = Some(Poisoned { because });
            }
            failed.into()
        })
    }

    fn write_batch(&mut self) -> Result<(), Failed> {
        let len = self.buffer.len() as u64;
        if self.is_full_for(len) {
            self.next_segment()?;
        }
        let body = &self.buffer[FRAME_LEN..];
        let mut header = self.active.next_header(Kind::Batch, self.first, self.floor, body);
        header.records = self.waiting;
        let at = header.offset;
        let checksum = header.seal(&mut self.buffer, self.active.header.log);
        self.prepare(self.active.with_room(at + len))?;
        let Self { files, active, buffer, .. } = self;
        let written = if self.options.planted.is(Mutant::AcksBeforeSync) {
            files.write_at(&active.file, at, buffer)
        } else {
            files.append(&active.file, at, buffer)
        };
        if written.is_ok() || self.options.planted.is(Mutant::RetriesFailedSync) {
            self.batch_done(header, checksum);
        }
        written.or_failed("write and sync", &self.active.name)?;
        // Wait until half of the file is used, so that a mostly idle log costs little disk space and I/O.
        if self.active.end > self.active.prepared / 2 {
            self.segment_pool.replenish(&mut self.files, self.active.header.segment);
        }
        Ok(())
    }

    /// Returns `true` if a frame of `len` bytes must go into a new segment, because the active segment would get too
    /// long, or would have to grow while a spare is ready.
    fn is_full_for(&mut self, len: u64) -> bool {
        let end = self.active.with_room(self.active.next_frame() + len);
        let grows = self.options.prepare_bytes > 0 && end > self.active.prepared;
        let full = end > self.options.segment_bytes || grows && self.segment_pool.is_ready();
        full && !self.active.is_fresh()
    }

    fn batch_done(&mut self, header: FrameHeader, checksum: u64) {
        self.active.end = header.end();
        self.active.checksum = checksum;
        self.first = header.next_sequence();
        self.waiting = 0;
        self.buffer.truncate(FRAME_LEN);
        self.buffer.shrink_to(BUFFER_KEPT);
        self.safe_head.clone_from(&self.head);
    }

    /// If the file is shorter than `end`, extends it with zeroes to `end` plus one preallocation step. The step is
    /// omitted while a spare is being created, because the log will switch to the spare soon.
    fn prepare(&mut self, end: u64) -> Result<(), Failed> {
        let from = self.active.prepared;
        if end <= from {
            return Ok(());
        }
        let step = if self.segment_pool.is_making() { 0 } else { self.options.prepare_bytes };
        let upto = (end + step).min(self.options.segment_bytes.max(end));
        let piece = platform::limit("pages of zeroes", ZEROES_MAX, 1..=4) as u64 * PAGE;
        let len = (upto - from).min(piece) as usize;
        self.zeroes.resize(self.zeroes.len().max(len), 0);
        let mut at = from;
        while at < upto {
            let len = (upto - at).min(piece) as usize;
            let zeroes = &self.zeroes[..len];
            let written = self.files.write_at(&self.active.file, at, zeroes);
            match written.or_failed("write", &self.active.name) {
                // The space that could be allocated may still be enough for this batch.
                Err(failed) if failed.is_full() => {
                    let len = self.files.len(&self.active.file);
                    self.active.prepared = len.or_failed("stat", &self.active.name)?;
                    return if end <= self.active.prepared { Ok(()) } else { Err(failed) };
                }
                other => other?,
            }
            at += len as u64;
        }
        self.active.prepared = upto;
        Ok(())
    }

    /// Durably records the floor (the oldest needed segment) in a mark. If the active segment has no room and a spare
    /// is ready, starts a new segment instead, whose header records the floor.
    fn write_floor(&mut self) -> Result<(), Failed> {
        let Self { files, active, segment_pool, .. } = self;
        let end = active.with_room(active.next_frame());
        if end > active.prepared && segment_pool.is_ready() {
            return self.next_segment();
        }
        write_frame(files, active, Kind::Mark, self.first, self.floor, &[])
    }

    /// Starts a new segment. The active segment must be completely durable.
    fn next_segment(&mut self) -> Result<(), Failed> {
        let spare = self.segment_pool.take();
        let header = SegmentHeader {
            align: self.options.align,
            log: self.active.header.log,
            segment: self.active.header.segment + 1,
            first: self.first,
            previous_end: self.active.end,
            previous_checksum: self.active.checksum,
            floor: self.floor,
            recycled: spare.as_ref().is_some_and(|spare| !spare.zeroes),
        };
        let head = if self.options.planted.is(Mutant::ForgetsHead) {
            None
        } else {
            self.safe_head.as_deref()
        };
        let next = segment::begin(
            &mut self.files,
            header,
            head,
            spare.as_ref().map(|spare| spare.name.as_str()),
            self.options.prepare_bytes.min(self.options.segment_bytes),
            !self.options.planted.is(Mutant::SkipsDirSync),
        )?;
        // The new segment is durable, so seal the old segment. The seal lets recovery detect the loss of the new
        // segment.
        if !self.options.planted.is(Mutant::ForgetsSeal) {
            let old = &mut self.active;
            write_frame(&mut self.files, old, Kind::Seal, self.first, self.floor, &[])?;
        }
        let old = std::mem::replace(&mut self.active, next);
        self.older.push_back((old.header.segment, old.header.first));
        Ok(())
    }

    /// Drops all segments before the floor, oldest first, syncing the directory after each. The first segments are
    /// turned into spares immediately. The rest are removed in the background, because many directory syncs can take
    /// seconds.
    fn drop_segments(&mut self) -> Result<(), Failed> {
        // The last job may have failed long ago, so only an error that recurs now fails the log.
        if let Some(mut rest) = self.removal.take().and_then(|mut removal| removal.wait()) {
            remove(&mut self.files, &mut rest, &AtomicBool::new(false))?;
        }
        let count = self.older.partition_point(|&(id, _)| id < self.floor);
        let mut old: VecDeque<u64> = self.older.iter().take(count).map(|&(id, _)| id).collect();
        if self.options.planted.is(Mutant::DropsNewestFirst) {
            old.make_contiguous().reverse();
        }
        while let Some(&id) = old.front().filter(|_| self.segment_pool.has_room()) {
            let (name, spare) = (segment_name(id), spare_name(id));
            let file = self.files.open(&name).or_failed("open", &name)?;
            let len = self.files.len(&file).or_failed("stat", &name)?;
            // An oversized segment from a huge batch would waste space as a spare.
            if len > 2 * self.options.segment_bytes {
                break;
            }
            self.files.rename(&name, &spare).or_failed("rename", &name)?;
            self.files.sync_dir().or_failed("sync the directory of", &name)?;
            self.segment_pool.put(spare);
            old.pop_front();
        }
        let mut dropped = count - old.len();
        let is_needed = !old.is_empty();
        let job = move |files: &mut F, stop: &AtomicBool| {
            let _ = remove(files, &mut old, stop);
            old
        };
        if is_needed
            // If no thread can be spawned, the next compaction removes these segments.
            && let Ok(removal) = StoppableJob::begin(&mut self.files, job)
        {
            self.removal = Some(removal);
            dropped = count;
        }
        self.older.drain(..dropped);
        Ok(())
    }
}

/// A guard for a record that is being appended at `start`. Dropping the guard truncates the buffer unless `whole` is
/// set.
struct Part<'a> {
    buffer: &'a mut Vec<u8>,
    start: usize,
    whole: bool,
}

impl Drop for Part<'_> {
    fn drop(&mut self) {
        if !self.whole {
            self.buffer.truncate(self.start);
        }
    }
}
