//! Starts server processes and reads their resource use.

use std::ffi::OsString;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use testkit::{Ports, Process, ProcessExt};

/// The timeout for servers to start or to recover.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// A server process that can be restarted. It is killed on drop.
pub(crate) struct ServerProcess {
    process: Process,
    command: Command,
    _ports: Option<Arc<Ports>>,
}

impl ServerProcess {
    /// Starts `program` and appends its output to the file `log`.
    pub(crate) fn start(program: &Path, args: &[OsString], log: &Path) -> Result<Self> {
        let text = File::options().create(true).append(true).open(log)?;
        let mut command = Command::new(program);
        command.args(args).env_clear();
        command.stdin(Stdio::null()).stdout(text.try_clone()?).stderr(text);
        let process =
            Process::try_start(&mut command).with_context(|| program.display().to_string())?;
        Ok(Self { process, command, _ports: None })
    }

    /// Keeps `ports` reserved for as long as this server exists.
    pub(crate) fn holding(self, ports: &Arc<Ports>) -> Self {
        Self { _ports: Some(Arc::clone(ports)), ..self }
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Kills the process with SIGKILL and waits for it to exit.
    pub(crate) fn kill(&mut self) {
        self.process.kill();
    }

    /// Restarts a killed process with the same arguments.
    pub(crate) fn restart(&mut self) -> Result<()> {
        self.process = Process::try_start(&mut self.command)?;
        Ok(())
    }
}

/// Returns the path of the binary of `package` from the environment variable `variable`. If the variable is unset,
/// builds the binary with the same profile as this benchmark.
pub(crate) fn binary(package: &str, variable: &str) -> Result<PathBuf> {
    if let Some(program) = std::env::var_os(variable) {
        return Ok(program.into());
    }
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    let profile = if cfg!(debug_assertions) { "dev" } else { "bench" };
    command.args(["build", "--profile", profile, "--package", package, "--bin", package]);
    command.args(["--features", "cli", "--message-format", "json-render-diagnostics"]);
    let output = command.stderr(Stdio::inherit()).output()?;
    anyhow::ensure!(output.status.success(), "cannot build {package}: {}", output.status);
    let text = String::from_utf8(output.stdout)?;
    let mut built = text.lines().filter_map(|line| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        Some(PathBuf::from(message.get("executable")?.as_str()?))
    });
    built.next_back().context("cargo names no executable")
}

/// Returns the previous release's build of `program`, if the directory `PREVIOUS_RELEASE_BIN` has one.
pub(crate) fn previous(program: &str) -> Option<PathBuf> {
    let path = Path::new(&std::env::var_os("PREVIOUS_RELEASE_BIN")?).join(program);
    if !path.is_file() {
        println!("previous release: skipped: {} is missing", path.display());
        return None;
    }
    Some(path)
}

/// Polls `ready` until it returns a value or the timeout expires.
pub(crate) fn wait_for<T>(what: &str, mut ready: impl FnMut() -> Option<T>) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = ready() {
            return Ok(found);
        }
        anyhow::ensure!(Instant::now() < deadline, "waited {TIMEOUT:?} for {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Reserves `M` loopback addresses for each of `N` servers. Pass the reservation to [`ServerProcess::holding`].
pub(crate) fn addresses<const N: usize, const M: usize>()
-> Result<(Arc<Ports>, [[SocketAddr; N]; M])> {
    let ports = Ports::reserve((N * M).try_into()?)?;
    let addresses =
        std::array::from_fn(|kind| std::array::from_fn(|server| ports.address(kind * N + server)));
    Ok((Arc::new(ports), addresses))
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

/// Returns the number of times that the living threads of `processes` have slept and were woken.
pub(crate) fn wakeups_of(processes: &[u32]) -> u64 {
    let threads =
        |id| std::fs::read_dir(format!("/proc/{id}/task")).into_iter().flatten().flatten();
    let wakeups = |thread: std::fs::DirEntry| -> Option<u64> {
        let status = std::fs::read_to_string(thread.path().join("status")).ok()?;
        let count =
            status.lines().find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        count.trim().parse().ok()
    };
    processes.iter().flat_map(threads).filter_map(wakeups).sum()
}

/// Raises the open file limit of this process and its children to the hard limit.
pub(crate) fn raise_limits() -> Result<()> {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
    Ok(())
}

/// Returns the system's load averages.
pub(crate) fn load() -> String {
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    load.split_whitespace().take(3).collect::<Vec<_>>().join(" ")
}
