//! Runs a local cluster with the `dev` command of a protocol's binary, for the tests of that binary.

#[path = "listen.rs"]
pub(crate) mod listen;
#[path = "wait.rs"]
pub(crate) mod wait;

use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use wait::{are_free, eventually, first_port};

/// A child process that is killed on drop.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A running `dev` cluster, with three nodes by default. The cluster stops when this value is dropped.
pub(crate) struct Dev {
    /// The `dev` process. The nodes exit when this process exits.
    process: Process,
    nodes: u16,
    /// The client port of the first node.
    pub(crate) port: u16,
    program: &'static str,
    log: Arc<Mutex<String>>,
    directory: tempfile::TempDir,
}

impl Dev {
    /// Starts a cluster on free ports at or above `from` (see [`first_port`]).
    ///
    /// Returns after `dev` has printed its Ctrl-C hint and the `status` command succeeds.
    #[allow(dead_code, reason = "not every program has tests that need it")]
    #[track_caller]
    pub(crate) fn start(program: &'static str, from: u16) -> Self {
        Self::start_with(program, from, &[])
    }

    /// Like `start`, but passes the extra arguments `told` to each node.
    #[track_caller]
    pub(crate) fn start_with(program: &'static str, from: u16, told: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        Self::start_on(program, first_port(from), (3, directory), told)
    }

    /// Stops the cluster and restarts it with `nodes` nodes on the same data directories. New nodes start empty.
    #[allow(dead_code, reason = "not every program has tests that need it")]
    #[track_caller]
    pub(crate) fn again_with(self, nodes: u16) -> Self {
        let Self { process, port, program, directory, .. } = self;
        drop(process);
        eventually("the nodes did not exit", || are_free(port, nodes).then_some(()));
        Self::start_on(program, port, (nodes, directory), &[])
    }

    #[track_caller]
    fn start_on(
        program: &'static str,
        port: u16,
        (nodes, directory): (u16, tempfile::TempDir),
        told: &[&str],
    ) -> Self {
        let mut command = Command::new(program);
        let (count, first) = (nodes.to_string(), port.to_string());
        command.args(["dev", "--nodes", &count, "--port", &first, "--data"]).arg(directory.path());
        command.arg("--").args(told);
        command.env_remove("RUST_LOG").stdin(Stdio::null()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("it starts");
        let log = listen::listen(child.stdout.take().expect("it is piped"));
        let dev = Self { process: Process(child), nodes, port, program, log, directory };
        dev.says("End it with Ctrl-C.");
        eventually("`status` did not succeed", || {
            (dev.said("status", &[]).0 == Some(0)).then_some(())
        });
        dev
    }

    /// Waits until the output of `dev` or of any node contains `expected`.
    #[track_caller]
    pub(crate) fn says(&self, expected: &str) {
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
    pub(crate) fn command(&self, name: &str, words: &[&str]) -> Command {
        let named = |place| format!("{}=127.0.0.1:{}", place + 1, self.port + 10_000 + place);
        let nodes: Vec<_> = (0..self.nodes).map(named).collect();
        let mut command = Command::new(self.program);
        command.args([name, "--cluster", "dev", "--nodes", &nodes.join(",")]).args(words);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// Runs a subcommand, and returns its exit code and its combined stdout and stderr.
    pub(crate) fn said(&self, name: &str, words: &[&str]) -> (Option<i32>, String) {
        let mut command = self.command(name, words);
        let output = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output();
        let output = output.expect("it starts");
        let said = [&output.stdout[..], &output.stderr[..]].concat();
        (output.status.code(), String::from_utf8_lossy(&said).into_owned())
    }
}
