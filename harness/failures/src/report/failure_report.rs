//! The detailed report of a finding: a fully traced replay of the run, and the smallest run found that violates the
//! same guarantee.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rayon::iter::{IndexedParallelIterator, IntoParallelRefIterator, ParallelIterator};

use crate::implementation::Implementation;
use crate::report::page;
use crate::report::recording::{About, Recording};
use crate::run::{Report, run_case};
use crate::scenario::Scenario;
use crate::scenario::case::{Case, Options};
use crate::shrink::shrink;
use crate::suite::{Cell, Finding, Selection, Verdict};

/// The detailed report of a finding.
#[derive(Clone, Debug)]
pub struct FailureReport {
    /// The run that produced the finding.
    pub recording: Recording,
    /// The smallest case found with the same violation, and its recording. `None` if the run cannot be replayed.
    pub shrunk: Option<(Case, Recording)>,
    /// The directory for the report's pages.
    dir: PathBuf,
}

impl FailureReport {
    /// Builds the report for `finding` in `cell`. Replays the run if it is deterministic, and otherwise uses the
    /// original run. The pages refer to files in `dir`, and must be written there.
    ///
    /// Returns `None` if the run does not show the violation.
    pub fn of(
        implementation: &Implementation,
        scenario: &Scenario,
        cell: &Cell,
        finding: &Finding,
        dir: &Path,
    ) -> Option<Self> {
        let options = Options {
            world: cell.world,
            seed: finding.seed,
            nodes: cell.nodes,
            span: cell.span,
            trace: true,
        };
        let case = Case::draw(implementation, scenario, &options);
        let claims = case.claims(implementation);
        let guarantee = finding.guarantee;
        let record = |case: &Case, report: &Report, replay: String| {
            report.violations.iter().find(|violation| violation.guarantee == guarantee)?;
            let (implementation, summary) = (implementation.name, scenario.summary);
            let about = About { implementation, claims, case, summary, replay };
            Some(Recording::of(about, report).on(guarantee))
        };
        let again = |case: &Case| run_case(implementation, case, true).ok();
        let replay = cell.replay(finding.seed);
        let mut recording = match &cell.shown {
            Some(report) => record(&case, report, replay),
            None => record(&case, &again(&case)?, replay),
        }?;
        let name = page::name_of(&recording);
        let stem = name.trim_end_matches(".html");
        let shrunk = shrink(implementation, &case, guarantee).and_then(|shrunk| {
            let file = dir.join(format!("{stem}.toml"));
            let replay = format!("cargo xtask conformance --scenario-file {}", file.display());
            let text = shrunk.case.to_toml();
            let page = record(&shrunk.case, &again(&shrunk.case)?, replay)?;
            let page = page.with_schedules(Some(text), None);
            Some((shrunk.case, page))
        });
        recording.shrunk_page = shrunk.as_ref().map(|_| format!("{stem}.shrunk.html"));
        let text = shrunk.as_ref().map(|(case, _)| case.to_toml());
        let recording = recording.with_schedules(Some(case.to_toml()), text);
        Some(Self { recording, shrunk, dir: dir.to_owned() })
    }

    /// Writes the shrunk case and its page next to the page of the original run.
    ///
    /// # Errors
    /// Returns an error if a file cannot be written.
    pub fn write_shrunk(&self) -> io::Result<()> {
        let Some((case, recording)) = &self.shrunk else { return Ok(()) };
        let name = page::name_of(&self.recording);
        let stem = name.trim_end_matches(".html");
        fs::write(self.dir.join(format!("{stem}.toml")), case.to_toml())?;
        fs::write(self.dir.join(format!("{stem}.shrunk.html")), page::failure(recording))
    }
}

/// A finding with its implementation, scenario and cell.
type Found<'a> = (&'a Implementation, &'a Scenario, &'a Cell, &'a Finding);

/// Builds reports for the [selected](worth_telling) findings of `cells`. The pages must be written to `dir`.
pub fn tell(selection: &Selection, cells: &[Cell], dir: &Path) -> Vec<FailureReport> {
    let worth = worth_telling(selection, cells);
    let told =
        worth.par_iter().with_max_len(1).map(|&(implementation, scenario, cell, finding)| {
            FailureReport::of(implementation, scenario, cell, finding, dir)
        });
    told.collect::<Vec<_>>().into_iter().flatten().collect()
}

/// Returns the findings of `cells` that get a page: every violated claim, and the first counterexample for each
/// implementation and disclaimed guarantee.
pub fn worth_telling<'a>(selection: &'a Selection, cells: &'a [Cell]) -> Vec<Found<'a>> {
    let mut seen = BTreeSet::new();
    let mut worth = Vec::new();
    for cell in cells {
        let Verdict::Judged { broken, counterexamples } = &cell.verdict else { continue };
        let named = |one: &&Implementation| one.name == cell.implementation;
        let Some(implementation) = selection.implementations.iter().find(named) else { continue };
        let named = |one: &&Scenario| one.name == cell.scenario;
        let Some(scenario) = selection.scenarios.iter().find(named) else { continue };
        worth.extend(broken.iter().map(|finding| (implementation, scenario, cell, finding)));
        for finding in counterexamples {
            if seen.insert((cell.implementation, finding.guarantee)) {
                worth.push((implementation, scenario, cell, finding));
            }
        }
    }
    worth
}
