//! Test cases: the complete description of a run, as data.
//!
//! A [`Scenario`] generates a case from a seed. A case can be shrunk, saved to a file, edited by hand and run again.
//! See [`Case::from_toml`] for the file format.

mod field;
mod file;
mod nodes;
mod script;
mod steps;

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::{Rng, sim};

use crate::checkers::guarantee::Guarantee;
use crate::datacentres::{FARTHEST, nodes_of_datacentres};
use crate::implementation::{Implementation, Setting, Workload, World};
use crate::implementations::quorum::DATACENTRES;
use crate::operations::node_list;
use crate::scenario::moves::Step;
use crate::scenario::{Needs, Scenario};

pub use file::BadCase;
pub use script::{Action, Script};

/// The default duration for which clients run before faults begin.
pub const WARM_UP: Duration = Duration::from_millis(800);
/// In scenarios with long runs, one seed in `LASTING_EVERY` runs `LASTING` times as long as the others.
const LASTING_EVERY: u64 = 20;
const LASTING: u32 = 10;
/// The number of round trips by which the fault phase is extended when nodes are far apart, since every step is slower.
const FARTHEST_TRIPS: u32 = 40;
/// Separates the suite's random stream from the world's stream, which is derived from the same seed.
const SUITE_STREAM: u64 = 0x5CE7_A410_0000_0001;
/// The minimum number of served calls for a run of a full scenario to count.
const SERVED_MIN: usize = 10;

/// The complete description of a run.
#[derive(Clone, PartialEq, Debug)]
pub struct Case {
    /// The name of the implementation that the case was generated or written for.
    pub implementation: Option<String>,
    /// The name of the scenario that generated the case, or any name for a handwritten case.
    pub scenario: String,
    /// The task for the user, if the case is a lesson. See the `play` module of the `teaching` crate.
    pub task: Option<String>,
    /// The guarantee that the run is expected to violate.
    pub breaks: Option<Guarantee>,
    /// The rare state that the run is expected to reach. See [`sometimes`](crate::sometimes).
    pub reaches: Option<String>,
    /// The reason why the case is outside the fault model, if it is.
    pub beyond: Option<String>,
    /// The world to run in.
    pub world: World,
    /// The seed for all random choices. In the simulator, the seed determines the entire run.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: usize,
    /// The number of clients.
    pub clients: u32,
    /// The duration for which clients run before faults begin.
    pub warm_up: Duration,
    /// The duration of the fault phase, which starts after the warm-up.
    pub span: Duration,
    /// Whether a minimal quorum is repaired after the fault phase and must serve requests before the other nodes are
    /// repaired.
    pub core_first: bool,
    /// Whether an operator changes the voters throughout the run.
    pub operator: bool,
    /// Whether all faults are repaired at the end, after which the cluster must serve requests and reach agreement. If
    /// `false`, the run ends with the fault phase.
    pub recovery: bool,
    /// The simulated network and disk latencies.
    pub timing: Timing,
    /// Whether the simulator notifies nodes when a peer's process exits. Real processes are always notified.
    pub tells_ends: bool,
    /// The faults and repairs, in chronological order.
    pub steps: Vec<Step>,
    /// The minimum number of injected faults for the run to count.
    pub faults_min: u32,
    /// The minimum number of served calls for the run to count.
    pub served_min: usize,
}

/// The simulated network and disk latencies.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Timing {
    /// The latency between two nodes.
    pub latency: RangeInclusive<Duration>,
    /// The latency between a client and a node.
    pub client_latency: RangeInclusive<Duration>,
    /// The time needed to make a write durable.
    pub sync: RangeInclusive<Duration>,
}

impl Default for Timing {
    fn default() -> Self {
        let sim::Options { latency, client_latency, sync, .. } = sim::Options::seeded(0);
        Self { latency, client_latency, sync }
    }
}

impl Timing {
    /// Returns random latencies, which are usually low.
    fn drawn(rng: &mut Rng) -> Self {
        let micros = Duration::from_micros;
        let mut range = |most: u64| {
            let low = micros(rng.within(20..=most / 4));
            low..=micros(rng.within(most / 4 + 1..=most))
        };
        Self { latency: range(6_000), client_latency: range(3_000), sync: range(4_000) }
    }
}

/// The parameters that select one run of a scenario.
#[derive(Clone, Debug)]
pub struct Options {
    /// The world to run in.
    pub world: World,
    /// The seed. In a deterministic world, the seed determines the entire run.
    pub seed: u64,
    /// The number of nodes, or `None` for the implementation's default.
    pub nodes: Option<usize>,
    /// The duration of the fault phase.
    pub span: Duration,
    /// Whether to record all events.
    pub trace: bool,
}

impl Case {
    /// Generates the case of `scenario` that `options` selects for `implementation`.
    pub fn draw(implementation: &Implementation, scenario: &Scenario, options: &Options) -> Self {
        let Options { world, seed, nodes, span, trace: _ } = *options;
        let mut rng = Rng::from_seed(seed ^ SUITE_STREAM);
        // Scenarios with a random mix of faults also randomize the cluster size and the latencies.
        let (drawn_nodes, timing) = if scenario.core_first && world.replays() {
            let sizes = [implementation.nodes, 3, 5, 7];
            (*rng.pick(&sizes).expect("there are several"), Timing::drawn(&mut rng))
        } else {
            (implementation.nodes, Timing::default())
        };
        let drawn_nodes = match scenario.sizes {
            [] => drawn_nodes,
            sizes if world.replays() => {
                sizes[rng.index(sizes.len())].max(implementation.nodes_min())
            }
            _ => drawn_nodes,
        };
        let nodes = nodes.unwrap_or(drawn_nodes);
        let lasts = scenario.may_last && world.replays() && seed.is_multiple_of(LASTING_EVERY);
        let span = if lasts { span * LASTING } else { span };
        let span = span + FARTHEST_TRIPS * implementation.farthest();
        let datacentres = implementation.datacentres(nodes);
        let steps = scenario.steps_across(datacentres, world, nodes, span, &mut rng);
        let tells_ends = Rng::from_seed(seed ^ SUITE_STREAM).fork(3).chance(500_000);
        let harms: usize = steps.iter().map(|step| step.what.harm(nodes)).sum();
        Self {
            implementation: Some(implementation.name.to_owned()),
            scenario: scenario.name.to_owned(),
            task: None,
            breaks: None,
            reaches: None,
            beyond: scenario.beyond_of(implementation.name).map(str::to_owned),
            world,
            seed,
            nodes,
            clients: clients(implementation.workload),
            warm_up: if scenario.begins_at_once { Duration::ZERO } else { WARM_UP },
            span,
            core_first: scenario.core_first,
            operator: scenario.needs == Needs::Voters,
            recovery: true,
            timing,
            tells_ends,
            steps,
            faults_min: scenario.faults_min.min(u32::try_from(harms).unwrap_or(u32::MAX)),
            served_min: SERVED_MIN,
        }
    }

    /// Returns the guarantees that `implementation` claims for this case. Empty if the case is outside the fault model.
    pub fn claims(&self, implementation: &Implementation) -> &'static [Guarantee] {
        if self.beyond.is_none() { implementation.claims } else { &[] }
    }

    /// Returns each step as a JSON object with the same fields as in a case file, except that `at` is in nanoseconds.
    pub fn step_tables(&self) -> Vec<serde_json::Value> {
        Script::from(self.clone()).step_tables()
    }

    /// Returns the parameters for starting the cluster.
    pub fn setting(&self) -> Setting {
        let Timing { latency, client_latency, sync } = self.timing.clone();
        let usual = Setting::new(self.world, self.nodes, self.seed);
        let tells_ends = self.tells_ends;
        let sim = sim::Options { latency, client_latency, sync, tells_ends, ..usual.sim };
        let small_disks = self.steps.iter().any(|step| step.what.fills_disks());
        Setting { sim, small_disks, ..usual }
    }

    /// Returns the generator for the suite's random choices during the run.
    pub(crate) fn rng(&self) -> Rng {
        Rng::from_seed(self.seed ^ SUITE_STREAM).fork(2)
    }
}

impl fmt::Display for Case {
    /// Summarizes the case in a few lines, using the field names of a case file.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, clients, warm_up, span, .. } = self;
        write!(f, "{nodes} nodes, {clients} clients")?;
        if self.operator {
            f.write_str(" and an operator that changes the voters")?;
        }
        writeln!(f, ", {warm_up:?} without faults, {span:?} with")?;
        if self.world == World::Sim {
            let Timing { latency, client_latency, sync } = &self.timing;
            let [latency, client_latency, sync] = [latency, client_latency, sync]
                .map(|range| format!("{:?} to {:?}", range.start(), range.end()));
            writeln!(
                f,
                "a message takes {latency}, to and from clients {client_latency}, a sync {sync}"
            )?;
            if self.implementation.as_deref() == Some(DATACENTRES) {
                let datacentres = nodes_of_datacentres(*nodes);
                let lists = Vec::from_iter(datacentres.iter().map(|it| node_list(it))).join(" | ");
                writeln!(f, "datacentres {lists}, up to {FARTHEST:?} per round trip")?;
            }
            if self.tells_ends {
                writeln!(f, "nodes are notified when a peer's process exits")?;
            }
        }
        for step in &self.steps {
            writeln!(f, "{}", steps::RawStep::line(step).trim_end())?;
        }
        let end = match (self.core_first, self.recovery) {
            (true, true) => "just enough nodes are repaired and must serve, then all",
            (true, false) => "just enough nodes are repaired and must serve",
            (false, true) => "all faults are repaired, and the cluster must serve and agree again",
            (false, false) => "the run ends here",
        };
        // A step after `span` extends the fault phase.
        let last = self.steps.iter().map(|step| step.at).fold(*span, Duration::max);
        write!(f, "{:>9.3} s  {end}", last.as_secs_f64())
    }
}

/// Returns the default number of clients for `workload`.
pub fn clients(workload: Workload) -> u32 {
    match workload {
        Workload::Elections => 3,
        Workload::Registers | Workload::Locks => 4,
    }
}
