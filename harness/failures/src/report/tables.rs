//! Formats verdicts for terminals and CI servers.

mod summary;

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};

use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{ColumnConstraint, ContentArrangement, Table};
use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};

use crate::checkers::guarantee::Guarantee;
use crate::implementation::{Implementation, World};
use crate::processes;
use crate::suite::{self, Cell, Finding, Selection, Verdict};

pub use summary::summary;

/// Returns the full text report: a scenario table per world, the table of guarantees, and the violations.
pub fn tables(selection: &Selection, cells: &[Cell]) -> String {
    let mut text = scenarios(selection, cells);
    let _ = writeln!(text, "\nGuarantees (n: runs in which it held)");
    let _ = writeln!(text, "{}", guarantee_table(selection, cells));
    text.push_str(&coverage(cells));
    text.push_str(&not_taken(cells));
    text.push_str(&broken(cells));
    text.push_str(&counterexamples(cells));
    text
}

/// Returns a table per world with the verdict for each implementation in each scenario.
pub fn scenarios(selection: &Selection, cells: &[Cell]) -> String {
    let mut text = String::new();
    for &world in &selection.worlds {
        let _ = writeln!(
            text,
            "\nVerdicts in the {world} world{}. In brackets: the number of runs in which the claims held. Below: \
             the lowest seed that violates an unclaimed guarantee. Beyond: the implementation does not claim to \
             survive the scenario.",
            backend(world)
        );
        let _ = writeln!(text, "{}", scenario_table(selection, cells, world));
    }
    text
}

/// Returns a suffix that names the backend of `world`, if the world has several backends.
fn backend(world: World) -> String {
    match world {
        World::Sim | World::Threads => String::new(),
        World::Net => format!(", {}", processes::kind()),
    }
}

/// Returns a table with a column named `first`, followed by a column per implementation.
fn new_table(first: &str, selection: &Selection) -> Table {
    let mut table = Table::new();
    table.load_style(UTF8_FULL_CONDENSED).set_content_arrangement(ContentArrangement::Dynamic);
    table.set_header(
        std::iter::once(first).chain(selection.implementations.iter().map(|it| it.name)),
    );
    if !table.is_tty() {
        table.set_width(160);
    }
    table
}

fn scenario_table(selection: &Selection, cells: &[Cell], world: World) -> Table {
    let mut table = new_table("scenario", selection);
    if let Some(names) = table.column_mut(0) {
        names.set_constraint(ColumnConstraint::ContentWidth);
    }
    for scenario in &selection.scenarios {
        let own = cells.iter().filter(|cell| cell.world == world && cell.scenario == scenario.name);
        let cell = |implementation: &Implementation| {
            let cell = own.clone().find(|cell| cell.implementation == implementation.name);
            cell.map_or_else(String::new, Cell::to_string)
        };
        let row = std::iter::once(scenario.name.to_owned());
        table.add_row(row.chain(selection.implementations.iter().map(cell)));
    }
    table
}

fn guarantee_table(selection: &Selection, cells: &[Cell]) -> Table {
    let mut table = new_table("guarantee", selection);
    for guarantee in Guarantee::ALL {
        let word = |implementation: &Implementation| {
            Standing::of(implementation, guarantee, cells).to_string()
        };
        let row = std::iter::once(guarantee.name().to_owned());
        table.add_row(row.chain(selection.implementations.iter().map(word)));
    }
    table
}

/// The overall result for one guarantee of one implementation, across all runs.
enum Standing<'a> {
    /// The guarantee does not apply to the implementation.
    NotJudged,
    /// The guarantee is not claimed, and no run exercised it.
    NotTried,
    /// The guarantee is claimed and held in `runs` runs. `beyond` is a violation from outside the fault model.
    Held { runs: u64, beyond: Option<(&'a Cell, &'a Finding)> },
    /// The guarantee is claimed and was violated.
    Broken { by: (&'a Cell, &'a Finding) },
    /// The guarantee is not claimed. `example` is a counterexample, if a run found any.
    NotClaimed { example: Option<(&'a Cell, &'a Finding)> },
}

impl<'a> Standing<'a> {
    fn of(implementation: &Implementation, guarantee: Guarantee, cells: &'a [Cell]) -> Self {
        if !implementation.judges(guarantee) {
            return Self::NotJudged;
        }
        let (mut runs, mut found, mut shown) = (0, None, None);
        for cell in cells.iter().filter(|cell| cell.implementation == implementation.name) {
            if !implementation.judges_in(guarantee, cell.world) {
                continue;
            }
            if let Verdict::Judged { broken, counterexamples } = &cell.verdict {
                runs += cell.at_stake(guarantee);
                let of_it = |findings: &'a [Finding]| {
                    findings.iter().find(|it| it.guarantee == guarantee).map(|it| (cell, it))
                };
                found = found.or_else(|| of_it(broken));
                shown = shown.or_else(|| of_it(counterexamples));
            }
        }
        match (found, implementation.claims.contains(&guarantee)) {
            (Some(by), _) => Self::Broken { by },
            (None, true) => Self::Held { runs, beyond: shown },
            (None, false) if shown.is_none() && runs == 0 => Self::NotTried,
            (None, false) => Self::NotClaimed { example: shown },
        }
    }
}

impl fmt::Display for Standing<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotJudged => f.write_str("–"),
            Self::NotTried | Self::Held { runs: 0, beyond: None } => f.write_str("not tried"),
            Self::Held { runs, beyond } => {
                match runs {
                    0 => f.write_str("not tried")?,
                    runs => write!(f, "holds ({runs})")?,
                }
                let Some((cell, finding)) = beyond else { return Ok(()) };
                write!(f, "\n(beyond: {} seed {})", cell.scenario, finding.seed)
            }
            Self::Broken { by: (cell, finding) } => {
                write!(f, "BROKEN: {} seed {}", cell.scenario, finding.seed)
            }
            Self::NotClaimed { example: Some((cell, finding)) } => {
                write!(f, "not claimed: {} seed {}", cell.scenario, finding.seed)
            }
            Self::NotClaimed { example: None } => f.write_str("not claimed"),
        }
    }
}

/// Returns a line per implementation with the number of rare states reached and the run counts of the three rarest
/// states. States that were never reached count as the rarest.
pub fn coverage(cells: &[Cell]) -> String {
    let mut text = String::new();
    for (name, coverage) in suite::coverage(cells) {
        let reached = coverage.states.iter().filter(|(_, runs)| *runs > 0).count();
        let mut rarest = coverage.states.clone();
        rarest.sort_by_key(|(_, runs)| *runs);
        let rarest: Vec<String> =
            rarest.iter().take(3).map(|(state, runs)| format!("{state} ({runs})")).collect();
        let all = coverage.states.len();
        let rarest = rarest.join(", ");
        let _ = writeln!(text, "Rare states, {name}: {reached} of {all} reached; rarest: {rarest}");
    }
    text
}

/// Lists the scenarios that were not run, with one line per implementation and reason.
pub fn not_taken(cells: &[Cell]) -> String {
    let alike = |a: &Cell, b: &Cell| {
        a.implementation == b.implementation && a.world == b.world && a.verdict == b.verdict
    };
    let mut text = String::new();
    for (place, cell) in cells.iter().enumerate() {
        let Verdict::CannotTake { why } = &cell.verdict else { continue };
        if cells[..place].iter().any(|told| alike(told, cell)) {
            continue;
        }
        let scenarios: Vec<&str> =
            cells.iter().filter(|other| alike(other, cell)).map(|other| other.scenario).collect();
        let Cell { implementation, world, .. } = cell;
        let scenarios = scenarios.join(", ");
        let _ = writeln!(text, "Not run: {implementation} in {world}, {scenarios}: {why}");
    }
    text
}

/// Lists the violated claims and the vacuous runs, each with its replay command.
pub fn broken(cells: &[Cell]) -> String {
    let mut text = String::new();
    for cell in cells {
        match &cell.verdict {
            Verdict::Judged { broken, .. } => {
                for finding in broken {
                    let _ = writeln!(text, "\nBROKEN {}: {}", place(cell), finding.guarantee);
                    write_finding(&mut text, cell, finding);
                }
            }
            Verdict::Vacuous { seed, why } => {
                let _ = writeln!(text, "\nVACUOUS {}, seed {seed}: {why}", place(cell));
                let _ = writeln!(text, "    replay: {}", cell.replay(*seed));
            }
            Verdict::CannotTake { .. } => {}
        }
    }
    text
}

/// Lists one counterexample for each guarantee that an implementation does not claim.
pub fn counterexamples(cells: &[Cell]) -> String {
    let mut text = String::new();
    let mut seen = BTreeSet::new();
    for cell in cells {
        let Verdict::Judged { counterexamples, .. } = &cell.verdict else { continue };
        for finding in counterexamples {
            if seen.insert((cell.implementation, finding.guarantee)) {
                let _ = writeln!(text, "\nNot claimed by {}: {}", place(cell), finding.guarantee);
                write_finding(&mut text, cell, finding);
            }
        }
    }
    text
}

fn place(cell: &Cell) -> String {
    format!("{} × {} × {}", cell.implementation, cell.scenario, cell.world)
}

fn write_finding(text: &mut String, cell: &Cell, finding: &Finding) {
    for line in finding.what.lines() {
        let _ = writeln!(text, "    {line}");
    }
    let _ = writeln!(text, "    replay: {}", cell.replay(finding.seed));
}

/// Returns a JUnit report with a test suite per implementation and world, and a test case per scenario.
///
/// # Errors
/// Returns an error if the report cannot be serialized as XML.
pub fn junit(cells: &[Cell]) -> Result<String, quick_junit::SerializeError> {
    junit_report(cells).to_string()
}

pub(super) fn junit_report(cells: &[Cell]) -> quick_junit::Report {
    let mut report = quick_junit::Report::new("conformance");
    let mut suites: Vec<(String, TestSuite)> = Vec::new();
    for cell in cells {
        let name = format!("{} in {}", cell.implementation, cell.world);
        let place = suites.iter().position(|(known, _)| *known == name).unwrap_or_else(|| {
            suites.push((name.clone(), TestSuite::new(name)));
            suites.len() - 1
        });
        suites[place].1.add_test_case(TestCase::new(cell.scenario, junit_status(cell)));
    }
    report.add_test_suites(suites.into_iter().map(|(_, suite)| suite));
    report
}

fn junit_status(cell: &Cell) -> TestCaseStatus {
    let (mut status, message) = match &cell.verdict {
        Verdict::Judged { broken, .. } if broken.is_empty() => return TestCaseStatus::success(),
        Verdict::Judged { broken, .. } => {
            let lines = broken.iter().map(|it| {
                format!("{}: {}\nreplay: {}", it.guarantee, it.what, cell.replay(it.seed))
            });
            (TestCaseStatus::non_success(NonSuccessKind::Failure), Vec::from_iter(lines).join("\n"))
        }
        Verdict::Vacuous { seed, why } => {
            let message = format!("vacuous at seed {seed}: {why}\nreplay: {}", cell.replay(*seed));
            (TestCaseStatus::non_success(NonSuccessKind::Error), message)
        }
        Verdict::CannotTake { why } => (TestCaseStatus::skipped(), why.clone()),
    };
    status.set_message(message);
    status
}
