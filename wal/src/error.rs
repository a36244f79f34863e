//! The error types, one per operation. Each error documents the state in which it leaves the log.

use std::io;

/// An option has an invalid value. Nothing was changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("option {field} is {held}, expected {expected}")]
pub struct OptionsError {
    /// The name of the option.
    pub field: &'static str,
    /// The invalid value.
    pub held: u64,
    /// A description of the valid values.
    pub expected: &'static str,
}

/// An error from opening a log. The caller must discard any records that were replayed before the error.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// An option is invalid. Nothing was changed.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// Another process or thread has the log open. Nothing was changed.
    #[error("{file} is locked, expected nobody else to have this log open")]
    Locked {
        /// The name of the lock file.
        file: String,
    },
    /// No log exists, and the options do not allow creating a log. Nothing was changed.
    #[error("no log found, expected an existing log; the disk may have been wiped")]
    Missing,
    /// The directory contains a file that does not belong to a log, so the path is probably wrong. Nothing was changed.
    /// Hidden files and other files of file managers are ignored.
    #[error(
        "{file} is not a log file, expected only log files in the log's directory: check the path, or move that file elsewhere"
    )]
    Foreign {
        /// The name of the unexpected file.
        file: String,
    },
    /// The log was written by a release with a different format version. Nothing was changed.
    #[error("{file} has format version {found}, expected {expected}")]
    Version {
        /// The name of the file.
        file: String,
        /// The format version of the file.
        found: u32,
        /// The format version that this release reads and writes.
        expected: u32,
    },
    /// Durable records are damaged or missing, or a region that may contain records is unreadable. Nothing was changed.
    #[error("{0}")]
    Corrupt(Corrupt),
    /// An I/O operation failed. The log is unchanged or partly recovered, and it is safe to open it again.
    #[error("cannot {action} {file}: {source}")]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The name of the file.
        file: String,
        /// The underlying I/O error.
        source: io::Error,
    },
}

/// The location and description of damage to durable data.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{file} is corrupt at byte {offset}: {problem}")]
pub struct Corrupt {
    /// The name of the damaged file.
    pub file: String,
    /// The byte offset at which the damage starts.
    pub offset: u64,
    /// A description of the damage and of the expected contents.
    pub problem: String,
}

/// An error from appending a record. The log is unchanged.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AppendError {
    /// The record is longer than [`record_bytes_max`](crate::Options::record_bytes_max).
    #[error("the record has {len} bytes, expected at most {max}; it was not appended")]
    TooLong {
        /// The length of the record, in bytes.
        len: usize,
        /// The maximum length, in bytes.
        max: usize,
    },
    /// The unsynced data would exceed [`batch_bytes_max`](crate::Options::batch_bytes_max).
    #[error("at most {max} bytes may be unsynced; the record was not appended, sync first")]
    BatchFull {
        /// The maximum number of unsynced bytes.
        max: usize,
    },
    /// An earlier write or sync failed.
    #[error(transparent)]
    Poisoned(#[from] Poisoned),
}

/// An error from syncing or compacting a log.
#[derive(Debug, thiserror::Error)]
pub enum SyncError {
    /// An I/O operation failed. The records being synced may or may not be durable. Records synced earlier remain
    /// durable. The log rejects further writes, and must be reopened to find out which records it contains.
    #[error("cannot {action} {file}: {source}; the log rejects writes until it is reopened")]
    Io {
        /// The operation that failed.
        action: &'static str,
        /// The name of the file.
        file: String,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// An earlier write or sync failed. Nothing was changed.
    #[error(transparent)]
    Poisoned(#[from] Poisoned),
}

/// An earlier write or sync failed, so the contents of the disk are unknown. The log must be reopened.
///
/// The operation is not retried, because the page cache may have marked unwritten pages as clean (Rebello et al., "Can
/// Applications Recover from fsync Failures?", USENIX ATC 2020).
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("nothing was done, because the log earlier failed to {because}; reopen the log")]
pub struct Poisoned {
    /// A description of the original failure.
    pub because: String,
}

/// A failed file operation, which is later converted into an `OpenError` or a `SyncError`.
#[derive(Debug)]
pub(crate) struct Failed {
    pub(crate) action: &'static str,
    pub(crate) file: String,
    pub(crate) source: io::Error,
    /// The offset of the first unreadable byte, if the failure is a media error on a read.
    pub(crate) unreadable: Option<u64>,
}

/// The problem description for an unreadable region.
pub(crate) const UNREADABLE: &str =
    "the data is unreadable (I/O error), expected a successful read; a retry may succeed";

impl Failed {
    /// Returns `true` if the operation failed because the disk is full or the quota is exceeded.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self.source.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}

impl From<Failed> for OpenError {
    fn from(Failed { action, file, source, unreadable }: Failed) -> Self {
        match unreadable {
            Some(offset) => Self::Corrupt(Corrupt { file, offset, problem: UNREADABLE.to_owned() }),
            None => Self::Io { action, file, source },
        }
    }
}

impl From<Failed> for SyncError {
    fn from(Failed { action, file, source, .. }: Failed) -> Self {
        Self::Io { action, file, source }
    }
}

/// Adds the operation and the file name to an I/O error.
pub(crate) trait Naming<T> {
    fn or_failed(self, action: &'static str, file: &str) -> Result<T, Failed>;
}

impl<T> Naming<T> for io::Result<T> {
    fn or_failed(self, action: &'static str, file: &str) -> Result<T, Failed> {
        self.map_err(|source| Failed { action, file: file.to_owned(), source, unreadable: None })
    }
}
