//! Helpers that start `raft` processes and send commands to them.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use testkit::{LONG, Ports, Process, ProcessExt, eventually};

pub(crate) fn raft<W: AsRef<std::ffi::OsStr>>(words: impl IntoIterator<Item = W>) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raft"));
    command.args(words).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.env_remove("RUST_LOG");
    command
}

/// Runs `command` to completion. Returns its output, and its stdout and stderr as one string.
pub(crate) fn output(mut command: Command) -> (Output, String) {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = command.output().expect("start");
    let said = [&output.stdout[..], &output.stderr[..]].concat();
    (output, String::from_utf8_lossy(&said).into_owned())
}

/// A cluster of node processes, each with a Redis port and a temporary data directory.
pub(crate) struct Nodes {
    pub(crate) directory: tempfile::TempDir,
    pub(crate) peers: Vec<SocketAddr>,
    pub(crate) fronts: Vec<SocketAddr>,
    pub(crate) running: Vec<Option<Process>>,
    _ports: Ports,
    /// Returns the extra arguments for the node with the given index.
    besides: Box<dyn Fn(usize) -> Vec<String>>,
}

impl Nodes {
    pub(crate) fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts three nodes with the same extra arguments.
    pub(crate) fn start_with(besides: &'static [&'static str]) -> Self {
        Self::start_each(3, move |_| besides.iter().map(ToString::to_string).collect())
    }

    /// Starts `count` nodes. `besides` returns the extra arguments for each node index.
    pub(crate) fn start_each(
        count: usize,
        besides: impl Fn(usize) -> Vec<String> + 'static,
    ) -> Self {
        let ports = Ports::reserve(2 * count as u16).expect("free ports");
        let mut peers = Vec::from_iter((0..2 * count).map(|index| ports.address(index)));
        let (fronts, running) = (peers.split_off(count), (0..count).map(|_| None).collect());
        let directory = tempfile::tempdir().expect("a directory");
        let mut nodes =
            Self { directory, peers, fronts, running, _ports: ports, besides: Box::new(besides) };
        (0..count).for_each(|place| nodes.boot(place));
        nodes
    }

    /// Sets `sky` to `blue`, and waits until every node returns that value.
    #[track_caller]
    pub(crate) fn seeded(self) -> Self {
        answers(self.fronts[0], &["SET", "sky", "blue"], "+OK");
        self.fronts.iter().for_each(|&front| answers(front, &["GET", "sky"], "blue"));
        self
    }

    pub(crate) fn connect(&self, place: usize) -> Redis {
        Redis::connect(self.fronts[place]).expect("connect")
    }

    /// Runs a `raft` subcommand against this cluster. Returns whether it succeeded, and its output.
    pub(crate) fn ask(&self, words: &[&str]) -> (bool, String) {
        let named = self.named();
        let whom = ["--cluster", "tests", "--nodes", &named];
        let (output, said) = output(raft([&words[..1], &whom, &words[1..]].concat()));
        (output.status.success(), said)
    }

    pub(crate) fn data(&self, place: usize) -> PathBuf {
        self.directory.path().join((place + 1).to_string())
    }

    /// Returns the value of the `--nodes` option.
    pub(crate) fn named(&self) -> String {
        let named = |(place, address)| format!("{}={address}", place + 1);
        let nodes: Vec<_> = self.peers.iter().enumerate().map(named).collect();
        nodes.join(",")
    }

    pub(crate) fn command(&self, place: usize) -> Command {
        let mut command = raft(["run", "--cluster", "tests", "--nodes", &self.named()]);
        command.arg("--id").arg((place + 1).to_string());
        command.arg("--redis").arg(self.fronts[place].to_string());
        let data = self.data(place);
        std::fs::create_dir_all(&data).expect("create directory");
        command.arg("--data").arg(data).args((self.besides)(place));
        command
    }

    pub(crate) fn boot(&mut self, place: usize) {
        self.running[place] = Some(Process::start(&mut self.command(place)));
    }

    pub(crate) fn kill(&mut self, place: usize) {
        self.running[place].take().expect("running").kill();
    }

    pub(crate) fn process(&mut self, place: usize) -> &mut Process {
        self.running[place].as_mut().expect("running")
    }

    /// Returns the peak resident memory of a node, in bytes.
    #[cfg(target_os = "linux")]
    pub(crate) fn peak_memory(&mut self, place: usize) -> usize {
        self.process(place).peak_memory().expect("running")
    }

    /// Waits for a leader among the running nodes, and returns its index.
    #[track_caller]
    pub(crate) fn leader(&self) -> usize {
        eventually("no leader", || {
            let leads = |place: &usize| {
                let info = Redis::connect(self.fronts[*place])?.ask(&["INFO"])?;
                info.contains(&format!("n{}:role=Leader", place + 1)).then_some(())
            };
            (0..self.running.len())
                .filter(|&place| self.running[place].is_some())
                .find(|place| leads(place).is_some())
        })
    }
}

/// A minimal RESP client.
pub(crate) struct Redis(BufReader<TcpStream>);

impl Redis {
    pub(crate) fn connect(address: SocketAddr) -> Option<Self> {
        let stream = TcpStream::connect(address).ok()?;
        stream.set_read_timeout(Some(LONG)).ok()?;
        stream.set_nodelay(true).ok()?;
        Some(Self(BufReader::new(stream)))
    }

    /// Sends a command. Returns the contents of a bulk-string reply, the first line of any other reply, or `None` if
    /// the connection is lost.
    pub(crate) fn ask(&mut self, words: &[&str]) -> Option<String> {
        self.ask_all(&[words])?.pop()
    }

    /// Sends several commands as a pipeline, and returns their replies.
    pub(crate) fn ask_all(&mut self, commands: &[&[&str]]) -> Option<Vec<String>> {
        self.send_all(commands)?;
        commands.iter().map(|_| self.reply()).collect()
    }

    /// Sends several commands as a pipeline without reading the replies.
    pub(crate) fn send_all(&mut self, commands: &[&[&str]]) -> Option<()> {
        let mut request = String::new();
        for words in commands {
            request.push_str(&format!("*{}\r\n", words.len()));
            for word in *words {
                request.push_str(&format!("${}\r\n{word}\r\n", word.len()));
            }
        }
        self.0.get_mut().write_all(request.as_bytes()).ok()
    }

    /// Reads the next reply, in the same form as [`ask`](Self::ask).
    pub(crate) fn reply(&mut self) -> Option<String> {
        let mut line = String::new();
        self.0.read_line(&mut line).ok().filter(|&length| length > 0)?;
        let line = line.trim_end().to_owned();
        let Some(length) = line.strip_prefix('$') else { return Some(line) };
        let Ok(length) = length.parse::<usize>() else { return Some("nil".to_owned()) };
        let mut bytes = vec![0; length + 2];
        self.0.read_exact(&mut bytes).ok()?;
        bytes.truncate(length);
        String::from_utf8(bytes).ok()
    }
}

/// Repeats a command at `address` until the reply is `expected`.
#[track_caller]
pub(crate) fn answers(address: SocketAddr, words: &[&str], expected: &str) {
    eventually(&format!("{words:?} at {address} is not {expected}"), || {
        let answer = Redis::connect(address)?.ask(words)?;
        (answer == expected).then_some(())
    });
}

/// Returns the ids of the processes whose command lines name this directory.
pub(crate) fn processes_in(directory: &Path) -> Vec<String> {
    let directory = directory.to_str().expect("a path of text");
    let listed = Command::new("ps").args(["-A", "-ww", "-o", "pid=", "-o", "args="]).output();
    let listed = listed.expect("ps starts");
    assert!(listed.status.success(), "{listed:?}");
    let listed = String::from_utf8_lossy(&listed.stdout);
    let lines = listed.lines().filter(|line| line.contains(directory));
    lines.filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
}

/// Returns how many processes name this directory in their command lines.
pub(crate) fn in_directory(directory: &Path) -> usize {
    processes_in(directory).len()
}
