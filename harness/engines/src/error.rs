//! Errors, and the policy for engines that are not installed.

use std::io::{self, Write};

/// The result of an operation on an engine.
pub type Result<T> = std::result::Result<T, Error>;

/// The reason why an operation on an engine failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A program is not installed.
    #[error("{program} is missing; install it with `{install}`")]
    Missing {
        /// The name of the program.
        program: &'static str,
        /// The command that installs the program.
        install: &'static str,
    },
    /// A program failed or rejected a request.
    #[error("{0}")]
    Failed(String),
    /// A system call failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A certificate could not be generated.
    #[error(transparent)]
    Certificate(#[from] rcgen::Error),
}

/// Returns `true` if `CI_REQUIRE_ENGINES` is set. A missing engine is then a failure.
pub fn required() -> bool {
    std::env::var_os("CI_REQUIRE_ENGINES").is_some()
}

/// Unwraps a started engine. If its program is missing, prints the command that installs it and returns `None`.
///
/// # Panics
/// Panics on any other error, and on a missing program if engines are [`required`].
#[track_caller]
pub fn or_skip<T>(started: Result<T>) -> Option<T> {
    match started {
        Ok(engine) => Some(engine),
        Err(error @ Error::Missing { .. }) if !required() => {
            let _ = writeln!(io::stderr(), "skipped: {error}");
            None
        }
        Err(error) => panic!("{error}"),
    }
}
