//! What a command prints, and its exit code.
//!
//! `println!` panics when the reader is gone (`… | head -1`) or the disk is full. Here that is an error like others:
//! [`say!`](crate::say) and [`print()`] return it, and [`end`] knows what to make of it.

use std::error::Error;
use std::io::{self, Write};
use std::process::ExitCode;

#[doc(inline)]
pub use crate::{complain, say};

/// What a shell has for a program that SIGPIPE ended, as it does most when their reader is gone.
const UNREAD: u8 = 128 + 13;

/// The name of [`OutputError`] in earlier releases.
#[doc(hidden)]
pub use OutputError as Unheard;

/// Standard output takes nothing more.
#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output: {0}")]
pub struct OutputError(#[source] io::Error);

/// Prints a line as `println!` does, and returns what [`print`](crate::command::print) does.
#[macro_export]
macro_rules! say {
    ($($text:tt)+) => { $crate::command::print(::std::format!($($text)+) + "\n") };
}

/// Prints a line as `eprintln!` does. A failure to do so is ignored.
#[macro_export]
macro_rules! complain {
    ($($text:tt)+) => { $crate::command::print_error(::std::format!($($text)+) + "\n") };
}

/// Prints these bytes, and nothing else, on standard output.
///
/// # Errors
/// When the reader is gone, or there is no room.
pub fn print(bytes: impl AsRef<[u8]>) -> Result<(), OutputError> {
    let mut out = io::stdout().lock();
    out.write_all(bytes.as_ref()).and_then(|()| out.flush()).map_err(OutputError)
}

#[doc(hidden)]
pub fn print_error(text: String) {
    // A server must be able to exit while standard error is blocked.
    #[cfg(feature = "cli")]
    if let Some(stderr) = crate::cli::detached_stderr() {
        stderr.push(text);
        return stderr.flush();
    }
    let _ = io::stderr().write_all(text.as_bytes());
}

/// What `program` ends with when it is `done`: why it [failed](fail), it tells first.
pub fn end<E: AsRef<dyn Error + Send + Sync>>(program: &str, done: Result<(), E>) -> ExitCode {
    done.map_or_else(|error| fail(program, error, 1), |()| ExitCode::SUCCESS)
}

/// Tells on standard error why `program` failed, and returns its exit code, which is `code`. If it failed because the
/// reader of its output is gone, it tells nothing, and ends as a program that SIGPIPE has ended.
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

/// An error and its causes, as one line. Some errors' own texts hold their causes, and some leave that to the program:
/// nothing is said twice.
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
    fn what_led_to_an_error_is_told_once_whoever_tells_it() {
        let source = || io::Error::other("it exists");
        for error in [Outer::Holds { source: source() }, Outer::Leaves { source: source() }] {
            assert_eq!(told(&error), "cannot make f: it exists");
        }
    }
}
