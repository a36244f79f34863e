//! The output and exit code of a command.
//!
//! `println!` panics if the pipe is closed (`… | head -1`) or the disk is full. [`say!`](crate::say) and [`print()`]
//! return an error instead, and [`end`] converts that error into an exit code.

use std::error::Error;
use std::io;
use std::process::ExitCode;

use platform::process::{self, Stream};

#[doc(hidden)]
pub use crate::compat::command::Unheard;
#[doc(inline)]
pub use crate::{complain, say};

/// The exit code that a shell reports for a process killed by SIGPIPE, the usual result of writing to a closed pipe.
const UNREAD: u8 = 128 + 13;

/// The error returned when a write to standard output fails.
#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output: {0}")]
pub struct OutputError(#[source] io::Error);

/// Prints a line like `println!`, and returns the result of [`print`](crate::command::print).
#[macro_export]
macro_rules! say {
    ($($text:tt)+) => { $crate::command::print(::std::format!($($text)+) + "\n") };
}

/// Prints a line like `eprintln!`, but ignores write errors.
#[macro_export]
macro_rules! complain {
    ($($text:tt)+) => { $crate::command::print_error(::std::format!($($text)+) + "\n") };
}

/// Writes `bytes` to standard output, without a trailing newline, and flushes.
///
/// # Errors
/// Returns an error if the write fails, for example because the pipe is closed or the disk is full.
pub fn print(bytes: impl AsRef<[u8]>) -> Result<(), OutputError> {
    process::print(Stream::Output, bytes.as_ref()).map_err(OutputError)
}

#[doc(hidden)]
pub fn print_error(text: String) {
    // A server must be able to exit while standard error is blocked.
    #[cfg(feature = "cli")]
    if let Some(stderr) = crate::program::cli::detached_stderr() {
        stderr.push(text);
        return stderr.flush();
    }
    let _ = process::print(Stream::Error, text.as_bytes());
}

/// Converts the result of `program` into an exit code. An error is [reported](fail) first.
pub fn end<E: AsRef<dyn Error + Send + Sync>>(program: &str, done: Result<(), E>) -> ExitCode {
    done.map_or_else(|error| fail(program, error, 1), |()| ExitCode::SUCCESS)
}

/// Prints `error` to standard error and returns `code`. If the error is a broken pipe on standard output, prints
/// nothing and returns the exit code for SIGPIPE.
pub fn fail(program: &str, error: impl AsRef<dyn Error + Send + Sync>, code: u8) -> ExitCode {
    let error: &(dyn Error + 'static) = error.as_ref();
    let unread = |error: &(dyn Error + 'static)| {
        let output_error = error.downcast_ref::<OutputError>();
        output_error.is_some_and(|OutputError(error)| error.kind() == io::ErrorKind::BrokenPipe)
    };
    if chain(error).any(unread) {
        return ExitCode::from(UNREAD);
    }
    complain!("{program}: {}", told(error));
    ExitCode::from(code)
}

/// Formats an error and its sources as a single line. Skips any source that the message already contains.
fn told(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in chain(error).skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = text + ": " + &cause;
        }
    }
    text
}

fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    enum Outer {
        #[error("cannot make f: {source}")]
        Holds { source: io::Error },
        #[error("cannot make f")]
        Leaves { source: io::Error },
    }

    #[test]
    fn error_source_is_printed_exactly_once() {
        let source = || io::Error::other("it exists");
        for error in [Outer::Holds { source: source() }, Outer::Leaves { source: source() }] {
            assert_eq!(told(&error), "cannot make f: it exists");
        }
    }
}
