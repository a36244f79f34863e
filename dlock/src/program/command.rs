//! Starts the user's command, but only after the watchdog knows its process id.
//!
//! ```text
//!  dlock ──── spawns ────▶ waiting process ── start signal ──▶ exec of the command
//!    └─ sends the process id to the watchdog ─┘
//! ```
//! If `dlock` is killed before it sends the start signal, the pipe closes and the waiting process exits.

#![allow(clippy::disallowed_methods, reason = "it starts real processes")]

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, PipeWriter, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use cluster::cli::complain;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::unistd::Pid;

use crate::program::watchdog::{id_of, this_program};

/// The exit code of `dlock lock` if the command is not found, as in a shell.
const NOT_FOUND: u8 = 127;
/// The exit code of `dlock lock` if the command exists but cannot be executed, as in a shell.
const NOT_STARTED: u8 = 126;

/// The internal subcommand that waits for the start signal and then executes the user's command.
#[derive(clap::Args)]
pub(crate) struct Start {
    /// File descriptor of the pipe that carries the start signal
    gate: RawFd,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// The write end of the pipe on which the waiting process receives the start signal.
pub(crate) struct StartSignal(PipeWriter);

impl StartSignal {
    pub(crate) fn give(mut self) {
        // This fails only if the process has ended, which its exit status reports.
        let _ = self.0.write_all(b"!");
    }
}

/// Spawns a process that executes `command` when it receives the start signal, with `variables` added to its
/// environment. The caller must reap the process.
pub(crate) fn start(
    command: &[OsString],
    variables: &[(&str, &str)],
) -> io::Result<(Pid, StartSignal)> {
    let (gate, opener) = io::pipe()?;
    // Clear close-on-exec so that the child inherits the read end.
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
        let (program, arguments) = self.command.split_first().expect("clap requires a command");
        let error = Command::new(program).args(arguments).exec();
        complain!("dlock: {}: {error}", program.display());
        let is_missing = error.kind() == ErrorKind::NotFound;
        Ok(if is_missing { NOT_FOUND } else { NOT_STARTED }.into())
    }
}
