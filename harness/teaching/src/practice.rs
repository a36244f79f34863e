//! Runs students' programs under the suite. A program can be written in any language and exchanges JSON lines on
//! standard input and output.
//!
//! ```text
//!  Exercise ── scenario, seed ─▶ run ─▶ InSim<Programs> ─▶ ProgramNode ── lines ─▶ a process
//!                                │                            ▲                       │
//!                                ▼                            └── lines, `tick_ok` ◀──┘
//!                              Trial: what broke, its picture, what the nodes printed
//! ```
//!
//! The lines follow Maelstrom's protocol (jepsen-io/maelstrom, `doc/protocol.md`), with an optional `tick` request
//! that carries the current time. A program handles its input in order, so its reply to a tick shows that it has
//! processed all earlier lines. This lets programs run in virtual time, because the simulator waits for that reply
//! before it continues. A program that does not reply to ticks runs in real time: see [`Exercise::for_maelstrom`].

mod exercise;
mod lin_kv;
mod message;
mod node;
mod process;
mod protocol;
mod rules;
mod session;
mod words;

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use rayon::iter::{IntoParallelIterator, ParallelIterator};

use failures::checkers::guarantee::Violation;
use failures::implementation::start_with;
use failures::report::page;
use failures::report::recording::{About, Recording};
use failures::run::{NoRun, Report, run_case};
use failures::scenario::Scenario;
use failures::scenario::case::Case;
use failures::shrink::gravest;

pub use exercise::{ALL, Exercise};
use node::Programs;
pub use process::Program;
pub use rules::script::BrokenRule;
pub use session::Fault;
use session::Session;

/// The default real-time timeout for a program's reply to a tick.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// One run of a program through a scenario.
pub struct Trial {
    case: Case,
    report: Report,
    session: Arc<Session>,
    failure: Option<Failure>,
}

/// The reason why a trial failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Failure {
    /// The program exited, hung or violated the protocol.
    #[error("{0}")]
    Fault(Fault),
    /// The program violated a required guarantee.
    #[error("{0}")]
    Broken(Violation),
    /// Too little happened for the run to be meaningful.
    #[error("{0}")]
    Vacuous(String),
}

impl Exercise {
    /// Runs `program` through `scenario` once for each of `seeds`, in parallel.
    ///
    /// Returns the first failed trial. If none failed, returns the first trial that violated a guarantee that the
    /// exercise does not require, or else the first trial.
    ///
    /// # Errors
    /// Returns an error if `seeds` is empty, the scenario does not apply to the exercise, or the directory for the
    /// program's output cannot be created.
    pub fn judge(
        &self,
        program: &Program,
        scenario: &Scenario,
        seeds: RangeInclusive<u64>,
    ) -> Result<Trial, TrialError> {
        let trials = seeds.into_par_iter().map(|seed| self.run(program, scenario, seed));
        let rank = |trial: &Trial| (trial.failure.is_some(), !trial.report.violations.is_empty());
        let first = trials.try_reduce_with(|first, second| {
            Ok(if rank(&second) > rank(&first) { second } else { first })
        });
        first.unwrap_or(Err(TrialError::NoSeed))
    }

    fn run(&self, program: &Program, scenario: &Scenario, seed: u64) -> Result<Trial, TrialError> {
        let session = Session::new(program, self.protocol)?;
        let mut implementation = self.implementation();
        implementation.start = start_with::<Programs>(Arc::clone(&session));
        let case = self.case(scenario, seed);
        let report = run_case(&implementation, &case, true)?;
        let claimed = |it: &&Violation| implementation.claims.contains(&it.guarantee);
        let broken = gravest(&implementation, &case, &report.violations).filter(claimed).cloned();
        let fault = session.fault().cloned().map(Failure::Fault);
        let vacuous = || report.vacuous.clone().map(Failure::Vacuous);
        let failure = fault.or(broken.map(Failure::Broken)).or_else(vacuous);
        Ok(Trial { case, report, session, failure })
    }
}

/// The reason why a trial could not run.
#[derive(Debug, thiserror::Error)]
pub enum TrialError {
    /// The scenario could not be run.
    #[error(transparent)]
    NoRun(#[from] NoRun),
    /// The range of seeds was empty.
    #[error("expected at least one seed")]
    NoSeed,
    /// The program's output cannot be stored.
    #[error("cannot store the program's output: {0}")]
    Logs(#[from] io::Error),
}

impl Trial {
    /// Returns the reason for the failure, if the trial failed.
    pub fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// Returns the seed of the trial.
    pub fn seed(&self) -> u64 {
        self.case.seed
    }

    /// Returns the violations of guarantees that the exercise does not require.
    pub fn unclaimed(&self, exercise: &Exercise) -> impl Iterator<Item = &Violation> {
        let claims = exercise.implementation().claims;
        self.report.violations.iter().filter(|it| !claims.contains(&it.guarantee))
    }

    /// Writes the run's report page and the nodes' standard error output to `dir`, which is created if necessary. The
    /// files are named after the exercise, with the extensions `.html` and `.log`. `replay` is the command that
    /// reproduces the run.
    ///
    /// # Errors
    /// Returns an error if a file cannot be written.
    pub fn write(&self, exercise: &Exercise, replay: String, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)?;
        let printed = self.session.combined_log(self.case.nodes);
        fs::write(dir.join(exercise.name).with_extension("log"), printed)?;
        let claims = exercise.implementation().claims;
        let summary = Scenario::named(&self.case.scenario).map_or("", |scenario| scenario.summary);
        let implementation = exercise.name;
        let about = About { implementation, claims, case: &self.case, summary, replay };
        let mut recording = Recording::of(about, &self.report);
        if let Some(Failure::Broken(violation)) = &self.failure {
            recording = recording.on(violation.guarantee);
        }
        let page = page::explained(&recording, None);
        fs::write(dir.join(exercise.name).with_extension("html"), page)
    }
}
