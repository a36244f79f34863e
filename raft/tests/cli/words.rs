//! Tests of invalid command lines.

use testkit::unheard;

use crate::processes::{output, raft};

#[track_caller]
fn check(words: &[&str], expected: &[&str]) {
    let (ended, said) = output(raft(words));
    assert!(!ended.status.success(), "{said}");
    for expected in expected {
        assert!(said.contains(expected), "{expected:?} in {said}");
    }
}

#[test]
fn status_handles_a_closed_or_full_stdout() {
    unheard::check(env!("CARGO_BIN_EXE_raft"), 1);
}

/// Each error names the argument, the given value and the expected value.
#[test]
fn errors_name_the_invalid_argument() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().to_str().expect("text");
    let nodes = "1=127.0.0.1:1";
    let run = ["run", "--id", "1", "--cluster", "tests", "--nodes", nodes, "--data", data];
    check(&["run"], &["--id", "--cluster", "--nodes", "--data"]);
    check(&["run", "--id", "one"], &["'one'", "--id", "a node's number"]);
    check(&["run", "--nodes", "1:70"], &["'1:70'", "--nodes", "ID=HOST:PORT"]);
    check(&["run", "--cluster", "Tests"], &["'Tests'", "--cluster", "a-z, 0-9"]);
    check(
        &[&run[..], &["--election-timeout", "fast"]].concat(),
        &["'fast'", "--election-timeout", "150ms"],
    );
    check(&[&run[..], &["--redis", "0.0.0.0:1"]].concat(), &["redis", "0.0.0.0:1", "--insecurely"]);
    check(&[&run[..], &["--listen", "0.0.0.0:0"]].concat(), &["listen", "0.0.0.0:0", "TLS"]);
    check(&[&run[..], &["--tls-cert", "x"]].concat(), &["--tls-key", "--tls-ca"]);
    check(&[&run[..], &["--voters", "2"]].concat(), &["voters"]);
    check(&[&run[..], &["--snapshot-every", "0"]].concat(), &["snapshot_every", "0", "at least 1"]);
    check(&[&run[..], &["--lag-max", "9"]].concat(), &["lag_max", "9", "at least", "10000"]);
    let other = ["run", "--id", "2", "--cluster", "tests", "--nodes", nodes, "--data", data];
    check(&other, &["nodes", "n2"]);
    let unmounted = format!("{data}/1");
    let unmounted = [&run[..run.len() - 1], &[&unmounted]].concat();
    check(&unmounted, &["data", &format!("{data}/1"), "a directory that is there", "mounted"]);
    check(&["dev", "--nodes", "0"], &["'0'", "--nodes", "1..=9"]);
    check(&["dev", "--log", "raft=loud"], &["'raft=loud'", "--log"]);
}
