//! The `run` command, which runs one node.

use std::path::PathBuf;
use std::time::Duration;

use cluster::call::Caller;
use cluster::cli::{Failure, Redis, RedisPort, RedisSecurity, Serving, mebibytes, node, span};
use cluster::net::{Limits, owner_of};
use cluster::{InvalidConfig, Settings};
use quorum::admin::Datacentre;
use quorum::{Config, Keyspace, Level, Replica, Store};
use resp::Security;

use crate::layout::topology::is_unlocated;
use crate::program::frontend::Frontend;
use crate::program::keyspace;

/// The margin by which the frontend's timeout exceeds the node's request timeout, so that the node can report the
/// outcome of a request. With the default timeout, the reply arrives before a Redis client gives up and retries.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(1);
/// The margin added to the request timeout (capped at one minute) to get the shutdown grace period for Redis clients.
/// Every command that can complete has completed within that period.
const PARTING: Duration = Duration::from_secs(2);
/// The time by which a frontend thread may exceed the timeouts of a step before it fails the health checks.
const STALL_MARGIN: Duration = Duration::from_secs(2);
/// The keyspaces available to Redis clients, which expect a single value per key.
const OF_ONE_VALUE: &[Keyspace] = &[Keyspace::Register, Keyspace::Latest, Keyspace::Cell];

/// Adds a storage engine to a configuration, given the engine's directory and its memory in bytes.
pub(super) type Engine = fn(Config, PathBuf, usize) -> Config;

#[derive(clap::Args)]
pub(crate) struct Run {
    #[command(flatten)]
    serving: Serving,
    /// N: the number of replicas of each key (per datacentre, if there are datacentres). N, R, W and the datacentres
    /// must be the same on all nodes
    #[arg(long, value_name = "N", default_value_t = 3)]
    replication: usize,
    /// R: the number of replicas that must reply to a read, or the name of a consistency level [default: 2; with
    /// datacentres, quorum]
    #[arg(long, value_name = "R")]
    read_quorum: Option<Level>,
    /// W: the number of replicas that must store a write durably, or the name of a consistency level [default: 2; with
    /// datacentres, quorum]
    #[arg(long, value_name = "W")]
    write_quorum: Option<Level>,
    /// A datacentre and its nodes, such as `tokyo=1,2,3`. Repeat the option for each datacentre. Use + to join nodes
    /// that may fail together, such as the nodes in a rack: `tokyo=1+2,3,4`
    #[arg(long = "datacentre", value_name = "NAME=NODES", value_parser = datacentre)]
    datacentres: Vec<Datacentre>,
    /// The time after which a request fails or ends with an unknown outcome. Increase it for multi-megabyte values on
    /// slow links. With this option, an unresponsive node is suspected after half the timeout, if that is longer than
    /// the usual delay [default: 500ms; with datacentres, 1s]
    #[arg(long, value_name = "SPAN", value_parser = span)]
    timeout: Option<Duration>,
    /// Send each read to all replicas immediately, and repair all of them. By default, a read goes to the fastest
    /// replicas that form a quorum, and to the other replicas only if a reply is late
    #[arg(long)]
    no_speculative_reads: bool,
    /// How long hints are kept for an unresponsive node. A node that returns later is repaired in the background
    #[arg(long, value_name = "SPAN", default_value = "3h", value_parser = span)]
    hint_window: Duration,
    /// The maximum difference between this node's clock and the replicas' clocks. Beyond it, the node rejects writes in
    /// the keyspace `latest`
    #[arg(long, value_name = "SPAN", default_value = "500ms", value_parser = span)]
    clock_drift_max: Duration,
    /// Enable on-disk storage with about this much memory, in MiB or with a unit (`2GiB`). The data can then exceed
    /// memory, and the node starts quickly. Once data has moved to this storage, the node cannot start without it
    #[arg(long, value_name = "MIB", value_parser = mebibytes(16..=u32::MAX), alias = "table")]
    disk_storage: Option<u32>,
    /// The maximum combined size of a key and its value, in MiB. At most 14, so that both fit into one message. Must be
    /// the same on all nodes
    #[arg(long, value_name = "MIB", default_value_t = 8, value_parser = cluster::cli::mebibytes(1..=14))]
    value_max: u32,
    #[command(flatten)]
    redis: Redis,
    #[command(flatten)]
    redis_security: RedisSecurity,
    /// The keyspace that Redis clients use. Must be the same on all nodes. `cell` supports `INCR`, `SET … NX` and
    /// `EXPIRE`. In `latest` (last write wins), a write takes one round trip
    #[arg(long, value_name = "KEYSPACE", default_value_t, value_parser = keyspace::one_of(OF_ONE_VALUE))]
    redis_keyspace: Keyspace,
    /// The same as `--redis-keyspace cell`
    #[arg(long, hide = true, conflicts_with = "redis_keyspace")]
    redis_cells: bool,
}

impl Run {
    pub(crate) fn run(&self, engine: Engine) -> anyhow::Result<()> {
        self.check_location()?;
        let listener = self.redis.listen(&self.serving, &self.redis_security)?;
        let config = self.config(engine);
        let timeout = config.timeout();
        let keyspace = if self.redis_cells { Keyspace::Cell } else { self.redis_keyspace };
        // The setting only applies to a node that has a Redis listener.
        let settings =
            listener.iter().fold(Settings::new(), |it, _| it.with("redis-keyspace", keyspace));
        let running = self.serving.start_with::<Replica>(config.clone(), settings)?;
        let call_timeout = TIMEOUT_MARGIN.saturating_add(timeout);
        let store = Store::new(Caller::over(running.server().port()?), call_timeout);
        let frontend = Frontend::new(self.serving.id(), store, config, keyspace);
        let connections_max = self.redis.clients_max();
        let limits = resp::Limits { connections_max, ..resp::Limits::default() };
        let serve = |RedisPort { listener, password, tls, .. }| {
            let security = password.iter().fold(Security::default(), Security::with_password);
            let security = tls.into_iter().fold(security, Security::with_tls);
            resp::Server::start_on(frontend, listener, limits, security)
        };
        let failed = |source| Failure::System { attempt: "serve Redis clients".to_owned(), source };
        let frontend = listener.map(serve).transpose().map_err(failed)?;
        if let Some(frontend) = &frontend {
            // The longest step is the computation of the window, which makes two calls in sequence.
            let limit = call_timeout.saturating_mul(2).saturating_add(STALL_MARGIN);
            running.add_stall_check(frontend.stall_check(limit));
        }
        // There is no leadership to transfer, but the node finishes the commands that its clients have in flight before
        // it stops.
        let parting = PARTING + timeout.min(Duration::from_secs(60));
        Ok(running
            .until_told(|_| frontend.into_iter().for_each(|frontend| frontend.retire(parting)))?)
    }

    /// Refuses a new node without a datacentre, before it would add itself to the roster.
    fn check_location(&self) -> Result<(), Failure> {
        let id = self.serving.id();
        if is_unlocated(&self.datacentres, id) && owner_of(self.serving.data())?.is_none() {
            let expected = "a node that is in a `--datacentre`: check the id, or add it to one";
            return Err(InvalidConfig::new("id", id, expected).into());
        }
        Ok(())
    }

    fn config(&self, engine: Engine) -> Config {
        let (own, timeout) = match self.datacentres[..] {
            [] => (Level::Replicas(2), Duration::from_millis(500)),
            _ => (Level::Quorum, Duration::from_secs(1)),
        };
        let timeout = self.timeout.unwrap_or(timeout);
        let datacentres = self.datacentres.iter().cloned();
        let mut config = Config::default()
            .with_replication(self.replication)
            .with_datacentres(datacentres.map(|it| it.with_replication(self.replication)))
            .with_levels(self.read_quorum.unwrap_or(own), self.write_quorum.unwrap_or(own))
            .with_speculative_reads(!self.no_speculative_reads)
            .with_hint_window(self.hint_window)
            .with_entry_bytes_max((self.value_max as usize) << 20)
            .with_clock_drift_max(self.clock_drift_max)
            .with_timeout(timeout);
        // A page of a listing may contain a key twice, and must fit into a frame.
        config.key_bytes_max = Some(Limits::default().frame_max / 2 - 1024);
        if let Some(timeout) = self.timeout {
            let suspect_after = config.suspect_after().max(timeout / 2);
            config = config.with_suspect_after(suspect_after);
        }
        if let Some(mib) = self.disk_storage {
            // Half of the memory buffers recent writes, and the other half caches reads.
            let half = (mib as usize) << 19;
            // Hints also use memory. Anti-entropy repairs the writes whose hints do not fit.
            let hint_bytes_max = config.hint_bytes_max().min(half / 4);
            config = engine(config, self.serving.data().join("table"), half)
                .with_memory_max(platform::limit("memory_max", half, 2 << 10..=32 << 10))
                .with_hint_bytes_max(hint_bytes_max);
        }
        config
    }
}

/// Parses the value of `--datacentre`.
fn datacentre(text: &str) -> Result<Datacentre, String> {
    let expected =
        || format!("invalid datacentre {text:?}, expected a name and nodes like tokyo=1,2,3");
    let (name, nodes) = text.split_once('=').ok_or_else(expected)?;
    let node = |id: &str| node(id).map_err(|_| expected());
    let zones = nodes.split(',').filter(|zone| !zone.trim().is_empty());
    let zones: Result<Vec<Vec<_>>, _> = zones.map(|it| it.split('+').map(node).collect()).collect();
    let zones = Some(zones?).filter(|zones| !zones.is_empty()).ok_or_else(expected)?;
    Ok(Datacentre::with_zones(name.trim(), zones))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    fn config(options: &str) -> Config {
        #[derive(Parser)]
        struct Arguments {
            #[command(flatten)]
            run: Run,
        }
        let line = format!("run --id 1 --cluster test --nodes 1=127.0.0.1:1 --data none {options}");
        Arguments::try_parse_from(line.split_whitespace())
            .expect("valid")
            .run
            .config(|config, _, _| config)
    }

    #[test]
    fn datacentre_option_accepts_spaces_and_a_trailing_comma() {
        assert_eq!(datacentre("a = n1 + 2, 3,"), Ok(datacentre("a=1+2,3").expect("valid")));
        assert!(["a=", "a=,", "a=1+", "a"].iter().all(|text| datacentre(text).is_err()));
    }

    #[test]
    fn hints_use_at_most_an_eighth_of_the_storage_memory() {
        assert_eq!(config("--disk-storage 64").hint_bytes_max(), 8 << 20);
        assert_eq!(config("--disk-storage 65536").hint_bytes_max(), config("").hint_bytes_max());
    }
}
