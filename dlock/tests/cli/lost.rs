//! What `dlock lock` does when its service is gone, or was.

use std::io::{ErrorKind, Write};
use std::process::{Command, Stdio};

use crate::dev::wait::{eventually, first_port};
use crate::dev::{Dev, listen};
use crate::{DLOCK, lasts, run};

/// A lock is renewed as long as the command runs, for much longer than it lasts by itself; and when its cluster is
/// gone, the command is ended if that was wished, and what it has started too.
#[test]
fn a_lock_is_kept_while_the_command_runs_and_ends_it_when_lost() {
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
    // Other systems kill only the command itself.
    if !cfg!(target_os = "linux") {
        return;
    }
    let mut input = holder.stdin.take().expect("it is piped");
    eventually("somebody still reads", || {
        let written = input.write_all(b"\n");
        written.is_err_and(|error| error.kind() == ErrorKind::BrokenPipe).then_some(())
    });
}

/// A service that was away for longer than the lock lasts by itself gives it to nobody before its holder could
/// renew it, and its holder does.
#[test]
fn a_lock_is_kept_after_its_service_was_away() {
    let directory = tempfile::tempdir().expect("a directory");
    let nodes = format!("1=127.0.0.1:{}", first_port(12_300));
    let service = run(1, &nodes, directory.path());
    let mut command = Command::new(DLOCK);
    command.args(["lock", "--cluster", "dev", "--nodes", &nodes, "--ttl", "6s", "sky", "--"]);
    command.args(["sh", "-c", "echo begun >&2; cat"]).stdin(Stdio::piped());
    let mut holder = command.stderr(Stdio::piped()).spawn().expect("it starts");
    let said = listen::listen(holder.stderr.take().expect("it is piped"));
    let says = |words: &str| {
        eventually(&format!("it does not say {words:?}"), || {
            said.lock().expect("nobody panics").contains(words).then_some(())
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
    assert!(!said.lock().expect("nobody panics").contains("not given back"));
}
