//! The arguments, standard streams, static variables and exit of the process.

use std::ffi::OsString;
use std::io::{self, Write};
use std::sync::OnceLock;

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

/// A static variable that is initialized on first use. Each simulated process has its own value.
#[derive(Debug)]
pub struct Global<T> {
    real: OnceLock<T>,
    initialize: fn() -> T,
}

impl<T: Send + Sync + 'static> Global<T> {
    /// Creates a variable without initializing it.
    pub const fn new(initialize: fn() -> T) -> Self {
        Self { real: OnceLock::new(), initialize }
    }

    /// Calls `access` with the value of the current process.
    pub fn with<R>(&'static self, access: impl FnOnce(&T) -> R) -> R {
        let slot = kernel::with(|kernel| kernel.global(std::ptr::from_ref(self).addr()));
        let simulated = slot.as_ref().map(|it| it.get_or_init(|| Box::new((self.initialize)())));
        access(match simulated {
            Some(value) => value.downcast_ref().expect("a slot belongs to one variable"),
            None => self.real.get_or_init(self.initialize),
        })
    }
}
