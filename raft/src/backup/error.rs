//! The errors of backups and restores.

use std::io;
use std::time::Duration;

use cluster::InvalidConfig;
use cluster::call::CallError;

use crate::Unreadable;

/// The reason why a backup could not be taken, read or restored. The running cluster is never affected.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// Reading or writing the file failed.
    #[error(transparent)]
    Io(io::Error),
    /// No leader responded in time.
    #[error("the request for the backup failed")]
    Call(#[from] CallError),
    /// The node does not serve the backup, for the given reason.
    #[error("the node refused the backup: {0}")]
    Refused(String),
    /// The node discarded the export before the download was complete.
    #[error("the node restarted or fell behind, or the download stalled; start the backup again")]
    Interrupted,
    /// The node has responded, but has not prepared the next chunk within the given time.
    #[error("the node has prepared no data for {0:?}; check its disk, or use a longer timeout")]
    Stalled(Duration),
    /// The file does not start like a backup.
    #[error("the file is not a backup of raft or dlock")]
    NotABackup,
    /// The file has an unknown format version.
    #[error("the backup has format version {0}, which this release cannot read")]
    Version(u32),
    /// The backup is of another kind of service.
    #[error("the file is a backup of {found:?}, expected a backup of {expected:?}")]
    Kind {
        /// The kind in the manifest.
        found: String,
        /// The kind that the caller expected.
        expected: String,
    },
    /// The file ends before the end of the backup.
    #[error("the backup is truncated")]
    Truncated,
    /// The file was changed after it was written.
    #[error("the backup is damaged at byte {offset}: {problem}")]
    Damaged {
        /// The offset of the first invalid block.
        offset: u64,
        /// A description of the damage.
        problem: &'static str,
    },
    /// The file is intact, but the state machine cannot decode its contents.
    #[error("the backup does not match this state machine")]
    State(#[from] Unreadable),
    /// A setting of the restore is invalid.
    #[error("cannot restore with these settings")]
    Invalid(#[from] InvalidConfig),
}

/// Unwraps the errors that [`Reader`](super::Reader) returns through [`io::Read`].
impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::Io)
    }
}
