//! A cluster whose nodes are started and killed individually.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};

use testkit::{Ports, Process, ProcessExt, Signal, eventually};

use crate::{QUORUM, said};

/// The nodes are numbered from 1, and keep their data directories across restarts.
pub(crate) struct Nodes {
    running: Vec<Option<Process>>,
    /// The Redis ports. Peer ports are 10,000 higher, and health check ports are 20,000 higher.
    ports: Ports,
    /// The options of every node.
    options: String,
    directory: tempfile::TempDir,
}

impl Nodes {
    /// Creates a cluster in which no node is running yet.
    pub(crate) fn new(count: usize, options: &str) -> Self {
        let running = (0..count).map(|_| None).collect();
        let directory = tempfile::tempdir().expect("a directory");
        let ports = Ports::reserve_dev(count as u16).expect("free ports");
        Self { running, ports, options: options.to_owned(), directory }
    }

    /// Starts three nodes, and waits until each of them serves requests.
    #[track_caller]
    pub(crate) fn serving(options: &str) -> Self {
        let mut nodes = Self::new(3, options);
        (1..=3).for_each(|node| nodes.start(node));
        (1..=3).for_each(|node| nodes.say(node, &["GET sky"], &["$-1"]));
        nodes
    }

    pub(crate) fn data(&self, node: usize) -> PathBuf {
        self.directory.path().join(format!("n{node}"))
    }

    pub(crate) fn front(&self, node: usize) -> SocketAddr {
        self.ports.address(node - 1)
    }

    pub(crate) fn health(&self, node: usize) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.front(node).port() + 20_000).into()
    }

    pub(crate) fn log(&self, node: usize) -> String {
        fs::read_to_string(self.data(node).with_extension("log")).expect("a log")
    }

    /// Returns a command that runs the program with the arguments in `line` and the list of all nodes.
    pub(crate) fn command(&self, line: &str) -> Command {
        let address = |id| format!("{id}=127.0.0.1:{}", self.front(id).port() + 10_000);
        let nodes = (1..=self.running.len()).map(address).collect::<Vec<_>>().join(",");
        let mut command = Command::new(QUORUM);
        command.args(line.split_whitespace()).args(["--cluster", "test", "--nodes", &nodes]);
        command.env_remove("RUST_LOG").stdin(Stdio::null());
        command
    }

    pub(crate) fn start(&mut self, node: usize) {
        self.start_with(node, "");
    }

    /// Starts or restarts a node with `extra` options.
    pub(crate) fn start_with(&mut self, node: usize, extra: &str) {
        self.kill(node);
        let (data, front, health) = (self.data(node), self.front(node), self.health(node));
        fs::create_dir_all(&data).expect("a directory");
        let log = fs::File::create(data.with_extension("log")).expect("a file");
        let line =
            format!("run --id {node} --redis {front} --watch {health} {} {extra}", self.options);
        let process = Process::start(self.command(&line).arg("--data").arg(data).stderr(log));
        self.running[node - 1] = Some(process);
    }

    pub(crate) fn kill(&mut self, node: usize) {
        self.running[node - 1] = None;
    }

    pub(crate) fn stop(&mut self, node: usize) {
        self.running[node - 1].as_mut().expect("a running node").signal(Signal::TERM);
        let (status, log) = self.exit(node);
        assert!(status.success(), "{log}");
    }

    /// Waits until the node exits, and returns its exit status and its log.
    #[track_caller]
    pub(crate) fn exit(&mut self, node: usize) -> (ExitStatus, String) {
        let mut process = self.running[node - 1].take().expect("a running node");
        (process.wait(), self.log(node))
    }

    /// Returns the peak resident memory of the node, in bytes.
    #[cfg(target_os = "linux")]
    pub(crate) fn most_memory(&self, node: usize) -> usize {
        self.running[node - 1].as_ref().and_then(Process::peak_memory).expect("the node is running")
    }

    /// Sends `lines` on one connection to the node, and retries until the replies equal `expected`.
    /// Errors are matched by prefix.
    #[track_caller]
    pub(crate) fn say(&self, node: usize, lines: &[&str], expected: &[&str]) {
        eventually(&format!("{lines:?} is not {expected:?}"), || {
            let said = said(self.front(node), lines)?;
            let fits = |(said, expected): (&String, &&str)| match expected.strip_prefix('-') {
                Some(_) => said.starts_with(expected),
                None => said == expected,
            };
            (said.len() == expected.len() && said.iter().zip(expected).all(fits)).then_some(())
        });
    }
}
