//! Starts, pauses and kills a child process.

use std::path::Path;
use std::process::{Child, Command};
use std::sync::{LazyLock, mpsc};
use std::{fs, io, thread};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use crate::program::Program;

const SETPRIV: Program = Program { name: "setpriv", install: "apt-get install util-linux" };

/// A child process that is killed on drop.
#[derive(Debug)]
pub struct Process {
    child: Child,
    pub(crate) kill_signal: Signal,
}

impl Process {
    /// Returns a command for `program`. If `setpriv` is installed, the program cannot outlive this process.
    pub fn command(program: &Path) -> Command {
        let Ok(setpriv) = SETPRIV.find() else { return Command::new(program) };
        let mut command = Command::new(setpriv);
        command.args(["--pdeathsig", "KILL", "--"]).arg(program);
        command
    }

    /// Starts `command`.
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
        Ok(Self { child: spawned.recv().map_err(io::Error::other)??, kill_signal: Signal::KILL })
    }

    /// Returns `true` if the process is running or paused.
    pub fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// Suspends the process and its children, and waits until the process has stopped.
    pub fn pause(&mut self) {
        self.signal(Signal::STOP);
        if self.is_alive() {
            let events = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            let _ = waitid(WaitId::Pid(Pid::from_child(&self.child)), events);
        }
    }

    /// Resumes the process and its children.
    pub fn resume(&mut self) {
        self.signal(Signal::CONT);
    }

    /// Kills the process and its children, and waits until the process has exited.
    pub fn kill(&mut self) {
        self.signal(self.kill_signal);
        self.resume();
        let _ = self.child.wait();
    }

    fn signal(&mut self, signal: Signal) {
        // The id of a reaped child may belong to another process.
        if self.is_alive() {
            let parent = Pid::from_child(&self.child);
            for pid in [parent].into_iter().chain(children(parent)) {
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
