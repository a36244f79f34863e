//! Real nodes that are misconfigured, short of a quorum, or stuck in a layout change.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::QUORUM;
use crate::dev::Process;
use crate::dev::wait::{eventually, first_port};

/// A cluster in which each node is started with its own options.
struct Nodes {
    running: Vec<Option<Process>>,
    /// The first node's Redis port. Peer ports are 10,000 higher, and health check ports are 20,000 higher.
    port: u16,
    directory: tempfile::TempDir,
}

impl Nodes {
    fn new(count: u16, ports_from: u16) -> Self {
        let running = (0..count).map(|_| None).collect();
        let directory = tempfile::tempdir().expect("a directory");
        Self { running, port: first_port(ports_from), directory }
    }

    fn log(&self, node: u16) -> PathBuf {
        self.directory.path().join(format!("n{node}.log"))
    }

    /// Returns a command that runs the program with the arguments in `line` and the list of all nodes.
    fn command(&self, line: &str) -> Command {
        let address = |id| format!("{id}=127.0.0.1:{}", self.port + 10_000 + id - 1);
        let nodes: Vec<_> = (1..=self.running.len() as u16).map(address).collect();
        let mut command = Command::new(QUORUM);
        command.args(line.split_whitespace()).args([
            "--cluster",
            "test",
            "--nodes",
            &nodes.join(","),
        ]);
        command.env_remove("RUST_LOG").stdin(Stdio::null());
        command
    }

    fn start(&mut self, node: u16, options: &str) {
        self.kill(node);
        let data = self.directory.path().join(format!("n{node}"));
        fs::create_dir_all(&data).expect("creation succeeds");
        let (redis, watch) = (self.port + node - 1, self.port + 20_000 + node - 1);
        let line = format!(
            "run --id {node} --redis 127.0.0.1:{redis} --watch 127.0.0.1:{watch} {options}"
        );
        let log = fs::File::create(self.log(node)).expect("creation succeeds");
        let child = self.command(&line).arg("--data").arg(data).stderr(log).spawn();
        self.running[usize::from(node) - 1] = Some(Process(child.expect("the program starts")));
    }

    fn kill(&mut self, node: u16) {
        self.running[usize::from(node) - 1] = None;
    }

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
    fn expect_ready(&self, node: u16, status: &str) {
        eventually(&format!("/ready of n{node} does not return {status}"), || {
            let address = (Ipv4Addr::LOCALHOST, self.port + 20_000 + node - 1);
            let (mut stream, mut response) = (TcpStream::connect(address).ok()?, String::new());
            stream.write_all(b"GET /ready HTTP/1.1\r\n\r\n").ok()?;
            stream.read_to_string(&mut response).ok()?;
            response.starts_with(&format!("HTTP/1.1 {status}")).then_some(())
        });
    }
}

#[test]
fn node_with_a_mismatched_setting_exits_and_reports_both_values() {
    let mut nodes = Nodes::new(3, 7_100);
    (1..=3).for_each(|node| nodes.start(node, ""));
    (1..=3).for_each(|node| nodes.expect_ready(node, "200"));
    for (options, error) in [
        ("--redis-keyspace cell", "redis-keyspace is cell, expected register"),
        ("--write-quorum all", "write-quorum is 3, expected 2"),
    ] {
        nodes.start(3, options);
        let Process(child) = nodes.running[2].as_mut().expect("n3 was started");
        let status = eventually("n3 does not exit", || child.try_wait().expect("a status"));
        let log = fs::read_to_string(nodes.log(3)).expect("a log");
        assert!(status.code() == Some(2) && log.contains(error), "{status}: {log}");
    }
    // A different name for the same level is accepted.
    nodes.start(3, "--write-quorum quorum");
    nodes.expect_ready(3, "200");
}

#[test]
fn readiness_and_status_follow_the_quorum_that_requests_need() {
    let mut nodes = Nodes::new(3, 7_200);
    let options = "--replication 1 --datacentre a=1 --datacentre b=2 --datacentre c=3";
    (1..=3).for_each(|node| nodes.start(node, options));
    (1..=3).for_each(|node| nodes.expect_ready(node, "200"));
    nodes.expect("status", 0, "linearizable");
    (2..=3).for_each(|node| nodes.kill(node));
    nodes.expect("status --timeout 1s", 1, "nothing: no quorum");
    nodes.expect_ready(1, "503");

    nodes.start(1, &format!("{options} --read-quorum local-quorum --write-quorum local-quorum"));
    nodes.expect("put sky blue", 0, "");
    nodes.expect_ready(1, "200");
}

#[test]
fn a_change_is_aborted_after_a_node_of_the_next_layout_has_died() {
    let mut nodes = Nodes::new(3, 7_300);
    // With this timeout a dead node is considered live for a minute, so the change starts although the node is down.
    (1..=3).for_each(|node| nodes.start(node, "--timeout 2m"));
    nodes.expect("put --quorum all sky blue", 0, "");
    eventually("not all nodes consider each other live", || {
        let status = nodes.command("status").output().expect("the program starts").stdout;
        (String::from_utf8_lossy(&status).matches("n1 n2 n3").count() == 3).then_some(())
    });
    nodes.expect("layout --abort", 1, "no change is in progress");
    nodes.kill(3);
    let change = nodes.command("layout 1,2,3=200").stderr(Stdio::null()).spawn();
    let mut change = Process(change.expect("the program starts"));
    nodes.expect("layout", 0, "will hold");

    nodes.expect("layout --abort", 0, "n3    100");
    let status = eventually("the change does not end", || change.0.try_wait().expect("a status"));
    assert_eq!(status.code(), Some(1));
    nodes.expect("get sky", 0, "blue");
}
