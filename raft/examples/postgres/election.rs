//! Selects the election algorithm, and starts agent processes.

use std::io::Read as _;
use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, bail};
use bully::protocol::Bully;
use raft::cluster::NodeId;
use raft::{Image, LogIndex, Service, StateMachine};
use serde::{Deserialize, Serialize};

use crate::agent::{self, Setting};

/// The environment variable that makes a process run as an agent. It holds the agent's configuration.
const AGENT: &str = "AGENT";
/// Chosen by the measurements in `docs/guide/designs.md`.
const HEARTBEAT: Duration = Duration::from_millis(120);
const TIMEOUT: Duration = Duration::from_millis(1200);

#[derive(Clone, Copy)]
pub(crate) enum Election {
    Raft,
    Bully,
}

impl Election {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Raft => "raft",
            Self::Bully => "bully",
        }
    }
}

/// An empty state machine. This example uses `raft` only to elect a leader.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Nothing;

impl StateMachine for Nothing {
    type Command = ();
    type Output = ();
    type Query = ();
    type Answer = ();
    type Snapshot = Image<Self>;

    fn apply(&mut self, _: LogIndex, (): &()) {}

    fn query(&self, (): &()) {}
}

/// Returns a command that runs the current executable as the agent of `node`.
pub(crate) fn start_agent(
    node: NodeId,
    election: Election,
    waits: bool,
    ports: &[u16],
) -> anyhow::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    let ports: Vec<String> = ports.iter().map(ToString::to_string).collect();
    let words = [election.name(), &node.get().to_string(), &waits.to_string(), &ports.join(" ")];
    // The arguments are needed only when the executable is a test binary.
    command.env(AGENT, words.join(" ")).args(["--exact", "agent_process", "--nocapture"]);
    Ok(command)
}

/// If this process was started as an agent, runs the agent until it fails. Otherwise returns `Ok(false)`.
pub(crate) fn run_agent() -> anyhow::Result<bool> {
    let Ok(words) = std::env::var(AGENT) else { return Ok(false) };
    let words: Vec<&str> = words.split(' ').collect();
    let [election, node, waits, ports @ ..] = &words[..] else {
        bail!("expected an election, a node, true or false, and ports, got {words:?}")
    };
    let address = |port: &&str| Some((Ipv4Addr::LOCALHOST, port.parse().ok()?).into());
    let addresses = ports.iter().map(address).collect::<Option<Vec<_>>>();
    let setting = Setting {
        node: NodeId::new(node.parse()?),
        agents: (1..).map(NodeId::new).zip(addresses.context("expected ports")?).collect(),
        root: std::env::current_dir()?,
        waits: waits.parse()?,
    };
    // Kill the agent's process group when the parent process exits and closes stdin.
    std::thread::spawn(|| {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        let _ = Command::new("kill").args(["-s", "KILL", "--", "0"]).status();
    });
    match *election {
        "raft" => {
            let config = raft::Config::new(Nothing)
                .with_heartbeat(HEARTBEAT)
                .with_election_timeout(TIMEOUT / 2..=TIMEOUT);
            agent::run::<Service<Nothing>>(config, &setting)?;
        }
        "bully" => {
            let config = bully::Config::default().with_heartbeat(HEARTBEAT).with_timeout(TIMEOUT);
            agent::run::<Bully>(config, &setting)?;
        }
        other => bail!("expected raft or bully, got {other:?}"),
    }
    Ok(true)
}
