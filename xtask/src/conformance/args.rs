//! The arguments of `cargo xtask conformance`.

use std::path::PathBuf;

use anyhow::{bail, ensure};
use clap::builder::PossibleValuesParser;
use failures::drills;
use failures::implementation::{Implementation, World};
use failures::implementations::RIVALS;
use failures::scenario::Scenario;
use failures::suite::SPAN_NET;

/// The first round runs one in this many seeds.
pub(super) const FIRST_ROUND: u64 = 50;
/// The maximum size of a scenario file or a `--mutants` file.
pub(super) const MEBIBYTES_MAX: u64 = 4;
/// The names of the backends of `dlock::connect`. They are available with the `backends` feature.
pub(super) const BACKENDS: [&str; 10] = [
    "dlock-file",
    "dlock-postgres",
    "dlock-postgres-async",
    "dlock-redis",
    "dlock-etcd",
    "dlock-kubernetes",
    "dlock-cluster",
    "dlock-pgbouncer",
    "dlock-redis-sentinel",
    "dlock-redis-cluster",
];

/// Run implementations through the failure scenarios and report which guarantees hold.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only this implementation; can be repeated
    #[arg(long, short, value_parser = PossibleValuesParser::new(implementation_names()))]
    pub(super) implementation: Vec<String>,
    /// Also run the reference implementations: raft-rs, omnipaxos, openraft, and etcd if it is installed
    #[arg(long)]
    pub(super) rivals: bool,
    /// Instead of the patterns, run the backends of dlock::connect on the engines that are installed
    #[arg(long)]
    backends: bool,
    /// With --backends: write the results to the table in docs/backends.md instead of comparing them with it
    #[arg(long, requires = "backends", conflicts_with_all = ["implementation", "scenario"])]
    pub(super) write_table: bool,
    /// Run only this scenario; can be repeated
    #[arg(long, short, value_parser = PossibleValuesParser::new(Scenario::names()))]
    pub(super) scenario: Vec<String>,
    /// Run only this operator drill, and no scenarios; can be repeated
    #[arg(long, value_parser = PossibleValuesParser::new(drill_names()), conflicts_with_all = [
        "scenario", "seed", "scenario_file", "nodes", "json", "junit", "report",
    ])]
    pub(super) drill: Vec<String>,
    /// Use only this runtime; can be repeated. By default, `net` is used only for implementations that cannot run in
    /// the simulator
    #[arg(long, short, value_parser = PossibleValuesParser::new(World::ALL.map(World::name)))]
    pub(super) world: Vec<String>,
    /// The number of seeds per implementation and simulated scenario [default: 200; 20 or 40 for variants]
    #[arg(long, value_parser = integer::<1, 1_000_000>)]
    pub(super) seeds: Option<u64>,
    /// Run this percentage of each implementation's default number of seeds
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = integer::<1, 100_000>, conflicts_with_all = [
        "seeds", "seed", "scenario_file", "drill", "quick",
    ])]
    seeds_percent: u64,
    /// Stop after the first round: every scenario in the simulator with a few seeds, and no drills
    #[arg(long, conflicts_with_all = ["seeds", "seed", "scenario_file", "drill", "world"])]
    pub(super) quick: bool,
    /// Store the counts of the simulated runs in xtask/baselines, instead of comparing them with those files
    #[arg(long, conflicts_with_all = [
        "drill", "world", "seeds", "seeds_percent", "quick", "seed", "nodes", "scenario_time",
        "scenario_file", "backends",
    ])]
    pub(super) record_baselines: bool,
    /// The first seed
    #[arg(long, default_value_t = 1, value_parser = integer::<0, { u64::MAX / 2 }>)]
    pub(super) first_seed: u64,
    /// Run a single seed, and print the details of the run and its event-log hash
    #[arg(long, conflicts_with_all = ["seeds", "first_seed"], value_parser = integer::<0, { u64::MAX }>)]
    pub(super) seed: Option<u64>,
    /// The number of nodes in a cluster (by default, the implementation's own choice)
    #[arg(long, value_parser = nodes)]
    pub(super) nodes: Option<usize>,
    /// The length of the fault phase in the simulator, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 6_000, value_parser = integer::<1_000, 3_600_000>)]
    pub(super) scenario_time: u64,
    /// The length of the fault phase with --world threads, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 1_500, value_parser = integer::<500, 3_600_000>)]
    pub(super) scenario_time_real: u64,
    /// The length of the fault phase with --world net, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 3_000, value_parser = integer::<500, 3_600_000>)]
    pub(super) scenario_time_net: u64,
    /// Run the scenario in this file instead of the built-in scenarios
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "scenario", "world", "seeds", "first_seed", "seed", "nodes", "scenario_time",
        "scenario_time_real", "scenario_time_net", "json", "junit",
    ])]
    pub(super) scenario_file: Option<PathBuf>,
    /// Write an HTML report to this directory, with the verdicts and a page for each finding
    #[arg(long, value_name = "DIR", conflicts_with_all = ["seed", "scenario_file"])]
    pub(super) report: Option<PathBuf>,
    /// With --report: include the planted-bug results in this file, written by `cargo xtask mutants --json`
    #[arg(long, value_name = "FILE", requires = "report")]
    pub(super) mutants: Option<PathBuf>,
    /// With --seed: shrink a run that violates a guarantee, and write the result to this file
    #[arg(long, value_name = "FILE", requires = "seed")]
    pub(super) shrink: Option<PathBuf>,
    /// With --seed: export the client history (Jepsen's EDN) and the nodes' events (ShiViz) to this directory
    #[arg(long, value_name = "DIR", requires = "seed")]
    pub(super) export: Option<PathBuf>,
    /// With --seed or --scenario-file: print every event of a simulated run
    #[arg(long)]
    pub(super) trace: bool,
    /// Also print the result of each implementation in each scenario
    #[arg(long, conflicts_with_all = ["seed", "scenario_file"])]
    pub(super) scenarios: bool,
    /// Also print a counterexample for each guarantee that is not claimed
    #[arg(long, conflicts_with_all = ["seed", "scenario_file"])]
    pub(super) counterexamples: bool,
    /// Write the verdicts to this file, as JSON
    #[arg(long, value_name = "FILE", conflicts_with = "seed")]
    pub(super) json: Option<PathBuf>,
    /// Write the verdicts to this file, as a JUnit report
    #[arg(long, value_name = "FILE", conflicts_with = "seed")]
    pub(super) junit: Option<PathBuf>,
}

impl Args {
    /// Returns the number of seeds with which `implementation` runs each simulated scenario.
    pub(super) fn seeds_of(&self, implementation: &Implementation) -> u64 {
        let percent = if self.quick { 100 / FIRST_ROUND } else { self.seeds_percent };
        self.seeds.unwrap_or((implementation.seeds() * percent).div_ceil(100))
    }

    /// Returns `true` if the arguments select backends. Fails if another argument does not apply to backends.
    pub(super) fn selects_backends(&self) -> anyhow::Result<bool> {
        let is_backend = |name: &String| BACKENDS.contains(&name.as_str());
        if !(self.backends || self.write_table || self.implementation.iter().any(is_backend)) {
            return Ok(false);
        }
        if let Some(name) = self.implementation.iter().find(|name| !is_backend(name)) {
            bail!("{name} is not a backend: run it in a separate command");
        }
        ensure!(
            is_selected(&self.world, World::Net.name()),
            "--world: the backends run only in `net`"
        );
        for (option, is_given) in [
            ("rivals", self.rivals),
            ("drill", !self.drill.is_empty()),
            ("seeds", self.seeds.is_some()),
            ("seeds-percent", self.seeds_percent != 100),
            ("quick", self.quick),
            ("nodes", self.nodes.is_some()),
            ("scenario-time-net", u128::from(self.scenario_time_net) != SPAN_NET.as_millis()),
            ("scenario-file", self.scenario_file.is_some()),
            ("report", self.report.is_some()),
            ("shrink", self.shrink.is_some()),
            ("export", self.export.is_some()),
            ("trace", self.trace),
            ("record-baselines", self.record_baselines),
        ] {
            ensure!(!is_given, "--{option} does not apply to the backends");
        }
        Ok(true)
    }

    /// Returns `true` if the arguments name the `net` runtime or one of its drills.
    pub(super) fn selects_net(&self) -> bool {
        self.world.iter().any(|it| it == World::Net.name())
            || self.drill.iter().any(|it| drills::NEED_TLS.contains(&it.as_str()))
    }
}

/// Parses an integer in the range `MIN..=MAX`.
fn integer<const MIN: u64, const MAX: u64>(text: &str) -> Result<u64, String> {
    text.parse()
        .ok()
        .filter(|number| (MIN..=MAX).contains(number))
        .ok_or_else(|| format!("expected a whole number from {MIN} to {MAX}"))
}

/// Parses a node count. Each implementation later validates the count against its own limits.
fn nodes(text: &str) -> Result<usize, String> {
    text.parse()
        .ok()
        .filter(|&nodes| nodes <= 64)
        .ok_or_else(|| "expected a whole number of nodes, at most 64".to_owned())
}

/// Returns `true` if `names` is empty or contains `name`.
pub(super) fn is_selected(names: &[String], name: &str) -> bool {
    names.is_empty() || names.iter().any(|it| it == name)
}

fn implementation_names() -> Vec<&'static str> {
    let ours =
        failures::implementations::all().into_iter().map(|implementation| implementation.name);
    ours.chain(RIVALS).chain(BACKENDS).collect()
}

/// Returns the names of all drills, each once, including those that need the `processes` feature.
fn drill_names() -> Vec<&'static str> {
    let mut names: Vec<_> = drills::all().iter().map(|drill| drill.name).collect();
    names.extend(drills::NEED_TLS);
    names.extend(super::operator::DRILLS.map(|(name, ..)| name));
    names.sort_unstable();
    names.dedup();
    names
}
