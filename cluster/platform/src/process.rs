//! The arguments, standard streams and exit of the process.

use std::ffi::OsString;
use std::io::{self, Write};

use crate::kernel;
pub use crate::kernel::Stream;

/// Returns the command line, starting with the name of the program.
pub fn arguments() -> Vec<OsString> {
    kernel::with(|kernel| kernel.arguments()).unwrap_or_else(|| std::env::args_os().collect())
}

/// Returns the id of the process. Every simulated process has the id 1, as in a container.
pub fn id() -> u32 {
    if crate::is_simulated() { 1 } else { std::process::id() }
}

/// Writes `bytes` to `stream`, and flushes it.
///
/// # Errors
/// Fails if the stream is closed or its disk is full.
pub fn print(stream: Stream, bytes: &[u8]) -> io::Result<()> {
    if kernel::with(|kernel| kernel.print(stream, bytes)).is_some() {
        return Ok(());
    }
    match stream {
        Stream::Output => {
            let mut out = io::stdout().lock();
            out.write_all(bytes).and_then(|()| out.flush())
        }
        Stream::Error => io::stderr().write_all(bytes),
    }
}

/// Ends the process with the exit code `code`.
pub fn exit(code: u8) -> ! {
    kernel::with(|kernel| kernel.exit(code));
    std::process::exit(code.into())
}
