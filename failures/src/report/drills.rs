//! Reports that include the results of the operator drills.

use std::path::Path;
use std::{fs, io};

use maud::html;
use quick_junit::{NonSuccessKind, TestCase, TestCaseStatus, TestSuite};
use serde::Serialize;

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

/// Adds a table of `drills` to the index that [`page::write`](super::page::write) wrote to `dir`. The table is the first
/// section if a drill failed, and otherwise the last.
///
/// # Errors
/// Returns an error if the index cannot be read or written.
pub fn add_to_index(dir: &Path, drills: &[DrillResult]) -> io::Result<()> {
    if drills.is_empty() {
        return Ok(());
    }
    let section = html! {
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
    .into_string();
    let path = dir.join("index.html");
    let index = fs::read_to_string(&path)?;
    let index = match drills.iter().any(|drill| drill.failure.is_some()) {
        true => index.replacen("<main>", &format!("<main>{section}"), 1),
        false => index.replacen("</main>", &format!("{section}</main>"), 1),
    };
    fs::write(path, index)
}
