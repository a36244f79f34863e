//! Starts this program again as a client or a node.

use std::fs::File;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::{Context, Result};
use engines::Process;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

const TASK_VARIABLE: &str = "BACKENDS_TASK";

/// The path of this program, once it has shown that it checks for a task.
static PROGRAM: OnceLock<PathBuf> = OnceLock::new();

#[derive(Serialize, Deserialize)]
pub(crate) enum Task {
    Client { url: String, recording: PathBuf },
    Node { index: usize, peers: Vec<SocketAddr> },
}

/// Returns the task of this process, if it is a child.
pub(crate) fn task() -> Option<Result<Task>> {
    if let Ok(program) = std::env::current_exe() {
        PROGRAM.get_or_init(|| program);
    }
    Some(serde_json::from_str(&std::env::var(TASK_VARIABLE).ok()?).context(TASK_VARIABLE))
}

/// A process that faults can target.
pub(crate) trait Host {
    /// Starts the process, without waiting until it is ready.
    fn start(&mut self) -> Result<()>;

    fn process(&mut self) -> Option<&mut Process>;

    /// Returns the file that contains the process's diagnostics.
    fn log(&self) -> PathBuf;

    fn is_alive(&mut self) -> bool {
        self.process().is_some_and(Process::is_alive)
    }
}

/// A child, with a working directory that outlasts its crashes.
pub(crate) struct Child {
    running: Option<(Process, UnixStream)>,
    task: Task,
    home: TempDir,
}

impl Child {
    pub(crate) fn new(task: Task) -> Result<Self> {
        Ok(Self { running: None, task, home: TempDir::new()? })
    }

    /// Returns the other end of the child's standard input and output.
    pub(crate) fn socket(&self) -> Result<&UnixStream> {
        Ok(&self.running.as_ref().context("the process was not started")?.1)
    }
}

impl Host for Child {
    fn start(&mut self) -> Result<()> {
        let (ours, theirs) = UnixStream::pair()?;
        let mut command =
            Process::command(PROGRAM.get().context("`main` must call `become_child`")?);
        command.env_clear().env(TASK_VARIABLE, serde_json::to_string(&self.task)?);
        command.stdin(OwnedFd::from(theirs.try_clone()?)).stdout(OwnedFd::from(theirs));
        command.stderr(File::create(self.log())?).current_dir(&self.home);
        self.running = Some((Process::spawn(command)?, ours));
        Ok(())
    }

    fn process(&mut self) -> Option<&mut Process> {
        self.running.as_mut().map(|(process, _)| process)
    }

    fn log(&self) -> PathBuf {
        self.home.path().join("log")
    }
}

impl Host for engines::Server {
    fn start(&mut self) -> Result<()> {
        Ok(self.spawn()?)
    }

    fn process(&mut self) -> Option<&mut Process> {
        self.process_mut()
    }

    fn log(&self) -> PathBuf {
        self.home().join("log")
    }
}
