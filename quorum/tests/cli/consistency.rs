//! Per-connection consistency levels, and their behaviour when nodes are down.

use std::io::Write;
use std::process::{Command, Stdio};

use testkit::eventually;
use testkit::program::has;

use crate::nodes::Nodes;
use crate::{PATIENT, connect, exchange, said};

/// The default timeout, for tests that wait for a request to fail.
const IMPATIENT: &str = "";

impl Nodes {
    /// Returns `Some` if the `INFO` output of the node contains `line`.
    fn info(&self, node: usize, line: &str) -> Option<()> {
        exchange(self.front(node), "INFO\r\nQUIT\r\n")?.lines().any(|it| it == line).then_some(())
    }
}

/// An isolated node that missed a write returns its stale value at ONE and rejects reads at QUORUM. Once a second node
/// is up, a read at QUORUM returns the latest write.
#[test]
fn isolated_node_serves_level_one_but_not_quorum() {
    let mut nodes = Nodes::serving(IMPATIENT);
    nodes.say(1, &["CONSISTENCY ALL", "SET sky blue"], &["+OK", "+OK"]);
    nodes.kill(3);
    nodes.say(1, &["SET sky grey"], &["+OK"]);
    nodes.kill(1);
    nodes.kill(2);
    nodes.start(3);
    nodes.say(3, &["CONSISTENCY ONE", "GET sky"], &["+OK", "blue"]);
    nodes.say(3, &["CONSISTENCY QUORUM", "GET sky"], &["+OK", "-CLUSTERDOWN "]);
    nodes.say(3, &["GET sky"], &["-CLUSTERDOWN "]);
    nodes.say(3, &["CONSISTENCY 1 3", "GET sky", "SET sky red"], &["+OK", "blue", "-"]);
    nodes.start(1);
    nodes.say(3, &["CONSISTENCY QUORUM", "GET sky"], &["+OK", "grey"]);
}

/// The node fetches its keys from the other nodes, and then serves them on its own at ONE.
#[test]
fn wiped_node_rebuilds_before_it_counts_towards_quorums() {
    let mut nodes = Nodes::serving(IMPATIENT);
    nodes.say(1, &["CONSISTENCY ALL", "SET sky blue"], &["+OK", "+OK"]);
    nodes.kill(2);
    std::fs::remove_dir_all(nodes.data(2)).expect("the directory exists");
    nodes.kill(3);
    nodes.start(2);
    // The rebuild must wait for the third node, which may have a write that the first node missed.
    nodes.say(2, &["CONSISTENCY ONE", "GET sky"], &["+OK", "blue"]);
    nodes.say(2, &["GET sky"], &["-CLUSTERDOWN "]);
    eventually("the node does not report that it is rebuilding", || nodes.info(2, "whole:0"));
    nodes.start(3);
    eventually("the node is not rebuilt", || nodes.info(2, "whole:1"));
    nodes.kill(1);
    nodes.kill(3);
    nodes.say(2, &["CONSISTENCY ONE", "GET sky"], &["+OK", "blue"]);
}

/// A level applies to one connection until that connection changes it. An invalid level is rejected with a list of the
/// valid levels, and changes nothing.
#[test]
fn consistency_level_is_set_per_connection() {
    let nodes = Nodes::serving(PATIENT);
    let expected =
        "-ERR no such consistency, expected ONE, QUORUM, ALL, DEFAULT, or R and W from 1 to 3";
    let (ask, own) = ("CONSISTENCY", "n=3 r=2 linearizable w=2 linearizable");
    nodes.say(1, &[ask], &[own]);
    nodes.say(1, &["consistency one", ask], &["+OK", "n=3 r=1 convergent w=1 convergent"]);
    nodes.say(1, &["CONSISTENCY ALL", ask], &["+OK", "n=3 r=3 linearizable w=3 linearizable"]);
    nodes.say(1, &["CONSISTENCY 1 3", ask], &["+OK", "n=3 r=1 convergent w=3 linearizable"]);
    nodes.say(1, &["CONSISTENCY ALL", "CONSISTENCY default", ask], &["+OK", "+OK", own]);
    for nonsense in ["TWO", "0 2", "2 4", "2", "1 2 3", "-1 2", "1 one", "\u{e9}"] {
        let wish = format!("CONSISTENCY {nonsense}");
        let lines = ["CONSISTENCY ONE", &wish, ask];
        nodes.say(1, &lines, &["+OK", expected, "n=3 r=1 convergent w=1 convergent"]);
    }
    nodes.say(1, &[ask], &[own]);
}

#[test]
fn redis_cli_can_set_the_consistency_level() {
    if !has("redis-cli") {
        return;
    }
    let nodes = Nodes::serving(PATIENT);
    nodes.say(1, &["SET sky blue"], &["+OK"]);
    let mut client = Command::new("redis-cli");
    client.args(["-p", &nodes.front(1).port().to_string()]);
    client.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut client = client.spawn().expect("the program starts");
    let mut lines = client.stdin.take().expect("stdin is piped");
    lines.write_all(b"consistency one\nconsistency\nget sky\nconsistency two\n").expect("a write");
    drop(lines);
    let output = client.wait_with_output().expect("the process exits");
    let said = String::from_utf8_lossy(&output.stdout);
    let lines: Vec<_> = said.lines().filter(|line| !line.is_empty()).collect();
    assert_eq!(lines[..3], ["OK", "n=3 r=1 convergent w=1 convergent", "blue"], "{said}");
    assert!(lines[3].starts_with("ERR no such consistency"), "{said}");
}

/// An `MGET` that repeats a large value is rejected before the reply is built in memory. `EXISTS` only counts keys, so
/// it succeeds.
#[test]
fn oversized_reply_is_rejected() {
    let nodes = Nodes::serving(PATIENT);
    let set = format!("SET long {}", "x".repeat(1 << 20));
    nodes.say(1, &[&set], &["+OK"]);
    let (mget, exists) = (" long".repeat(5_000), " long".repeat(20));
    let (mget, exists) = (format!("MGET{mget}"), format!("EXISTS{exists}"));
    nodes.say(2, &[&mget, &exists], &["-ERR reply is too long", ":20"]);
}

/// A small pipeline requests many large values, and the client delays reading. The node must not buffer all replies.
#[cfg(target_os = "linux")] // reads /proc
#[test]
fn pipeline_replies_use_bounded_memory() {
    use std::io::Read;

    const COUNT: usize = 300;
    let nodes = Nodes::serving(PATIENT);
    let long = "x".repeat(1 << 20);
    nodes.say(1, &[&format!("SET long {long}"), "GET long"], &["+OK", &long]);
    let before = nodes.most_memory(1);
    let mut deaf = connect(nodes.front(1)).expect("the node listens");
    deaf.write_all("GET long\r\n".repeat(COUNT).as_bytes()).expect("the request is sent");
    nodes.say(1, &["GET nothing"], &["$-1"]);
    let mut reply = vec![0; format!("${}\r\n\r\n", long.len()).len() + long.len()];
    for _ in 0..COUNT {
        deaf.read_exact(&mut reply).expect("a reply");
        let is_whole = reply.starts_with(b"$1048576\r\nx") && reply.ends_with(b"x\r\n");
        assert!(is_whole, "{}", reply[..100].escape_ascii());
    }
    let more = nodes.most_memory(1).saturating_sub(before);
    assert!(more < 100 << 20, "{more} bytes more, of {} asked for", COUNT * long.len());
}

/// The test opens as many long pipelines as the node executes concurrently.
#[test]
fn single_command_does_not_wait_for_long_pipelines() {
    let nodes = Nodes::serving(PATIENT);
    let pipelines = ["a", "b", "c"].map(|key| {
        let mut stream = connect(nodes.front(1)).expect("the node listens");
        let asked = format!("SET {key} begun\r\n").repeat(4_000) + "SET sky blue\r\n";
        stream.write_all(asked.as_bytes()).expect("the request is sent");
        nodes.say(2, &[&format!("GET {key}")], &["begun"]);
        stream
    });
    assert_eq!(said(nodes.front(1), &["GET sea"]), Some(vec!["$-1".to_owned()]));
    assert_eq!(
        said(nodes.front(2), &["GET sky"]),
        Some(vec!["$-1".to_owned()]),
        "a pipeline has finished"
    );
    drop(pipelines);
}
