//! Per-connection consistency levels, and their behaviour when nodes are down.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use crate::dev::wait::{LONG, eventually, first_port};
use crate::program::has;
use crate::{PATIENT, QUORUM, said};

/// Three nodes that can be killed and restarted on the same data directories.
struct Nodes {
    directory: tempfile::TempDir,
    port: u16,
    options: &'static [&'static str],
    running: [Option<Child>; 3],
}

impl Nodes {
    fn start(from: u16) -> Self {
        Self::start_with(from, &PATIENT)
    }

    /// Starts the nodes with the default timeout, for tests that wait for a request to fail.
    fn impatient(from: u16) -> Self {
        Self::start_with(from, &[])
    }

    fn start_with(from: u16, options: &'static [&'static str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut nodes =
            Self { directory, port: first_port(from), options, running: [const { None }; 3] };
        (0..3).for_each(|place| nodes.boot(place));
        // Wait until each node serves requests.
        (0..3).for_each(|place| nodes.say(place, &["GET sky"], &["$-1"]));
        nodes
    }

    fn front(&self, place: u16) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port + place).into()
    }

    fn boot(&mut self, place: u16) {
        let named = |place| format!("{}=127.0.0.1:{}", place + 1, self.port + 10_000 + place);
        let nodes: Vec<_> = (0..3).map(named).collect();
        let (id, front) = ((place + 1).to_string(), self.front(place).to_string());
        let mut command = Command::new(QUORUM);
        command.args(["run", "--cluster", "tests", "--nodes", &nodes.join(","), "--id", &id]);
        let data = self.directory.path().join(&id);
        std::fs::create_dir_all(&data).expect("mkdir succeeds");
        command.args(["--redis", &front, "--data"]).arg(data).args(self.options);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        self.running[usize::from(place)] = Some(command.spawn().expect("the program starts"));
    }

    /// Returns the peak resident memory of the node at index `place`, in bytes.
    #[cfg(target_os = "linux")]
    fn most_memory(&self, place: u16) -> usize {
        let id = self.running[usize::from(place)].as_ref().expect("the node is running").id();
        let status = std::fs::read_to_string(format!("/proc/{id}/status"));
        let status = status.expect("/proc is readable");
        let most = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
        most.and_then(|most| most.trim().parse::<usize>().ok()).expect("a VmHWM line") << 10
    }

    /// Returns `Some` if the `INFO` output of the node at index `place` contains `line`.
    fn info(&self, place: u16, line: &str) -> Option<()> {
        let mut stream = TcpStream::connect(self.front(place)).ok()?;
        stream.set_read_timeout(Some(LONG)).ok()?;
        stream.write_all(b"INFO\r\nQUIT\r\n").ok()?;
        let mut told = String::new();
        stream.read_to_string(&mut told).ok()?;
        told.lines().any(|told| told == line).then_some(())
    }

    fn kill(&mut self, place: u16) {
        let mut child = self.running[usize::from(place)].take().expect("the node is running");
        child.kill().expect("kill succeeds");
        child.wait().expect("the process exits");
    }

    /// Sends `lines` on one connection to the node at index `place`, and retries until the replies equal `expected`.
    /// Errors are matched by prefix.
    #[track_caller]
    fn say(&self, place: u16, lines: &[&str], expected: &[&str]) {
        eventually(&format!("{lines:?} is not {expected:?}"), || {
            let said = said(self.front(place), lines)?;
            let fits = |(said, expected): (&String, &&str)| match expected.strip_prefix('-') {
                Some(_) if *expected != "$-1" => said.starts_with(expected),
                _ => said == expected,
            };
            (said.len() == expected.len() && said.iter().zip(expected).all(fits)).then_some(())
        });
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for child in self.running.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// An isolated node that missed a write returns its stale value at ONE and rejects reads at QUORUM. Once a second node
/// is up, a read at QUORUM returns the latest write.
#[test]
fn isolated_node_serves_level_one_but_not_quorum() {
    let mut nodes = Nodes::impatient(10_600);
    nodes.say(0, &["CONSISTENCY ALL", "SET sky blue"], &["+OK", "+OK"]);
    nodes.kill(2);
    nodes.say(0, &["SET sky grey"], &["+OK"]);
    nodes.kill(0);
    nodes.kill(1);
    nodes.boot(2);
    nodes.say(2, &["CONSISTENCY ONE", "GET sky"], &["+OK", "blue"]);
    nodes.say(2, &["CONSISTENCY QUORUM", "GET sky"], &["+OK", "-CLUSTERDOWN "]);
    nodes.say(2, &["GET sky"], &["-CLUSTERDOWN "]);
    nodes.say(2, &["CONSISTENCY 1 3", "GET sky", "SET sky red"], &["+OK", "blue", "-"]);
    nodes.boot(0);
    nodes.say(2, &["CONSISTENCY QUORUM", "GET sky"], &["+OK", "grey"]);
}

/// The node fetches its keys from the other nodes, and then serves them on its own at ONE.
#[test]
fn wiped_node_rebuilds_before_it_counts_towards_quorums() {
    let mut nodes = Nodes::impatient(12_700);
    nodes.say(0, &["CONSISTENCY ALL", "SET sky blue"], &["+OK", "+OK"]);
    nodes.kill(1);
    std::fs::remove_dir_all(nodes.directory.path().join("2")).expect("the directory exists");
    nodes.kill(2);
    nodes.boot(1);
    // The rebuild must wait for the third node, which may have a write that the first node missed.
    nodes.say(1, &["CONSISTENCY ONE", "GET sky"], &["+OK", "blue"]);
    nodes.say(1, &["GET sky"], &["-CLUSTERDOWN "]);
    eventually("the node does not report that it is rebuilding", || nodes.info(1, "whole:0"));
    nodes.boot(2);
    eventually("the node is not rebuilt", || nodes.info(1, "whole:1"));
    nodes.kill(0);
    nodes.kill(2);
    nodes.say(1, &["CONSISTENCY ONE", "GET sky"], &["+OK", "blue"]);
}

/// A level applies to one connection until that connection changes it. An invalid level is rejected with a list of the
/// valid levels, and changes nothing.
#[test]
fn consistency_level_is_set_per_connection() {
    let nodes = Nodes::start(10_700);
    let expected =
        "-ERR no such consistency, expected ONE, QUORUM, ALL, DEFAULT, or R and W from 1 to 3";
    let (ask, own) = ("CONSISTENCY", "n=3 r=2 linearizable w=2 linearizable");
    nodes.say(0, &[ask], &[own]);
    nodes.say(0, &["consistency one", ask], &["+OK", "n=3 r=1 convergent w=1 convergent"]);
    nodes.say(0, &["CONSISTENCY ALL", ask], &["+OK", "n=3 r=3 linearizable w=3 linearizable"]);
    nodes.say(0, &["CONSISTENCY 1 3", ask], &["+OK", "n=3 r=1 convergent w=3 linearizable"]);
    nodes.say(0, &["CONSISTENCY ALL", "CONSISTENCY default", ask], &["+OK", "+OK", own]);
    for nonsense in ["TWO", "0 2", "2 4", "2", "1 2 3", "-1 2", "1 one", "\u{e9}"] {
        let wish = format!("CONSISTENCY {nonsense}");
        let lines = ["CONSISTENCY ONE", &wish, ask];
        nodes.say(0, &lines, &["+OK", expected, "n=3 r=1 convergent w=1 convergent"]);
    }
    nodes.say(0, &[ask], &[own]);
}

#[test]
fn redis_cli_can_set_the_consistency_level() {
    if !has("redis-cli") {
        return;
    }
    let nodes = Nodes::start(10_800);
    nodes.say(0, &["SET sky blue"], &["+OK"]);
    let mut client = Command::new("redis-cli");
    client.args(["-p", &nodes.port.to_string()]).stdin(Stdio::piped()).stdout(Stdio::piped());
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
    let nodes = Nodes::start(10_900);
    let set = format!("SET long {}", "x".repeat(1 << 20));
    nodes.say(0, &[&set], &["+OK"]);
    let (mget, exists) = (" long".repeat(5_000), " long".repeat(20));
    let (mget, exists) = (format!("MGET{mget}"), format!("EXISTS{exists}"));
    nodes.say(1, &[&mget, &exists], &["-ERR reply is too long", ":20"]);
}

/// A small pipeline requests many large values, and the client delays reading. The node must not buffer all replies.
#[cfg(target_os = "linux")] // reads /proc
#[test]
fn pipeline_replies_use_bounded_memory() {
    const COUNT: usize = 300;
    let nodes = Nodes::start(11_000);
    let long = "x".repeat(1 << 20);
    nodes.say(0, &[&format!("SET long {long}"), "GET long"], &["+OK", &long]);
    let before = nodes.most_memory(0);
    let mut deaf = TcpStream::connect(nodes.front(0)).expect("the node listens");
    deaf.set_read_timeout(Some(LONG)).expect("a timeout");
    deaf.write_all("GET long\r\n".repeat(COUNT).as_bytes()).expect("the request is sent");
    nodes.say(0, &["GET nothing"], &["$-1"]);
    let mut reply = vec![0; format!("${}\r\n\r\n", long.len()).len() + long.len()];
    for _ in 0..COUNT {
        deaf.read_exact(&mut reply).expect("a reply");
        let is_whole = reply.starts_with(b"$1048576\r\nx") && reply.ends_with(b"x\r\n");
        assert!(is_whole, "{}", reply[..100].escape_ascii());
    }
    let more = nodes.most_memory(0) - before;
    assert!(more < 100 << 20, "{more} bytes more, of {} asked for", COUNT * long.len());
}

/// The test opens as many long pipelines as the node executes concurrently.
#[test]
fn single_command_does_not_wait_for_long_pipelines() {
    let nodes = Nodes::start(12_400);
    let pipelines = ["a", "b", "c"].map(|key| {
        let mut stream = TcpStream::connect(nodes.front(0)).expect("the node listens");
        let asked = format!("SET {key} begun\r\n").repeat(4_000) + "SET sky blue\r\n";
        stream.write_all(asked.as_bytes()).expect("the request is sent");
        nodes.say(1, &[&format!("GET {key}")], &["begun"]);
        stream
    });
    assert_eq!(said(nodes.front(0), &["GET sea"]), Some(vec!["$-1".to_owned()]));
    assert_eq!(
        said(nodes.front(1), &["GET sky"]),
        Some(vec!["$-1".to_owned()]),
        "a pipeline has finished"
    );
    drop(pipelines);
}
