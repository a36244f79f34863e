//! Starts, pauses and kills a child process.

mod ext;

use std::path::Path;
use std::process::{Child, Command};
use std::sync::{LazyLock, mpsc};
use std::{fs, io, thread};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

pub use self::ext::ProcessExt;
use crate::program;

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process {
    child: Child,
    kill_signal: Signal,
    /// Whether the children are paused, resumed and killed with the process.
    signals_children: bool,
}

impl Process {
    /// Returns a command for `program`. If `setpriv` is installed, the program cannot outlive this process.
    pub fn command(program: &Path) -> Command {
        let Some(setpriv) = program::find("setpriv") else { return Command::new(program) };
        let mut command = Command::new(setpriv);
        command.args(["--pdeathsig", "KILL", "--"]).arg(program);
        command
    }

    /// Starts `command`. The children of the process are paused, resumed and killed with it.
    pub fn spawn(command: Command) -> io::Result<Self> {
        type Request = (Command, mpsc::Sender<io::Result<Child>>);
        // The kernel sends the parent-death signal when the spawning thread ends, so this thread never ends.
        static SPAWNER: LazyLock<mpsc::Sender<Request>> = LazyLock::new(|| {
            let (sender, requests) = mpsc::channel::<Request>();
            thread::spawn(move || {
                for (mut command, reply) in requests {
                    let _ = reply.send(command.spawn());
                }
            });
            sender
        });
        let (reply, spawned) = mpsc::channel();
        SPAWNER.send((command, reply)).map_err(io::Error::other)?;
        let child = spawned.recv().map_err(io::Error::other)??;
        Ok(Self { child, kill_signal: Signal::KILL, signals_children: true })
    }

    /// Returns `true` if the process is running or paused.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Suspends the process, and waits until it has stopped.
    pub fn pause(&mut self) {
        self.broadcast(Signal::STOP);
        if self.is_alive() {
            self.await_stop();
        }
    }

    /// Resumes the process.
    pub fn resume(&mut self) {
        self.broadcast(Signal::CONT);
    }

    /// Kills the process, and waits until it has exited.
    pub fn kill(&mut self) {
        self.broadcast(self.kill_signal);
        self.resume();
        let _ = self.child.wait();
    }

    /// Waits until the process has stopped or exited.
    fn await_stop(&self) {
        let events = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        let _ = waitid(WaitId::Pid(Pid::from_child(&self.child)), events);
    }

    fn broadcast(&mut self, signal: Signal) {
        // The id of a reaped child may belong to another process.
        if self.is_alive() {
            let parent = Pid::from_child(&self.child);
            let children = if self.signals_children { children(parent) } else { Vec::new() };
            for pid in [parent].into_iter().chain(children) {
                // The process may have just exited.
                let _ = kill_process(pid, signal);
            }
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Lists the children of `parent`. A signal to the process group would miss PostgreSQL's, which start their own groups.
fn children(parent: Pid) -> Vec<Pid> {
    let pid = |text: &str| Pid::from_raw(text.parse().ok()?);
    let child = |entry: fs::DirEntry| {
        let child = pid(entry.file_name().to_str()?)?;
        // The format is `PID (NAME) STATE PARENT ...`.
        let stat = fs::read_to_string(entry.path().join("stat")).ok()?;
        (pid(stat.rsplit_once(") ")?.1.split(' ').nth(1)?)? == parent).then_some(child)
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(child).collect()
}
