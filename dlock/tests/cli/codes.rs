//! Tests of the exit codes documented in `docs/exit-codes.md`.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use testkit::{Dev, Port, eventually, listen};

use crate::{DLOCK, run};

/// Usage and connection errors are reported promptly, with exit codes distinct from that for a held lock.
#[test]
fn lock_failures_have_distinct_exit_codes_and_messages() {
    let dev = Dev::start(DLOCK);
    let place = |port| (1..=3).map(move |id| format!("{id}=127.0.0.1:{}", port + id - 1));
    let nodes = place(dev.port() + 10_000).collect::<Vec<_>>().join(",");
    // The nodes' HTTP ports, which do not speak the cluster protocol.
    let others = place(dev.port() + 20_000).collect::<Vec<_>>().join(",");
    let check = |(cluster, nodes): (&str, &str), words: &[&str], expected: i32, says: &str| {
        let asked = Instant::now();
        let mut command = Command::new(DLOCK);
        command.args(["lock", "--cluster", cluster, "--nodes", nodes]).args(words);
        let output = command.args(["sky", "--", "true"]).stdin(Stdio::null()).output();
        let output = output.expect("it starts");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(expected), "{said}");
        assert!(said.contains(says), "{says:?} in {said}");
        // The command must fail well before the default wait of 30 seconds.
        assert!(asked.elapsed() < Duration::from_secs(15), "it took {:?}", asked.elapsed());
    };
    let here = ("dev", &*nodes);
    check(here, &[], 0, "");
    check(here, &["--ttl", "1000h"], 2, "ttl is ");
    check(here, &["--ttl", "soon"], 2, "--ttl");
    check(("other", &nodes), &[], 77, "a call for cluster other, this is dev");
    check(("dev", &others), &[], 77, "the data is not in this protocol");
    check(("dev", "1=127.0.0.1:1"), &["--wait", "100ms"], 69, "Connection refused");
}

/// Without a majority there is no leader. The error must report this, although a node is reachable.
#[test]
fn missing_leader_is_reported() {
    let directory = tempfile::tempdir().expect("a directory");
    let port = Port::reserve().expect("a free port");
    let nodes = format!("1=127.0.0.1:{port},2=127.0.0.1:1");
    let _node = run(1, &nodes, directory.path());
    let ask = |name: &str, words: &[&str]| {
        let mut command = Command::new(DLOCK);
        command.args([name, "--cluster", "dev", "--nodes", &nodes, "--timeout", "300ms"]);
        let output = command.args(words).stdin(Stdio::null()).output().expect("it starts");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    // Exit code 75 shows that the node is up and reports no leader.
    eventually("it does not answer", || (ask("status", &[]).0 == Some(75)).then_some(()));
    let (code, said) = ask("locks", &[]);
    assert_eq!(code, Some(69), "{said}");
    assert!(said.contains("know no leader; n2: at 127.0.0.1:1: Connection refused"), "{said}");
}

/// The exit code is 76 even if the command succeeds.
#[test]
fn lost_lock_exits_with_76() {
    let dev = Dev::start(DLOCK);
    let words = ["--ttl", "1s", "--timeout", "1s", "sky", "--", "cat"];
    let mut command = dev.command("lock", &words);
    let mut holder =
        command.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    let said = listen(holder.stderr.take().expect("it is piped"));
    eventually("it is not locked", || dev.said("locks", &[]).1.contains("sky").then_some(()));
    drop(dev);
    eventually("it is not lost", || {
        said.lock().expect("not poisoned").contains("sky is lost").then_some(())
    });
    drop(holder.stdin.take());
    assert_eq!(holder.wait().expect("it ends").code(), Some(76));
}
