//! Tests of the command's fate when `dlock` itself is killed or stopped.

use std::io::{ErrorKind, Write};
use std::process::{ChildStdin, Command, Stdio};

use testkit::{Dev, Process, ProcessExt, Signal, eventually};

use crate::DLOCK;

/// A `dlock lock` process on the lock `sky`. Its command and the command's descendants all read from `input`.
struct Family {
    locker: Process,
    input: ChildStdin,
}

impl Family {
    fn start(dev: &Dev, words: &[&str]) -> Self {
        let mut command = dev.command("lock", &["--ttl", "2s"]);
        command.args(words).args(["sky", "--", "sh", "-c", "sh -c 'cat; exit 1'; exit 1"]);
        let mut locker = Process::start(command.stdin(Stdio::piped()));
        let input = locker.child().stdin.take().expect("it is piped");
        eventually("it is not locked", || dev.said("locks", &[]).1.contains("sky").then_some(()));
        let family = Self { locker, input };
        // Once the command has spawned a child, the watchdog is certain to know the command's process id.
        eventually("the command spawns no child", || {
            let begun = |id: &String| {
                let listed = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children"));
                listed.is_ok_and(|listed| !listed.is_empty())
            };
            family.children().iter().any(begun).then_some(())
        });
        family
    }

    /// Returns the children of `dlock`: the command and the watchdog.
    fn children(&self) -> Vec<String> {
        let id = self.locker.id();
        let listed = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children"));
        listed.unwrap_or_default().split_whitespace().map(ToOwned::to_owned).collect()
    }

    /// Waits until all of the command's processes have exited.
    #[track_caller]
    fn is_gone(&mut self) {
        eventually("the command is still running", || {
            let written = self.input.write_all(b"\n");
            written.is_err_and(|error| error.kind() == ErrorKind::BrokenPipe).then_some(())
        });
    }
}

/// SIGKILL stands for the OOM killer and SIGABRT for a crash. The command must be dead before the lease expires and the
/// next client gets the lock.
#[test]
fn command_is_killed_when_dlock_dies() {
    let dev = Dev::start(DLOCK);
    for signal in [Signal::KILL, Signal::ABORT] {
        let mut family = Family::start(&dev, &[]);
        family.locker.signal(signal);
        family.is_gone();
        let held = dev.said("locks", &[]).1;
        assert!(held.contains("sky"), "the lock was freed before the command exited: {held}");
        assert!(!family.locker.wait().success());
        assert_eq!(dev.said("lock", &["sky", "--", "true"]).0, Some(0));
    }
}

/// A stopped `dlock` can neither renew the lock nor kill the command, so the watchdog has to kill it.
#[test]
fn end_when_lost_kills_the_command_while_dlock_is_stopped() {
    let dev = Dev::start(DLOCK);
    let mut family = Family::start(&dev, &["--end-when-lost"]);
    family.locker.signal(Signal::STOP);
    eventually("the command is still running", || {
        let has_ended = |id: &String| {
            let status = std::fs::read_to_string(format!("/proc/{id}/status"));
            status.is_ok_and(|status| status.contains("State:\tZ"))
        };
        family.children().iter().all(has_ended).then_some(())
    });
    family.locker.signal(Signal::CONT);
    assert_eq!(family.locker.wait().code(), Some(76));
    family.is_gone();
}

/// A renewal can succeed after the watchdog's deadline, so `dlock` may never see an invalid lease. The test gives the
/// watchdog a past deadline to produce that state.
#[test]
fn command_killed_by_the_watchdog_exits_with_76_although_the_lease_is_valid() {
    let dev = Dev::start(DLOCK);
    let mut family = Family::start(&dev, &["--end-when-lost"]);
    let [command, watchdog] = family.children().try_into().expect("dlock has two children");
    let status = eventually("dlock is still running", || {
        // A renewal can replace the deadline, and the write fails once the watchdog has exited.
        let _ = std::fs::write(format!("/proc/{watchdog}/fd/0"), format!("0;{command};\n"));
        family.locker.child().try_wait().expect("dlock is a child")
    });
    assert_eq!(status.code(), Some(76));
    family.is_gone();
}

/// The command waits for a start signal, which `dlock` sends only after the watchdog knows the process id.
#[test]
fn command_does_not_run_without_the_start_signal() {
    let said_when_told = |told: &[u8]| {
        let mut waits = Command::new(DLOCK);
        waits
            .args(["start", "0", "--", "echo", "begun"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut waits = waits.spawn().expect("it starts");
        waits.stdin.take().expect("it is piped").write_all(told).expect("it reads");
        waits.wait_with_output().expect("it ends").stdout
    };
    assert_eq!(said_when_told(b""), b"");
    assert_eq!(said_when_told(b"!"), b"begun\n");
}
