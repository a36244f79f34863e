//! Tests of `dlock lock` during and after an outage of the lock service.

use std::io::{ErrorKind, Write};
use std::process::{Command, Stdio};

use crate::dev::wait::{eventually, first_port};
use crate::dev::{Dev, listen};
use crate::{DLOCK, lasts, run};

/// The lock is renewed well beyond its TTL while the command runs. When the cluster stops, `--end-when-lost` kills the
/// command and its descendants.
#[test]
fn lock_is_renewed_and_its_loss_kills_the_command() {
    let dev = Dev::start(DLOCK, 10_200);
    let words = ["--ttl", "1s", "--timeout", "1s", "--end-when-lost", "sky", "--"];
    let mut command = dev.command("lock", &words);
    let command = command.args(["sh", "-c", "sh -c 'cat; exit 1'; exit 1"]);
    let mut holder = command.stdin(Stdio::piped()).spawn().expect("it starts");
    eventually("it is not locked", || dev.said("locks", &[]).1.contains("sky").then_some(()));
    lasts(&dev);
    drop(dev);
    let ended = eventually("it does not end", || holder.try_wait().expect("a child"));
    assert_eq!(ended.code(), Some(76));
    // On other platforms, only the command itself is killed.
    if !cfg!(target_os = "linux") {
        return;
    }
    let mut input = holder.stdin.take().expect("it is piped");
    eventually("a process still reads the pipe", || {
        let written = input.write_all(b"\n");
        written.is_err_and(|error| error.kind() == ErrorKind::BrokenPipe).then_some(())
    });
}

/// Log time stops during an outage, so the holder can still renew the lock after an outage longer than the TTL.
#[test]
fn lock_is_regained_after_a_service_outage() {
    let directory = tempfile::tempdir().expect("a directory");
    let nodes = format!("1=127.0.0.1:{}", first_port(12_300));
    let service = run(1, &nodes, directory.path());
    let mut command = Command::new(DLOCK);
    command.args(["lock", "--cluster", "dev", "--nodes", &nodes, "--ttl", "6s", "sky", "--"]);
    command.args(["sh", "-c", "echo begun >&2; cat"]).stdin(Stdio::piped());
    let mut holder = command.stderr(Stdio::piped()).spawn().expect("it starts");
    let said = listen::listen(holder.stderr.take().expect("it is piped"));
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
    drop(holder.stdin.take());
    assert!(holder.wait().expect("it ends").success());
    assert!(!said.lock().expect("not poisoned").contains("cannot release"));
}
