//! `cargo xtask mutants`: tests the checkers with planted bugs.

use std::path::PathBuf;

/// Plant bugs one at a time, and report the check that catches each. Also plant harmless changes, which no check may
/// flag.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Select only the bugs whose name contains this text
    filter: Option<String>,
    /// Search all scenarios for the fastest way to catch each bug, instead of using the known scenarios
    #[arg(long)]
    scan: bool,
    /// Print the names of the bugs, without planting them
    #[arg(long, conflicts_with_all = ["scan", "json"])]
    list: bool,
    /// Write the results to this file as JSON, for `cargo xtask conformance --report`
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
}

#[cfg(not(feature = "mutants"))]
pub(crate) fn run(args: &Args) -> anyhow::Result<std::process::ExitCode> {
    // Only the build with the `mutants` feature reads these arguments.
    let Args { filter: _, scan: _, list: _, json: _ } = args;
    crate::rebuild::again_with("mutants")
}

#[cfg(feature = "mutants")]
pub(crate) use planted::run;

#[cfg(feature = "mutants")]
mod planted {
    use std::collections::BTreeSet;
    use std::fs;
    use std::process::ExitCode;
    use std::time::Instant;

    use anyhow::{Context, bail};
    use cluster::command::say;
    use comfy_table::Table;
    use comfy_table::presets::UTF8_FULL_CONDENSED;
    use failures::drills;
    use failures::mutants::{self, Detector, Planted, Verdict};
    use failures::report::page::Killed;

    use super::Args;

    pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
        let start = Instant::now();
        let is_wanted = |name: String| args.filter.as_ref().is_none_or(|it| name.contains(it));
        let wanted = |planted: &Planted| is_wanted(planted.to_string());
        if let Some(filter) = &args.filter {
            check_filter(filter, args.scan)?;
        }
        if args.list {
            let (of_protocols, of_drills) = (mutants::all(), drills::planted());
            let names = of_protocols.iter().map(Planted::to_string);
            let names = names.chain(of_drills.iter().map(ToString::to_string));
            names.filter(|it| is_wanted(it.clone())).try_for_each(|it| say!("{it}"))?;
            return Ok(ExitCode::SUCCESS);
        }
        if args.scan {
            for planted in mutants::all().into_iter().filter(wanted) {
                say!("{planted}: {:?}", mutants::scan(&planted))?;
            }
            return Ok(ExitCode::SUCCESS);
        }
        let mut table = Table::new();
        table.load_style(UTF8_FULL_CONDENSED);
        table.set_header(["where", "bug", "caught by", "breaks", "seeds needed"]);
        let mut killed = Vec::new();
        let mut missed = Vec::new();
        for planted in mutants::all().into_iter().filter(wanted) {
            let verdict = mutants::judge(&planted);
            let [by, breaks, seeds] = table_cells(&verdict);
            table.add_row([planted.place, &planted.name, &by, &breaks, &seeds]);
            if !matches!(verdict, Verdict::Caught { .. }) {
                missed.push(planted.to_string());
            }
            killed.push(row(&planted, &verdict, false));
        }
        for planted in drills::planted().iter().filter(|it| is_wanted(it.to_string())) {
            let caught = planted.hunt().map(|failure| failure.seed);
            let by = caught.map(|_| format!("drill: {}", planted.drill.name));
            let seeds = caught.map_or("–".to_owned(), |seed| seed.to_string());
            table.add_row([
                planted.place,
                &planted.name,
                by.as_deref().unwrap_or("nothing"),
                "–",
                &seeds,
            ]);
            if caught.is_none() {
                missed.push(planted.to_string());
            }
            let (mutant, pattern) = (planted.name.clone(), planted.place.to_owned());
            killed.push(Killed {
                mutant,
                pattern,
                by,
                seeds: caught.unwrap_or(0),
                harmless: false,
            });
        }
        let bugs = killed.len();
        let mut flagged = Vec::new();
        for planted in mutants::harmless().into_iter().filter(wanted) {
            let verdict = mutants::judge_harmless(&planted);
            let [by, breaks, _] = table_cells(&verdict);
            table.add_row([planted.place, &planted.name, &by, &breaks, "harmless"]);
            if let Verdict::Caught { .. } = verdict {
                flagged.push(planted.to_string());
            }
            killed.push(row(&planted, &verdict, true));
        }
        say!("{table}")?;
        let (caught, harmless) = (bugs - missed.len(), killed.len() - bugs);
        say!(
            "{caught} of {bugs} bugs caught, {} of {harmless} harmless changes flagged, in {:.0} s",
            flagged.len(),
            start.elapsed().as_secs_f64(),
        )?;
        if let Some(path) = &args.json {
            let json = serde_json::to_string_pretty(&killed).context("the matrix as JSON")?;
            fs::write(path, json).with_context(|| format!("--json {}", path.display()))?;
        }
        for name in &missed {
            say!("NOT CAUGHT: {name}")?;
        }
        for name in &flagged {
            say!("FLAGGED, though harmless: {name}")?;
        }
        let passed = missed.is_empty() && flagged.is_empty();
        Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }

    /// Checks that `filter` matches at least one planted bug or harmless change.
    fn check_filter(filter: &str, scans: bool) -> anyhow::Result<()> {
        let mut known = mutants::all();
        if !scans {
            known.extend(mutants::harmless());
        }
        let in_drills =
            !scans && drills::planted().iter().any(|it| it.to_string().contains(filter));
        if in_drills || known.iter().any(|planted| planted.to_string().contains(filter)) {
            return Ok(());
        }
        let places: BTreeSet<&str> = known.iter().map(|planted| planted.place).collect();
        let places = Vec::from_iter(places).join(", ");
        bail!("no planted bug has {filter:?} in its name; planted bugs exist in {places}");
    }

    /// Returns the table cells for a verdict: the detector, the violated guarantee and the number of seeds needed.
    fn table_cells(verdict: &Verdict) -> [String; 3] {
        match verdict {
            Verdict::Caught { by: Detector::Suite { scenario, guarantee }, seeds } => {
                [scenario.to_string(), guarantee.to_string(), seeds.to_string()]
            }
            Verdict::Caught { by: Detector::Exhaustive { run, invariant }, .. } => {
                [format!("exhaustive: {run}"), invariant.to_string(), "–".to_owned()]
            }
            Verdict::Missed => ["nothing".to_owned(), "–".to_owned(), "–".to_owned()],
        }
    }

    fn row(planted: &Planted, verdict: &Verdict, harmless: bool) -> Killed {
        let (by, seeds) = match verdict {
            Verdict::Caught { seeds, .. } => (Some(table_cells(verdict)[0].clone()), *seeds),
            Verdict::Missed => (None, 0),
        };
        let (mutant, pattern) = (planted.name.clone(), planted.place.to_owned());
        Killed { mutant, pattern, by, seeds, harmless }
    }
}
