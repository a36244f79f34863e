//! Detects that a journal has lost its end, as in a copy that was interrupted.
//!
//! A truncated segment looks like a log that ended earlier. The journal therefore notes its last durable record in its
//! lock file, whose contents earlier releases ignore. The note is never synced, because any older note is true as well.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use platform::fs::{self, File, Mode};
use wal::Sequence;

use super::{OpenError, remedy};

/// The length of a note: 20 digits and a line feed.
const LENGTH: u64 = 21;

pub(super) struct HighWater {
    file: File,
    /// The sequence number of the last durable record, or 0 if it has been noted.
    unnoted: AtomicU64,
}

impl HighWater {
    pub(super) fn open(directory: &Path) -> std::io::Result<Self> {
        let file = File::open(&directory.join(wal::LOCK_FILE), Mode::Update)?;
        Ok(Self { file, unnoted: AtomicU64::new(0) })
    }

    pub(super) fn raise(&self, durable: Sequence) {
        self.unnoted.store(durable.get(), Ordering::Relaxed);
    }

    pub(super) fn note_now(&self, durable: Sequence) {
        self.raise(durable);
        self.note();
    }

    /// Writes the note if it has changed. A failure leaves an older note.
    pub(super) fn note(&self) {
        if let durable @ 1.. = self.unnoted.swap(0, Ordering::Relaxed) {
            let _ = self.file.write_at(0, format!("{durable:020}\n").as_bytes());
        }
    }
}

/// Checks that the journal in `directory`, which ends at `last`, has all records that it has noted.
#[cfg_attr(not(feature = "net"), allow(dead_code, reason = "only servers check the note"))]
pub(super) fn check(directory: &Path, last: Sequence) -> Result<(), OpenError> {
    let note = fs::read_to_string(&directory.join(wal::LOCK_FILE), LENGTH).unwrap_or_default();
    match note.trim().parse().map(Sequence::new) {
        Ok(noted) if noted > last => Err(OpenError::Corrupt {
            place: directory.display().to_string(),
            problem: format!(
                "the log ends at {last}, expected at least {noted}{}",
                remedy::REPLACE
            ),
        }),
        _ => Ok(()),
    }
}
