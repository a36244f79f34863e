//! The node's pool of child processes that run scripts.

#![allow(clippy::disallowed_methods, reason = "it starts real processes")]

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use cluster::cli::RedisSecurity;
use resp::Reply;

use super::protocol::{Channel, Order, Report};
use crate::program::frontend::TIMEOUT;

/// The hidden subcommand that a worker is started with.
pub(crate) const SUBCOMMAND: &str = "script-worker";

/// The idle workers. Workers start on demand, so there is at most one per thread that serves clients.
#[derive(Default)]
pub(super) struct Workers(Mutex<Vec<Worker>>);

impl Workers {
    /// Returns an idle worker, or starts a new worker if none is idle.
    pub(super) fn take(&self) -> Result<Worker, Reply> {
        while let Some(mut worker) = self.idle().pop() {
            if worker.process.as_mut().is_none_or(|it| matches!(it.try_wait(), Ok(None))) {
                return Ok(worker);
            }
        }
        Worker::start().map_err(|error| {
            Reply::err(format_args!("cannot start a process for the script: {error}"))
        })
    }

    /// Returns a worker to the pool after its script has finished.
    pub(super) fn put_back(&self, worker: Worker) {
        self.idle().push(worker);
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Worker>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A child process that is killed on drop. The child also exits when its standard input is closed, so it does not
/// outlive a killed node.
pub(super) struct Worker {
    /// `None` in a simulation, where a thread runs the scripts.
    process: Option<Child>,
    channel: Channel,
}

impl Worker {
    fn start() -> io::Result<Self> {
        let (ours, theirs) = UnixStream::pair()?;
        if platform::is_simulated() {
            super::interpreter::serve_simulated(Channel::new(theirs))?;
            return Ok(Self { process: None, channel: Channel::new(ours) });
        }
        // On Linux this is the running program even after an upgrade has replaced its file.
        let running = Path::new("/proc/self/exe");
        let program = if running.exists() { running.to_owned() } else { std::env::current_exe()? };
        ours.set_write_timeout(Some(TIMEOUT))?;
        let process = Command::new(program)
            .arg0("raft")
            .arg(SUBCOMMAND)
            .env_remove(RedisSecurity::PASSWORD_VARIABLE)
            .stdin(Stdio::piped())
            .stdout(OwnedFd::from(theirs))
            .stderr(Stdio::null())
            // Deliver Ctrl-C only to the node, which lets running scripts finish.
            .process_group(0)
            .spawn()?;
        Ok(Self { process: Some(process), channel: Channel::new(ours) })
    }

    /// Sends `order`, and waits for the report until `deadline`. After an error the worker must be dropped.
    pub(super) fn ask(&mut self, order: &Order, deadline: Instant) -> Result<Report, Reply> {
        let mut exchange = || {
            self.channel.send(order)?;
            let left = deadline.checked_duration_since(platform::now());
            let left = left.filter(|left| !left.is_zero()).ok_or(ErrorKind::TimedOut)?;
            self.channel.socket().set_read_timeout(self.process.as_ref().map(|_| left))?;
            self.channel.receive()
        };
        exchange().map_err(|error: io::Error| match error.kind() {
            ErrorKind::TimedOut | ErrorKind::WouldBlock => Reply::err(format_args!(
                "the script took too long, expected at most {} ms; nothing was done",
                TIMEOUT.as_millis()
            )),
            _ => Reply::err(
                "the script overflowed its stack, or its process was killed; nothing was done",
            ),
        })
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let Some(process) = &mut self.process else { return };
        // Both calls fail only if the process has already exited.
        let _ = process.kill();
        let _ = process.wait();
    }
}
