//! Runs the operator drills as part of `cargo xtask conformance`.

use std::ops::Range;

use cluster::command::say;
use harness::drills::{self, Drill};
use harness::suite::Selection;

/// Returns the names of all drills, each once.
pub(super) fn names() -> Vec<&'static str> {
    let mut names: Vec<_> = drills::all().iter().map(|drill| drill.name).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Runs the drills of the selected implementations and worlds: those in `names`, or all if it is empty. Returns how many
/// drills ran, and how many of them failed.
pub(super) fn run(
    selection: &Selection,
    names: &[String],
    seeds: &Range<u64>,
) -> anyhow::Result<(usize, usize)> {
    let is_selected = |drill: &Drill| {
        (names.is_empty() || names.iter().any(|name| name == drill.name))
            && selection.worlds.contains(&drill.world)
            && selection.implementations.iter().any(|it| it.name == drill.implementation)
    };
    let selected: Vec<_> = drills::all().into_iter().filter(is_selected).collect();
    let (mut runs, mut failed) = (0, 0);
    for drill @ Drill { name, implementation, .. } in &selected {
        match drill.run(seeds.clone()) {
            Ok(count) => runs += count,
            Err(failure) => {
                failed += 1;
                say!("FAILED: drill {name} of {implementation}: {failure}")?;
                let seed = failure.seed;
                say!(
                    "  again: cargo xtask conformance -i {implementation} --drill {name} --first-seed {seed} --seeds 1"
                )?;
            }
        }
    }
    if failed == 0 && !selected.is_empty() {
        say!("{} operator drills, {runs} runs: all passed", selected.len())?;
    }
    Ok((selected.len(), failed))
}
