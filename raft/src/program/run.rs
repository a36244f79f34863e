//! The `raft run` subcommand, which runs a single node.

use std::sync::Arc;
use std::time::Duration;

use cluster::NodeId;
use cluster::call::Caller;
use cluster::cli::{Failure, Redis, RedisPort, RedisSecurity, Serving, node, span};
use raft::{Client, Config, Handle, ReadLevel, Service};
use resp::Security;

use crate::program::frontend::clock::Clock;
use crate::program::frontend::{ENTRY_MAX, Frontend, Masters, Options};
use crate::program::map::Map;

/// The time that a stopping node waits for in-flight Redis commands. Every command that can succeed completes within
/// this time, even if an election is needed.
const PARTING: Duration = Duration::from_secs(2);
/// The time without progress after which a frontend thread fails the health checks. This is several times the timeout
/// of a call to the map, so a node that waits for a leader stays live.
const STALL_LIMIT: Duration = Duration::from_secs(5);
/// The clock drift that lease reads tolerate, in parts per million. `chronyd` slews a clock by up to 8.3 %.
const LEASE_DRIFT_PPM: u32 = 200_000;
/// The interval at which followers beyond the majority receive entries. It spans several syncs of a local disk.
const SPARE_INTERVAL: Duration = Duration::from_millis(5);

#[derive(clap::Args)]
pub(crate) struct Run {
    #[command(flatten)]
    serving: Serving,
    #[command(flatten)]
    machine: Machine,
    #[command(flatten)]
    redis: Redis,
    #[command(flatten)]
    redis_security: RedisSecurity,
    /// The nodes that report the master role to Redis clients. All nodes accept writes
    #[arg(long, value_name = "WHICH", default_value = "all")]
    redis_masters: Masters,
    /// Let the leader answer reads without contacting a majority. Reads can then be stale if one node's clock runs more
    /// than 20% faster than another's, or if the leader's machine is suspended. Must be the same on all nodes
    #[arg(long)]
    lease_reads: bool,
    /// The largest value that Redis clients may store through this node, in MiB; at most 14, so that a value and its key
    /// fit into one entry of the log
    #[arg(long, value_name = "MIB", default_value_t = 8, value_parser = cluster::cli::mebibytes(1..=14))]
    value_max: u32,
}

/// The options that must be the same on all nodes of a cluster.
#[derive(clap::Args)]
pub(crate) struct Machine {
    /// The time without leader contact after which a follower starts an election; randomized up to twice this value
    #[arg(long, value_name = "SPAN", default_value = "150ms", value_parser = span)]
    election_timeout: Duration,
    /// The initial voters; by default, all nodes
    #[arg(long, value_delimiter = ',', value_name = "ID,…", value_parser = node)]
    voters: Vec<NodeId>,
    /// The initial voters that are witnesses, which vote but store no data; at most half of the voters
    #[arg(long, value_delimiter = ',', value_name = "ID,…", value_parser = node)]
    witnesses: Vec<NodeId>,
    /// The number of entries between snapshots; a snapshot lets a node discard the log before it
    #[arg(long, value_name = "COUNT", default_value_t = 100_000)]
    snapshot_every: u64,
    /// The number of entries before its snapshot that a leader keeps for lagging nodes. If a node never catches up,
    /// raise this above the number of entries written during a snapshot transfer
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000)]
    lag_max: u64,
}

impl Machine {
    fn config(&self, map: Map) -> Config<Map> {
        let timeout = self.election_timeout;
        let config = Config::new(map)
            .with_election_timeout(timeout..=timeout.saturating_mul(2))
            .with_heartbeat(timeout / 5)
            .with_spare_interval(SPARE_INTERVAL.min(timeout / 10))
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
        let listener = self.redis.listen(&self.serving, &self.redis_security)?;
        let map = Map::default();
        let reservations = Arc::clone(&map.reservations);
        let config = self.machine.config(map);
        let (config, read_level) = match self.lease_reads {
            true => (config.with_lease(LEASE_DRIFT_PPM), ReadLevel::Lease),
            false => (config, ReadLevel::Index),
        };
        let running = self.serving.start(config)?;
        Service::observe(running.server())?;
        // The frontend's few threads hold no locks and batch client requests, so they may run the node inline.
        let port = running.server().helping_port()?;
        let (here, client) = (self.serving.id(), Client::over(port.clone()));
        let (port, handle) = (Service::core_port(port), Handle::clone(&client));
        running.server().complete_join(move || client.promote(here))?;
        let connections_max = self.redis.clients_max();
        let limits = resp::Limits { connections_max, ..resp::Limits::default() };
        let serve = |RedisPort { listener, password, tls, .. }| {
            let clock = Clock::start(here, Caller::over(port), handle.clone())?;
            let options = Options {
                masters: self.redis_masters,
                value_max: self.value_max << 20,
                read_level,
            };
            let frontend = Frontend::new(here, handle, clock, reservations, options);
            let security = password.iter().fold(Security::default(), Security::with_password);
            let security = tls.into_iter().fold(security, Security::with_tls);
            resp::Server::start_on(frontend, listener, limits, security)
        };
        let failed = |source| Failure::System { attempt: "serve Redis clients".to_owned(), source };
        let frontend = listener.map(serve).transpose().map_err(failed)?;
        if let Some(frontend) = &frontend {
            running.add_stall_check(frontend.stall_check(STALL_LIMIT));
        }
        Ok(running.until_told(|server| {
            // Stop the frontend first, because the node must still answer the in-flight commands.
            if let Some(frontend) = frontend {
                frontend.retire(PARTING);
            }
            server.hand_over();
        })?)
    }
}
