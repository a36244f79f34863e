//! Reports that include the results of the operator drills.

use std::io;
use std::path::Path;

use maud::{Markup, html};
use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};
use serde::Serialize;

use super::page::{self, Drills, Extras};
use super::recording::Recording;
use crate::drills::DrillResult;
use crate::suite::Cell;

/// Returns `cells` as a JSON array. The first cell of each implementation lists that implementation's drills in the
/// additional field `drills`.
///
/// # Errors
/// Returns an error if a cell cannot be serialized.
pub fn json(cells: &[Cell], drills: &[DrillResult]) -> serde_json::Result<String> {
    #[derive(Serialize)]
    struct Row<'a> {
        #[serde(flatten)]
        cell: &'a Cell,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        drills: Vec<&'a DrillResult>,
    }
    let mut remaining = Vec::from_iter(drills);
    let rows = cells.iter().map(|cell| {
        let drills = remaining.extract_if(.., |it| it.implementation == cell.implementation);
        Row { cell, drills: drills.collect() }
    });
    serde_json::to_string_pretty(&Vec::from_iter(rows))
}

/// Like [`junit`](super::junit), but adds a test suite with the drills, if any ran.
///
/// # Errors
/// Returns an error if the report cannot be serialized.
pub fn junit(
    cells: &[Cell],
    drills: &[DrillResult],
) -> Result<String, quick_junit::SerializeError> {
    let mut suite = TestSuite::new("operator drills");
    for drill in drills {
        let mut status = TestCaseStatus::success();
        if let Some(message) = drill.failure_message() {
            status = TestCaseStatus::non_success(NonSuccessKind::Failure);
            status.set_message(message);
        }
        let name = format!("{} of {}", drill.name, drill.implementation);
        suite.add_test_case(TestCase::new(name, status));
    }
    let mut report = super::tables::junit_report(cells);
    report.add_test_suites((!drills.is_empty()).then_some(suite));
    report.to_string()
}

/// Like [`page::write`], but the index also lists `drills`, and its headline counts the drills that failed.
///
/// # Errors
/// Returns an error if a file cannot be written.
pub fn write_pages(
    dir: &Path,
    cells: &[Cell],
    extras: &Extras<'_>,
    recordings: &[Recording],
    drills: &[DrillResult],
) -> io::Result<()> {
    let failed = drills.iter().filter(|drill| drill.failure.is_some()).count();
    let section = if drills.is_empty() { Markup::default() } else { table(drills) };
    page::write_with(dir, cells, extras, recordings, &Drills { failed, section })
}

fn table(drills: &[DrillResult]) -> Markup {
    html! {
        section #drills aria-labelledby="drills-title" {
            h2 #drills-title { "Operator drills" }
            table {
                thead { tr { th { "Drill" } th { "Implementation" } th { "Result" } } }
                tbody {
                    @for drill in drills {
                        tr {
                            td { (drill.name) }
                            td { (drill.implementation) }
                            @match drill.failure_message() {
                                Some(message) => td { strong { "FAILED: " } (message) },
                                None => td { "passed, runs: " (drill.runs) },
                            }
                        }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drills::Failure;

    #[test]
    fn report_headline_counts_failed_operator_drills() -> io::Result<()> {
        let dir = tempfile::tempdir()?;
        let extras = Extras {
            implementations: &[],
            seeds: 1,
            took: None,
            pages: &[],
            coverage: &[],
            mutants: &[],
        };
        for fails in [false, true] {
            let failure = fails.then(|| Failure { seed: 7, problem: "a write is lost".to_owned() });
            let drill = DrillResult { name: "upgrade", implementation: "raft", runs: 0, failure };
            write_pages(dir.path(), &[], &extras, &[], &[drill])?;
            let index = std::fs::read_to_string(dir.path().join("index.html"))?;
            assert_eq!(index.contains(">1 operator drill failed.</h1>"), fails);
            assert_eq!(index.matches("<td>upgrade</td>").count(), 1);
        }
        Ok(())
    }
}
