//! Tests of `dlock lock` during and after an outage of the lock service.

use std::io::{ErrorKind, Write};
use std::process::{Command, Stdio};

use testkit::{Dev, Ports, Process, ProcessExt, eventually, listen};

use crate::{DLOCK, lasts, run};

/// The lock is renewed well beyond its TTL while the command runs. When the cluster stops, `--end-when-lost` kills the
/// command and its descendants.
#[test]
fn lock_is_renewed_and_its_loss_kills_the_command() {
    let dev = Dev::start(DLOCK);
    let words = ["--ttl", "1s", "--timeout", "1s", "--end-when-lost", "sky", "--"];
    let mut command = dev.command("lock", &words);
    let command = command.args(["sh", "-c", "sh -c 'cat; exit 1'; exit 1"]);
    let mut holder = Process::start(command.stdin(Stdio::piped()));
    eventually("it is not locked", || dev.said("locks", &[]).1.contains("sky").then_some(()));
    lasts(&dev);
    drop(dev);
    let ended = holder.wait();
    assert_eq!(ended.code(), Some(76));
    // On other platforms, only the command itself is killed.
    if !cfg!(target_os = "linux") {
        return;
    }
    let mut input = holder.child().stdin.take().expect("it is piped");
    eventually("a process still reads the pipe", || {
        let written = input.write_all(b"\n");
        written.is_err_and(|error| error.kind() == ErrorKind::BrokenPipe).then_some(())
    });
}

/// Log time stops during an outage, so the holder can still renew the lock after an outage longer than the TTL.
#[test]
fn lock_is_regained_after_a_service_outage() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = Ports::reserve(1).expect("free ports");
    let nodes = ports.nodes();
    let service = run(1, &nodes, directory.path());
    let mut command = Command::new(DLOCK);
    command.args(["lock", "--cluster", "dev", "--nodes", &nodes, "--ttl", "6s", "sky", "--"]);
    command.args(["sh", "-c", "echo begun >&2; cat"]).stdin(Stdio::piped());
    let mut holder = Process::start(command.stderr(Stdio::piped()));
    let said = listen(holder.child().stderr.take().expect("it is piped"));
    let says = |words: &str| {
        eventually(&format!("dlock did not print {words:?}"), || {
            said.lock().expect("not poisoned").contains(words).then_some(())
        });
    };
    says("begun");
    drop(service);
    says("sky is lost");
    says("; n1: ");
    let _service = run(1, &nodes, directory.path());
    says("sky is not lost");
    drop(holder.child().stdin.take());
    assert!(holder.wait().success());
    assert!(!said.lock().expect("not poisoned").contains("cannot release"));
}

/// The command ends before the first renewal, so only the release can reveal the loss.
#[test]
fn loss_that_the_release_reveals_overrides_the_exit_code() {
    let directory = tempfile::tempdir().expect("a directory");
    let ports = Ports::reserve(1).expect("free ports");
    let nodes = ports.nodes();
    let service = run(1, &nodes, &directory.path().join("first"));
    let client = |words: &[&str]| {
        let mut command = Command::new(DLOCK);
        command.args(words).env("COORD_CLUSTER", "dev").env("COORD_NODES", &nodes);
        command
    };
    let mut command =
        client(&["lock", "--ttl", "10m", "sky", "--", "sh", "-c", "echo begun >&2; cat"]);
    let mut holder = Process::start(command.stdin(Stdio::piped()).stderr(Stdio::piped()));
    let said = listen(holder.child().stderr.take().expect("it is piped"));
    eventually("the command does not begin", || said.lock().expect("not poisoned").find("begun"));
    drop(service);
    let _service = run(1, &nodes, &directory.path().join("second"));
    let is_up = || client(&["status"]).output().expect("it starts").status.success();
    eventually("the new cluster does not serve", || is_up().then_some(()));
    drop(holder.child().stdin.take());
    assert_eq!(holder.wait().code(), Some(76), "{said:?}");
}
