//! Measures the time from a signal to the leader's process until a successor leads, alternating SIGTERM and SIGKILL.
//!
//! Each sample uses a new cluster of three `bully run` processes with the default timing.

#![allow(clippy::print_stdout)]

use std::future::pending;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bully::{Candidate, Election};
use cluster::NodeId;
use cluster::call::Call;
use tempfile::TempDir;
use testkit::{Ports, Process, ProcessExt, Signal};

const SAMPLES: usize = 15;
const DEADLINE: Duration = Duration::from_secs(30);
const SIGNALS: [(&str, Signal); 2] = [("SIGTERM", Signal::TERM), ("SIGKILL", Signal::KILL)];

struct Nodes {
    list: String,
    processes: Vec<Process>,
    _ports: Ports,
    directory: TempDir,
}

impl Nodes {
    fn start(flags: &[&str]) -> Result<Self> {
        let ports = Ports::reserve(3)?;
        let mut nodes = Self {
            list: ports.nodes(),
            processes: Vec::new(),
            _ports: ports,
            directory: TempDir::new()?,
        };
        for id in ["1", "2", "3"] {
            let data = nodes.directory.path().join(id);
            std::fs::create_dir(&data)?;
            let mut command = Command::new(env!("CARGO_BIN_EXE_bully"));
            command.args(["run", "--id", id, "--cluster", "bench", "--nodes", &nodes.list]);
            command.args(flags).arg("--data").arg(data).stdout(Stdio::null()).stderr(Stdio::null());
            nodes.processes.push(Process::try_start(&mut command)?);
        }
        Ok(nodes)
    }

    /// Sends `signal` to `n3`, and returns the time just before.
    fn signal_leader(&self, signal: Signal) -> Result<Instant> {
        // Let all nodes connect to each other.
        sleep(Duration::from_millis(500));
        let sent = Instant::now();
        self.processes[2].try_signal(signal)?;
        Ok(sent)
    }
}

fn wait_for_leader(election: &Election, accepts: impl Fn(u32) -> bool) -> Result<()> {
    let begun = Instant::now();
    while !accepts(election.leader().wait()?.node.get()) {
        ensure!(begun.elapsed() < DEADLINE, "the expected leader was not elected");
        sleep(Duration::from_millis(1));
    }
    Ok(())
}

/// Returns the time until a client finds another leader.
fn without_candidates(signal: Signal) -> Result<Duration> {
    let nodes = Nodes::start(&[])?;
    let election = Election::connect_to("bench", &nodes.list)?;
    wait_for_leader(&election, |id| id == 3)?;
    let sent = nodes.signal_leader(signal)?;
    wait_for_leader(&election, |id| id != 3)?;
    Ok(sent.elapsed())
}

/// Returns the time until the next candidate holds a guard.
fn with_candidates(signal: Signal) -> Result<Duration> {
    let nodes = Nodes::start(&["--candidates"])?;
    let candidate = |id| Candidate::connect_to("bench", &nodes.list, NodeId::new(id));
    let _worker = Call::run(candidate(3)?.run(|_| pending::<()>()));
    wait_for_leader(&Election::connect_to("bench", &nodes.list)?, |id| id == 3)?;
    let mut successor = candidate(2)?.campaign();
    let sent = nodes.signal_leader(signal)?;
    let _guard = successor.wait_for(DEADLINE).context("no successor was elected")??;
    Ok(sent.elapsed())
}

fn report(name: &str, measure: fn(Signal) -> Result<Duration>) -> Result<()> {
    let mut series = SIGNALS.map(|signal| (signal, Vec::new()));
    let count = if std::env::args().any(|argument| argument == "--test") { 1 } else { SAMPLES };
    for _ in 0..count {
        for ((_, signal), samples) in &mut series {
            samples.push(measure(*signal)?.as_millis());
        }
    }
    for ((signal, _), mut samples) in series {
        samples.sort_unstable();
        let [min, median, max] = [0, count / 2, count - 1].map(|index| samples[index]);
        println!("{name}, {signal}: median {median} ms, range {min} to {max} ms");
    }
    Ok(())
}

fn main() -> Result<()> {
    report("bully run", without_candidates)?;
    report("bully run --candidates", with_candidates)
}
