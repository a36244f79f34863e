//! A job: the command of `dlock lock` and all its descendant processes.
//!
//! `dlock` adopts the job's orphans, so the job has ended exactly when none of its processes is a child of `dlock`.
//! This holds even if the processes move to another process group or session. The command itself stays in the process
//! group of `dlock`, and so keeps its terminal.

#![allow(clippy::disallowed_methods, reason = "it starts real processes")]

use std::ffi::OsString;
use std::io;
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster::cli::complain;
use nix::sys::signal::Signal;
use nix::unistd::{Pid, getpgid, getpgrp};

use crate::program::signals::Caught;
use crate::program::watchdog::{JOB_VARIABLE, LocalLease, Orders, Watchdog, job_id};
use crate::program::{command, tree};

/// A running job. If it is dropped before the job has ended, the watchdog kills the job.
pub(crate) struct Job {
    command: Pid,
    /// The exit status of the command, once it has been reaped.
    status: Option<ExitStatus>,
    /// The children that this process had before the job started, such as the `tee` in `dlock … > >(tee log)`.
    inherited: Vec<Pid>,
    watchdog: Watchdog,
    grace: Duration,
    /// The start of the grace period, if it has begun.
    stopping_since: Option<Instant>,
    /// The strongest signal sent to the whole job so far.
    sent: Sent,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Sent {
    Nothing,
    Term,
    Kill,
}

impl Job {
    /// Starts `command` with `variables` in its environment. See [`poll`](Self::poll) for `kill_at`.
    ///
    /// The job must be started and polled on the main thread.
    pub(crate) fn start(
        command: &[OsString],
        variables: &[(&str, &str)],
        grace: Duration,
        lease: Option<LocalLease>,
        kill_at: Option<Instant>,
    ) -> anyhow::Result<Self> {
        if let Err(error) = tree::adopt_orphans() {
            complain!("dlock: processes that outlive their parent may outlive the lock: {error}");
        }
        let inherited = tree::main_children(Pid::this());
        let id = job_id();
        let variables = [variables, &[(JOB_VARIABLE, &id)]].concat();
        let (command, start_signal) =
            command::start(command, &variables).context("cannot start the command")?;
        // The waiting process loads meanwhile.
        let mut watchdog =
            Watchdog::start(&id, lease).context("cannot start a watchdog for the command")?;
        watchdog.order(Orders { roots: vec![command], spared: inherited.clone(), until: kill_at });
        start_signal.give();
        Ok(Self {
            command,
            status: None,
            inherited,
            watchdog,
            grace,
            stopping_since: None,
            sent: Sent::Nothing,
        })
    }

    /// Reaps exited children and sends any termination signal that is due. Returns the exit status of the command once
    /// every process of the job has exited.
    ///
    /// The watchdog kills the job at `kill_at` unless a later call postpones that time.
    pub(crate) fn poll(&mut self, kill_at: Option<Instant>) -> io::Result<Option<ExitStatus>> {
        self.reap()?;
        let roots = self.roots();
        if roots.is_empty() {
            self.watchdog.dismiss();
            return Ok(self.status);
        }
        if self.status.is_some() {
            self.stopping_since.get_or_insert_with(Instant::now);
        }
        self.escalate(&roots);
        self.watchdog.order(Orders { roots, spared: self.inherited.clone(), until: kill_at });
        Ok(None)
    }

    /// Returns `true` if the watchdog has killed the job because `kill_at` passed.
    pub(crate) fn is_overdue(&self) -> bool {
        self.watchdog.has_fired()
    }

    /// Forwards a signal that `dlock` has received. A request to stop goes to the whole job and starts the grace
    /// period.
    pub(crate) fn pass_on(&mut self, caught: Caught) {
        // The terminal has already sent a keyboard signal to the whole process group of `dlock`.
        let lacks_it = |id: &Pid| !(caught.is_typed() && getpgid(Some(*id)) == Ok(getpgrp()));
        let is_for_all = caught.asks_to_stop() || self.status.is_some();
        let targets = match is_for_all {
            true => tree::descendants(&self.roots()),
            false => vec![self.command],
        };
        for id in targets.into_iter().filter(lacks_it) {
            tree::send(id, caught.signal);
            if is_for_all {
                // A stopped process must be resumed to handle the signal.
                tree::send(id, Signal::SIGCONT);
            }
        }
        if caught.asks_to_stop() {
            self.stopping_since.get_or_insert_with(Instant::now);
        }
        if caught.signal == Signal::SIGTERM {
            self.sent = self.sent.max(Sent::Term);
        }
    }

    /// Sends SIGKILL to the whole job, without a grace period.
    pub(crate) fn kill(&mut self) {
        let processes = tree::kill_all(&self.roots());
        if std::mem::replace(&mut self.sent, Sent::Kill) != Sent::Kill {
            tree::report_unkillable(processes);
        }
    }

    /// Sends SIGTERM halfway through the grace period, unless it was already sent, and SIGKILL at the end.
    fn escalate(&mut self, roots: &[Pid]) {
        let waited = self.stopping_since.map(|since| since.elapsed());
        if self.sent == Sent::Kill {
            // A process may have been forking when it was killed.
            tree::kill_all(roots);
        } else if waited >= Some(self.grace) {
            self.kill();
            complain!("dlock: the job is still running after {:?}; sending SIGKILL", self.grace);
        } else if waited >= Some(self.grace / 2) && self.sent == Sent::Nothing {
            self.sent = Sent::Term;
            for id in tree::descendants(roots) {
                tree::send(id, Signal::SIGTERM);
                tree::send(id, Signal::SIGCONT);
            }
            complain!("dlock: processes of the job are still running; sending SIGTERM");
        }
    }

    /// Returns the processes of the job that are children of `dlock`.
    fn roots(&self) -> Vec<Pid> {
        let mut roots = tree::main_children(Pid::this());
        roots.retain(|id| !self.inherited.contains(id) && Some(*id) != self.watchdog.id());
        if self.status.is_none() && !roots.contains(&self.command) {
            roots.push(self.command);
        }
        roots
    }

    /// Reaps every child that has exited, whether or not it belongs to the job: PID 1 inherits all orphans.
    pub(crate) fn reap(&mut self) -> io::Result<()> {
        loop {
            let (id, status) = match tree::reap() {
                Ok(Some(exited)) => exited,
                Ok(None) => return Ok(()),
                Err(rustix::io::Errno::CHILD) if self.status.is_some() => return Ok(()),
                Err(error) => return Err(error.into()),
            };
            if id == self.command && self.status.is_none() {
                self.status = Some(status);
            }
            self.inherited.retain(|&inherited| inherited != id);
            self.watchdog.reaped(id);
        }
    }
}
