//! Turns the errors of `fjall` into I/O errors that state their cause.
//!
//! Damage has the kind [`io::ErrorKind::InvalidData`].

use std::fmt::Display;
use std::io;
use std::sync::{Mutex, PoisonError};

use fjall::{Error, LsmError};

/// What `fjall` logged when its background worker last failed. It returns that error to no caller.
static WORKER_FAILURE: Mutex<Option<String>> = Mutex::new(None);

/// Installs a logger for the `log` crate that records why the background worker of a table failed, and discards all else.
///
/// The storage engine reports that cause only through `log`. With this logger, the node's own error states it. A program
/// that has a logger for `log` finds the cause there; this function then does nothing.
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

/// Recovers the error from the message that was `logged`, which has it in its `Debug` format.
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
    fn a_worker_failure_is_recovered_from_its_log_message() {
        let logged = |error: LsmError| {
            worker_failure(Some(&format!("Worker #0 crashed: {:?}", Error::Storage(error))))
        };
        assert_eq!(logged(io::Error::from_raw_os_error(28).into()).raw_os_error(), Some(28));
        assert_eq!(logged(LsmError::InvalidTrailer).kind(), io::ErrorKind::InvalidData);
        assert_eq!(logged(io::Error::other("other").into()).kind(), io::ErrorKind::Other);
    }
}
