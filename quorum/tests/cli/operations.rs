//! Real nodes that are misconfigured, short of a quorum, or stuck in a layout change.

use std::process::Stdio;

use testkit::{Process, ProcessExt, eventually};

use crate::exchange;
use crate::nodes::Nodes;

impl Nodes {
    /// Runs the command in `line` until it exits with `code` and prints `text`.
    #[track_caller]
    fn expect(&self, line: &str, code: i32, text: &str) {
        eventually(&format!("`{line}` does not exit with {code} and print {text:?}"), || {
            let output = self.command(line).output().expect("the program starts");
            let printed =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            (output.status.code() == Some(code) && printed.contains(text)).then_some(())
        });
    }

    #[track_caller]
    fn expect_ready(&self, node: usize, status: &str) {
        eventually(&format!("/ready of n{node} does not return {status}"), || {
            let response = exchange(self.health(node), "GET /ready HTTP/1.1\r\n\r\n")?;
            response.starts_with(&format!("HTTP/1.1 {status}")).then_some(())
        });
    }
}

#[test]
fn node_with_a_mismatched_setting_exits_and_reports_both_values() {
    let mut nodes = Nodes::serving("");
    (1..=3).for_each(|node| nodes.expect_ready(node, "200"));
    for (options, error) in [
        ("--redis-keyspace cell", "redis-keyspace is cell, expected register"),
        ("--write-quorum all", "write-quorum is 3, expected 2"),
        ("--read-quorum 3 --write-quorum 1", "read-quorum is 3, expected 2"),
    ] {
        nodes.start_with(3, options);
        let (status, log) = nodes.exit(3);
        assert!(status.code() == Some(2) && log.contains(error), "{status}: {log}");
    }
    nodes.start_with(3, "--read-quorum 1 --write-quorum 3");
    let (status, log) = nodes.exit(3);
    let error = "read-quorum is 1, which can miss data that was written with write-quorum 2";
    assert!(status.code() == Some(2) && log.contains(error), "{status}: {log}");
    assert!(!log.contains("on the disk"), "{log}");
    // A different name for the same level is accepted.
    nodes.start_with(3, "--write-quorum quorum");
    nodes.expect_ready(3, "200");
}

#[test]
fn readiness_and_status_depend_on_whether_the_configured_quorum_is_reachable() {
    let options = "--replication 1 --datacentre a=1 --datacentre b=2 --datacentre c=3";
    let mut nodes = Nodes::serving(options);
    (1..=3).for_each(|node| nodes.expect_ready(node, "200"));
    nodes.expect("status", 0, "linearizable");
    (2..=3).for_each(|node| nodes.kill(node));
    nodes.expect("status --timeout 1s", 1, "nothing: no quorum");
    nodes.expect_ready(1, "503");

    nodes.start_with(1, "--read-quorum local-quorum --write-quorum local-quorum");
    nodes.expect("put sky blue", 0, "");
    nodes.expect_ready(1, "200");
}

#[test]
fn mistyped_datacentres_of_one_node_change_nothing() {
    let right = "--datacentre a=1 --datacentre b=2,3";
    let mut nodes = Nodes::new(3, "--replication 1");
    nodes.start_with(3, "--datacentre a=1 --datacentre b=2");
    let (status, log) = nodes.exit(3);
    assert!(status.code() == Some(2) && log.contains("id is n3"), "{status}: {log}");
    (1..=3).for_each(|node| nodes.start_with(node, right));
    (1..=3).for_each(|node| nodes.expect_ready(node, "200"));

    nodes.start_with(3, "--datacentre a=1,3 --datacentre b=2");
    for command in ["layout --preview 1,2,3", "layout 1,2,3"] {
        nodes.expect(command, 1, "the same `--datacentre` options");
    }
    nodes.start_with(3, right);
    nodes.expect("layout 1,2,3", 0, "100 %");
}

#[test]
fn layout_change_can_be_aborted_after_one_of_its_target_nodes_dies() {
    // With this timeout a dead node is considered live for a minute, so the change starts although the node is down.
    let mut nodes = Nodes::serving("--timeout 2m");
    nodes.expect("put --quorum all sky blue", 0, "");
    eventually("not all nodes consider each other live", || {
        let status = nodes.command("status").output().expect("the program starts").stdout;
        (String::from_utf8_lossy(&status).matches("n1 n2 n3").count() == 3).then_some(())
    });
    nodes.expect("layout --abort", 1, "no change is in progress");
    nodes.kill(3);
    let mut change = Process::start(nodes.command("layout 1,2,3=200").stderr(Stdio::null()));
    nodes.expect("layout", 0, "will hold");

    nodes.expect("layout --abort", 0, "n3    100");
    let status = change.wait();
    assert_eq!(status.code(), Some(1));
    nodes.expect("get sky", 0, "blue");
}

#[test]
fn command_with_several_keys_reports_whether_it_had_a_partial_effect() {
    let mut nodes = Nodes::serving("--replication 1 --read-quorum 1 --write-quorum 1");
    (1..=3).for_each(|node| nodes.expect_ready(node, "200"));
    nodes.kill(3);
    let [live, lost] = ["+OK", "-CLUSTERDOWN"].map(|reply| {
        let mut keys = 0..;
        eventually(&format!("no write returns {reply}"), || {
            let key = keys.next()?;
            exchange(nodes.front(1), &format!("SET {key} blue\r\nQUIT\r\n"))?
                .starts_with(reply)
                .then_some(key)
        })
    });
    for (command, reply) in [
        (format!("MSET {lost} red"), "-CLUSTERDOWN "),
        (format!("MSET {lost} red {live} red"), "-UNKNOWN 1 of 2 keys were set"),
        (format!("DEL {lost} {live}"), "-CLUSTERDOWN "),
        (format!("EXISTS {live}"), ":1"),
        (format!("DEL {live} {lost}"), "-UNKNOWN 1 of 2 keys were deleted"),
        (format!("EXISTS {live}"), ":0"),
    ] {
        nodes.say(1, &[&command], &[reply]);
    }
}

#[test]
fn node_logs_once_that_its_disk_was_replaced_and_once_that_it_counts_again() {
    let mut nodes = Nodes::serving("");
    nodes.expect("put --quorum all sky blue", 0, "");
    (2..=3).for_each(|node| nodes.kill(node));
    std::fs::remove_dir_all(nodes.data(3)).expect("the directory exists");
    let steps = [(3, "disk was replaced: excluded from quorums"), (2, "counts in quorums again")];
    for (node, line) in steps {
        nodes.start(node);
        eventually(&format!("n3 does not log {line:?}"), || {
            nodes.log(3).contains(line).then_some(())
        });
    }
    assert_eq!(steps.map(|(_, line)| nodes.log(3).matches(line).count()), [1, 1]);
}
