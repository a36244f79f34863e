//! `--backends`: runs the backends of `dlock::connect`, and compares the results with the table in the manual.

use std::process::ExitCode;
use std::time::Instant;
use std::{fs, panic, thread};

use anyhow::{Context, bail, ensure};
use backends::{Backend, table};
use cluster::command::{self, complain, say};
use failures::implementation::World;
use failures::report;
use failures::scenario::Scenario;
use failures::suite::{Cell, SPAN, SPAN_NET, SPAN_REAL, Selection};
use launcher::root;

use super::args::{Args, is_selected};
use super::verdicts::{failure_headline, write_files};

const PAGE: &str = "docs/backends.md";

pub(super) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let (start, seed) = (Instant::now(), args.seed.unwrap_or(args.first_seed));
    let (scenarios, installed) = (scenarios(args)?, installed(args)?);
    // The runs mostly wait, so all backends run concurrently.
    let judge = |backend| backends::judge(backend, &scenarios, seed, &|line| complain!("{line}"));
    let cells: Vec<Cell> = thread::scope(|scope| {
        let threads: Vec<_> = installed.iter().map(|it| scope.spawn(move || judge(it))).collect();
        threads
            .into_iter()
            .flat_map(|it| it.join().unwrap_or_else(|it| panic::resume_unwind(it)))
            .collect()
    });
    write_files(args, &cells, &[])?;
    let selection = Selection {
        implementations: installed.iter().map(Backend::implementation).collect(),
        scenarios,
        worlds: vec![World::Net],
        seeds: seed..seed.saturating_add(1),
        nodes: None,
        span: SPAN,
        span_real: SPAN_REAL,
        span_net: SPAN_NET,
    };
    command::print(report::summary(&selection, &cells))?;
    if args.scenarios {
        for cell in &cells {
            say!(
                "{} × {}: {}",
                cell.implementation,
                cell.scenario,
                cell.to_string().replace('\n', " ")
            )?;
        }
    }
    if args.counterexamples || args.seed.is_some() {
        command::print(report::counterexamples(&cells))?;
    }
    say!("{}", report::broken(&cells))?;
    let rows = table::rows(&cells);
    if !rows.is_empty() {
        say!("{}{}", table::HEADER, rows.concat())?;
    }
    let runs: u64 = cells.iter().map(|cell| cell.totals.runs).sum();
    let totals = format!("{runs} runs, in {:.0} s", start.elapsed().as_secs_f64());
    if let Some(headline) = failure_headline(cells.iter().filter(|cell| cell.failed()).count(), 0) {
        say!("{totals}: {headline}")?;
        return Ok(ExitCode::FAILURE);
    }
    ensure!(runs > 0, "nothing was run: these scenarios need a server");
    say!("{totals}: every claim held")?;
    if args.write_table { write_table(&rows) } else { check_table(&rows) }
}

fn scenarios(args: &Args) -> anyhow::Result<Vec<Scenario>> {
    let mut scenarios = backends::scenarios();
    let names: Vec<_> = scenarios.iter().map(|it| it.name).collect();
    if let Some(name) = args.scenario.iter().find(|it| !names.contains(&it.as_str())) {
        bail!("--scenario {name}: the backends support only {}", names.join(", "));
    }
    scenarios.retain(|it| is_selected(&args.scenario, it.name));
    Ok(scenarios)
}

/// Returns the selected backends whose engines are installed. Prints a notice for each of the others.
fn installed(args: &Args) -> anyhow::Result<Vec<Backend>> {
    let mut installed = Vec::new();
    for backend in
        backends::BACKENDS.iter().copied().filter(|it| is_selected(&args.implementation, it.name))
    {
        match backend.check_installed() {
            Ok(()) => installed.push(backend),
            Err(why) if backends::required() || args.write_table => {
                bail!("{}: {why}", backend.name)
            }
            Err(why) => say!("skipped: {}: {why}", backend.name)?,
        }
    }
    ensure!(!installed.is_empty(), "nothing was run: no selected engine is installed");
    Ok(installed)
}

/// Returns the manual's page in three parts: before, within and after the rows of its table.
fn read_page() -> anyhow::Result<[String; 3]> {
    let page = fs::read_to_string(root().join(PAGE)).context(PAGE)?;
    let header =
        page.find(table::HEADER).with_context(|| format!("{PAGE} has no table of backends"))?;
    let (before, rest) = page.split_at(header + table::HEADER.len());
    let rows = rest.split_inclusive('\n').take_while(|line| line.starts_with('|'));
    let (rows, after) = rest.split_at(rows.map(str::len).sum());
    Ok([before, rows, after].map(str::to_owned))
}

fn write_table(rows: &[String]) -> anyhow::Result<ExitCode> {
    let [before, _, after] = read_page()?;
    fs::write(root().join(PAGE), [before, rows.concat(), after].concat()).context(PAGE)?;
    say!("wrote {PAGE}")?;
    Ok(ExitCode::SUCCESS)
}

fn check_table(rows: &[String]) -> anyhow::Result<ExitCode> {
    let [_, documented, _] = read_page()?;
    if documented.lines().count() == backends::BACKENDS.len()
        && rows.iter().all(|row| documented.contains(row))
    {
        return Ok(ExitCode::SUCCESS);
    }
    say!("but the table in {PAGE} differs: update it with --backends --write-table")?;
    Ok(ExitCode::FAILURE)
}

#[cfg(test)]
mod tests {
    #[test]
    fn command_line_accepts_every_backend() {
        assert_eq!(
            Vec::from_iter(backends::BACKENDS.iter().map(|it| it.name)),
            super::super::args::BACKENDS
        );
    }
}
