//! Compares the counts of the simulated runs with the files in `xtask/baselines`, or replaces those files.

use std::fs;
use std::path::PathBuf;

use anyhow::Context;
use cluster::command::say;
use failures::baseline::Baseline;
use failures::implementations::RIVALS;
use failures::suite::{SPAN, Selection};

/// The number of deviations that are printed for each implementation.
const PRINTED_MAX: usize = 12;

/// The counts of each implementation, with its name.
pub(super) type Observed = Vec<(&'static str, Baseline)>;

fn path(implementation: &str) -> PathBuf {
    launcher::root().join(format!("xtask/baselines/{implementation}.txt"))
}

fn ours(observed: &Observed) -> impl Iterator<Item = &(&'static str, Baseline)> {
    observed.iter().filter(|it| !RIVALS.contains(&it.0) && it.1 != Baseline::default())
}

fn read(implementation: &str) -> anyhow::Result<Baseline> {
    let path = path(implementation);
    let parse = || anyhow::Ok(fs::read_to_string(&path)?.parse()?);
    parse().with_context(|| {
        format!(
            "{} is unusable, and --record-baselines without --scenario replaces it",
            path.display()
        )
    })
}

/// Stores `observed`. If it `is_partial`, the other scenarios keep their baselines.
pub(super) fn record(observed: &Observed, is_partial: bool) -> anyhow::Result<()> {
    ours(observed).try_for_each(|(implementation, observed)| {
        let kept = if is_partial { read(implementation)? } else { Baseline::default() };
        let (path, baseline) = (path(implementation), kept.updated(observed));
        fs::write(&path, baseline.to_string()).with_context(|| path.display().to_string())?;
        Ok(say!("recorded {}", path.display())?)
    })
}

/// Prints the counts that deviate from their baselines, and returns their number.
pub(super) fn compare(selection: &Selection, observed: &Observed) -> anyhow::Result<usize> {
    if selection.nodes.is_some() || selection.span != SPAN {
        return Ok(0);
    }
    let mut total = 0;
    for (implementation, observed) in ours(observed) {
        let deviations = read(implementation)?.deviations(observed);
        for deviation in deviations.iter().take(PRINTED_MAX) {
            say!("DEVIATES in {implementation}, {deviation}")?;
        }
        total += deviations.len();
    }
    Ok(total)
}
