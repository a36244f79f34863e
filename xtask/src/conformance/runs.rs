//! In which order the runs of a selection are made.

use std::thread;

use harness::implementation::{Implementation, World};
use harness::run::NoRun;
use harness::suite::{self, Cell, Selection};

use super::progress::Progress;

/// Makes all runs of `selection`; each implementation with its own number of seeds, if it `has_own_seeds`.
///
/// Clusters of threads mostly sleep, so they run beside the simulations. Processes have the machine to themselves.
pub(super) fn all(selection: &Selection, has_own_seeds: bool) -> Result<Vec<Cell>, NoRun> {
    let only = |world: World| {
        let worlds = selection.worlds.iter().copied().filter(|&it| it == world).collect();
        Selection { worlds, ..selection.clone() }
    };
    let simulation = |one: &Implementation| {
        let first = selection.seeds.start;
        let seeds =
            if has_own_seeds { first..first + one.seeds() } else { selection.seeds.clone() };
        Selection { implementations: vec![one.clone()], seeds, ..only(World::Sim) }
    };
    let simulations: Vec<_> = selection.implementations.iter().map(simulation).collect();
    let [threads, processes] = [World::Threads, World::Net].map(only);
    let progress =
        Progress::new(simulations.iter().chain([&threads, &processes]).map(suite::runs).sum());
    let judge =
        |part: &Selection| suite::judge_noting(part, &|| progress.step(), &|it| progress.note(it));
    let (simulated, of_threads) = thread::scope(|scope| {
        let of_threads = scope.spawn(|| judge(&threads));
        let simulated: Result<Vec<_>, _> = simulations.iter().map(judge).collect();
        (simulated, of_threads.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    });
    let cells = [simulated?.concat(), of_threads?, judge(&processes)?].concat();
    progress.finish();
    Ok(cells)
}
