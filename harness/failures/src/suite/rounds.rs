//! Runs the simulated cells of a selection in rounds of further seeds.

use rayon::iter::{
    IndexedParallelIterator, IntoParallelIterator, IntoParallelRefMutIterator, ParallelIterator,
};

use super::{Cell, Selection, Tally, options};
use crate::baseline::{Baseline, Counts, Sample};
use crate::implementation::World;
use crate::run::{NoRun, run_counting};

/// The simulated runs of a selection. After the last round, the cells equal those of [`judge`](super::judge).
pub struct Rounds<'a> {
    selection: &'a Selection,
    /// The lowest seed that has not run yet.
    next_seed: u64,
    /// The indexes of an implementation and a scenario, and their results so far.
    cells: Vec<(usize, usize, Tally, Sample)>,
}

impl<'a> Rounds<'a> {
    /// Prepares the simulated runs of `selection`.
    pub fn new(selection: &'a Selection) -> Self {
        let mut cells = Vec::new();
        for (index, implementation) in selection.implementations.iter().enumerate() {
            if selection.worlds.contains(&World::Sim) && implementation.worlds.contains(&World::Sim)
            {
                cells.extend(
                    (0..selection.scenarios.len())
                        .map(|it| (index, it, Tally::default(), Sample::default())),
                );
            }
        }
        Self { selection, next_seed: selection.seeds.start, cells }
    }

    /// Runs those of the first `count` seeds that have not run yet, and returns the cells for all runs so far. Calls
    /// `progress` after each run, and `failed` as soon as a cell fails for the first time.
    ///
    /// # Errors
    /// See [`judge`](super::judge).
    pub fn advance(
        &mut self,
        count: u64,
        progress: &(dyn Fn() + Sync),
        failed: &(dyn Fn(&Cell) + Sync),
    ) -> Result<Vec<Cell>, NoRun> {
        let selection = self.selection;
        let end = selection.seeds.start.saturating_add(count).min(selection.seeds.end);
        let seeds = self.next_seed..end;
        self.next_seed = self.next_seed.max(end);
        // Process cells in parallel too, so that no core idles while the last runs of a cell finish.
        let cells = self.cells.par_iter_mut().with_max_len(1);
        cells
            .map(|(implementation, scenario, tally, sample)| {
                let implementation = &selection.implementations[*implementation];
                let scenario = &selection.scenarios[*scenario];
                let cell =
                    |it: &Tally| it.clone().cell(selection, implementation, scenario, World::Sim);
                let had_failed = cell(tally).failed();
                let runs = seeds.clone().into_par_iter().map(|seed| {
                    let (options, mut counts) =
                        (options(selection, World::Sim, seed), Counts::default());
                    let report = run_counting(implementation, scenario, &options, &mut counts);
                    progress();
                    (report, counts)
                });
                let (reports, counts): (Vec<_>, Vec<_>) = runs.unzip();
                reports
                    .iter()
                    .zip(&counts)
                    .filter(|it| it.0.is_ok())
                    .for_each(|it| sample.add(it.1));
                tally.add(seeds.start, reports)?;
                let cell = cell(tally);
                if cell.failed() && !had_failed {
                    failed(&cell);
                }
                Ok(cell)
            })
            .collect()
    }

    /// Returns the name of each implementation, with the average counts of its runs so far.
    pub fn baselines(&self) -> Vec<(&'static str, Baseline)> {
        let Selection { implementations, scenarios, .. } = self.selection;
        let baseline = |cells: &[(usize, usize, Tally, Sample)]| {
            let samples = Vec::from_iter(cells.iter().map(|it| (&scenarios[it.1], &it.3)));
            (implementations[cells[0].0].name, Baseline::of(&samples))
        };
        self.cells.chunk_by(|one, other| one.0 == other.0).map(baseline).collect()
    }
}
