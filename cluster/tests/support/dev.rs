//! A cluster that a pattern's binary runs for trying out, as the tests of these binaries use it.

#[path = "listen.rs"]
pub(crate) mod listen;
#[path = "wait.rs"]
pub(crate) mod wait;

use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use wait::{are_free, eventually, first_port};

/// A process that is gone when this is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// `dev` of a binary, three nodes if it is not told otherwise, until the test ends.
pub(crate) struct Dev {
    /// Its nodes end with it.
    process: Process,
    nodes: u16,
    /// The first node's for clients.
    pub(crate) port: u16,
    program: &'static str,
    log: Arc<Mutex<String>>,
    directory: tempfile::TempDir,
}

impl Dev {
    /// On ports from `from` on, see [`first_port`]; once it says how to end it, and its `status` finds nothing
    /// wrong.
    #[allow(dead_code, reason = "not every program has tests that need it")]
    #[track_caller]
    pub(crate) fn start(program: &'static str, from: u16) -> Self {
        Self::start_with(program, from, &[])
    }

    /// The same, and its nodes are told this besides.
    #[track_caller]
    pub(crate) fn start_with(program: &'static str, from: u16, told: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        Self::start_on(program, first_port(from), (3, directory), told)
    }

    /// Ends it, and starts so many nodes on the same disks; those that are new have empty ones.
    #[allow(dead_code, reason = "not every program has tests that need it")]
    #[track_caller]
    pub(crate) fn again_with(self, nodes: u16) -> Self {
        let Self { process, port, program, directory, .. } = self;
        drop(process);
        eventually("its nodes do not end", || are_free(port, nodes).then_some(()));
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
        eventually("it does not serve", || (dev.said("status", &[]).0 == Some(0)).then_some(()));
        dev
    }

    /// Waits until it, or one of its nodes, has said this.
    #[track_caller]
    pub(crate) fn says(&self, expected: &str) {
        eventually(&format!("it does not say {expected:?}"), || {
            // Whoever listens lets go when there is no more to hear.
            let has_ended = Arc::strong_count(&self.log) == 1;
            let said = self.log.lock().expect("nobody panics").clone();
            let says = said.contains(expected);
            assert!(says || !has_ended, "it has ended, and did not say {expected:?}, but: {said}");
            says.then_some(())
        });
    }

    /// The binary with this command, of this cluster.
    pub(crate) fn command(&self, name: &str, words: &[&str]) -> Command {
        let named = |place| format!("{}=127.0.0.1:{}", place + 1, self.port + 10_000 + place);
        let nodes: Vec<_> = (0..self.nodes).map(named).collect();
        let mut command = Command::new(self.program);
        command.args([name, "--cluster", "dev", "--nodes", &nodes.join(",")]).args(words);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    }

    /// What it ends with, and what it says.
    pub(crate) fn said(&self, name: &str, words: &[&str]) -> (Option<i32>, String) {
        let mut command = self.command(name, words);
        let output = command.stdout(Stdio::piped()).stderr(Stdio::piped()).output();
        let output = output.expect("it starts");
        let said = [&output.stdout[..], &output.stderr[..]].concat();
        (output.status.code(), String::from_utf8_lossy(&said).into_owned())
    }
}
