//! Detects that the files of a journal were deleted, moved or replaced.
//!
//! A separate thread checks the files and notes the [`HighWater`] mark, so the write path makes no further system call.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, Sender};
use wal::{Files, Wal};

use super::files::WatchedFile;
use super::high_water::HighWater;
use crate::runtime::lock;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_millis(500);

/// Watches the files of one journal until it is dropped.
pub(super) struct Watch {
    directory: PathBuf,
    shared: Arc<Shared>,
    /// The range of segments in `shared`, cached to detect a change without locking.
    segments: Option<RangeInclusive<u64>>,
    /// Dropping this sender stops the thread.
    _stop: Sender<()>,
}

struct Shared {
    /// Files that the journal never removes or replaces.
    permanent: Vec<WatchedFile>,
    segments: Mutex<BTreeMap<u64, WatchedFile>>,
    failure: OnceLock<String>,
    high_water: OnceLock<HighWater>,
}

impl Watch {
    /// Starts watching the journal's `directory`, its lock file and the files in `others`.
    pub(super) fn start(directory: &Path, others: &[PathBuf]) -> io::Result<Self> {
        let own = [directory.to_owned(), directory.join(wal::LOCK_FILE)];
        let permanent = own.iter().chain(others).map(WatchedFile::new).collect::<Result<_, _>>()?;
        let (segments, failure, high_water) = Default::default();
        let shared = Arc::new(Shared { permanent, segments, failure, high_water });
        let ((stop, stopped), watched) = (crossbeam_channel::bounded(1), Arc::clone(&shared));
        let watch = move || {
            while platform::sync::receive(&stopped, INTERVAL) == Err(RecvTimeoutError::Timeout) {
                watched.high_water.get().into_iter().for_each(HighWater::note);
                if let Err(error) = watched.check() {
                    watched.failure.get_or_init(|| error.to_string());
                    return;
                }
            }
        };
        platform::thread::spawn("file watch", Box::new(watch))?;
        Ok(Self { directory: directory.to_owned(), shared, segments: None, _stop: stop })
    }

    /// Returns the error message if a check has failed.
    pub(super) fn failure(&self) -> Option<&String> {
        self.shared.failure.get()
    }

    /// Returns the cell for the note of the journal's end, which only a server fills.
    pub(super) fn high_water(&self) -> &OnceLock<HighWater> {
        &self.shared.high_water
    }

    /// Checks the files that never change, without waiting for the thread.
    pub(super) fn check_now(&self) -> io::Result<()> {
        self.shared.permanent.iter().try_for_each(WatchedFile::check)
    }

    /// Starts watching the segments that `wal` has begun since the last call.
    pub(super) fn follow(&mut self, wal: &mut Wal<impl Files>) -> io::Result<()> {
        if self.segments != Some(wal.needed_segments()) {
            self.change(wal, |_| ())?;
        }
        Ok(())
    }

    /// Runs `change`, which may delete segments. Such deletions do not fail a check.
    pub(super) fn change<F: Files, T>(
        &mut self,
        wal: &mut Wal<F>,
        change: impl FnOnce(&mut Wal<F>) -> T,
    ) -> io::Result<T> {
        let mut segments = lock(&self.shared.segments);
        let (result, ids) = (change(wal), wal.needed_segments());
        segments.retain(|id, _| ids.contains(id));
        let first_new = segments.last_key_value().map_or(*ids.start(), |(last, _)| last + 1);
        for id in first_new..=*ids.end() {
            let segment = WatchedFile::new(self.directory.join(wal::segment_name(id)))?;
            // A copy may have taken the place of the active segment before this call.
            if id == *ids.end() {
                segment.check_not_replaced(wal.is_replaced())?;
            }
            segments.insert(id, segment);
        }
        self.segments = Some(ids);
        Ok(result)
    }
}

impl Shared {
    fn check(&self) -> io::Result<()> {
        self.permanent.iter().try_for_each(WatchedFile::check)?;
        let segments = lock(&self.segments).clone();
        segments.iter().try_for_each(|(id, segment)| match segment.check() {
            // A compaction may have removed the segment since the list was copied.
            Err(error) if lock(&self.segments).contains_key(id) => Err(error),
            _ => Ok(()),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn segment_that_is_replaced_before_it_is_watched_is_detected() {
        let directory = tempfile::tempdir().unwrap();
        let (mut wal, _) = Wal::open(directory.path(), wal::Options::default(), |_| {}).unwrap();
        let mut watch = Watch::start(directory.path(), &[]).unwrap();
        watch.follow(&mut wal).unwrap();
        wal.append(b"one").unwrap();
        wal.roll_over().unwrap();
        let [segment, copy] = [&*wal::segment_name(2), ".copy"].map(|it| directory.path().join(it));
        fs::copy(&segment, &copy).and_then(|_| fs::rename(&copy, &segment)).unwrap();
        let error = watch.follow(&mut wal).unwrap_err().to_string();
        assert!(error.contains("segment-00000000000000000002 was replaced"), "{error}");
    }
}
