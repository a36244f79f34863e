//! The `lock` subcommand, which runs a command while holding a lock.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster::cli::{ClusterArgs, complain, span, span_or_zero};
use dlock::{Guard, Lost};

use crate::FAILED;
use crate::client_commands::locks;
use crate::job::Job;
use crate::signals::{GLANCE, Signals};

/// The exit code if the lock was lost while the command was running.
const LOST: u8 = 76;

/// Run a command while holding a lock, and exit with the command's exit code.
///
/// The command receives the lock's name in DLOCK_RESOURCE and the fencing token in DLOCK_TOKEN. The token is greater
/// than that of every previous holder. The protected resource must reject any token below the highest that it has seen.
///
/// Exits with 75 if another owner holds the lock, and with 76 if the lock was lost while the command was running,
/// regardless of the command's exit code. Like a shell, exits with 127 if the command is not found, with 126 if it
/// cannot be executed, and with 128 plus the signal number if a signal killed it.
///
/// The lock is held until the job has ended. The job is the command and, on Linux, all its descendant processes.
/// SIGTERM, SIGINT and SIGQUIT from another process, and a terminal hangup, are sent to the whole job and start the
/// grace period. The grace period also starts if the command exits and leaves processes behind. Ctrl-C, SIGHUP, SIGUSR1
/// and similar signals go to the command, which decides whether to exit. Before the command starts, any of these
/// signals cancels the wait for the lock. If `dlock` itself is killed, the job is killed too.
#[derive(clap::Args)]
pub(crate) struct Lock {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// Time after which the lock expires if this process dies. The lock is renewed after each third of this time
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = span)]
    ttl: Duration,
    /// Maximum time to wait for the lock. With 0s, fail immediately if the lock is held
    #[arg(long, value_name = "SPAN", default_value = "30s", value_parser = span_or_zero)]
    wait: Duration,
    /// Owner name shown by `dlock locks`. A unique suffix is appended
    #[arg(long, value_name = "NAME", default_value = "dlock")]
    owner: String,
    /// Time that a job may keep running after it must stop. The job receives SIGTERM halfway through, unless it already
    /// has, and SIGKILL at the end
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = span_or_zero)]
    grace: Duration,
    /// Kill the job (SIGKILL, without a grace period) when the lock is lost, instead of only reporting the loss. This
    /// also works while `dlock` is stopped (SIGSTOP, Ctrl-Z)
    #[arg(long)]
    end_when_lost: bool,
    /// The name of the lock
    resource: String,
    /// The command to run, and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// A second signal within this interval is treated as a duplicate of the first.
const ONE_SIGNAL: Duration = Duration::from_secs(1);

impl Lock {
    pub(crate) fn run(&self) -> anyhow::Result<ExitCode> {
        let locks = locks(&self.cluster, &self.owner)?;
        // Install the handlers first, so that a signal cannot leave this process's entry in the wait queue.
        let mut signals = Signals::catch().context("cannot catch signals")?;
        let (resource, ttl) = (self.resource.as_str(), Some(self.ttl));
        let acquired = match self.wait {
            Duration::ZERO => locks.try_acquire(resource, ttl),
            wait => locks.acquire(resource, ttl, wait),
        };
        let acquired = match signals.wait_for(acquired) {
            Ok(acquired) => acquired,
            Err(signal) => {
                // The terminal and a shell may both deliver the signal. Only a later signal aborts the cleanup.
                let told = Instant::now();
                while signals.wait_for(locks.settle()).is_err() && told.elapsed() < ONE_SIGNAL {}
                return Ok(killed_by(signal).into());
            }
        };
        let lease = acquired.with_context(|| format!("cannot lock {}", self.resource))?;
        let guard = locks.keep(lease, self.ttl);
        let ended = self.run_while(&guard, &mut signals);
        let lost = guard.lease().err();
        // If the release fails, the lease expires by itself.
        let given_back = guard.release().wait();
        let code = ended?;
        match (lost, given_back) {
            // A successful release proves that no other owner has held the lock in the meantime.
            (None, Ok(())) | (Some(Lost { is_certain: false, .. }), Ok(())) => Ok(code.into()),
            (None, Err(error)) => {
                complain!("dlock: cannot release {}: {error}", self.resource);
                Ok(code.into())
            }
            (Some(_), _) => {
                if code != LOST {
                    complain!("dlock: the command kept running without the lock; exit code {code}");
                }
                Ok(LOST.into())
            }
        }
    }

    /// Runs the job until all its processes have exited. Returns the exit code of the command, or [`LOST`] if the job was
    /// killed because the lock was lost.
    fn run_while(&self, guard: &Guard, signals: &mut Signals) -> anyhow::Result<u8> {
        // A signal that arrived together with the grant cancels the command before it starts.
        if let Some(signal) = signals.next() {
            return Ok(killed_by(signal));
        }
        let token = guard.token().get().to_string();
        let variables = [("DLOCK_RESOURCE", self.resource.as_str()), ("DLOCK_TOKEN", &token)];
        let mut job = Job::start(&self.command, &variables, self.grace)?;
        let (mut loss, mut is_killed) = (None, false);
        loop {
            let lease = guard.lease();
            let valid_until = lease.as_ref().ok().map(|lease| lease.valid_until);
            // Kill the job before reporting the loss, because writing to standard error may block.
            if lease.is_err() && self.end_when_lost {
                job.kill();
                is_killed = true;
            }
            self.tell_loss(&mut loss, lease.err());
            let kill_at = valid_until.filter(|_| self.end_when_lost);
            if let Some(status) = job.poll(kill_at).context("cannot wait for the command")? {
                return Ok(if is_killed { LOST } else { code_of(status) });
            }
            signals.pending().for_each(|caught| job.pass_on(caught));
            std::thread::sleep(GLANCE);
        }
    }

    /// Prints a message if the lock has been lost or regained since the last call.
    fn tell_loss(&self, known: &mut Option<Lost>, now: Option<Lost>) {
        match (&known, &now) {
            (None, Some(Lost { why, .. })) => complain!("dlock: {} is lost: {why}", self.resource),
            (Some(_), None) => {
                complain!("dlock: {} is not lost: no other owner has held it", self.resource);
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        *known = now;
    }
}

fn code_of(status: ExitStatus) -> u8 {
    let code = || status.code().and_then(|code| u8::try_from(code).ok());
    match status.signal() {
        Some(signal) => killed_by(signal),
        None => code().unwrap_or(FAILED),
    }
}

/// Returns the shell's exit code for a fatal signal: 128 plus the signal number.
fn killed_by(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(FAILED)
}
