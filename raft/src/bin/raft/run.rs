//! One node.

use std::time::Duration;

use anyhow::Context;
use cluster::NodeId;
use cluster::call::Caller;
use cluster::cli::{Redis, Serving, node, span};
use raft::{Config, Handle, hand_over, observe};

use crate::front::clock::Clock;
use crate::front::{ENTRY_MAX, Front, Masters};
use crate::map::Map;

/// How long Redis clients that are being served may keep a node that is told to stop: what can be answered at all
/// is answered by then, an election included.
const PARTING: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
pub(crate) struct Run {
    #[command(flatten)]
    serving: Serving,
    #[command(flatten)]
    machine: Machine,
    #[command(flatten)]
    redis: Redis,
    /// Which nodes tell Redis clients that they are masters. All take writes
    #[arg(long, value_name = "WHICH", default_value = "all")]
    redis_masters: Masters,
    /// The largest value that Redis clients may store through this node, in MiB; at most 14, so that a value and its key
    /// fit into one entry of the log
    #[arg(long, value_name = "MIB", default_value_t = 8, value_parser = cluster::cli::mebibytes(1..=14))]
    value_max: u32,
}

/// What all nodes of a cluster must be told alike.
#[derive(clap::Args)]
pub(crate) struct Machine {
    /// How long a follower hears nothing before it stands for election; up to twice that, by chance
    #[arg(long, value_name = "SPAN", default_value = "150ms", value_parser = span)]
    election_timeout: Duration,
    /// Who votes at first, if that is not every node
    #[arg(long, value_delimiter = ',', value_name = "ID,…", value_parser = node)]
    voters: Vec<NodeId>,
    /// Which of them are witnesses: they vote and hold no data; at most half
    #[arg(long, value_delimiter = ',', value_name = "ID,…", value_parser = node)]
    witnesses: Vec<NodeId>,
    /// After how many entries each node takes a snapshot, so that it can drop the log before
    #[arg(long, value_name = "COUNT", default_value_t = 100_000)]
    snapshot_every: u64,
    /// How many entries before its snapshot a leader keeps for nodes that are behind. Nodes that never catch up need
    /// more: what is written while they are sent a snapshot
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    lag_max: u64,
}

impl Machine {
    pub(crate) fn config(&self) -> Config<Map> {
        let timeout = self.election_timeout;
        let config = Config::new(Map::default())
            .with_election_timeout(timeout..=timeout.saturating_mul(2))
            .with_heartbeat(timeout / 5)
            .with_witnesses(self.witnesses.iter().copied())
            .with_entry_bytes_max(ENTRY_MAX)
            .with_snapshot_every(self.snapshot_every)
            .with_lag_max(self.lag_max);
        match self.voters.is_empty() {
            true => config,
            false => config.with_voters(self.voters.iter().copied()),
        }
    }
}

impl Run {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let door = self.redis.open(&self.serving)?;
        let running = self.serving.start(self.machine.config())?;
        observe(running.server())?;
        // By few threads, which lock nothing and gather what clients ask.
        let port = running.server().helping_port()?;
        let (here, handle) = (self.serving.id(), Handle::over(port.clone()));
        let connections_max = self.redis.clients_max();
        let limits = resp::Limits { connections_max, ..resp::Limits::default() };
        let serve = |door| {
            let clock = Clock::start(here, Caller::over(port), handle.clone())?;
            let front = Front::new(here, handle, clock, self.redis_masters, self.value_max << 20);
            resp::Server::start(front, door, limits)
        };
        let front = door.map(serve).transpose().context("cannot serve Redis clients")?;
        Ok(running.until_told(|server| {
            // Before the node, which is to answer what they have under way.
            if let Some(front) = front {
                front.retire(PARTING);
            }
            hand_over(server);
        })?)
    }
}
