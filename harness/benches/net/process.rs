//! Starts server processes and reads their resource use.

use std::ffi::OsString;
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// The timeout for servers to start or to recover.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// A server process, which is killed on drop.
pub(crate) struct Process {
    child: Child,
    program: PathBuf,
    args: Vec<OsString>,
    log: PathBuf,
}

impl Process {
    /// Starts `program` and appends its output to the file `log`.
    pub(crate) fn start(program: &Path, args: &[OsString], log: &Path) -> anyhow::Result<Self> {
        let said = File::options().create(true).append(true).open(log)?;
        let mut command = Command::new(program);
        command.args(args).env_clear();
        command.stdin(Stdio::null()).stdout(said.try_clone()?).stderr(said);
        let child = command.spawn().with_context(|| program.display().to_string())?;
        let (program, args) = (program.to_owned(), args.to_owned());
        Ok(Self { child, program, args, log: log.to_owned() })
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Kills the process with SIGKILL and waits for it to exit.
    pub(crate) fn kill(&mut self) -> anyhow::Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Restarts the process with the same arguments.
    pub(crate) fn restart(&mut self) -> anyhow::Result<()> {
        *self = Self::start(&self.program.clone(), &self.args.clone(), &self.log.clone())?;
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns the path of the binary of `package` from the environment variable `variable`. If the variable is unset,
/// builds the binary with the same profile as this benchmark.
pub(crate) fn built(
    known: &'static OnceLock<PathBuf>,
    package: &str,
    variable: &str,
) -> anyhow::Result<&'static Path> {
    if known.get().is_none() {
        let program = match std::env::var_os(variable) {
            Some(program) => program.into(),
            None => {
                build(package).with_context(|| format!("cannot build the binary of {package}"))?
            }
        };
        let _ = known.set(program);
    }
    Ok(known.get().expect("set above"))
}

fn build(package: &str) -> anyhow::Result<PathBuf> {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let profile = if cfg!(debug_assertions) { "dev" } else { "bench" };
    command.args(["build", "--profile", profile, "--package", package, "--bin", package]);
    command.args(["--features", "cli", "--message-format", "json-render-diagnostics"]);
    let output = command.stderr(Stdio::inherit()).output()?;
    anyhow::ensure!(output.status.success(), "cargo: {}", output.status);
    let said = String::from_utf8(output.stdout)?;
    let mut built = said.lines().filter_map(|line| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        Some(PathBuf::from(message.get("executable")?.as_str()?))
    });
    built.next_back().context("cargo names no executable")
}

/// Polls `ready` until it returns a value or the timeout expires.
pub(crate) fn wait_for<T>(what: &str, mut ready: impl FnMut() -> Option<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = ready() {
            return Ok(found);
        }
        anyhow::ensure!(Instant::now() < deadline, "waited {PATIENCE:?} for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns `M` free loopback addresses for each of `N` servers. All ports are bound at the same time, because the
/// system may reuse a port as soon as it is released.
pub(crate) fn addresses<const N: usize, const M: usize>() -> anyhow::Result<[[SocketAddr; N]; M]> {
    let bind = |_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let doors: Vec<TcpListener> = (0..N * M).map(bind).collect::<std::io::Result<_>>()?;
    let free: Vec<SocketAddr> =
        doors.iter().map(TcpListener::local_addr).collect::<std::io::Result<_>>()?;
    Ok(std::array::from_fn(|kind| std::array::from_fn(|server| free[kind * N + server])))
}

/// Returns the CPU time that this process has used.
pub(crate) fn cpu_here() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    let nanos = time.tv_sec * 1_000_000_000 + time.tv_nsec;
    Duration::from_nanos(u64::try_from(nanos).expect("CPU time is not negative"))
}

/// Returns the total CPU time of `processes`, accurate to a few hundredths of a second.
pub(crate) fn cpu_of(processes: &[u32]) -> Duration {
    /// The unit of times in proc(5), which is 10 ms on all current systems.
    const TICK: Duration = Duration::from_millis(10);
    let ticks = |id: &u32| -> Option<u32> {
        let stat = std::fs::read_to_string(format!("/proc/{id}/stat")).ok()?;
        // The command name may contain any character, so split at the last parenthesis. The third field follows.
        let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
        Some(fields.get(11)?.parse::<u32>().ok()? + fields.get(12)?.parse::<u32>().ok()?)
    };
    processes.iter().filter_map(ticks).map(|ticks| TICK * ticks).sum()
}

/// Returns the resident memory of process `id` in bytes, or zero if the process has exited.
pub(crate) fn resident(id: u32) -> u64 {
    memory(id, "VmRSS:")
}

/// Returns the peak resident memory of process `id` in bytes.
#[allow(dead_code, reason = "the bench `quorum` shares this file")]
pub(crate) fn resident_max(id: u32) -> u64 {
    memory(id, "VmHWM:")
}

fn memory(id: u32, name: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{id}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(name));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// Raises the open file limit of this process and its children to the hard limit.
pub(crate) fn raise_limits() -> anyhow::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    Ok(())
}

/// Returns the system's load averages.
pub(crate) fn load() -> String {
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    load.split_whitespace().take(3).collect::<Vec<_>>().join(" ")
}
