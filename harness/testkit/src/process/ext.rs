//! The operations on a process that only this workspace uses.

use std::process::{Child, Command, ExitStatus};
use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process};

use super::Process;
use crate::eventually;

/// Further operations on a [`Process`].
///
/// They form a trait because `engines` re-exports `Process`, whose inherent methods are therefore a released API.
pub trait ProcessExt: Sized {
    /// Starts `command` from the calling thread, and so in that thread's namespaces.
    ///
    /// Unlike with [`Process::spawn`], no signal is ever sent to the children of the process. A test can thus observe
    /// what happens to them.
    fn try_start(command: &mut Command) -> io::Result<Self>;

    /// Like [`try_start`](Self::try_start), but panics on failure.
    #[track_caller]
    fn start(command: &mut Command) -> Self {
        Self::try_start(command).expect("the program starts")
    }

    /// Sets the signal that ends the process in [`Process::kill`] and on drop. The default is SIGKILL.
    #[must_use]
    fn with_kill_signal(self, signal: Signal) -> Self;

    /// Returns the process id.
    fn id(&self) -> u32;

    /// Returns the underlying child, which has the pipes.
    fn child(&mut self) -> &mut Child;

    /// Sends `signal` to the process alone. Once its exit has been observed, its id may belong to another process.
    ///
    /// After SIGSTOP, waits until every thread has stopped or the process has exited.
    fn try_signal(&self, signal: Signal) -> io::Result<()>;

    /// Like [`try_signal`](Self::try_signal), but panics if the process has exited.
    #[track_caller]
    fn signal(&mut self, signal: Signal);

    /// Waits for the process to exit, for at most [`LONG`](crate::LONG). Its standard input stays open.
    #[track_caller]
    fn wait(&mut self) -> ExitStatus {
        eventually("the process did not exit", || self.child().try_wait().expect("a child"))
    }

    /// Sends SIGTERM unless the process has exited, and [waits](Self::wait).
    #[track_caller]
    fn terminate(&mut self) -> ExitStatus;

    /// Returns the peak resident memory of the running process in bytes, on Linux.
    fn peak_memory(&self) -> Option<usize> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id())).ok()?;
        let kibibytes = status.split_once("VmHWM:")?.1.split_whitespace().next()?;
        Some(kibibytes.parse::<usize>().ok()? << 10)
    }
}

impl ProcessExt for Process {
    fn try_start(command: &mut Command) -> io::Result<Self> {
        Ok(Self { child: command.spawn()?, kill_signal: Signal::KILL, signals_children: false })
    }

    fn with_kill_signal(mut self, signal: Signal) -> Self {
        self.kill_signal = signal;
        self
    }

    fn id(&self) -> u32 {
        self.child.id()
    }

    fn child(&mut self) -> &mut Child {
        &mut self.child
    }

    fn try_signal(&self, signal: Signal) -> io::Result<()> {
        kill_process(Pid::from_child(&self.child), signal)?;
        if signal == Signal::STOP {
            self.await_stop();
        }
        Ok(())
    }

    fn signal(&mut self, signal: Signal) {
        assert!(self.is_alive(), "the process exited before {signal:?}");
        self.try_signal(signal).expect("the signal is sent");
        assert!(
            signal != Signal::STOP || self.is_alive(),
            "the process exited instead of stopping"
        );
    }

    fn terminate(&mut self) -> ExitStatus {
        if self.is_alive() {
            self.try_signal(Signal::TERM).expect("the signal is sent");
        }
        self.wait()
    }
}
