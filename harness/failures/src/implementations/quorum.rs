//! `quorum`, in its most instructive configurations: overlapping quorums with tags (with and without write-back),
//! overlapping quorums with wall clocks, non-overlapping quorums, each keyspace, and multiple datacentres.

use std::sync::Arc;
use std::time::Duration;

use ::quorum::invariants::{self, Monitor, StepMonitor};
use ::quorum::{
    Config, Context, Datacentre, Entry, Error, Key, Keyspace, LayoutStatus, Level, Repair, Replica,
    Reply, Request, Response, Siblings, Value, Version, Versioning,
};

use cluster::Node as _;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::datacentres::{FARTHEST, ROUND_TRIPS, nodes_of_datacentres, replicas_each};
use crate::implementation::{Implementation, NODE_WORLDS, Setting, Workload, World, start};
use crate::native::NativeClient;
use crate::native::quorum::StoreClient;
use crate::operations::{Answer, Membership, Op, Outcome, Refusal};
use crate::settings::{self, Draws};
use crate::sometimes::{CoverageMonitor, Marks, quorum as sometimes};
use crate::system::{InSim, Kept, Pattern, Seen, Variant};

/// The grace period after the last fault. It covers failure detection, one request timeout and a margin.
const GRACE: Duration = Duration::from_millis(1_500);

/// The tolerated clock offset. It exceeds the offset in every scenario, because the store must stay available.
const CLOCK_DRIFT_MAX: Duration = Duration::from_secs(600);

/// Returns the default configuration with a hint window that is shorter than many faults.
fn short_hints() -> Config {
    Config::default().with_hint_window(Duration::from_secs(2))
}

/// Returns the default configuration with a short hint window and a log that is compacted many times in every run.
pub fn config() -> Config {
    short_hints().with_stale_bytes_max(1 << 10)
}

/// Returns `config()` with speculative reads, as in the `quorum` program.
fn speculative() -> Config {
    config().with_speculative_reads(true)
}

/// Enables speculative reads for even seeds if `config` is linearizable, the guarantee that they most endanger.
fn speculative_by_seed(config: &Config, setting: &Setting) -> Config {
    let is_strict = config.guarantee() == ::quorum::Guarantee::Linearizable;
    let has_turn = is_strict && setting.sim.seed.is_multiple_of(2);
    let is_speculative = config.has_speculative_reads() || has_turn;
    config.clone().with_speculative_reads(is_speculative)
}

/// Returns `config` with the replication factor and the quorums capped at `nodes`.
fn fitting(config: &Config, nodes: usize) -> Config {
    if nodes >= config.replication() {
        return config.clone();
    }
    let [read, write] = [config.read_quorum(), config.write_quorum()].map(|it| it.min(nodes));
    config.clone().with_quorums(nodes, read, write)
}

/// Returns the store with R + W > N, tags and write-back.
pub fn tagged() -> Implementation {
    with(config()).among_processes::<Store<REGISTERS>>(speculative())
}

/// Returns the store whose keys are CAS registers (cells), which are updated by consensus.
pub fn cells() -> Implementation {
    cells_with(config()).among_processes::<Store<CELLS>>(config())
}

/// Like `cells`, with the given configuration.
pub(crate) fn cells_with(config: Config) -> Implementation {
    Implementation {
        name: "quorum-cells",
        summary: "N=3; each key is a cell, changed by consensus of its replicas",
        ..of::<CELLS>(config)
    }
}

/// Returns the store with last-write-wins keys, which are ordered by hybrid logical clocks.
pub fn latest() -> Implementation {
    let config = speculative().with_clock_drift_max(CLOCK_DRIFT_MAX);
    latest_with(config.clone()).among_processes::<Store<LATEST>>(config)
}

/// Like `latest`, with the given configuration.
pub fn latest_with(config: Config) -> Implementation {
    Implementation {
        name: "quorum-latest",
        summary: "N=3, R=2, W=2; the last write wins, by hybrid logical clocks, in one round trip",
        claims: REGULAR,
        disclaims: &[Guarantee::Linearizability, Guarantee::MonotonicReads],
        ..of::<LATEST>(config.with_clock_drift_max(CLOCK_DRIFT_MAX))
    }
}

/// The name of the store whose keys have siblings.
pub(crate) const WITH_SIBLINGS: &str = "quorum-siblings";

/// Returns the store that keeps concurrent writes as siblings.
///
/// A write replaces all existing siblings. A read returns the oldest sibling, so that a resurrected value is noticed.
/// In simulation, an additional client replaces only the siblings that it has read.
pub fn siblings() -> Implementation {
    siblings_with(speculative()).among_processes::<Store<SIBLINGS>>(speculative())
}

/// Like `siblings`, with the given configuration.
pub fn siblings_with(config: Config) -> Implementation {
    Implementation {
        name: WITH_SIBLINGS,
        summary: "N=3, R=2, W=2; concurrent writes are kept as siblings, by dotted version vectors",
        claims: REGULAR,
        ..of::<SIBLINGS>(config)
    }
}

/// The claims of a store whose reads are regular but not monotonic.
const REGULAR: &[Guarantee] = &[
    Guarantee::RegularReads,
    Guarantee::ReadYourWrites,
    Guarantee::Durability,
    Guarantee::Convergence,
    Guarantee::VersionSafety,
    Guarantee::Availability,
];

/// Like `tagged`, with the given configuration.
pub fn with(config: Config) -> Implementation {
    of::<REGISTERS>(config)
}

fn of<const KIND: usize>(config: Config) -> Implementation {
    Implementation {
        name: "quorum",
        summary: "N=3, R=2, W=2; writers query the largest tag, readers write back",
        claims: &[
            Guarantee::Linearizability,
            Guarantee::RegularReads,
            Guarantee::MonotonicReads,
            Guarantee::ReadYourWrites,
            Guarantee::Durability,
            Guarantee::Convergence,
            Guarantee::VersionSafety,
            Guarantee::Availability,
        ],
        disclaims: &[],
        workload: Workload::Registers,
        reads: &[],
        reconfigures: true,
        witness: |_| false,
        worlds: NODE_WORLDS,
        nodes: 5,
        // In a cluster of one or two nodes, every node holds all keys.
        service_needs: |nodes| if nodes < 3 { nodes } else { nodes - 1 },
        grace: GRACE,
        start: Arc::new(move |setting| {
            let config = fitting(&speculative_by_seed(&config, setting), setting.nodes);
            let mut variant = Variant::of::<Store<KIND>>();
            if config.versioning() == Versioning::WallClock {
                variant.native = || Some(Box::new(StoreClient::of_wall_clocks()));
            }
            start::<Store<REGISTERS>>(config, variant, setting)
        }),
        serve: None,
    }
}

/// Returns the store with R + W > N and tags, but without write-back before a read returns.
pub fn regular() -> Implementation {
    let config = short_hints().with_repair(Repair::Background);
    Implementation {
        name: "quorum-regular",
        summary: "N=3, R=2, W=2; tags, and repair in the background",
        claims: REGULAR,
        disclaims: &[Guarantee::Linearizability, Guarantee::MonotonicReads],
        reconfigures: false,
        ..with(config.clone())
    }
    .among_processes::<Store<REGISTERS>>(config)
}

/// Returns the store with R + W > N that uses the writer's wall clock as the version.
pub fn wall_clock() -> Implementation {
    let config = short_hints().with_versioning(Versioning::WallClock);
    Implementation {
        name: "quorum-clock",
        summary: "N=3, R=2, W=2; the last write wins, by the writer's wall clock",
        ..convergent(config.clone())
    }
    .among_processes::<Store<REGISTERS>>(config)
}

/// Returns a store that claims only that its replicas converge.
fn convergent(config: Config) -> Implementation {
    Implementation {
        claims: &[Guarantee::Convergence, Guarantee::VersionSafety, Guarantee::Availability],
        disclaims: &[
            Guarantee::Linearizability,
            Guarantee::RegularReads,
            Guarantee::MonotonicReads,
            Guarantee::ReadYourWrites,
            Guarantee::Durability,
        ],
        reconfigures: false,
        ..with(config)
    }
}

/// Returns the store with R + W ≤ N.
pub fn partial() -> Implementation {
    let config = short_hints().with_quorums(3, 1, 1);
    Implementation {
        name: "quorum-partial",
        summary: "N=3, R=1, W=1; a read may miss the last write",
        ..convergent(config.clone())
    }
    .among_processes::<Store<REGISTERS>>(config)
}

/// The name of the store in three datacentres.
pub(crate) const DATACENTRES: &str = "quorum-datacentres";

/// Returns the store in three datacentres with intercontinental latencies.
pub fn datacentres() -> Implementation {
    across(config())
}

/// Like `datacentres`, with the given configuration.
pub fn across(config: Config) -> Implementation {
    let config = config.with_levels(Level::Quorum, Level::Quorum).with_timeout(4 * FARTHEST);
    Implementation {
        name: DATACENTRES,
        summary: "three distant datacentres; majorities of all replicas, or a consistency level per request",
        worlds: &[World::Sim],
        // Washington has a spare node.
        nodes: 10,
        service_needs: |nodes| nodes - (replicas_each(nodes) * nodes.min(3) - 1) / 2,
        // Failure detection takes longer for distant nodes.
        grace: GRACE + 6 * FARTHEST,
        start: Arc::new(move |setting| {
            let places = nodes_of_datacentres(setting.nodes);
            let replicas = replicas_each(setting.nodes);
            let datacentres = places.iter().zip(["Washington", "Frankfurt", "Tokyo"]);
            let datacentres = datacentres.map(|(nodes, name)| {
                Datacentre::new(name, nodes.clone()).with_replication(replicas)
            });
            let config =
                speculative_by_seed(&config.clone().with_datacentres(datacentres), setting);
            let mut cluster = InSim::<Store<REGISTERS>>::start(config, setting)?;
            cluster.variant.native = || Some(Box::new(StoreClient::of_datacentres()));
            for (one, other, millis) in ROUND_TRIPS.into_iter().filter(|trip| trip.1 < places.len())
            {
                let one_way = Duration::from_millis(millis) / 2;
                for (&one, &other) in
                    places[one].iter().flat_map(|one| places[other].iter().map(move |it| (one, it)))
                {
                    cluster.set_latency(one, other, one_way..=one_way + one_way / 10);
                }
            }
            Ok(Box::new(cluster))
        }),
        ..of::<REGISTERS>(Config::default())
    }
}

/// The index of each keyspace in `Keyspace::ALL`, for use as a const generic argument.
const REGISTERS: usize = Keyspace::Register as usize;
const LATEST: usize = Keyspace::Latest as usize;
const SIBLINGS: usize = Keyspace::Siblings as usize;
const CELLS: usize = Keyspace::Cell as usize;

/// Adapts the requests, replies and invariants of `quorum` to the suite. `KIND` selects the keyspace.
struct Store<const KIND: usize>;

fn key<const KIND: usize>(key: u32) -> Key {
    Keyspace::ALL[KIND].key(format!("key {key}"))
}

/// Decodes the number in `value`. The suite is the only writer and always writes eight bytes.
fn number(value: &Value) -> u64 {
    let number = value.as_bytes().try_into().map(u64::from_be_bytes);
    number.expect("the suite writes values of eight bytes")
}

impl<const KIND: usize> Pattern for Store<KIND> {
    type Node = Replica;
    type Monitor = CoverageMonitor<(Monitor, StepMonitor), sometimes::Last>;

    const SOMETIMES: &'static [&'static str] = sometimes::CATALOGUE;

    fn request(op: Op) -> Request {
        match op {
            Op::Read { key: which, .. } => Request::get(key::<KIND>(which)),
            Op::Write { key: which, value, .. } => {
                let (key, value) = (key::<KIND>(which), Value::from(&value.to_be_bytes()[..]));
                match KIND {
                    SIBLINGS => Request::replace(key.name(), value, Context::all()),
                    _ => Request::put(key, value),
                }
            }
            Op::Change(Membership::Voters(nodes)) => Request::layout(Some(nodes)),
            // A node detects a replaced disk by itself, so there is nothing to change.
            Op::Change(Membership::Renewed(_)) => Request::Status,
            _ => unreachable!("a register workload asks for registers"),
        }
    }

    fn answer(response: Response) -> Answer {
        match response {
            Ok(Reply::Value { value: None, .. }) => Ok(Outcome::Value(None)),
            // This is a layout status: no write has version zero, and written values have only eight bytes.
            Ok(Reply::Value { value: Some(value), version: Version::ZERO, .. })
                if value.as_bytes().len() > 8 =>
            {
                match LayoutStatus::try_from(&value) {
                    Ok(LayoutStatus { refused: None, .. }) => Ok(Outcome::Changed),
                    Ok(_) | Err(_) => Err(Refusal::Unavailable),
                }
            }
            Ok(Reply::Value { value: Some(value), .. }) if KIND == SIBLINGS => {
                let siblings = Siblings::try_from(&value).expect("the suite wrote siblings");
                Ok(Outcome::Value(siblings.values.iter().map(number).min()))
            }
            Ok(Reply::Value { value: Some(value), .. }) => Ok(Outcome::Value(Some(number(&value)))),
            Ok(Reply::Written { .. }) => Ok(Outcome::Written),
            Ok(Reply::Status(_)) => Ok(Outcome::Changed),
            Err(Error::Unknown { .. }) => Err(Refusal::Unknown),
            Err(_) => Err(Refusal::Unavailable),
        }
    }

    fn kept((_, replica, _): Seen<'_, Self::Node>) -> Vec<Kept> {
        let shown = |(key, _): (&Key, &Entry)| {
            let entry = replica.entry(key);
            let value = entry.value.as_ref().map_or(0, number);
            let (key, version) = (key.to_string().replace("key ", "k"), entry.version);
            // Omit wall-clock versions, which are too long to display.
            let count = Some(version.counter()).filter(|&count| count < 1_000_000);
            let count = count.map_or_else(String::new, |count| format!(" v{count}"));
            Kept::new(
                format!("{key}={value}{count}"),
                format!("{key} holds {value}, version {version:?}"),
            )
        };
        // The value of a key with siblings is not a single number.
        replica.entries().filter(|(key, _)| !key.has_siblings()).map(shown).collect()
    }

    fn vary(draws: Draws<Config>) -> Draws<Config> {
        settings::quorum::vary(draws, Keyspace::ALL[KIND])
    }

    fn native() -> Option<Box<dyn NativeClient<Self::Node>>> {
        Some(match KIND {
            SIBLINGS => Box::new(StoreClient::of_siblings()),
            _ => Box::new(StoreClient::default()),
        })
    }

    fn asked(request: &Request) -> Option<usize> {
        Some(sometimes::asked(request))
    }

    fn recovers(node: &Self::Node, recovered: Self::Node) -> Result<(), Violation> {
        invariants::recovers(node, &recovered)
            .map_err(|broken| Violation::new(Guarantee::VersionSafety, broken.what))
    }

    fn marks(coverage: &Self::Monitor) -> Marks {
        coverage.marks
    }

    fn notice_gauges(gauges: &[(&'static str, u64)], marks: &mut Marks) {
        sometimes::notice_gauges(gauges, marks);
    }

    fn observe(
        coverage: &mut Self::Monitor,
        stepped: Seen<'_, Self::Node>,
        all: &mut dyn Iterator<Item = Seen<'_, Self::Node>>,
    ) -> Result<(), Violation> {
        let (id, replica, _) = stepped;
        let (last, marks) = coverage.of(id);
        sometimes::notice(last, stepped, marks);
        let (monitor, steps) = &mut coverage.monitor;
        let (result, running) = (monitor.observe(replica), Vec::from_iter(all.map(|it| it.1)));
        result.and_then(|()| steps.observe(replica, &running)).map_err(|broken| {
            let what = format!("{}: {}", broken.guarantee, broken.what);
            Violation::new(Guarantee::VersionSafety, what)
        })
    }

    fn settled(nodes: &mut dyn Iterator<Item = Seen<'_, Self::Node>>) -> bool {
        let moving = ["hints", "operations", "suspected", "layout-changes", cluster::DISK_REPLACED];
        let mut gauges = nodes.flat_map(|(_, replica, _)| replica.gauges());
        gauges.all(|(name, count)| count == 0 || !moving.contains(&name))
    }

    fn converged(nodes: &mut dyn Iterator<Item = Seen<'_, Self::Node>>) -> Result<(), String> {
        invariants::converged(nodes.map(|(_, replica, _)| replica))
    }
}
