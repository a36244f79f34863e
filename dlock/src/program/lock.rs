//! The `lock` and `elect` subcommands, which run a command while holding a lock.

#![allow(clippy::disallowed_methods, reason = "it starts real processes")]

use std::ffi::OsString;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, bail};
use cluster::call::Call;
use cluster::cli::{complain, span, span_or_zero};
use dlock::LockRequest;
use dlock::client::Durability;

use crate::program::FAILED;
use crate::program::hold::{Hold, NOT_RENEWED, Release};
use crate::program::job::Job;
use crate::program::signals::Signals;
use crate::program::target::{Service, Target, needs_backend};
use crate::program::watchdog::LocalLease;

/// The exit code if the lock was lost while the command was running.
const LOST: u8 = 76;
/// The interval at which the lease and the processes of the job are checked.
const GLANCE: Duration = Duration::from_millis(20);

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
    exec: Exec,
    /// Maximum time to wait for the lock. With 0s, fail immediately if the lock is held
    #[arg(long, value_name = "SPAN", default_value = "30s", value_parser = span_or_zero)]
    wait: Duration,
    /// Kill the job (SIGKILL, without a grace period) when the lock is lost, instead of only reporting the loss. This
    /// also works while `dlock` is stopped (SIGSTOP, Ctrl-Z)
    #[arg(long)]
    end_when_lost: bool,
    /// Share the lock with other commands that use --shared
    #[arg(long, conflicts_with = "permits")]
    shared: bool,
    /// Let up to this many commands hold the lock at the same time
    #[arg(long, value_name = "N")]
    permits: Option<u32>,
}

// The arguments that `lock` and `elect` share.
#[derive(clap::Args)]
pub(crate) struct Exec {
    #[command(flatten)]
    target: Target,
    /// Time after which the lock expires if this process dies. The lock is renewed after each third of this time
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = span)]
    ttl: Duration,
    /// Owner name shown by `dlock locks`. It need not be unique
    #[arg(long, value_name = "NAME")]
    owner: Option<String>,
    /// Time that a job may keep running after it must stop. The job receives SIGTERM halfway through, unless it already
    /// has, and SIGKILL at the end
    #[arg(long, value_name = "SPAN", default_value = "10s", value_parser = span_or_zero)]
    grace: Duration,
    /// Exclude others for at least this time, even if the command exits earlier
    #[arg(long, value_name = "SPAN", default_value = "0s", value_parser = span_or_zero)]
    min_hold: Duration,
    /// Exclude others for this time after the lock has expired or was released by force
    #[arg(long, value_name = "SPAN", default_value = "0s", value_parser = span_or_zero)]
    lock_delay: Duration,
    /// Text to publish with the lock, such as this machine's address
    #[arg(long, value_name = "TEXT")]
    value: Option<String>,
    /// Number of past holders that `dlock inspect` shows. With 0, a released lock leaves nothing behind [default: 10]
    #[arg(long, value_name = "N")]
    history: Option<u8>,
    /// The name of the lock
    resource: String,
    /// The command to run, and its arguments
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// A second signal within this interval is treated as a duplicate of the first.
const ONE_SIGNAL: Duration = Duration::from_secs(1);

impl Lock {
    pub(crate) fn election(exec: Exec) -> Self {
        Self { exec, wait: Duration::MAX, end_when_lost: true, shared: false, permits: None }
    }

    pub(crate) fn run(&self) -> anyhow::Result<ExitCode> {
        let Exec { target, owner, resource, .. } = &self.exec;
        let service = target.connect(owner.as_deref())?;
        // Install the handlers first, so that a signal cannot leave this process's entry in the wait queue.
        let mut signals = Signals::catch().context("cannot catch signals")?;
        let acquired = match signals.wait_for(self.acquire(&service)) {
            Ok(acquired) => acquired,
            Err(signal) => {
                // The terminal and a shell may both deliver the signal. Only a later signal aborts the cleanup.
                let told = Instant::now();
                while signals.wait_for(service.settle()).is_err() && told.elapsed() < ONE_SIGNAL {}
                return Ok(killed_by(signal).into());
            }
        };
        if let (Err(_), Service::Backend(client)) = (&acquired, &service) {
            // Leave the queue before exiting. A signal only skips this wait.
            let _ = signals.wait_for(client.settle());
        }
        let hold = acquired.with_context(|| format!("cannot lock {resource}"))?;
        let ended = self.run_while(&hold, self.local_lease(&service, &hold), &mut signals);
        let (release, code) = (hold.release(), ended?);
        if let Service::Backend(client) = &service {
            // The release may have started to delete old histories.
            let _ = signals.wait_for(client.settle());
        }
        match release {
            Release::Confirmed => {}
            Release::Failed(error) => complain!("dlock: cannot release {resource}: {error}"),
            Release::Lost if code == LOST => {}
            Release::Lost => {
                complain!("dlock: the command kept running without the lock; exit code {code}");
                return Ok(LOST.into());
            }
        }
        Ok(code.into())
    }

    fn acquire(&self, service: &Service) -> Call<anyhow::Result<Hold>> {
        let (resource, ttl) = (self.exec.resource.as_str(), self.exec.ttl);
        match (service, self.backend_option()) {
            (Service::Backend(client), _) => {
                let client = client.with_ttl(ttl);
                let client = self.exec.history.map(|it| client.with_history(it)).unwrap_or(client);
                let guard = client.acquire(self.request());
                Call::run(async move { Ok(Hold::Backend(guard.await?)) })
            }
            (Service::Cluster(_), Some(option)) => Call::ready(Err(needs_backend(option).into())),
            (Service::Cluster(locks), None) => {
                let lease = match self.wait {
                    Duration::ZERO => locks.try_acquire(resource, Some(ttl)),
                    wait => locks.acquire(resource, Some(ttl), wait),
                };
                let locks = locks.clone();
                // Killing the job takes time, and must be complete before the next holder starts.
                let margin = if self.end_when_lost { ttl / 10 } else { Duration::ZERO };
                Call::run(async move {
                    let lease = lease.await?;
                    let guard = locks.keep(lease.clone(), ttl);
                    let renew = Box::new(move || locks.renew(&lease, Some(ttl)).wait());
                    Ok(Hold::Cluster { guard, margin, renew })
                })
            }
        }
    }

    fn local_lease(&self, service: &Service, hold: &Hold) -> Option<LocalLease> {
        let (Service::Backend(client), Hold::Backend(guard)) = (service, hold) else { return None };
        let lease =
            || LocalLease { url: self.exec.target.url().to_owned(), session: guard.session() };
        (client.durability() == Durability::Local).then(lease)
    }

    fn request(&self) -> LockRequest {
        let Exec { resource, min_hold, lock_delay, value, .. } = &self.exec;
        let mut request = match self.permits {
            Some(permits) => LockRequest::semaphore(resource, permits),
            None if self.shared => LockRequest::shared(resource),
            None => LockRequest::exclusive(resource),
        };
        if let Some(value) = value {
            request = request.with_value(value);
        }
        request.with_wait(self.wait).with_min_hold(*min_hold).with_lock_delay(*lock_delay)
    }

    /// Returns an option in use that `--nodes` does not support.
    fn backend_option(&self) -> Option<&str> {
        let options = [
            ("--shared", self.shared),
            ("--permits", self.permits.is_some()),
            ("--min-hold", !self.exec.min_hold.is_zero()),
            ("--lock-delay", !self.exec.lock_delay.is_zero()),
            ("--history", self.exec.history.is_some()),
            ("--value", self.exec.value.is_some()),
        ];
        options.into_iter().find_map(|(name, is_used)| is_used.then_some(name))
    }

    /// Runs the job until all its processes have exited. Returns the exit code of the command, or [`LOST`] if the job was
    /// killed because the lock was lost.
    fn run_while(
        &self,
        hold: &Hold,
        local: Option<LocalLease>,
        signals: &mut Signals,
    ) -> anyhow::Result<u8> {
        // A signal that arrived together with the grant cancels the command before it starts.
        if let Some(signal) = signals.next() {
            return Ok(killed_by(signal));
        }
        let token = hold.token().get().to_string();
        let variables = [("DLOCK_RESOURCE", self.exec.resource.as_str()), ("DLOCK_TOKEN", &token)];
        // The reply may have been delayed, or this process may have been paused.
        let Ok(valid_until) = hold.valid_until() else {
            // The cause is left out, because its exit code could say that the command may have run.
            bail!("the lease of {} ended before the command could start", self.exec.resource);
        };
        let kill_at = self.end_when_lost.then_some(valid_until);
        let mut job = Job::start(&self.exec.command, &variables, self.exec.grace, local, kill_at)?;
        let (mut was_lost, mut is_killed) = (false, false);
        loop {
            let lease = hold.valid_until();
            let valid_until = lease.as_ref().ok().copied();
            // Kill the job before reporting the loss, because writing to standard error may block.
            if lease.is_err() && self.end_when_lost {
                job.kill();
                is_killed = true;
            }
            self.report_loss(&mut was_lost, lease.err());
            let kill_at = valid_until.filter(|_| self.end_when_lost);
            if let Some(status) = job.poll(kill_at).context("cannot wait for the command")? {
                if job.is_overdue() && !is_killed {
                    self.report_loss(&mut was_lost, Some(anyhow!(NOT_RENEWED)));
                    is_killed = true;
                }
                return Ok(if is_killed { LOST } else { code_of(status) });
            }
            signals.sleep(Some(GLANCE));
            job.reap().context("cannot wait for the command")?;
            signals.pending().for_each(|caught| job.pass_on(caught));
        }
    }

    /// Prints a message if the lock has been lost or regained since the last call.
    fn report_loss(&self, was_lost: &mut bool, loss: Option<anyhow::Error>) {
        let resource = &self.exec.resource;
        match (std::mem::replace(was_lost, loss.is_some()), loss) {
            (false, Some(reason)) if self.end_when_lost => {
                complain!("dlock: {resource} is lost: {reason}");
            }
            (false, Some(reason)) => {
                complain!(
                    "dlock: {resource} is lost: {reason}; the job keeps running, which --end-when-lost prevents"
                );
            }
            (true, None) => complain!("dlock: {resource} is not lost: no other owner has held it"),
            (false, None) | (true, Some(_)) => {}
        }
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
