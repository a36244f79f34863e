//! The start of the command: not before the watchdog knows its process.
//!
//! ```text
//!  dlock ──── starts ────▶ a process that waits ── told to go on ──▶ it becomes the command
//!    └─ tells the watchdog which process that is ─┘
//! ```
//! If `dlock` is ended by force before that, the process that waits hears the pipe close, and ends too.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, PipeWriter, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use cluster::cli::complain;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::unistd::Pid;

use crate::watchdog::{id_of, this_program};

/// What `dlock lock` ends with when there is no such command, as a shell does.
const NOT_FOUND: u8 = 127;
/// What it ends with when there is one that cannot be started, as a shell does.
const NOT_STARTED: u8 = 126;

/// The process that waits to become the command.
#[derive(clap::Args)]
pub(crate) struct Start {
    /// The pipe on which it is told to go on
    gate: RawFd,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Tells the waiting process to become its command.
pub(crate) struct StartSignal(PipeWriter);

impl StartSignal {
    pub(crate) fn give(mut self) -> io::Result<()> {
        self.0.write_all(b"!")
    }
}

/// Starts a process that becomes `command` once the signal is given, with these variables in its environment. The
/// caller must reap it.
pub(crate) fn start(
    command: &[OsString],
    variables: &[(&str, &str)],
) -> io::Result<(Pid, StartSignal)> {
    let (gate, opener) = io::pipe()?;
    // The process that waits inherits it.
    fcntl(&gate, FcntlArg::F_SETFD(FdFlag::empty()))?;
    let mut waits = Command::new(this_program()?);
    waits.arg0("lock-command").arg("start").arg(gate.as_raw_fd().to_string());
    waits.arg("--").args(command).envs(variables.iter().copied());
    Ok((id_of(&waits.spawn()?), StartSignal(opener)))
}

impl Start {
    pub(crate) fn run(&self) -> anyhow::Result<ExitCode> {
        let told = File::open(format!("/dev/fd/{}", self.gate))?.read(&mut [0])?;
        nix::unistd::close(self.gate)?;
        if told == 0 {
            return Ok(ExitCode::SUCCESS);
        }
        let (program, arguments) = self.command.split_first().expect("clap asks for one");
        let error = Command::new(program).args(arguments).exec();
        complain!("dlock: {}: {error}", program.display());
        let is_missing = error.kind() == ErrorKind::NotFound;
        Ok(if is_missing { NOT_FOUND } else { NOT_STARTED }.into())
    }
}
