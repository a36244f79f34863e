//! Detects that a server's journal has lost its end, or has been replaced by an old copy or by another journal.
//!
//! Such a journal looks intact by itself. The server therefore notes the id of the log and its last durable record in the
//! file `journal.end`, beside the journal. The file is one line, with the id in hexadecimal. It may lag by half a second.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use platform::fs::{self, File};
use wal::Sequence;

pub(super) struct HighWater {
    file: File,
    log: u64,
    /// The sequence number of the last durable record, or 0 if it has been noted.
    unnoted: AtomicU64,
}

impl HighWater {
    /// Checks the journal in `directory`, which has the id `log` and ends at `last`, against its note. Then updates the
    /// note, because it may be missing and an idle node never syncs.
    #[cfg(feature = "net")]
    pub(super) fn open(
        directory: &Path,
        log: u64,
        last: Sequence,
    ) -> Result<Self, super::OpenError> {
        use super::{OpenError, remedy};

        let path = note_of(directory);
        let problem = match read(&path) {
            Some((id, _)) if id != log => Some("the node has used another journal here".to_owned()),
            Some((_, end)) if end > last => {
                Some(format!("the log ends at {last}, expected at least {end}"))
            }
            _ => None,
        };
        if let Some(problem) = problem {
            let place = directory.display().to_string();
            let problem = format!("{problem}: put the right journal back{}", remedy::REPLACE);
            return Err(OpenError::Corrupt { place, problem });
        }
        fs::restrict_to_owner(&path);
        let file = File::open(&path, fs::Mode::Create).map_err(|error| OpenError::Failed {
            because: format!("cannot open {}: {error}{}", path.display(), remedy::of(&error)),
        })?;
        let high_water = Self { file, log, unnoted: AtomicU64::new(0) };
        high_water.note_now(last);
        Ok(high_water)
    }

    pub(super) fn raise(&self, durable: Sequence) {
        self.unnoted.store(durable.get(), Ordering::Relaxed);
    }

    pub(super) fn note_now(&self, durable: Sequence) {
        self.raise(durable);
        self.note();
    }

    /// Writes the note if it has changed. A failure leaves an older note, which is true as well.
    pub(super) fn note(&self) {
        if let durable @ 1.. = self.unnoted.swap(0, Ordering::Relaxed) {
            let line = format!("{:016x} {durable:020}\n", self.log);
            let _ = self.file.write_at(0, line.as_bytes()).and_then(|()| self.file.sync());
        }
    }
}

/// Lets a server accept whichever journal it finds in `directory` at its next start. Call this before replacing the
/// journal of a stopped server.
///
/// # Errors
/// Returns any I/O error.
#[doc(hidden)]
pub fn expect_new_journal(directory: &Path) -> io::Result<()> {
    match fs::remove_file(&note_of(directory)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| fs::sync_dir(fs::parent(directory))),
    }
}

fn note_of(directory: &Path) -> PathBuf {
    directory.with_extension("end")
}

/// Returns the id of the log and its end, unless the note is missing or damaged.
#[cfg(feature = "net")]
fn read(path: &Path) -> Option<(u64, Sequence)> {
    const LENGTH: u64 = 16 + 1 + 20 + 1;
    let note = fs::read_to_string(path, LENGTH).ok()?;
    let (log, end) = note.trim_end().split_once(' ')?;
    Some((u64::from_str_radix(log, 16).ok()?, Sequence::new(end.parse().ok()?)))
}
