//! Runs the operator drills as part of `cargo xtask conformance`.

use cluster::command::say;
use cluster::complain;
use failures::drills::{self, Drill, DrillResult};
use failures::suite::Selection;

use super::args::{Args, is_selected};
use super::operator;

/// Runs the selected drills of the selected implementations and worlds.
pub(super) fn run(args: &Args, selection: &Selection) -> anyhow::Result<Vec<DrillResult>> {
    let seeds = |default| args.first_seed..args.first_seed + args.seeds.unwrap_or(default);
    let runs = |name: &str| selection.implementations.iter().any(|it| it.name == name);
    let is_selected = |drill: &Drill| {
        is_selected(&args.drill, drill.name)
            && selection.worlds.contains(&drill.world)
            && runs(drill.implementation)
    };
    let selected = drills::all().into_iter().filter(is_selected);
    let mut results = Vec::from_iter(selected.map(|drill| drill.result(seeds(drills::SEEDS))));
    // The operator takes minutes to build, which a run of a part of the suite does not justify.
    let is_whole = args.drill.is_empty() && args.implementation.is_empty() && args.world.is_empty();
    for (name, implementation, programs) in operator::DRILLS.into_iter().filter(|it| runs(it.1)) {
        if is_whole || args.drill.iter().any(|it| it == name) {
            complain!("building and running the drill {name} of {implementation}");
            results.push(operator::run(name, implementation, programs, seeds(operator::SEEDS))?);
        }
    }
    Ok(results)
}

/// Prints `results`. Returns how many drills ran, and how many of them failed.
pub(super) fn print(results: &[DrillResult]) -> anyhow::Result<(usize, usize)> {
    let mut failed = 0;
    for result @ DrillResult { name, implementation, .. } in results {
        if let Some(message) = result.failure_message() {
            failed += 1;
            say!("FAILED: drill {name} of {implementation}: {message}")?;
        } else if *name == operator::LOCK_CLIENT {
            say!(
                "lock client, {} runs: all passed, and every planted bug was caught",
                result.runs
            )?;
        }
    }
    if failed == 0 && !results.is_empty() {
        let runs: u64 = results.iter().map(|result| result.runs).sum();
        say!("{} operator drills, {runs} runs: all passed", results.len())?;
    }
    Ok((results.len(), failed))
}
