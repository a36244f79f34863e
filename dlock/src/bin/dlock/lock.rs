//! A command that runs while a lock is held.

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster::cli::{ClusterArgs, complain, span, span_or_zero};
use dlock::{Guard, Lost};

use crate::FAILED;
use crate::ask::locks;
use crate::job::Job;
use crate::signals::Signals;

/// What it ends with when the lock was lost while the command ran.
const LOST: u8 = 76;
/// How often to look at the command, and for signals.
pub(crate) const GLANCE: Duration = Duration::from_millis(20);

/// Run a command while a lock is held, and end as it does.
///
/// The command finds the lock's name in DLOCK_RESOURCE, and in DLOCK_TOKEN the fencing token, which is greater than
/// that of every holder before: what the lock protects must refuse a lower one than it has seen.
///
/// Ends with 75 if another has the lock, and with 76 if it was lost while the command ran, whatever that ended with; as
/// a shell does, with 127 if there is no such command, with 126 if it cannot be started, and with 128 and its number if
/// a signal ended it.
///
/// The lock is kept until the job has ended: the command and, on Linux, every process that descends from it. SIGTERM,
/// SIGINT and SIGQUIT from another process, and a terminal's hangup, go to the whole job and start the grace period. So
/// does the exit of a command that leaves processes behind. Ctrl-C, SIGHUP, SIGUSR1 and the like go to the command,
/// which decides whether to exit. Before the command starts, any of these signals ends the wait for the lock. If
/// `dlock` itself is killed, so is the job.
#[derive(clap::Args)]
pub(crate) struct Lock {
    #[command(flatten)]
    cluster: ClusterArgs,
    /// How long the lock outlives this process; it is renewed three times as often
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = span)]
    ttl: Duration,
    /// How long to wait in line for it; with 0s it is taken if it is free
    #[arg(long, value_name = "SPAN", default_value = "30s", value_parser = span_or_zero)]
    wait: Duration,
    /// The owner, as `locks` shows it: this name, followed by a number of its own
    #[arg(long, value_name = "NAME", default_value = "dlock")]
    owner: String,
    /// How long a job that must stop may keep running. It gets SIGTERM halfway through, unless it has had it, and
    /// SIGKILL at the end
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = span_or_zero)]
    grace: Duration,
    /// Kill the job (SIGKILL, without a grace period) when the lock is lost, instead of only reporting the
    /// loss; also while `dlock` is stopped (SIGSTOP, Ctrl-Z)
    #[arg(long)]
    end_when_lost: bool,
    /// What to lock
    resource: String,
    /// The command, and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// What comes so soon after a signal is the same one.
const ONE_SIGNAL: Duration = Duration::from_secs(1);

impl Lock {
    pub(crate) fn run(&self) -> anyhow::Result<ExitCode> {
        let locks = locks(&self.cluster, &self.owner)?;
        // Before the lock is asked for: a process that is told to end must not leave its place in line behind.
        let mut signals = Signals::catch().context("cannot catch signals")?;
        let (resource, ttl) = (self.resource.as_str(), Some(self.ttl));
        let acquired = match self.wait {
            Duration::ZERO => locks.try_acquire(resource, ttl),
            wait => locks.acquire(resource, ttl, wait),
        };
        let acquired = match signals.wait_for(acquired) {
            Ok(acquired) => acquired,
            Err(signal) => {
                // One signal may come twice, by the terminal and by a shell. A later one is impatience.
                let told = Instant::now();
                while signals.wait_for(locks.settle()).is_err() && told.elapsed() < ONE_SIGNAL {}
                return Ok(killed_by(signal).into());
            }
        };
        let lease = acquired.with_context(|| format!("cannot lock {}", self.resource))?;
        let guard = locks.keep(lease, self.ttl);
        let ended = self.run_while(&guard, &mut signals);
        let lost = guard.lease().err();
        // If it cannot be given back, it runs out.
        let given_back = guard.release().wait();
        let code = ended?;
        match (lost, given_back) {
            // That it could be given back says that no other owner has had it.
            (None, Ok(())) | (Some(Lost { is_certain: false, .. }), Ok(())) => Ok(code.into()),
            (None, Err(error)) => {
                complain!("dlock: {} is not given back: {error}", self.resource);
                Ok(code.into())
            }
            (Some(_), _) => {
                if code != LOST {
                    complain!("dlock: the command went on without the lock, and ended with {code}");
                }
                Ok(LOST.into())
            }
        }
    }

    /// Runs the job until all its processes have exited. Returns the exit code of the command, or [`LOST`] if the job was
    /// killed because the lock was lost.
    fn run_while(&self, guard: &Guard, signals: &mut Signals) -> anyhow::Result<u8> {
        // What came when the lock did was not for a command that was not there.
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
            // Before the loss is reported: writing to standard error may block.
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

    /// Tells that the lock is lost, or is not after all, if that is news.
    fn tell_loss(&self, known: &mut Option<Lost>, now: Option<Lost>) {
        match (&known, &now) {
            (None, Some(Lost { why, .. })) => complain!("dlock: {} is lost: {why}", self.resource),
            (Some(_), None) => {
                complain!("dlock: {} is not lost: no other owner has had it", self.resource);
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

/// As a shell has it: 128 and the signal's number.
fn killed_by(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(FAILED)
}
