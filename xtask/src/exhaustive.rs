//! `cargo xtask exhaustive`: explores every schedule of small clusters and prints a table of the results.

use std::process::ExitCode;
use std::time::Instant;

use anyhow::bail;
use cluster::command::say;
use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{CellAlignment, ContentArrangement, Table};
use failures::search::{Expected, Limits, Report, Run, Verdict, runs};

const QUICK_STATES: usize = 100_000;

/// Explore every schedule of small clusters of each pattern, and report whether each result is as expected.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Select only the runs whose pattern or name contains this text
    filter: Option<String>,
    /// Stop a run after this many distinct states
    #[arg(long, default_value_t = Limits::default().states)]
    states: usize,
    /// Search only the first 100,000 states of each run, and accept a run that stops there
    #[arg(long, conflicts_with = "states")]
    quick: bool,
    /// The number of search threads (by default, one per core)
    #[arg(long, default_value_t = 0)]
    workers: usize,
    /// Print the shortest counterexamples
    #[arg(long)]
    show: bool,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let start = Instant::now();
    let states = if args.quick { QUICK_STATES } else { args.states };
    let limits = Limits { states, workers: args.workers, ..Limits::default() };
    let full_name = |run: &Run| format!("{} {}", run.pattern, run.name);
    let wanted = |run: &Run| args.filter.as_ref().is_none_or(|it| full_name(run).contains(it));
    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED);
    table.set_content_arrangement(ContentArrangement::Dynamic);
    table.set_header([
        "pattern", "run", "searched", "expected", "result", "distinct", "reached", "depth", "s",
        "states/s",
    ]);
    for column in table.column_iter_mut().skip(5) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    let (mut count, mut failed) = (0, Vec::new());
    for run in runs().filter(wanted) {
        let report = run.explore(&limits);
        count += 1;
        table.add_row(row(&run, &report));
        if let (true, Some(counterexample)) = (args.show, report.counterexample()) {
            say!("{}: {}\n{counterexample}\n", full_name(&run), run.about)?;
        }
        let is_cut_short =
            args.quick && report.verdict == Verdict::Stopped && run.expected == Expected::Holds;
        if !is_cut_short && !run.is_as_expected(&report) {
            failed.push(full_name(&run));
        }
    }
    if count == 0 {
        bail!("no run's pattern and name contain the filter");
    }
    say!("{table}")?;
    say!("{count} runs in {:.0} s", start.elapsed().as_secs_f64())?;
    if failed.is_empty() {
        say!("every run had the expected result")?;
        return Ok(ExitCode::SUCCESS);
    }
    say!("not as expected: {}", failed.join("; "))?;
    Ok(ExitCode::FAILURE)
}

fn row(run: &Run, report: &Report) -> [String; 10] {
    let expected = match run.expected {
        Expected::Holds => "no violation".to_owned(),
        Expected::Breaks(guarantee) => format!("breaks {guarantee}"),
    };
    let outcome = match &report.verdict {
        Verdict::Exhausted => "no violation in any state".to_owned(),
        Verdict::Stopped => "stopped by the limit".to_owned(),
        Verdict::Broken(counterexample) => {
            let (steps, broken) = (counterexample.steps.len(), counterexample.broken.guarantee);
            format!("breaks {broken} in {steps} steps")
        }
        Verdict::Unsound(why) => format!("unsound: {why}"),
    };
    [
        run.pattern.to_owned(),
        run.name.to_owned(),
        run.about.to_owned(),
        expected,
        outcome,
        report.distinct.to_string(),
        report.generated.to_string(),
        report.depth.to_string(),
        format!("{:.1}", report.elapsed.as_secs_f64()),
        format!("{:.0}", report.rate()),
    ]
}
