//! The life cycle that all servers share.

use std::fs::{self, File};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::geteuid;
use tempfile::TempDir;
use testkit::{Port, Process, ProcessExt, Signal};

use crate::certificates;
use crate::error::{Error, Result};
use crate::program::Program;

/// The limit of every wait. An overloaded machine needs minutes to start the Kubernetes API server.
const TIMEOUT: Duration = Duration::from_secs(240);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const NOBODY: u32 = 65_534;
/// The number of log lines in an error.
const LOG_LINES: usize = 20;

/// A request that succeeds once a server is ready for clients.
type Probe = dyn Fn(&Server) -> Result<()> + Send + Sync;

/// A server process, with a port and a directory that outlast its crashes.
pub struct Server {
    process: Option<Process>,
    program: Program,
    pub(crate) arguments: String,
    pub(crate) kill_signal: Signal,
    probe: Box<Probe>,
    port: Port,
    home: TempDir,
}

impl Server {
    /// Prepares a server without starting it.
    pub(crate) fn new(
        program: Program,
        probe: impl Fn(&Self) -> Result<()> + Send + Sync + 'static,
    ) -> Result<Self> {
        program.find()?;
        let home = TempDir::with_prefix(format!("{}-", program.name))?;
        certificates::write(home.path())?;
        Ok(Self {
            process: None,
            program,
            arguments: String::new(),
            kill_signal: Signal::KILL,
            probe: Box::new(probe),
            port: Port::reserve()?,
            home,
        })
    }

    /// Gives the directory and its files to `nobody` if this process runs as root.
    pub(crate) fn avoid_root(&self) -> Result<()> {
        if geteuid().is_root() {
            for entry in fs::read_dir(self.home())? {
                chown(entry?.path(), Some(NOBODY), None)?;
            }
            chown(self.home(), Some(NOBODY), None)?;
        }
        Ok(())
    }

    /// Returns a command that runs `program` in the server's directory, as the directory's owner.
    pub(crate) fn command(&self, program: Program, arguments: &str) -> Result<Command> {
        let mut command = Process::command(&program.find()?);
        command.args(arguments.split_whitespace()).current_dir(self.home()).stdin(Stdio::null());
        // Engines read settings from the environment. Some versions of etcd need this one on certain architectures.
        let inherited = std::env::vars_os().filter(|(name, _)| name == "ETCD_UNSUPPORTED_ARCH");
        command.env_clear().envs(inherited).uid(self.home().metadata()?.uid());
        Ok(command)
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.port.address()
    }

    /// Returns the port for clients.
    pub fn port(&self) -> u16 {
        self.address().port()
    }

    /// Returns the working directory.
    ///
    /// It contains the server's `log`, the authority `ca.crt`, and the unrelated authority `other.crt`. The pair
    /// `server.crt` and `server.key` is valid for `localhost`, and also as a client certificate.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Returns the main process, unless the server was crashed.
    pub fn process_mut(&mut self) -> Option<&mut Process> {
        self.process.as_mut()
    }

    /// Ends the server without a shutdown, which loses the data that is only in its memory.
    pub fn crash(&mut self) {
        self.process = None;
    }

    /// Crashes the server if it runs, starts it, and waits until it is ready.
    pub fn restart(&mut self) -> Result<()> {
        self.spawn()?;
        self.await_ready()
    }

    /// Restarts the server without waiting. A member of a cluster is not ready until a majority runs.
    pub fn spawn(&mut self) -> Result<()> {
        self.crash();
        let log = File::options().create(true).append(true).open(self.home().join("log"))?;
        let mut command = self.command(self.program, &self.arguments)?;
        command.stdout(log.try_clone()?).stderr(log);
        self.process = Some(Process::spawn(command)?.with_kill_signal(self.kill_signal));
        Ok(())
    }

    /// Waits until the server is ready for clients. An error contains the end of the server's log.
    pub fn await_ready(&mut self) -> Result<()> {
        let alive = retry(|| {
            if !self.process.as_mut().is_some_and(Process::is_alive) {
                return Ok(false);
            }
            TcpStream::connect(self.address())?;
            (self.probe)(self).map(|()| true)
        });
        let problem = match alive {
            Ok(true) => return Ok(()),
            Ok(false) => "exited".to_owned(),
            Err(error) => format!("is not ready: {error}"),
        };
        let log = fs::read_to_string(self.home().join("log"))?;
        let lines: Vec<_> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
        Err(Error::Failed(format!("{} {problem}\n{tail}", self.program.name)))
    }

    /// Suspends all processes of the server.
    pub fn pause(&mut self) {
        self.process.iter_mut().for_each(Process::pause);
    }

    /// Resumes the server.
    pub fn resume(&mut self) {
        self.process.iter_mut().for_each(Process::resume);
    }
}

/// Repeats `attempt` until it succeeds, for at most [`TIMEOUT`].
pub(crate) fn retry<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let start = Instant::now();
    loop {
        match attempt() {
            Err(Error::Failed(_) | Error::Io(_)) if start.elapsed() < TIMEOUT => {
                std::thread::sleep(POLL_INTERVAL.max(start.elapsed() / 10));
            }
            result => return result,
        }
    }
}
