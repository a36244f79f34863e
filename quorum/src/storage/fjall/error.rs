//! Converts `fjall` errors into I/O errors that state their cause.
//!
//! Corruption is reported as [`io::ErrorKind::InvalidData`].

use std::fmt::Display;
use std::io;
use std::sync::{Mutex, PoisonError};

use fjall::{Error, LsmError};

/// The message that `fjall` logged when its background worker last failed. `fjall` never returns that error.
static WORKER_FAILURE: Mutex<Option<String>> = Mutex::new(None);

/// Installs a `log` logger that records failures of the storage engine's background worker and discards all other
/// messages.
///
/// The storage engine reports the cause of such a failure only through `log`. With this logger installed, the node's
/// own error includes the cause. If the program already has a `log` logger, this function does nothing and the cause
/// appears in that log.
pub fn capture_table_errors() {
    if log::set_logger(&Capture).is_ok() {
        log::set_max_level(log::LevelFilter::Error);
    }
}

struct Capture;

impl log::Log for Capture {
    fn enabled(&self, metadata: &log::Metadata<'_>) -> bool {
        metadata.target() == "fjall::worker_pool"
    }

    fn log(&self, record: &log::Record<'_>) {
        if self.enabled(record.metadata()) {
            let message = record.args().to_string();
            *WORKER_FAILURE.lock().unwrap_or_else(PoisonError::into_inner) = Some(message);
        }
    }

    fn flush(&self) {}
}

pub(super) fn damaged(problem: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem.to_string())
}

/// Returns the suffix for the message of `error`, which is empty if no remedy is known.
pub(super) fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; free some space and start the node again"
        }
        io::ErrorKind::PermissionDenied => "; the node's user must own all files in it",
        io::ErrorKind::WouldBlock => "; raise the limit on threads or on memory",
        _ => cluster::store::remedy_for(error),
    }
}

pub(super) fn cause(error: Error) -> io::Error {
    match error {
        Error::Io(error) | Error::Storage(LsmError::Io(error)) => match error.kind() {
            io::ErrorKind::UnexpectedEof => damaged(format!("a file is truncated: {error}")),
            _ => error,
        },
        Error::Locked => io::Error::other("another process has it open"),
        Error::Poisoned => {
            let logged = WORKER_FAILURE.lock().unwrap_or_else(PoisonError::into_inner).take();
            worker_failure(logged.as_deref())
        }
        Error::Storage(LsmError::ChecksumMismatch { .. }) => damaged("a block fails its checksum"),
        Error::Storage(LsmError::Unrecoverable) => damaged("a file is missing or incomplete"),
        error => damaged(format!("a file is damaged ({error:?})")),
    }
}

/// Reconstructs the worker's error from the `logged` message, which contains the error in `Debug` format.
fn worker_failure(logged: Option<&str>) -> io::Error {
    let Some(logged) = logged else {
        return io::Error::other(
            "its background worker failed; the `log` target `fjall` has the cause",
        );
    };
    let code = logged.split_once("Os { code: ").and_then(|(_, rest)| rest.split_once(','));
    match code.and_then(|(code, _)| code.parse().ok()) {
        Some(code) => io::Error::from_raw_os_error(code),
        None if logged.contains("Io(") && !logged.contains("UnexpectedEof") => {
            io::Error::other(logged)
        }
        None => damaged(format!("a file is damaged ({logged})")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cause_of_a_worker_failure_is_parsed_from_its_log_message() {
        let logged = |error: LsmError| {
            worker_failure(Some(&format!("Worker #0 crashed: {:?}", Error::Storage(error))))
        };
        assert_eq!(logged(io::Error::from_raw_os_error(28).into()).raw_os_error(), Some(28));
        assert_eq!(logged(LsmError::InvalidTrailer).kind(), io::ErrorKind::InvalidData);
        assert_eq!(logged(io::Error::other("other").into()).kind(), io::ErrorKind::Other);
    }
}
