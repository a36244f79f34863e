//! One node.

use std::time::Duration;

use anyhow::Context;
use cluster::Settings;
use cluster::call::Caller;
use cluster::cli::{Redis, Serving, mebibytes, node, span};
use quorum::{Config, Datacentre, Keyspace, Level, Replica, Store, tables_in};

use crate::front::Front;
use crate::keyspace;

/// How much longer than it tries the node may take to answer, so that it says what became of a request. With the usual
/// timeout that is before any Redis client gives up, and sends the same again.
const PATIENCE: Duration = Duration::from_secs(1);
/// How much longer than a request is tried, a minute at most, Redis clients that are being served may keep a node that
/// is told to stop: what can be answered at all is answered by then.
const PARTING: Duration = Duration::from_secs(2);
/// The keyspaces that Redis clients can use: they expect one value of a key.
const OF_ONE_VALUE: &[Keyspace] = &[Keyspace::Register, Keyspace::Latest, Keyspace::Cell];

#[derive(clap::Args)]
pub(crate) struct Run {
    #[command(flatten)]
    serving: Serving,
    /// N: how many nodes hold each key; with datacentres, how many of each. The same for all nodes, as R, W and the
    /// datacentres
    #[arg(long, value_name = "N", default_value_t = 3)]
    replication: usize,
    /// R: how many of them must answer a read, or the name of a level [default: 2; with datacentres, quorum]
    #[arg(long, value_name = "R")]
    read_quorum: Option<Level>,
    /// W: how many of them must have a write on their disks, or the name of a level [default: 2; with datacentres, quorum]
    #[arg(long, value_name = "W")]
    write_quorum: Option<Level>,
    /// A datacentre and its nodes, once for each: `tokyo=1,2,3`. Nodes that may fail together, as those of a rack, are
    /// joined by +: `tokyo=1+2,3,4`
    #[arg(long = "datacentre", value_name = "NAME=NODES", value_parser = datacentre)]
    datacentres: Vec<Datacentre>,
    /// How long a request is tried before it has failed, or ends as unknown: values of megabytes take their time on
    /// slow links. With this option a silent node is suspected after half of it, if that is later than without
    /// [default: 500ms; with datacentres, 1s]
    #[arg(long, value_name = "SPAN", value_parser = span)]
    timeout: Option<Duration>,
    /// Have each read ask all replicas at once, and repair them all. Without it, a read asks the fastest that are enough, and
    /// the others only when these are slow
    #[arg(long)]
    no_speculative_reads: bool,
    /// For how long a silent node gets hints; after that it is repaired in the background when it is back
    #[arg(long, value_name = "SPAN", default_value = "3h", value_parser = span)]
    hint_window: Duration,
    /// How far the node's clock may be from the replicas' before it refuses writes in the keyspace `latest`
    #[arg(long, value_name = "SPAN", default_value = "500ms", value_parser = span)]
    clock_drift_max: Duration,
    /// Keep the data in a table on the disk, and use about so much memory for it, in MiB or with a unit (`2GiB`): for more than fits in memory, and
    /// so that the node starts in a moment. A node that has once had its table needs this option
    #[arg(long, value_name = "MIB", value_parser = mebibytes(16..=u32::MAX))]
    table: Option<u32>,
    /// The largest key and value together, in MiB; at most 14, so that they fit into one message. The same for all nodes
    #[arg(long, value_name = "MIB", default_value_t = 8, value_parser = cluster::cli::mebibytes(1..=14))]
    value_max: u32,
    #[command(flatten)]
    redis: Redis,
    /// The keyspace of Redis clients; tell all nodes the same. In `cell`, `INCR`, `SET … NX` and `EXPIRE` work. In `latest`, a
    /// write takes one round trip
    #[arg(long, value_name = "KEYSPACE", default_value_t, value_parser = keyspace::one_of(OF_ONE_VALUE))]
    redis_keyspace: Keyspace,
    /// The same as `--redis-keyspace cell`
    #[arg(long, hide = true, conflicts_with = "redis_keyspace")]
    redis_cells: bool,
}

impl Run {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        let door = self.redis.open(&self.serving)?;
        let config = self.config();
        let timeout = config.timeout();
        let keyspace = if self.redis_cells { Keyspace::Cell } else { self.redis_keyspace };
        // The option means nothing to a node without a Redis port.
        let settings =
            door.iter().fold(Settings::new(), |it, _| it.with("redis-keyspace", keyspace));
        let running = self.serving.start_with::<Replica>(config.clone(), settings)?;
        let store =
            Store::new(Caller::over(running.server().port()?), PATIENCE.saturating_add(timeout));
        let front = Front::new(self.serving.id(), store, config, keyspace);
        let connections_max = self.redis.clients_max();
        let limits = resp::Limits { connections_max, ..resp::Limits::default() };
        let serve = |door| resp::Server::start(front, door, limits);
        let front = door.map(serve).transpose().context("cannot serve Redis clients")?;
        // No node is more than another: there is nothing to hand over. But it is to answer what its clients
        // have under way before it stops.
        let parting = PARTING + timeout.min(Duration::from_secs(60));
        Ok(running.until_told(|_| front.into_iter().for_each(|front| front.retire(parting)))?)
    }

    fn config(&self) -> Config {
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
        if let Some(timeout) = self.timeout {
            let suspect_after = config.suspect_after().max(timeout / 2);
            config = config.with_suspect_after(suspect_after);
        }
        if let Some(mib) = self.table {
            // One half for what is written, the other for what is read.
            let half = (mib as usize) << 19;
            let tables = tables_in(self.serving.data().join("table"), half);
            // Hints are in memory too. Anti-entropy repairs what does not fit.
            let hint_bytes_max = config.hint_bytes_max().min(half / 4);
            config = config
                .with_tables(tables)
                .with_memory_max(half)
                .with_hint_bytes_max(hint_bytes_max);
        }
        config
    }
}

/// What `--datacentre` says.
fn datacentre(text: &str) -> Result<Datacentre, String> {
    let expected =
        || format!("{text:?} is no datacentre, expected its name and nodes, as tokyo=1,2,3");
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
        Arguments::try_parse_from(line.split_whitespace()).expect("valid").run.config()
    }

    #[test]
    fn a_datacentre_may_have_spaces_and_a_trailing_comma() {
        assert_eq!(datacentre("a = n1 + 2, 3,"), Ok(datacentre("a=1+2,3").expect("valid")));
        assert!(["a=", "a=,", "a=1+", "a"].iter().all(|text| datacentre(text).is_err()));
    }

    #[test]
    fn hints_take_an_eighth_of_a_tables_memory_at_most() {
        assert_eq!(config("--table 64").hint_bytes_max(), 8 << 20);
        assert_eq!(config("--table 65536").hint_bytes_max(), config("").hint_bytes_max());
    }
}
