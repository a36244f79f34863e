//! A separate process that kills the job when `dlock` cannot: after `dlock` was killed, as by the OOM killer, after it
//! crashed, or while it is stopped for longer than its lease lasts.
//!
//! ```text
//!  dlock ──── starts ────▶ the job
//!    │ pipe: the job's topmost processes, and how long the lease lasts
//!    ▼
//!  watchdog ── kills the job when the pipe closes or the lease runs out
//! ```
//! A process that was orphaned after the last message is found by [`JOB_VARIABLE`] in its environment.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use cluster::cli::complain;
use nix::unistd::Pid;

use crate::signals::Signals;
use crate::tree;

/// The environment variable that holds the id of a job.
pub(crate) const JOB_VARIABLE: &str = "DLOCK_JOB";

/// Which process trees to kill, and when at the latest.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Orders {
    pub(crate) roots: Vec<Pid>,
    /// `None` means only when `dlock` dies.
    pub(crate) until: Option<Instant>,
}

impl Orders {
    /// Returns a line with the milliseconds that are left, or `-`, and the process ids.
    fn line(&self) -> String {
        let left = self.until.map(|until| until.saturating_duration_since(Instant::now()));
        let left = left.map_or_else(|| "-".to_owned(), |left| left.as_millis().to_string());
        self.roots.iter().fold(left, |line, id| format!("{line} {id}")) + "\n"
    }

    fn parse(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let left = words.next()?.parse().ok().map(Duration::from_millis);
        let roots = words.map(tree::parse).collect::<Option<_>>()?;
        Some(Self { roots, until: left.map(|left| Instant::now() + left) })
    }
}

/// `dlock`'s end of the pipe. Dropping it makes the watchdog kill the job, and waits for that.
pub(crate) struct Watchdog {
    job: String,
    /// `None` once it has been reaped.
    process: Option<Child>,
    orders: Option<Orders>,
}

impl Watchdog {
    /// Starts the watchdog of the job with this id. The job must not have begun.
    pub(crate) fn start(job: &str) -> io::Result<Self> {
        Ok(Self { job: job.to_owned(), process: Some(spawn(job)?), orders: None })
    }

    pub(crate) fn id(&self) -> Option<Pid> {
        self.process.as_ref().map(id_of)
    }

    /// Sends `orders` if they have changed. A watchdog that has died is replaced.
    pub(crate) fn order(&mut self, orders: Orders) {
        if self.orders.as_ref() == Some(&orders) {
            return;
        }
        if let Err(error) = self.send(&orders).or_else(|_| self.replace(&orders)) {
            complain!("dlock: nothing ends the command if this process dies: {error}");
        }
        self.orders = Some(orders);
    }

    fn send(&mut self, orders: &Orders) -> io::Result<()> {
        let pipe = self.process.as_mut().and_then(|process| process.stdin.as_mut());
        pipe.ok_or(io::ErrorKind::BrokenPipe)?.write_all(orders.line().as_bytes())
    }

    fn replace(&mut self, orders: &Orders) -> io::Result<()> {
        self.dismiss();
        self.process = Some(spawn(&self.job)?);
        self.send(orders)
    }

    /// Notes that the child `id` has been reaped. If that was the watchdog, the next orders start another.
    pub(crate) fn reaped(&mut self, id: Pid) {
        if self.id() == Some(id) {
            (self.process, self.orders) = (None, None);
        }
    }

    /// Ends the watchdog without ending the job.
    pub(crate) fn dismiss(&mut self) {
        if let Some(mut process) = self.process.take() {
            // These fail only if it is gone already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // This closes the pipe first.
            let _ = process.wait();
        }
    }
}

fn spawn(job: &str) -> io::Result<Child> {
    // Neither its name nor its command line has `dlock` in it: `pkill -9 dlock` is to end only the process that this
    // one watches.
    let mut command = Command::new(this_program()?);
    command.arg0("lock-watchdog").args(["watchdog", job]);
    // Signals from the terminal are meant for `dlock` and the command.
    command.stdin(Stdio::piped()).stdout(Stdio::null()).process_group(0).spawn()
}

pub(crate) fn id_of(child: &Child) -> Pid {
    Pid::from_raw(child.id().cast_signed())
}

/// The program that runs, though another may have been installed in its place.
pub(crate) fn this_program() -> io::Result<PathBuf> {
    match std::fs::exists("/proc/self/exe") {
        Ok(true) => Ok("/proc/self/exe".into()),
        Ok(false) | Err(_) => std::env::current_exe(),
    }
}

/// Runs `dlock watchdog`, which only `dlock lock` starts.
pub(crate) fn run(job: Option<&str>) -> anyhow::Result<()> {
    // A service manager signals all processes of a service, and `dlock` needs this one until it ends itself.
    let _deaf = Signals::catch()?;
    let (sender, orders) = channel();
    std::thread::spawn(move || {
        let lines = io::stdin().lock().lines().map_while(Result::ok);
        lines.map_while(|line| Orders::parse(&line)).try_for_each(|orders| sender.send(orders))
    });
    let Some((roots, why)) = wait(&orders) else { return Ok(()) };
    let mut killed = BTreeSet::from_iter(tree::kill_all(&roots));
    if let Some(variable) = job.map(|job| format!("{JOB_VARIABLE}={job}")) {
        loop {
            let mut left = tree::with_variable(&variable);
            left.retain(|id| !killed.contains(id));
            if left.is_empty() {
                break;
            }
            killed.extend(tree::kill_all(&left));
        }
    }
    if why == RecvTimeoutError::Disconnected {
        // A `dlock` that was only stopped reports the lost lock itself.
        complain!("dlock: it was ended by force: its command is ended too");
    }
    Ok(())
}

/// Waits until the job must be killed, and returns its topmost processes and the reason. Returns `None` if `dlock` ended
/// before there was a job.
fn wait(orders: &Receiver<Orders>) -> Option<(Vec<Pid>, RecvTimeoutError)> {
    let mut last = orders.recv().ok()?;
    loop {
        let next = match last.until {
            Some(until) => orders.recv_timeout(until.saturating_duration_since(Instant::now())),
            None => orders.recv().map_err(RecvTimeoutError::from),
        };
        match next {
            Ok(next) => last = next,
            Err(why) => return Some((last.roots, why)),
        }
    }
}
