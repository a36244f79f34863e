//! A pool of spare files for future segments.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::background::StoppableJob;
use crate::files::Files;
use crate::mutants::Mutant;
use crate::options::Options;
use crate::segment::spare_name;

/// The number of synced writes that fill a spare. A concurrent sync of the log waits for at most one of them. More
/// writes would shorten that wait, but the spare could then be late.
const PIECES: u64 = 64;
/// The minimum and maximum length of these writes, in bytes.
const PIECE_MIN: u64 = 128 << 10;
const PIECE_MAX: u64 = 1 << 20;

/// A pool of spare files for future segments, so that a sync neither changes file metadata nor writes zeroes. A spare
/// is a dropped segment or, if there is none, a zero-filled file created in the background.
///
/// A spare is usable whatever its contents and length, so a crash at any point leaves nothing to repair.
pub(crate) struct SegmentPool {
    /// The available spares, oldest first.
    ready: VecDeque<Spare>,
    /// The maximum number of spares to keep.
    max: usize,
    /// The length of a newly created spare, or zero if creating spares is disabled.
    len: u64,
    making: Option<NewSegment>,
    /// The segment that was active at the last attempt to create a spare. This prevents retrying a failed attempt on
    /// every batch.
    made_at: u64,
}

/// A file that is not part of the log and can become a segment.
pub(crate) struct Spare {
    pub(crate) name: String,
    /// Whether the file is known to durably contain only zeroes. This is `false` for files found when the log was
    /// opened.
    pub(crate) zeroes: bool,
}

/// A spare that is being created. If creation fails, the log just continues without the spare.
struct NewSegment {
    name: String,
    work: StoppableJob<io::Result<()>>,
}

impl SegmentPool {
    /// Creates a pool from the names of the existing spares.
    pub(crate) fn new(ready: Vec<String>, options: &Options) -> Self {
        let makes = options.prepare_bytes > 0 && options.spares_max > 0;
        let len = if makes { options.segment_bytes } else { 0 };
        let zeroes = options.planted.is(Mutant::TakesSparesForNew);
        let ready = ready.into_iter().map(|name| Spare { name, zeroes }).collect();
        Self { ready, max: options.spares_max, len, making: None, made_at: 0 }
    }

    /// Returns `true` if the pool can take another spare.
    pub(crate) fn has_room(&self) -> bool {
        self.ready.len() < self.max
    }

    /// Adds a dropped segment, which has been renamed to `name`.
    pub(crate) fn put(&mut self, name: String) {
        self.ready.push_back(Spare { name, zeroes: false });
    }

    /// Returns `true` if a spare is available, after collecting the result of a finished background job.
    pub(crate) fn is_ready(&mut self) -> bool {
        if let Some(mut making) = self.making.take_if(|making| making.work.is_done())
            && making.work.wait().is_some_and(|made| made.is_ok())
        {
            self.ready.push_back(Spare { name: making.name, zeroes: true });
        }
        !self.ready.is_empty()
    }

    pub(crate) fn is_making(&self) -> bool {
        self.making.is_some()
    }

    /// Removes and returns the oldest spare.
    pub(crate) fn take(&mut self) -> Option<Spare> {
        self.is_ready();
        self.ready.pop_front()
    }

    /// Starts creating a spare to follow the active `segment`, unless the pool already has a spare.
    pub(crate) fn replenish<F: Files>(&mut self, files: &mut F, segment: u64) {
        if self.len == 0 || self.made_at == segment || self.making.is_some() || self.is_ready() {
            return;
        }
        self.made_at = segment;
        // Count down from the maximum, so that the name cannot collide with that of a dropped segment.
        let name = spare_name(u64::MAX - segment);
        let (file, len) = (name.clone(), self.len);
        let work = StoppableJob::begin(files, move |files, stop| make(files, &file, len, stop));
        self.making = work.ok().map(|work| NewSegment { name, work });
    }
}

/// Creates and syncs the file `name` with `len` zero bytes. Removes the file if writing fails or the job is cancelled.
fn make<F: Files>(files: &mut F, name: &str, len: u64, stop: &AtomicBool) -> io::Result<()> {
    let file = files.create(name)?;
    let piece = (len / PIECES).next_power_of_two().clamp(PIECE_MIN, PIECE_MAX);
    let piece = platform::limit("piece of a spare", piece as usize, 4 << 10..=64 << 10);
    let zeroes = vec![0; piece.min(len as usize)];
    let mut pieces = (0..len).step_by(zeroes.len());
    let made = pieces.try_for_each(|at| {
        if stop.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        files.append(&file, at, &zeroes[..zeroes.len().min((len - at) as usize)])
    });
    if made.is_err() {
        files.remove(name)?;
    }
    made
}
