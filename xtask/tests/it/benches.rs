//! Tests of the benchmark selection in `cargo xtask bench`.

use std::process::{Command, Output};

/// Runs `cargo xtask bench` with `args`, with `echo` in place of cargo.
fn bench(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_xtask"));
    command.arg("bench").args(args).env("CARGO", "echo").output().expect("it can be started")
}

/// Returns the arguments of each cargo invocation, from the name of the benchmark on.
fn asked(args: &[&str]) -> Vec<String> {
    let Output { status, stdout, stderr } = bench(args);
    assert!(status.success(), "{args:?}: {}", String::from_utf8_lossy(&stderr));
    let said = String::from_utf8(stdout).expect("it is text");
    let asked = said
        .lines()
        .filter_map(|line| Some(line.strip_prefix("bench --package ")?.split_once(" --bench ")?.1));
    asked.map(str::to_owned).collect()
}

#[test]
fn name_argument_selects_benchmarks_and_is_not_forwarded_as_a_filter() {
    assert_eq!(asked(&["net"]), ["net"]);
    assert_eq!(asked(&["fail", "--rivals"]), ["failover --features rivals"]);
    let all = asked(&[]);
    assert!(all.len() >= 7 && all.contains(&"compare".to_owned()), "{all:?}");
}

#[test]
fn unknown_name_is_rejected_with_the_list_of_benches() {
    let Output { status, stderr, .. } = bench(&["etcd"]);
    let error = String::from_utf8_lossy(&stderr);
    assert_eq!(status.code(), Some(2), "{error}");
    assert!(error.contains("\"etcd\"") && error.contains("compare, replicate, net"), "{error}");
}
