//! Runs a local cluster with the `dev` command of a protocol's binary, for the tests of that binary.

use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use crate::{Ports, Process, ProcessExt, eventually, listen};

/// The number of nodes for which ports are reserved.
const NODES_MAX: u16 = 4;

/// A running `dev` cluster, with three nodes by default. The cluster stops when this value is dropped.
pub struct Dev {
    /// The `dev` process. The nodes exit when this process exits.
    process: Process,
    nodes: u16,
    ports: Ports,
    program: &'static str,
    log: Arc<Mutex<String>>,
    directory: tempfile::TempDir,
}

impl Dev {
    /// Starts a cluster on reserved ports.
    ///
    /// Returns after `dev` has printed its Ctrl-C hint and the `status` command succeeds.
    #[track_caller]
    pub fn start(program: &'static str) -> Self {
        Self::start_with(program, &[])
    }

    /// Like `start`, but passes the extra arguments `told` to each node.
    #[track_caller]
    pub fn start_with(program: &'static str, told: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        Self::start_on(
            program,
            Ports::reserve_dev(NODES_MAX).expect("free ports"),
            (3, directory),
            told,
        )
    }

    /// Stops the cluster and restarts it with `nodes` nodes on the same data directories. New nodes start empty.
    #[track_caller]
    pub fn again_with(self, nodes: u16) -> Self {
        assert!(nodes <= NODES_MAX, "ports are reserved for only {NODES_MAX} nodes");
        let Self { process, ports, program, directory, .. } = self;
        drop(process);
        eventually("the nodes did not exit", || ports.are_closed().then_some(()));
        Self::start_on(program, ports, (nodes, directory), &[])
    }

    #[track_caller]
    fn start_on(
        program: &'static str,
        ports: Ports,
        (nodes, directory): (u16, tempfile::TempDir),
        told: &[&str],
    ) -> Self {
        let mut command = Command::new(program);
        let (count, first) = (nodes.to_string(), ports.first().to_string());
        command.args(["dev", "--nodes", &count, "--port", &first, "--data"]).arg(directory.path());
        command.arg("--").args(told);
        command.env_remove("RUST_LOG").stdin(Stdio::null()).stdout(Stdio::piped());
        let mut process = Process::start(&mut command);
        let log = listen(process.child().stdout.take().expect("it is piped"));
        let dev = Self { process, nodes, ports, program, log, directory };
        dev.says("End it with Ctrl-C.");
        eventually("`status` did not succeed", || {
            (dev.said("status", &[]).0 == Some(0)).then_some(())
        });
        dev
    }

    /// Returns the client port of the first node.
    pub fn port(&self) -> u16 {
        self.ports.first()
    }

    /// Waits until the output of `dev` or of any node contains `expected`.
    #[track_caller]
    pub fn says(&self, expected: &str) {
        eventually(&format!("the output lacks {expected:?}"), || {
            // The reader thread drops its reference at the end of the output.
            let has_ended = Arc::strong_count(&self.log) == 1;
            let said = self.log.lock().expect("no thread panics").clone();
            let says = said.contains(expected);
            assert!(says || !has_ended, "`dev` exited without printing {expected:?}: {said}");
            says.then_some(())
        });
    }

    /// Returns a command that runs the subcommand `name` against this cluster.
    pub fn command(&self, name: &str, words: &[&str]) -> Command {
        let named = |place| format!("{}=127.0.0.1:{}", place + 1, self.port() + 10_000 + place);
        let nodes: Vec<_> = (0..self.nodes).map(named).collect();
        let mut command = Command::new(self.program);
        command.args([name, "--cluster", "dev", "--nodes", &nodes.join(",")]).args(words);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// Runs a subcommand, and returns its exit code and its combined stdout and stderr.
    pub fn said(&self, name: &str, words: &[&str]) -> (Option<i32>, String) {
        let mut command = self.command(name, words);
        let output = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output();
        let output = output.expect("it starts");
        let said = [&output.stdout[..], &output.stderr[..]].concat();
        (output.status.code(), String::from_utf8_lossy(&said).into_owned())
    }
}
