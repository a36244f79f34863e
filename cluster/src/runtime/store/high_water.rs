//! Detects that a server's journal has lost its end, or has been replaced by an old copy or by another journal.
//!
//! Such a journal looks intact by itself. The server therefore notes the id of the log and its last durable record in the
//! file `high-water`, beside its directory `journal`. The file is one line, with the id in hexadecimal. It may lag
//! by half a second.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use platform::fs::{self, File};
use wal::Sequence;

use super::{OpenError, remedy};

/// The name must not begin with `journal`, or a pattern that copies the journal would also copy its note.
const FILE: &str = "high-water";
/// The length of a note, in bytes.
const LENGTH: u64 = 16 + 1 + 20 + 1;

#[cfg_attr(not(feature = "net"), allow(dead_code, reason = "only servers write the note"))]
pub(super) struct HighWater {
    file: File,
    log: u64,
    /// The sequence number of the last durable record, or 0 if it has been noted.
    unnoted: AtomicU64,
}

impl HighWater {
    /// Opens the note of the journal in `directory`, which has the id `log` and ends at `last`. Updates the note at once,
    /// because it may be missing and an idle node never syncs.
    #[cfg(feature = "net")]
    pub(super) fn open(directory: &Path, log: u64, last: Sequence) -> Result<Self, OpenError> {
        let path = directory.with_file_name(FILE);
        fs::restrict_to_owner(&path);
        let file = File::open(&path, fs::Mode::Create).map_err(remedy::cannot("open", &path))?;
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

/// Checks the journal in `directory`, which has the id `log` and ends at `last`, against its note, if it has one.
pub(super) fn check(directory: &Path, log: u64, last: Sequence) -> Result<(), OpenError> {
    Err(match read(directory)? {
        Some((id, _)) if id != log => refusal(directory, "the node has used another journal here"),
        Some((_, end)) if end > last => {
            refusal(directory, &format!("the log ends at {last}, expected at least {end}"))
        }
        _ => return Ok(()),
    })
}

/// Checks that `directory` has a log if it exists and has a note. An unmounted volume leaves such a directory or link.
#[cfg(feature = "net")]
pub(crate) fn check_not_emptied(directory: &Path) -> Result<(), OpenError> {
    let failed = || remedy::cannot("read", directory);
    let is_noted = fs::exists(directory).map_err(failed())? && read(directory)?.is_some();
    match is_noted && !wal::Wal::exists(directory).map_err(failed())? {
        true => Err(refusal(directory, "the log is missing (is its volume mounted?)")),
        false => Ok(()),
    }
}

fn refusal(directory: &Path, finding: &str) -> OpenError {
    let problem = format!(
        "{finding}: put the right journal back{}; as a last resort, delete the file `{FILE}` beside it, which accepts \
         the loss of writes",
        remedy::REPLACE
    );
    OpenError::Corrupt { place: directory.display().to_string(), problem }
}

/// Lets a server accept whichever journal it finds in `directory` at its next start. Call this before replacing the
/// journal of a stopped server.
///
/// # Errors
/// Returns any I/O error.
#[doc(hidden)]
pub fn expect_new_journal(directory: &Path) -> io::Result<()> {
    match note_of(directory).map(|note| fs::remove_file(&note)) {
        Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Some(Ok(())) => fs::sync_dir(fs::parent(directory)),
        _ => Ok(()),
    }
}

/// Returns the path of the note, unless `directory` cannot be a server's journal.
fn note_of(directory: &Path) -> Option<PathBuf> {
    directory.ends_with("journal").then(|| directory.with_file_name(FILE))
}

/// Returns the id of the log and its end, unless the note is missing or damaged.
fn read(directory: &Path) -> Result<Option<(u64, Sequence)>, OpenError> {
    let Some(path) = note_of(directory) else { return Ok(None) };
    match fs::if_present(fs::read_to_string(&path, LENGTH)) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
        note => Ok(note.map_err(remedy::cannot("read", &path))?.as_deref().and_then(parse)),
    }
}

fn parse(note: &str) -> Option<(u64, Sequence)> {
    let (log, end) = note.trim_end().split_once(' ')?;
    Some((u64::from_str_radix(log, 16).ok()?, Sequence::new(end.parse().ok()?)))
}
