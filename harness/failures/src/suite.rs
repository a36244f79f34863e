//! Executes the selected runs and aggregates their reports into verdicts.

mod retry;
mod rounds;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rayon::iter::{
    IndexedParallelIterator, IntoParallelIterator, IntoParallelRefIterator, ParallelIterator,
};
use serde::Serialize;

use crate::checkers::guarantee::{Guarantee, Violation};
use crate::implementation::{Implementation, NoStart, World};
use crate::implementations::RIVALS;
use crate::run::panics::is_panic;
use crate::run::{NoRun, Options, Report, run};
use crate::scenario::Scenario;
use crate::sometimes::Coverage;

pub use rounds::Rounds;

/// The set of runs to execute.
#[derive(Clone, Debug)]
pub struct Selection {
    /// The implementations to test.
    pub implementations: Vec<Implementation>,
    /// The scenarios to run.
    pub scenarios: Vec<Scenario>,
    /// The worlds to run in.
    pub worlds: Vec<World>,
    /// The seeds to run. A non-deterministic world runs only the first seed.
    pub seeds: Range<u64>,
    /// The number of nodes, or `None` for each implementation's default.
    pub nodes: Option<usize>,
    /// The duration of the fault phase in the simulator.
    pub span: Duration,
    /// The duration of the fault phase in the `threads` world.
    pub span_real: Duration,
    /// The duration of the fault phase in the `net` world.
    pub span_net: Duration,
}

impl Selection {
    /// Returns the duration of the fault phase in `world`.
    pub fn span_in(&self, world: World) -> Duration {
        match world {
            World::Sim => self.span,
            World::Threads => self.span_real,
            World::Net => self.span_net,
        }
    }
}

/// One cell of the result matrix: the aggregate of all runs for one implementation, scenario and world.
#[derive(Clone, Debug, Serialize)]
pub struct Cell {
    /// The name of the implementation.
    pub implementation: &'static str,
    /// The name of the scenario.
    pub scenario: &'static str,
    /// The world that the runs used.
    pub world: World,
    /// The verdict.
    pub verdict: Verdict,
    /// Whether the scenario is outside the implementation's fault model, in which case no guarantee is claimed.
    pub beyond: bool,
    /// The totals of the runs behind the verdict.
    pub totals: Totals,
    /// The number of runs that did not check each guarantee. See [`Report::unasked`].
    pub unasked: BTreeMap<Guarantee, u64>,
    /// The number of runs that reached each rare state.
    pub coverage: Coverage,
    /// The cluster size, if the selection overrides the implementation's default.
    pub nodes: Option<usize>,
    /// The duration of the fault phase.
    pub span: Duration,
    /// The report of a run with a violation. It is kept only in worlds that cannot replay the run.
    #[serde(skip)]
    pub shown: Option<Arc<Report>>,
}

/// The totals over all runs of one cell.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Totals {
    /// The number of runs.
    pub runs: u64,
    /// The number of inputs that nodes handled, if the world counts inputs.
    pub events: u64,
    /// The elapsed time on the clusters' clocks.
    pub elapsed: Duration,
    /// The number of calls that clients made.
    pub calls: u64,
    /// The number of calls that were served.
    pub served: u64,
    /// The number of injected faults.
    pub faults: u64,
}

/// The verdict of a cell. Only [`Verdict::Judged`] is evidence about the implementation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The runs were conclusive.
    Judged {
        /// The violations of claimed guarantees. Empty if every claim held in every run.
        broken: Vec<Finding>,
        /// The violations of unclaimed guarantees.
        counterexamples: Vec<Finding>,
    },
    /// At least one run proved nothing, because the cluster did not start, there was too little activity, or a checker
    /// was inconclusive.
    Vacuous {
        /// The seed of the first vacuous run.
        seed: u64,
        /// The reason why that run was vacuous.
        why: String,
    },
    /// The implementation does not support the scenario or one of its faults.
    CannotTake {
        /// The reason why the scenario is unsupported.
        why: String,
    },
}

/// A violated guarantee, with the lowest seed that violates it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Finding {
    /// The violated guarantee.
    pub guarantee: Guarantee,
    /// The seed.
    pub seed: u64,
    /// A description of the violation.
    pub what: String,
}

impl Cell {
    /// Returns the number of runs that tested a claim of `guarantee`.
    pub fn at_stake(&self, guarantee: Guarantee) -> u64 {
        if self.beyond {
            return 0;
        }
        self.totals.runs - self.unasked.get(&guarantee).copied().unwrap_or(0)
    }

    /// Returns `true` if a claim was violated or the verdict is vacuous.
    pub fn failed(&self) -> bool {
        match &self.verdict {
            Verdict::Judged { broken, .. } => !broken.is_empty(),
            Verdict::Vacuous { .. } => true,
            Verdict::CannotTake { .. } => false,
        }
    }

    /// Returns the command that replays the run with `seed`.
    pub fn replay(&self, seed: u64) -> String {
        let mut command = format!(
            "cargo xtask conformance --implementation {} --scenario {} --world {} --seed {seed}",
            self.implementation, self.scenario, self.world
        );
        if RIVALS.contains(&self.implementation) {
            command += " --rivals";
        }
        if let Some(nodes) = self.nodes {
            command += &format!(" --nodes {nodes}");
        }
        let (option, default) = match self.world {
            World::Sim => ("--scenario-time", SPAN),
            World::Threads => ("--scenario-time-real", SPAN_REAL),
            World::Net => ("--scenario-time-net", SPAN_NET),
        };
        if self.span != default {
            command += &format!(" {option} {}", self.span.as_millis());
        }
        command
    }
}

impl fmt::Display for Cell {
    /// Formats the verdict briefly.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let runs = self.totals.runs;
        match &self.verdict {
            Verdict::Judged { broken, counterexamples } => {
                let least = |findings: &[Finding]| findings.iter().map(|it| it.seed).min();
                if let Some(seed) = least(broken) {
                    return write!(f, "BROKEN (seed {seed})");
                }
                if self.beyond {
                    f.write_str("beyond")?;
                } else {
                    write!(f, "holds ({runs})")?;
                }
                match least(counterexamples) {
                    Some(seed) => write!(f, "\n(not claimed: seed {seed})"),
                    None => Ok(()),
                }
            }
            Verdict::Vacuous { seed, .. } => write!(f, "VACUOUS (seed {seed})"),
            Verdict::CannotTake { .. } => write!(f, "cannot take this fault"),
        }
    }
}

/// Returns the rare-state coverage of each implementation, summed over its cells.
pub fn coverage(cells: &[Cell]) -> Vec<(&'static str, Coverage)> {
    let mut all: Vec<(&'static str, Coverage)> = Vec::new();
    for cell in cells.iter().filter(|cell| !cell.coverage.states.is_empty()) {
        match all.iter_mut().find(|(name, _)| *name == cell.implementation) {
            Some((_, coverage)) => coverage.merge(&cell.coverage),
            None => all.push((cell.implementation, cell.coverage.clone())),
        }
    }
    all
}

/// Executes all selected runs in parallel, and calls `progress` after each run.
///
/// The worlds are processed one after another. Simulated runs use one thread per core. Real-time runs use more threads,
/// because they mostly wait.
///
/// # Errors
/// Returns [`NoStart::Config`] if an implementation rejects the selected configuration.
pub fn judge(selection: &Selection, progress: &(dyn Fn() + Sync)) -> Result<Vec<Cell>, NoRun> {
    judge_noting(selection, progress, &|_| {})
}

/// Like [`judge`], but also passes the reason for each retry to `note`. A vacuous real-time run is attempted up to
/// three times.
///
/// # Errors
/// See [`judge`].
pub fn judge_noting(
    selection: &Selection,
    progress: &(dyn Fn() + Sync),
    note: &(dyn Fn(&str) + Sync),
) -> Result<Vec<Cell>, NoRun> {
    let mut cells = Vec::new();
    for &world in &selection.worlds {
        let wanted: Vec<(&Implementation, &Scenario)> = selection
            .implementations
            .iter()
            .filter(|implementation| implementation.worlds.contains(&world))
            .flat_map(|one| selection.scenarios.iter().map(move |scenario| (one, scenario)))
            .collect();
        match world {
            World::Sim => {
                cells.extend(Rounds::new(selection).advance(u64::MAX, progress, &|_| {})?);
            }
            World::Threads | World::Net => {
                cells.extend(judge_in_real_time(selection, world, &wanted, progress, note)?);
            }
        }
    }
    Ok(cells)
}

/// Returns the number of runs that [`judge`] executes.
pub fn runs(selection: &Selection) -> u64 {
    let seeds = selection.seeds.end.saturating_sub(selection.seeds.start);
    let in_world = |world: &World| {
        let supports_world = |one: &&Implementation| one.worlds.contains(world);
        let implementations = selection.implementations.iter().filter(supports_world).count();
        let cells = (implementations * selection.scenarios.len()) as u64;
        cells * if world.replays() { seeds } else { 1 }
    };
    selection.worlds.iter().map(in_world).sum()
}

/// The number of real-time clusters that run concurrently. They sleep most of the time.
const CONCURRENT_CLUSTERS: usize = 16;

fn judge_in_real_time(
    selection: &Selection,
    world: World,
    wanted: &[(&Implementation, &Scenario)],
    progress: &(dyn Fn() + Sync),
    note: &(dyn Fn(&str) + Sync),
) -> Result<Vec<Cell>, NoRun> {
    let pool = rayon::ThreadPoolBuilder::new()
        .num_threads(CONCURRENT_CLUSTERS)
        .build()
        .expect("threads can be started");
    let seed = selection.seeds.start;
    let judge = |&(implementation, scenario): &(&Implementation, &Scenario), span| {
        let options = Options { span, ..options(selection, world, seed) };
        let report = run(implementation, scenario, &options);
        let shown = report.as_ref().ok().filter(|report| !report.violations.is_empty());
        let shown = shown.cloned().map(Arc::new);
        let mut tally = Tally::default();
        tally.add(seed, vec![report])?;
        let cell = tally.cell(selection, implementation, scenario, world);
        Ok(Cell { shown, span, ..cell })
    };
    let first = |wanted| {
        let (cell, delay) = retry::with_delay(|| judge(wanted, selection.span_in(world)));
        progress();
        Ok((cell?, delay))
    };
    // The slow cells are adjacent, so schedule cells individually to spread them across threads.
    let cells: Result<Vec<_>, NoRun> =
        pool.install(|| wanted.par_iter().with_max_len(1).map(first).collect());
    // Retries come last, when the other clusters no longer compete for the machine.
    let again = |((cell, delay), wanted)| {
        retry::until_judged(cell, delay, |span| judge(wanted, span), note)
    };
    let cells = cells?.into_par_iter().zip(wanted).with_max_len(1);
    pool.install(|| cells.map(again).collect())
}

/// The default duration of the fault phase in the simulator.
pub const SPAN: Duration = Duration::from_secs(6);
/// The default duration of the fault phase in the `threads` world.
pub const SPAN_REAL: Duration = Duration::from_millis(1_500);
/// The default duration of the fault phase in the `net` world. It is longer than for threads, because TCP reacts slowly
/// to link faults.
pub const SPAN_NET: Duration = Duration::from_millis(3_000);

fn options(selection: &Selection, world: World, seed: u64) -> Options {
    let span = selection.span_in(world);
    // A deterministic run needs no trace here, because it can be replayed with tracing for the report.
    Options { world, seed, nodes: selection.nodes, span, trace: !world.replays() }
}

/// The aggregate of the runs of one cell.
#[derive(Clone, Default)]
struct Tally {
    totals: Totals,
    coverage: Coverage,
    unasked: BTreeMap<Guarantee, u64>,
    findings: BTreeMap<Guarantee, Finding>,
    vacuous: Option<(u64, String)>,
    unsupported: Option<String>,
}

impl Tally {
    /// Adds the reports of consecutive seeds.
    fn add(&mut self, first_seed: u64, reports: Vec<Result<Report, NoRun>>) -> Result<(), NoRun> {
        let Self { totals, coverage, unasked, findings, vacuous, unsupported } = self;
        for (seed, report) in (first_seed..).zip(reports) {
            let report = match report {
                Ok(report) => report,
                Err(no_run @ NoRun::Start(NoStart::Config(_))) => return Err(no_run),
                Err(no_run @ NoRun::Start(NoStart::Unborn(_))) => {
                    vacuous.get_or_insert((seed, no_run.to_string()));
                    continue;
                }
                Err(
                    no_run @ (NoRun::Unsupported(_)
                    | NoRun::NoLocks { .. }
                    | NoRun::FixedVoters { .. }
                    | NoRun::TooFewNodes { .. }),
                ) => {
                    unsupported.get_or_insert(no_run.to_string());
                    continue;
                }
            };
            totals.runs += 1;
            coverage.add(report.sometimes.0, report.sometimes.1);
            totals.events += report.events;
            totals.elapsed += report.elapsed;
            totals.calls += report.calls as u64;
            totals.served += report.served as u64;
            totals.faults += u64::from(report.faults);
            let is_news = |why: &String| {
                vacuous.as_ref().is_none_or(|(_, first)| is_panic(why) && !is_panic(first))
            };
            if let Some(why) = report.vacuous.filter(is_news) {
                *vacuous = Some((report.seed, why));
            }
            for guarantee in report.unasked {
                *unasked.entry(guarantee).or_default() += 1;
            }
            for Violation { guarantee, what } in report.violations {
                let finding = Finding { guarantee, seed: report.seed, what };
                let least = findings.entry(guarantee).or_insert_with(|| finding.clone());
                if finding.seed < least.seed {
                    *least = finding;
                }
            }
        }
        Ok(())
    }

    fn cell(
        self,
        selection: &Selection,
        implementation: &Implementation,
        scenario: &Scenario,
        world: World,
    ) -> Cell {
        let Self { totals, coverage, unasked, findings, vacuous, unsupported } = self;
        let beyond = scenario.beyond_of(implementation.name).is_some();
        let claims = (!beyond).then_some(implementation.claims);
        let verdict = verdict(claims, totals.runs, findings, unsupported, vacuous);
        let (implementation, scenario) = (implementation.name, scenario.name);
        let (nodes, span) = (selection.nodes, selection.span_in(world));
        Cell {
            implementation,
            scenario,
            world,
            verdict,
            beyond,
            totals,
            unasked,
            coverage,
            nodes,
            span,
            shown: None,
        }
    }
}

/// Returns the verdict of a single run.
#[cfg(not(target_family = "wasm"))]
pub(crate) fn verdict_of(report: Report, claims: &[Guarantee]) -> Verdict {
    let mut tally = Tally::default();
    tally.add(report.seed, vec![Ok(report)]).expect("the run has a report");
    verdict(Some(claims), 1, tally.findings, None, tally.vacuous)
}

/// Returns the verdict of a cell. `claims` is `None` if the scenario is outside the fault model.
fn verdict(
    claims: Option<&[Guarantee]>,
    runs: u64,
    findings: BTreeMap<Guarantee, Finding>,
    unsupported: Option<String>,
    vacuous: Option<(u64, String)>,
) -> Verdict {
    let is_claimed = |it: &Finding| claims.is_some_and(|all| all.contains(&it.guarantee));
    let (broken, counterexamples): (Vec<_>, Vec<_>) = findings.into_values().partition(is_claimed);
    match (unsupported, vacuous) {
        (Some(why), _) if runs == 0 => Verdict::CannotTake { why },
        // A violated claim takes precedence over a vacuous run. Without claims, a cell is vacuous only if no run took
        // place, or a run panicked.
        (_, Some((seed, why)))
            if broken.is_empty() && (claims.is_some() || runs == 0 || is_panic(&why)) =>
        {
            Verdict::Vacuous { seed, why }
        }
        (_, _) => Verdict::Judged { broken, counterexamples },
    }
}
