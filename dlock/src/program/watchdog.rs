//! A separate process that kills the job when `dlock` cannot, because `dlock` was killed (for example by the OOM
//! killer), has crashed, or is stopped for longer than its lease.
//!
//! ```text
//!  dlock ──── starts ────▶ the job
//!    │ pipe: the job's topmost processes, and the end of the lease
//!    ▼
//!  watchdog ── kills the job when the pipe closes or the lease runs out
//! ```
//! A process that was orphaned after the last message is found by [`JOB_VARIABLE`] in its environment, or among the
//! children of a stopped `dlock`.
//!
//! The watchdog writes to its standard output before it kills. `dlock` cannot infer the kill from the lease, because a
//! renewal can succeed after the watchdog's deadline.

#![allow(clippy::disallowed_methods, reason = "it starts real processes")]

use std::collections::BTreeSet;
use std::io::{self, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use cluster::cli::complain;
use dlock::client::Error;
use dlock_client::ConnectOptions;
use nix::sys::signal::SigSet;
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::time::{ClockId, clock_gettime};

use crate::program::tree;

/// The environment variable that holds the id of a job.
pub(crate) const JOB_VARIABLE: &str = "DLOCK_JOB";
/// The environment variable that passes a [`LocalLease`] to the watchdog.
const LEASE_VARIABLE: &str = "DLOCK_WATCHDOG_LEASE";
/// The time for which the watchdog waits until the killed processes have exited.
const EXIT_MAX: Duration = Duration::from_secs(10);

/// A lease in a directory. If `dlock` dies, the watchdog ends it after the job, so the next holder need not wait.
pub(crate) struct LocalLease {
    pub(crate) url: String,
    pub(crate) session: u64,
}

impl LocalLease {
    fn from_environment() -> Option<Self> {
        let value = std::env::var(LEASE_VARIABLE).ok()?;
        let (session, url) = value.split_once(' ')?;
        Some(Self { url: url.to_owned(), session: session.parse().ok()? })
    }

    fn end_after(&self, processes: &BTreeSet<Pid>) -> Result<(), Error> {
        let started = Instant::now();
        while processes.iter().copied().any(tree::is_running) {
            if started.elapsed() > EXIT_MAX {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        let mut options = ConnectOptions::new();
        options.creates_nothing = true;
        let engine = dlock::backend::open_engine(&self.url, options).wait()?;
        if engine.is_set_up() { engine.close_session(self.session).wait() } else { Ok(()) }
    }
}

/// The process trees that the watchdog must kill, and the deadline for killing them.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Orders {
    pub(crate) roots: Vec<Pid>,
    /// The children of `dlock` that do not belong to the job.
    pub(crate) spared: Vec<Pid>,
    /// If `None`, the processes are killed only when `dlock` dies.
    pub(crate) until: Option<Instant>,
}

impl Orders {
    /// Encodes the orders as a line: the deadline (or `-`), the roots and the spared processes, separated by `;`.
    ///
    /// The deadline is in milliseconds of [`uptime`], because the watchdog may read the line late.
    fn line(&self) -> String {
        let until =
            self.until.map(|until| uptime() + until.saturating_duration_since(Instant::now()));
        let until = until.map_or_else(|| "-".to_owned(), |until| until.as_millis().to_string());
        let words = |ids: &[Pid]| Vec::from_iter(ids.iter().map(Pid::to_string)).join(" ");
        format!("{until};{};{}\n", words(&self.roots), words(&self.spared))
    }

    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(';');
        let until = fields.next()?.parse().ok().map(Duration::from_millis);
        let mut ids = || fields.next()?.split_whitespace().map(tree::parse).collect::<Option<_>>();
        Some(Self {
            roots: ids()?,
            spared: ids()?,
            until: until.map(|until| Instant::now() + until.saturating_sub(uptime())),
        })
    }
}

/// Reads the monotonic clock that both processes share.
fn uptime() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

/// A handle to the watchdog process. Dropping the handle makes the watchdog kill the job, and waits until it has.
pub(crate) struct Watchdog {
    job: String,
    lease: Option<LocalLease>,
    /// `None` once the process has been reaped.
    process: Option<Child>,
    orders: Option<Orders>,
    has_fired: bool,
}

impl Watchdog {
    /// Starts the watchdog for the job with the given id. Must be called before the job starts.
    pub(crate) fn start(job: &str, lease: Option<LocalLease>) -> io::Result<Self> {
        Ok(Self {
            job: job.to_owned(),
            process: Some(spawn(job, lease.as_ref())?),
            lease,
            orders: None,
            has_fired: false,
        })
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
            complain!("dlock: no watchdog will kill the command if dlock dies: {error}");
        }
        self.orders = Some(orders);
    }

    fn send(&mut self, orders: &Orders) -> io::Result<()> {
        let pipe = self.process.as_mut().and_then(|process| process.stdin.as_mut());
        pipe.ok_or(io::ErrorKind::BrokenPipe)?.write_all(orders.line().as_bytes())
    }

    fn replace(&mut self, orders: &Orders) -> io::Result<()> {
        self.dismiss();
        self.process = Some(spawn(&self.job, self.lease.as_ref())?);
        self.send(orders)
    }

    /// Records that the child `id` has been reaped. If that child was the watchdog, the next `order` call restarts it.
    pub(crate) fn reaped(&mut self, id: Pid) {
        if let Some(process) = self.process.take_if(|it| id_of(it) == id) {
            self.read_report(process);
            self.orders = None;
        }
    }

    /// Stops the watchdog without killing the job.
    pub(crate) fn dismiss(&mut self) {
        if let Some(mut process) = self.process.take() {
            // These calls fail only if the process has already exited.
            let _ = process.kill();
            let _ = process.wait();
            self.read_report(process);
        }
    }

    /// Returns `true` if a watchdog that has since exited began to kill the job.
    pub(crate) fn has_fired(&self) -> bool {
        self.has_fired
    }

    fn read_report(&mut self, exited: Child) {
        self.has_fired |= exited.stdout.is_some_and(|mut it| it.read_exact(&mut [0]).is_ok());
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // `wait` closes the pipe first.
            let _ = process.wait();
        }
    }
}

fn spawn(job: &str, lease: Option<&LocalLease>) -> io::Result<Child> {
    // Keep `dlock` out of the process name and command line, so that `pkill -9 dlock` does not kill the watchdog too.
    let mut command = Command::new(this_program()?);
    command.arg0("lock-watchdog").args(["watchdog", job]);
    command.env(
        LEASE_VARIABLE,
        lease.map(|it| format!("{} {}", it.session, it.url)).unwrap_or_default(),
    );
    // Signals from the terminal are meant for `dlock` and the command.
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).spawn()
}

pub(crate) fn id_of(child: &Child) -> Pid {
    Pid::from_raw(child.id().cast_signed())
}

/// Returns a path to the running executable that remains valid even if the file has been replaced on disk.
pub(crate) fn this_program() -> io::Result<PathBuf> {
    match std::fs::exists("/proc/self/exe") {
        Ok(true) => Ok("/proc/self/exe".into()),
        Ok(false) | Err(_) => std::env::current_exe(),
    }
}

/// Runs `dlock watchdog`, an internal subcommand that `dlock lock` starts.
pub(crate) fn run(job: Option<&str>) -> anyhow::Result<()> {
    // Block all signals. A service manager signals every process of a service, but the watchdog must outlive
    // `dlock`.
    SigSet::all().thread_block()?;
    let Some((orders, has_died)) = wait() else { return Ok(()) };
    // The write fails if `dlock` has died.
    let _ = writeln!(io::stdout());
    let mut killed = BTreeSet::from_iter(tree::kill_all(&orders.roots));
    let variable = job.map(|job| format!("{JOB_VARIABLE}={job}"));
    loop {
        let mut left = variable.as_deref().map(tree::with_variable).unwrap_or_default();
        left.extend(
            job.map(siblings)
                .unwrap_or_default()
                .into_iter()
                .filter(|id| !orders.spared.contains(id)),
        );
        left.retain(|id| !killed.contains(id));
        if left.is_empty() {
            break;
        }
        killed.extend(tree::kill_all(&left));
    }
    // If `dlock` was only stopped, it reports the lost lock itself when it resumes.
    if tree::report_unkillable(killed.clone()) || !has_died {
        return Ok(());
    }
    complain!("dlock: the lock holder died, so its command was killed");
    // Without `/proc`, descendants of the command may have survived.
    match LocalLease::from_environment().filter(|_| tree::has_proc()) {
        Some(lease) => Ok(lease.end_after(&killed)?),
        None => Ok(()),
    }
}

/// Returns the other children of the `dlock` that runs `job`. Returns none if that process has died.
fn siblings(job: &str) -> Vec<Pid> {
    let Some(dlock) = job.split('-').next().and_then(tree::parse) else { return Vec::new() };
    let mut children = tree::main_children(dlock);
    children.retain(|&id| id != Pid::this() && Pid::parent() == dlock);
    children
}

/// Returns a new id for a job of this process.
pub(crate) fn job_id() -> String {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    format!("{}-{}", Pid::this(), now.as_nanos())
}

/// Reads orders until the job must be killed. Returns the last orders, and whether `dlock` has died. Returns `None` if
/// `dlock` exited before starting a job.
///
/// This uses no second thread, because the watchdog must also work at the limit on threads.
fn wait() -> Option<(Orders, bool)> {
    let (input, mut unparsed, mut last) = (io::stdin(), Vec::new(), None::<Orders>);
    loop {
        let until = last.as_ref().and_then(|it| it.until);
        let left =
            until.and_then(|it| it.saturating_duration_since(Instant::now()).try_into().ok());
        let mut room = [0; 4096];
        let count = match poll(&mut [PollFd::new(&input, PollFlags::IN)], left.as_ref()) {
            Ok(0) => return last.map(|it| (it, false)),
            polled => polled.and_then(|_| rustix::io::read(&input, &mut room)),
        };
        match count {
            Ok(count @ 1..) => unparsed.extend_from_slice(&room[..count]),
            Err(rustix::io::Errno::INTR) => {}
            Ok(0) | Err(_) => return last.map(|it| (it, true)),
        }
        while let Some(end) = unparsed.iter().position(|&it| it == b'\n') {
            last = Orders::parse(&String::from_utf8_lossy(&unparsed[..end])).or(last);
            unparsed.drain(..=end);
        }
    }
}
