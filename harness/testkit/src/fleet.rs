//! A cluster of processes that run this build or the previous release.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};

use crate::{Ports, Process, ProcessExt, eventually};

/// The number of hosts of a fleet.
const HOSTS: u16 = 6;

/// Nodes that are started and stopped individually, on hosts that are numbered from 1 to 6.
pub struct Fleet {
    running: BTreeMap<u16, Process>,
    ports: Ports,
    directory: tempfile::TempDir,
}

impl Fleet {
    /// Reserves the addresses of a fleet in which no node is running yet.
    pub fn reserve() -> Self {
        Self {
            running: BTreeMap::new(),
            ports: Ports::reserve(2 * HOSTS).expect("free ports"),
            directory: tempfile::tempdir().expect("a directory"),
        }
    }

    /// Returns the address at which nodes and clients reach `host`.
    pub fn address(&self, host: u16) -> SocketAddr {
        self.ports.address(2 * usize::from(host - 1))
    }

    /// Returns a second address of `host`, for Redis clients.
    pub fn front(&self, host: u16) -> SocketAddr {
        self.ports.address(2 * usize::from(host - 1) + 1)
    }

    /// Returns the data directory of node `id`.
    pub fn data(&self, id: u16) -> PathBuf {
        self.directory.path().join(id.to_string())
    }

    /// Returns the list of the first `count` nodes.
    pub fn nodes(&self, count: u16) -> String {
        Vec::from_iter((1..=count).map(|id| format!("{id}={}", self.address(id)))).join(",")
    }

    /// Returns the options with which a node joins through n1, and listens on the address of `host`.
    pub fn join(&self, host: u16) -> String {
        format!("--join {} --advertise {}", self.address(1), self.address(host))
    }

    /// Returns a command whose environment names the first three nodes.
    fn command(&self, program: &Path, line: &str) -> Command {
        let mut command = Command::new(program);
        command.args(line.split_whitespace()).stdin(Stdio::null()).env_remove("RUST_LOG");
        command.env("COORD_CLUSTER", "tests").env("COORD_NODES", self.nodes(3));
        command
    }

    /// Starts node `id`. Stops the node first if it is running.
    pub fn start(&mut self, program: &Path, id: u16, options: &str) {
        self.stop(id);
        let data = self.data(id);
        fs::create_dir_all(&data).expect("a directory");
        let log = File::options().create(true).append(true).open(data.with_extension("log"));
        let mut command = self.command(program, &format!("run --id {id} {options} --data"));
        command.arg(data).stderr(log.expect("a file"));
        self.running.insert(id, Process::start(&mut command));
    }

    /// Stops node `id` gracefully if it is running.
    pub fn stop(&mut self, id: u16) {
        let Some(mut process) = self.running.remove(&id) else { return };
        let status = process.terminate();
        assert!(status.success(), "n{id}: {status}");
    }

    /// Waits until node `id` exits by itself.
    pub fn wait(&mut self, id: u16) -> ExitStatus {
        self.running.remove(&id).expect("the node was started").wait()
    }

    /// Repeats a client command until it exits with `code` and its output satisfies `check`. Returns the output.
    #[track_caller]
    pub fn until(
        &self,
        program: &Path,
        line: &str,
        code: i32,
        check: impl Fn(&str) -> bool,
    ) -> String {
        eventually(&format!("`{line}` does not have the expected result"), || {
            let output = self.command(program, line).output().expect("it starts");
            let said =
                String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            fs::write(self.directory.path().join("0.log"), format!("{}: {said}", output.status))
                .expect("a file");
            (output.status.code() == Some(code) && check(&said)).then_some(said)
        })
    }

    /// Repeats a client command until it succeeds.
    #[track_caller]
    pub fn run(&self, program: &Path, line: &str) -> String {
        self.until(program, line, 0, |_| true)
    }
}

impl Drop for Fleet {
    /// Prints the output of the last command and the logs of the nodes if the test has failed.
    fn drop(&mut self) {
        for id in (0..=HOSTS).filter(|_| std::thread::panicking()) {
            let log = fs::read(self.directory.path().join(format!("{id}.log")));
            let _ = std::io::stderr().write_all(&log.unwrap_or_default());
        }
    }
}
