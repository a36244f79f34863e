//! Schedules the runs of a selection.

use std::{slice, thread};

use failures::implementation::{Implementation, World};
use failures::report;
use failures::run::NoRun;
use failures::suite::{self, Cell, Rounds, Selection};

use super::args::{Args, FIRST_ROUND};
use super::baselines::Observed;
use super::progress::Progress;

/// Each round after the first runs one in this many seeds.
const LATER_ROUNDS: [u64; 2] = [5, 1];
/// The minimum number of simulated runs for which preliminary results are printed.
const PRELIMINARY_RUNS_MIN: u64 = 5_000;

/// Executes the runs of `selection`. Returns their cells, and the counts of the simulated runs.
///
/// Clusters on the `threads` runtime mostly sleep, so they run concurrently with the later rounds. Clusters of processes
/// run afterwards, with the machine to themselves.
pub(super) fn all(selection: &Selection, args: &Args) -> Result<(Vec<Cell>, Observed), NoRun> {
    let only = |world: World| {
        let worlds = selection.worlds.iter().copied().filter(|&it| it == world).collect();
        Selection { worlds, ..selection.clone() }
    };
    let simulation = |one: &Implementation| {
        let first = selection.seeds.start;
        let seeds = first..first + args.seeds_of(one);
        Selection { implementations: vec![one.clone()], seeds, ..only(World::Sim) }
    };
    let simulations: Vec<_> = selection.implementations.iter().map(simulation).collect();
    let [threads, processes] = [World::Threads, World::Net].map(only);
    let simulated_runs: u64 = simulations.iter().map(suite::runs).sum();
    let progress = Progress::new(simulated_runs + suite::runs(&threads) + suite::runs(&processes));
    let has_rounds = args.seeds.is_none() && !args.quick && simulated_runs >= PRELIMINARY_RUNS_MIN;
    let failed = |cell: &Cell| {
        if has_rounds {
            progress.note(report::broken(slice::from_ref(cell)).trim());
        }
    };
    let mut rounds: Vec<_> = simulations.iter().map(Rounds::new).collect();
    let mut round = |fraction: u64| -> Result<Vec<Cell>, NoRun> {
        let mut cells = Vec::new();
        for (rounds, Selection { seeds, .. }) in rounds.iter_mut().zip(&simulations) {
            let count = (seeds.end - seeds.start).div_ceil(fraction);
            cells.extend(rounds.advance(count, &|| progress.step(), &failed)?);
        }
        Ok(cells)
    };
    if has_rounds {
        let cells = round(FIRST_ROUND)?;
        let runs: u64 = cells.iter().map(|cell| cell.totals.runs).sum();
        let table = report::summary(selection, &cells);
        progress.note(&format!(
            "PRELIMINARY results of {runs} simulated runs; the remaining seeds are still running\n{table}"
        ));
    }
    let judge =
        |part: &Selection| suite::judge_noting(part, &|| progress.step(), &|it| progress.note(it));
    let (simulated, of_threads) = thread::scope(|scope| {
        let of_threads = scope.spawn(|| judge(&threads));
        let simulated = LATER_ROUNDS.into_iter().try_fold(Vec::new(), |_, it| round(it));
        (simulated, of_threads.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    let cells = [simulated?, of_threads?, judge(&processes)?].concat();
    progress.finish();
    Ok((cells, rounds.iter().flat_map(Rounds::baselines).collect()))
}
