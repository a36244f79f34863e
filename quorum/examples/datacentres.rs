//! Simulates a store across three datacentres: Washington, Frankfurt and Tokyo. Each datacentre has three replicas of
//! every key. The keys are last-write-wins, so a write takes one round trip.
//!
//! Run it with `cargo run -p quorum --example datacentres`. The example measures the latency of each consistency level
//! with realistic round-trip times. It then destroys a datacentre while clients write, and counts the lost writes. It
//! exits with an error if an expectation fails. To see such a failure, pass `local-quorum`, which expects writes to be
//! safe at that level instead of at `each-quorum`.

#![allow(clippy::print_stdout)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Result, ensure};
use quorum::admin::Datacentre;
use quorum::cluster::sim::{Options, Sim};
use quorum::cluster::{Cluster, Fault, Members, NodeId, RequestId, Rng, Timestamp};
use quorum::protocol::{Reply, Response};
use quorum::{Config, Key, Level, Replica, Request, Value};

const NAMES: [&str; 3] = ["Washington", "Frankfurt", "Tokyo"];
/// The number of nodes per datacentre.
const NODES: usize = 3;
/// The number of clients per datacentre. Each client has one request in flight.
const CLIENTS: usize = 16;
/// Round-trip times between datacentres in milliseconds, as published by IBM Cloud in August 2024.
const OCEANS: [(usize, usize, u64); 3] = [(0, 1, 91), (0, 2, 165), (1, 2, 233)];
/// The one-way latency between the zones of a datacentre.
const ZONES: Duration = Duration::from_millis(1);
const MEASURED: Duration = Duration::from_secs(20);

/// Returns the nodes of the datacentre with index `place`.
fn nodes(place: usize) -> impl Iterator<Item = NodeId> {
    (0..NODES).map(move |node| NodeId::new((place * NODES + node + 1) as u32))
}

/// Returns the index of the datacentre of `node`.
fn datacentre_of(node: NodeId) -> usize {
    (node.get() as usize - 1) / NODES
}

fn start(level: Level) -> Result<Sim<Replica>> {
    let datacentres = (0..NAMES.len()).map(|place| Datacentre::new(NAMES[place], nodes(place)));
    let config = Config::default()
        .with_datacentres(datacentres)
        .with_levels(level, level)
        .with_speculative_reads(true)
        .with_timeout(Duration::from_secs(2));
    let members = Members::first(NAMES.len() * NODES)?;
    let mut sim = Sim::new(config, members.clone(), Options::seeded(1))?;
    let around = |latency: Duration| latency..=latency + latency / 10;
    for one in members.iter() {
        for other in members.iter().filter(|&other| other > one) {
            let (from, to) = (datacentre_of(one), datacentre_of(other));
            let ocean = OCEANS.iter().find(|&&(a, b, _)| (a, b) == (from, to));
            let one_way = ocean.map_or(ZONES, |(.., there_and_back)| {
                Duration::from_micros(there_and_back * 1000 / 2)
            });
            sim.set_latency(one, other, around(one_way));
        }
    }
    // Let the nodes exchange their first probes.
    while sim.poll(Timestamp::from_millis(2_000)).is_some() {}
    Ok(sim)
}

/// The results observed by the clients of one datacentre.
#[derive(Default)]
struct Seen {
    reads: Vec<Duration>,
    writes: Vec<Duration>,
    /// The acknowledged writes. Each key is written once.
    written: BTreeMap<Key, Value>,
    failed: BTreeSet<String>,
}

struct Asked {
    at: Timestamp,
    datacentre: usize,
    request: Request,
}

/// Closed-loop clients, each of which sends its requests to nodes in its own datacentre.
struct Clients {
    rng: Rng,
    level: Level,
    count: usize,
    under_way: BTreeMap<RequestId, Asked>,
    seen: [Seen; 3],
}

impl Clients {
    fn new(level: Level) -> Self {
        let seen = std::array::from_fn(|_| Seen::default());
        Self { rng: Rng::from_seed(2), level, count: 0, under_way: BTreeMap::new(), seen }
    }

    /// Submits the next request. Requests alternate between writing a new key and reading a random earlier key.
    fn ask(&mut self, sim: &mut Sim<Replica>, datacentre: usize) {
        self.count += 1;
        let key = |count: usize| Key::latest(format!("{datacentre}/{count}"));
        let request = match self.count.is_multiple_of(2) {
            true => Request::get(key(1 + self.rng.index(self.count))).at(self.level),
            false => {
                let value = format!("value {}", self.count);
                Request::put(key(self.count), value.as_str()).at(self.level)
            }
        };
        let node = nodes(datacentre).nth(self.rng.index(NODES)).expect("a node");
        let asked = Asked { at: sim.now(), datacentre, request: request.clone() };
        self.under_way.insert(sim.submit(node, request), asked);
    }

    fn answered(&mut self, request: RequestId, at: Timestamp, response: Option<Response>) -> usize {
        let Asked { at: asked, datacentre, request } =
            self.under_way.remove(&request).expect("a pending request");
        let seen = &mut self.seen[datacentre];
        match (request, response) {
            (Request::Write { key, value, .. }, Some(Ok(Reply::Written { .. }))) => {
                seen.writes.push(at.since(asked));
                seen.written.extend(value.map(|value| (key, value)));
            }
            (_, Some(Ok(_))) => seen.reads.push(at.since(asked)),
            (_, Some(Err(error))) => drop(seen.failed.insert(error.to_string())),
            (_, None) => drop(seen.failed.insert("the node is down".to_owned())),
        }
        datacentre
    }

    /// Starts the clients of `datacentres` and runs all clients for `span`. `finish` collects the last replies.
    fn run(&mut self, sim: &mut Sim<Replica>, datacentres: &[usize], span: Duration) {
        let until = sim.now() + span;
        for _ in 0..CLIENTS {
            datacentres.iter().for_each(|&datacentre| self.ask(sim, datacentre));
        }
        while let Some(answer) = sim.poll(until) {
            let datacentre = self.answered(answer.request, answer.at, answer.outcome.ok());
            self.ask(sim, datacentre);
        }
    }

    fn finish(&mut self, sim: &mut Sim<Replica>) {
        let until = sim.now() + Duration::from_secs(5);
        while let Some(answer) = sim.poll(until) {
            self.answered(answer.request, answer.at, answer.outcome.ok());
        }
    }
}

/// Returns the median and the 99th percentile.
fn typical(spans: &mut [Duration]) -> [Duration; 2] {
    spans.sort_unstable();
    [50, 99].map(|percent| spans[(spans.len() - 1) * percent / 100])
}

fn millis(span: Duration) -> f64 {
    span.as_secs_f64() * 1e3
}

/// Prints the latency of each consistency level in each datacentre.
fn compare_levels() -> Result<()> {
    println!("Milliseconds in virtual time, median and 99th percentile:\n");
    println!("{:<14}{:<12}{:>16}{:>18}", "level", "clients in", "read", "write");
    for level in [Level::LocalQuorum, Level::Quorum, Level::EachQuorum] {
        let (mut sim, mut clients) = (start(level)?, Clients::new(level));
        clients.run(&mut sim, &[0, 1, 2], MEASURED);
        for (name, seen) in NAMES.iter().zip(&mut clients.seen) {
            ensure!(seen.failed.is_empty(), "{level}: {:?}", seen.failed);
            let (reads, writes) = (typical(&mut seen.reads), typical(&mut seen.writes));
            let [read, slow_read, write, slow_write] =
                [reads[0], reads[1], writes[0], writes[1]].map(millis);
            println!(
                "{level:<14}{name:<12}{read:>8.1}{slow_read:>8.1}{write:>10.1}{slow_write:>8.1}"
            );
            let is_local = level == Level::LocalQuorum;
            ensure!(!is_local || read < 3.0, "a local read takes {read} ms, expected less than 3");
        }
    }
    Ok(())
}

/// Partitions Washington for `cut_off`, then destroys it. Returns the number of acknowledged writes that are lost.
fn destroy(level: Level, cut_off: Duration) -> Result<usize> {
    let (mut sim, mut clients) = (start(level)?, Clients::new(level));
    clients.run(&mut sim, &[0], Duration::from_secs(5));
    if !cut_off.is_zero() {
        let groups = vec![nodes(0).collect(), (1..NAMES.len()).flat_map(nodes).collect()];
        sim.inject(&Fault::Partition { groups })?;
        clients.run(&mut sim, &[], cut_off);
    }
    for node in nodes(0) {
        sim.inject(&Fault::Wipe { node })?;
    }
    clients.finish(&mut sim);
    let survivors = || (1..NAMES.len()).flat_map(nodes);
    let has = |key: &Key, value: &Value| {
        let holds =
            |node| sim.node(node).is_some_and(|it| it.entry(key).value.as_ref() == Some(value));
        survivors().any(holds)
    };
    let written = &clients.seen[0].written;
    let lost = written.iter().filter(|(key, value)| !has(key, value)).count();
    println!("{level:<14}{:>8}{:>14}{lost:>8}", millis(cut_off), written.len());

    // The other datacentres keep serving their own clients.
    let mut others = Clients::new(Level::LocalQuorum);
    others.run(&mut sim, &[1, 2], Duration::from_secs(2));
    others.finish(&mut sim);
    for (name, seen) in NAMES.iter().zip(&others.seen).skip(1) {
        ensure!(seen.failed.is_empty() && !seen.writes.is_empty(), "{name}: {:?}", seen.failed);
    }

    // The replacement machines rebuild automatically from the other datacentres.
    sim.inject(&Fault::Heal)?;
    for node in nodes(0) {
        sim.inject(&Fault::Restart { node })?;
    }
    let until = sim.now() + Duration::from_secs(60);
    let is_whole =
        |sim: &Sim<Replica>| nodes(0).all(|node| sim.node(node).is_some_and(Replica::is_whole));
    while !is_whole(&sim) {
        ensure!(sim.now() < until, "the new machines are not rebuilt after a minute");
        let next = sim.now() + Duration::from_millis(100);
        while sim.poll(next).is_some() {}
    }
    Ok(lost)
}

fn main() -> Result<()> {
    let safe = std::env::args().nth(1).map(|level| level.parse()).transpose()?;
    let safe = safe.unwrap_or(Level::EachQuorum);
    println!("=== A store in {} ===\n", NAMES.join(", "));
    compare_levels()?;
    println!(
        "\nWashington is destroyed while its clients write; its links fail some milliseconds earlier.\n"
    );
    println!("{:<14}{:>8}{:>14}{:>8}", "level", "before", "acknowledged", "lost");
    let half_a_second = Duration::from_millis(500);
    let lost = destroy(Level::LocalQuorum, Duration::ZERO)?;
    ensure!(lost == 0, "acknowledged writes were lost although the links were up");
    let lost = destroy(Level::LocalQuorum, half_a_second)?;
    ensure!(lost > 0, "no write was lost although the links were down for half a second");
    let lost = destroy(safe, half_a_second)?;
    ensure!(lost == 0, "{lost} writes that were acknowledged at level {safe} are lost");
    println!(
        "\nFrankfurt and Tokyo kept serving, and new machines in Washington were rebuilt from them."
    );
    println!("\nAll expectations held.");
    Ok(())
}
