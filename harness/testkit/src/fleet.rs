//! A cluster of processes that run this build or the previous release.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use super::{Process, are_free, eventually};

/// The number of addresses of a fleet.
const HOSTS: u16 = 6;

/// Returns the path of `program` in the previous release, or prints a notice so that the test can be skipped.
pub(super) fn previous_release(program: &str) -> Option<PathBuf> {
    let Some(directory) = std::env::var_os("PREVIOUS_RELEASE_BIN") else {
        // Avoid `println!`, whose output is captured and hidden when a test passes.
        let _ = writeln!(std::io::stderr(), "skipped: PREVIOUS_RELEASE_BIN is not set");
        return None;
    };
    let path = Path::new(&directory).join(program);
    assert!(path.is_file(), "{} does not exist", path.display());
    Some(path)
}

pub(super) struct Fleet {
    running: BTreeMap<u16, Process>,
    pub(super) port: u16,
    directory: tempfile::TempDir,
}

impl Fleet {
    /// Reserves addresses among the 100 ports that start at `from`.
    pub(super) fn new(from: u16) -> Self {
        let port = (from..from + 90).step_by(10).find(|&port| are_free(port + 1, HOSTS));
        Self {
            running: BTreeMap::new(),
            port: port.expect("free ports"),
            directory: tempfile::tempdir().expect("a directory"),
        }
    }

    pub(super) fn address(&self, host: u16) -> String {
        format!("127.0.0.1:{}", self.port + host)
    }

    pub(super) fn data(&self, id: u16) -> PathBuf {
        self.directory.path().join(id.to_string())
    }

    /// Returns the list of the first `count` nodes.
    pub(super) fn nodes(&self, count: u16) -> String {
        Vec::from_iter((1..=count).map(|id| format!("{id}={}", self.address(id)))).join(",")
    }

    /// Returns the options with which a node joins through n1, and listens on the address of `host`.
    pub(super) fn join(&self, host: u16) -> String {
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
    pub(super) fn start(&mut self, program: &Path, id: u16, options: &str) {
        self.stop(id);
        let data = self.data(id);
        fs::create_dir_all(&data).expect("a directory");
        let log = File::options().create(true).append(true).open(data.with_extension("log"));
        let mut command = self.command(program, &format!("run --id {id} {options} --data"));
        let child = command.arg(data).stderr(log.expect("a file")).spawn();
        self.running.insert(id, Process(child.expect("it starts")));
    }

    /// Stops node `id` gracefully if it is running.
    pub(super) fn stop(&mut self, id: u16) {
        let Some(mut process) = self.running.remove(&id) else { return };
        Command::new("kill").arg(process.0.id().to_string()).status().expect("kill starts");
        let status =
            eventually("the node does not stop", || process.0.try_wait().expect("a child"));
        assert!(status.success(), "n{id}: {status}");
    }

    /// Repeats a client command until it exits with `code` and its output satisfies `check`. Returns the output.
    #[track_caller]
    pub(super) fn until(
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
    pub(super) fn run(&self, program: &Path, line: &str) -> String {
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
