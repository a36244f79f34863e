//! Many runs, gathered into verdicts.

mod retry;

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
use crate::run::{NoRun, Options, Report, run};
use crate::scenario::Scenario;
use crate::sometimes::Coverage;

/// Which runs to make.
#[derive(Clone, Debug)]
pub struct Selection {
    /// Of these implementations.
    pub implementations: Vec<Implementation>,
    /// Through these scenarios.
    pub scenarios: Vec<Scenario>,
    /// In these worlds.
    pub worlds: Vec<World>,
    /// With these seeds, in worlds that replay. Elsewhere only the first one is run, once.
    pub seeds: Range<u64>,
    /// How many nodes; each implementation's own number if none.
    pub nodes: Option<usize>,
    /// How long faults last in the simulated world.
    pub span: Duration,
    /// How long faults last in real time, in one process.
    pub span_real: Duration,
    /// How long faults last among processes.
    pub span_net: Duration,
}

impl Selection {
    /// How long faults last in `world`.
    pub fn span_in(&self, world: World) -> Duration {
        match world {
            World::Sim => self.span,
            World::Threads => self.span_real,
            World::Net => self.span_net,
        }
    }
}

/// What all runs of one implementation through one scenario in one world came to.
#[derive(Clone, Debug, Serialize)]
pub struct Cell {
    /// Which implementation.
    pub implementation: &'static str,
    /// Which scenario.
    pub scenario: &'static str,
    /// Which world.
    pub world: World,
    /// The verdict.
    pub verdict: Verdict,
    /// Whether the scenario is beyond what the implementation claims to survive: nothing is claimed of its runs.
    pub beyond: bool,
    /// What it rests on.
    pub totals: Totals,
    /// How many of the runs did not come to ask about a guarantee: see [`Report::unasked`].
    pub unasked: BTreeMap<Guarantee, u64>,
    /// Which rare states it was in, in how many runs.
    pub coverage: Coverage,
    /// How many nodes its clusters had, if not as many as the implementation wants.
    pub nodes: Option<usize>,
    /// How long faults lasted.
    pub span: Duration,
    /// The run that broke something, where it cannot be made again.
    #[serde(skip)]
    pub shown: Option<Arc<Report>>,
}

/// What runs of one cell add up to.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Totals {
    /// Runs.
    pub runs: u64,
    /// Inputs that nodes handled, in worlds that count them.
    pub events: u64,
    /// Time that passed for the clusters.
    pub elapsed: Duration,
    /// Calls that clients made.
    pub calls: u64,
    /// Calls that were served.
    pub served: u64,
    /// Faults that were injected.
    pub faults: u64,
}

/// A verdict. Only [`Verdict::Judged`] says anything about the implementation.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// There were runs, and they showed something.
    Judged {
        /// Claims that were broken. Empty: every claim held in every run.
        broken: Vec<Finding>,
        /// What is not claimed, and was broken.
        counterexamples: Vec<Finding>,
    },
    /// Some run proved nothing: no cluster came up, nothing happened in it, or a checker could not decide.
    Vacuous {
        /// The first such seed.
        seed: u64,
        /// Why.
        why: String,
    },
    /// The implementation cannot take a fault of the scenario.
    CannotTake {
        /// Why not.
        why: String,
    },
}

/// A guarantee that did not hold, with the least seed that shows it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Finding {
    /// Which guarantee.
    pub guarantee: Guarantee,
    /// The seed.
    pub seed: u64,
    /// What was seen.
    pub what: String,
}

impl Cell {
    /// In how many runs a claim of `guarantee` was at stake.
    pub fn at_stake(&self, guarantee: Guarantee) -> u64 {
        if self.beyond {
            return 0;
        }
        self.totals.runs - self.unasked.get(&guarantee).copied().unwrap_or(0)
    }

    /// Whether a claim was broken, or nothing was shown where something should have been.
    pub fn failed(&self) -> bool {
        match &self.verdict {
            Verdict::Judged { broken, .. } => !broken.is_empty(),
            Verdict::Vacuous { .. } => true,
            Verdict::CannotTake { .. } => false,
        }
    }

    /// The command that shows the run of `seed` again.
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
        let (option, usual) = match self.world {
            World::Sim => ("--scenario-time", SPAN),
            World::Threads => ("--scenario-time-real", SPAN_REAL),
            World::Net => ("--scenario-time-net", SPAN_NET),
        };
        if self.span != usual {
            command += &format!(" {option} {}", self.span.as_millis());
        }
        command
    }
}

impl fmt::Display for Cell {
    /// The verdict in a few words.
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

/// Which rare states each implementation was in, over all of its cells.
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

/// Makes every selected run, a few at a time, and tells `progress` of each that is over.
///
/// One world comes after the other. Real-time cells run many at once, since they mostly wait; of the simulated ones as
/// many as there are cores.
///
/// # Errors
/// [`NoStart::Config`], when an implementation cannot be configured as selected.
pub fn judge(selection: &Selection, progress: &(dyn Fn() + Sync)) -> Result<Vec<Cell>, NoRun> {
    judge_noting(selection, progress, &|_| {})
}

/// Like [`judge`], and tells `note` why it repeats a real-time run: one that proved nothing is tried up to three times.
///
/// # Errors
/// As [`judge`].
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
                // So no core idles while the last runs of a cell end.
                let judged =
                    wanted.into_par_iter().with_max_len(1).map(|(implementation, scenario)| {
                        simulated(selection, implementation, scenario, progress)
                    });
                cells.extend(judged.collect::<Result<Vec<_>, _>>()?);
            }
            World::Threads | World::Net => {
                cells.extend(real(selection, world, &wanted, progress, note)?);
            }
        }
    }
    Ok(cells)
}

/// How many runs [`judge`] will make.
pub fn runs(selection: &Selection) -> u64 {
    let seeds = selection.seeds.end.saturating_sub(selection.seeds.start);
    let in_world = |world: &World| {
        let run_there = |one: &&Implementation| one.worlds.contains(world);
        let implementations = selection.implementations.iter().filter(run_there).count();
        let cells = (implementations * selection.scenarios.len()) as u64;
        cells * if world.replays() { seeds } else { 1 }
    };
    selection.worlds.iter().map(in_world).sum()
}

fn simulated(
    selection: &Selection,
    implementation: &Implementation,
    scenario: &Scenario,
    progress: &(dyn Fn() + Sync),
) -> Result<Cell, NoRun> {
    let reports: Vec<Result<Report, NoRun>> = selection
        .seeds
        .clone()
        .into_par_iter()
        .map(|seed| {
            let options = options(selection, World::Sim, seed);
            let report = run(implementation, scenario, &options);
            progress();
            report
        })
        .collect();
    gather(selection, implementation, scenario, World::Sim, reports)
}

/// How many real-time clusters run at once: they sleep most of the time.
const REAL_AT_ONCE: usize = 16;

fn real(
    selection: &Selection,
    world: World,
    wanted: &[(&Implementation, &Scenario)],
    progress: &(dyn Fn() + Sync),
    note: &(dyn Fn(&str) + Sync),
) -> Result<Vec<Cell>, NoRun> {
    let pool = rayon::ThreadPoolBuilder::new()
        .num_threads(REAL_AT_ONCE)
        .build()
        .expect("threads can be started");
    let seed = selection.seeds.start;
    let judge = |&(implementation, scenario): &(&Implementation, &Scenario), span| {
        let options = Options { span, ..options(selection, world, seed) };
        let report = run(implementation, scenario, &options);
        let shown = report.as_ref().ok().filter(|report| !report.violations.is_empty());
        let shown = shown.cloned().map(Arc::new);
        let cell = gather(selection, implementation, scenario, world, vec![report])?;
        Ok(Cell { shown, span, ..cell })
    };
    let first = |wanted| {
        let (cell, delay) = retry::with_delay(|| judge(wanted, selection.span_in(world)));
        progress();
        Ok((cell?, delay))
    };
    // Some wait much longer than others, and those are neighbours: no thread gets them all.
    let cells: Result<Vec<_>, NoRun> =
        pool.install(|| wanted.par_iter().with_max_len(1).map(first).collect());
    // Retries come last, when the other clusters no longer compete for the machine.
    let again = |((cell, delay), wanted)| {
        retry::until_judged(cell, delay, |span| judge(wanted, span), note)
    };
    let cells = cells?.into_par_iter().zip(wanted).with_max_len(1);
    pool.install(|| cells.map(again).collect())
}

/// How long faults last in the simulated world, unless told otherwise.
pub const SPAN: Duration = Duration::from_secs(6);
/// How long faults last in real time, in one process, unless told otherwise.
pub const SPAN_REAL: Duration = Duration::from_millis(1_500);
/// How long faults last among processes, unless told otherwise: what TCP does about a bad link takes
/// its time.
pub const SPAN_NET: Duration = Duration::from_millis(3_000);

fn options(selection: &Selection, world: World, seed: u64) -> Options {
    let span = selection.span_in(world);
    // What replays is traced when it is told.
    Options { world, seed, nodes: selection.nodes, span, trace: !world.replays() }
}

/// Adds the runs of one cell up.
fn gather(
    selection: &Selection,
    implementation: &Implementation,
    scenario: &Scenario,
    world: World,
    reports: Vec<Result<Report, NoRun>>,
) -> Result<Cell, NoRun> {
    let mut totals = Totals::default();
    let mut coverage = Coverage::default();
    let mut unasked: BTreeMap<Guarantee, u64> = BTreeMap::new();
    let mut findings: BTreeMap<Guarantee, Finding> = BTreeMap::new();
    let mut vacuous = None;
    let mut cannot = None;
    for (seed, report) in (selection.seeds.start..).zip(reports) {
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
                cannot.get_or_insert(no_run.to_string());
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
        if let (None, Some(why)) = (&vacuous, report.vacuous) {
            vacuous = Some((report.seed, why));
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
    let beyond = scenario.beyond_of(implementation.name).is_some();
    let claims = (!beyond).then_some(implementation.claims);
    let verdict = verdict(claims, totals.runs, findings, cannot, vacuous);
    let (implementation, scenario) = (implementation.name, scenario.name);
    let (nodes, span) = (selection.nodes, selection.span_in(world));
    Ok(Cell {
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
    })
}

/// What the runs of a cell come to. Without `claims` the scenario is beyond them.
fn verdict(
    claims: Option<&[Guarantee]>,
    runs: u64,
    findings: BTreeMap<Guarantee, Finding>,
    cannot: Option<String>,
    vacuous: Option<(u64, String)>,
) -> Verdict {
    let is_claimed = |it: &Finding| claims.is_some_and(|all| all.contains(&it.guarantee));
    let (broken, counterexamples): (Vec<_>, Vec<_>) = findings.into_values().partition(is_claimed);
    match (cannot, vacuous) {
        (Some(why), _) if runs == 0 => Verdict::CannotTake { why },
        // A broken claim says more than a run that proved nothing. Where none is made, there must still
        // have been a run.
        (_, Some((seed, why))) if broken.is_empty() && (claims.is_some() || runs == 0) => {
            Verdict::Vacuous { seed, why }
        }
        (_, _) => Verdict::Judged { broken, counterexamples },
    }
}
