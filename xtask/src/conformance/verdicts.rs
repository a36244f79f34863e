//! Runs a selection, and reports its verdicts.

use std::fs;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use cluster::command::{self, say};
use failures::drills::DrillResult;
use failures::implementation::{Implementation, World};
use failures::report::page::Killed;
use failures::suite::{self, Cell, Selection};
use failures::{report, sometimes};

use super::args::Args;
use super::selection::NO_SUPPORTED_SCENARIO;
use super::{baselines, drills, pages, runs};

/// Executes all selected runs and prints the result tables.
pub(super) fn judge(
    args: &Args,
    selection: &Selection,
    killed: &[Killed],
) -> anyhow::Result<ExitCode> {
    let start = Instant::now();
    let (cells, observed) = runs::all(selection, args)?;
    let has_drills =
        !args.quick && !args.record_baselines && args.scenario.is_empty() && args.nodes.is_none();
    let drilled = if has_drills { drills::run(args, selection)? } else { Vec::new() };
    // Write the files before printing, so that they exist even if stdout is a closed pipe.
    write_files(args, &cells, &drilled)?;
    if let Some(dir) = &args.report {
        pages::write(dir, killed, selection, &cells, &drilled, start.elapsed())?;
    }
    command::print(format_results(args, selection, &cells))?;
    let (_, failed_drills) = drills::print(&drilled)?;
    if args.implementation.is_empty() && args.scenario.is_empty() {
        say!(
            "--backends tests dlock on PostgreSQL, Redis, etcd, Kubernetes and its other backends"
        )?;
    }
    let (totals, runs) = format_totals(&cells, start.elapsed());
    let failed = cells.iter().filter(|cell| cell.failed()).count();
    let missing = if is_full(args, selection) { unreached(&cells) } else { Vec::new() };
    for (implementation, state) in &missing {
        say!("NEVER REACHED by {implementation}: {state}")?;
    }
    if let Some(headline) = failure_headline(failed, failed_drills) {
        say!("{totals}: {headline}")?;
        return Ok(ExitCode::FAILURE);
    }
    if runs == 0 {
        bail!(NO_SUPPORTED_SCENARIO);
    }
    say!("{totals}: every claim held")?;
    if args.quick {
        say!("these results are preliminary: omit --quick to run all seeds and the drills")?;
    }
    if !missing.is_empty() {
        say!("but {} rare states were never reached, so they remain untested", missing.len())?;
        return Ok(ExitCode::FAILURE);
    }
    if args.record_baselines {
        baselines::record(&observed, !args.scenario.is_empty())?;
    } else if let count @ 1.. = baselines::compare(selection, &observed)? {
        say!(
            "but {count} counts deviate from their baselines; if that is intended, run with --record-baselines"
        )?;
        return Ok(ExitCode::FAILURE);
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes the files of `--json` and `--junit`.
pub(super) fn write_files(
    args: &Args,
    cells: &[Cell],
    drilled: &[DrillResult],
) -> anyhow::Result<()> {
    if let Some(path) = &args.json {
        let json = report::drills::json(cells, drilled).context("verdicts as JSON")?;
        fs::write(path, json).with_context(|| format!("--json {}", path.display()))?;
    }
    if let Some(path) = &args.junit {
        fs::write(path, report::drills::junit(cells, drilled)?)
            .with_context(|| format!("--junit {}", path.display()))?;
    }
    Ok(())
}

/// Returns the verdict for these numbers of failed cells and drills, or `None` if nothing failed.
pub(super) fn failure_headline(cells: usize, drills: usize) -> Option<String> {
    match (cells, drills) {
        (0, 0) => None,
        (_, 0) => Some(format!("{cells} cells failed")),
        (0, _) => Some(format!("{drills} drills failed")),
        _ => Some(format!("{cells} cells and {drills} drills failed")),
    }
}

/// Formats the summary table, the violations and any optional sections.
fn format_results(args: &Args, selection: &Selection, cells: &[Cell]) -> String {
    let mut text = String::new();
    if args.scenarios {
        text += &report::scenarios(selection, cells);
        text += &report::coverage(cells);
        text += &report::not_taken(cells);
        text += "\n";
    }
    text += &report::summary(selection, cells);
    if args.counterexamples {
        text += &report::counterexamples(cells);
    }
    text + &report::broken(cells) + "\n"
}

/// Returns a line with the totals of all runs, and the number of runs.
fn format_totals(cells: &[Cell], took: Duration) -> (String, u64) {
    let events: u64 = cells.iter().map(|cell| cell.totals.events).sum();
    let runs: u64 = cells.iter().map(|cell| cell.totals.runs).sum();
    let simulated = cells.iter().filter(|cell| cell.world == World::Sim);
    let simulated: Duration = simulated.map(|cell| cell.totals.elapsed).sum();
    let text = format!(
        "{runs} runs, {:.1} M simulated events, {:.1} h of simulated time, in {:.0} s",
        events as f64 / 1e6,
        simulated.as_secs_f64() / 3_600.0,
        took.as_secs_f64(),
    );
    (text, runs)
}

/// Returns `true` if every scenario runs with at least the default number of seeds. In that case every coverage point
/// must be reached.
fn is_full(args: &Args, selection: &Selection) -> bool {
    let simulated = selection.worlds.contains(&World::Sim);
    let enough = |one: &Implementation| args.seeds_of(one) >= one.seeds();
    args.scenario.is_empty()
        && args.nodes.is_none()
        && simulated
        && selection.implementations.iter().all(enough)
}

/// Returns the reachable coverage points that no run reached, each with its implementation.
fn unreached(cells: &[Cell]) -> Vec<(&'static str, &'static str)> {
    let mut missing = Vec::new();
    for (name, coverage) in suite::coverage(cells) {
        let is_reachable = |state: &&str| !sometimes::impossible(name).contains(state);
        missing.extend(coverage.missing().filter(is_reachable).map(|state| (name, state)));
    }
    missing
}

#[cfg(test)]
mod tests {
    use super::failure_headline;

    #[test]
    fn conformance_headline_reports_failed_operator_drills() {
        assert_eq!(failure_headline(0, 0), None);
        assert_eq!(failure_headline(0, 2).as_deref(), Some("2 drills failed"));
        assert_eq!(failure_headline(3, 2).as_deref(), Some("3 cells and 2 drills failed"));
    }
}
