//! Exhaustive model checking of small clusters.
//!
//! Scenarios sample many runs. For three nodes and a few steps, it is feasible to check *every* schedule instead.
//! [`cluster::explore`] does this with the same node code that runs in production. This module defines the named
//! models. Each model consists of a cluster, a script of requests, bounds on faults and timers, and the properties to
//! check.
//!
//! A model that is expected to hold must be explored exhaustively. A model that is expected to fail must violate the
//! stated property, and yields a shortest counterexample. The failing models demonstrate that the checks can detect
//! violations.

pub mod atomic;
mod bully;
#[cfg(feature = "mutants")]
mod hunt;
mod locks;
mod model;
mod quorum;
mod raft;
mod service;

pub use cluster::explore::{Counterexample, Limits, Report, Verdict};

#[cfg(feature = "mutants")]
pub(crate) use hunt::hunt;

/// A named model-checking run.
#[derive(Clone, Copy)]
pub struct Run {
    /// The pattern under test.
    pub pattern: &'static str,
    /// The name of the run.
    pub name: &'static str,
    /// A one-line description of the cluster, the requests and the faults.
    pub about: &'static str,
    /// The expected result.
    pub expected: Expected,
    explore: fn(&Limits) -> Report,
}

/// The expected result of a model-checking run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expected {
    /// The search is exhaustive, and every property holds.
    Holds,
    /// The named property is violated.
    Breaks(&'static str),
}

impl Run {
    /// Creates a run in which every property is expected to hold.
    const fn new(
        pattern: &'static str,
        name: &'static str,
        explore: fn(&Limits) -> Report,
    ) -> Self {
        Self { pattern, name, about: "", expected: Expected::Holds, explore }
    }

    const fn about(self, about: &'static str) -> Self {
        Self { about, ..self }
    }

    const fn breaks(self, property: &'static str) -> Self {
        Self { expected: Expected::Breaks(property), ..self }
    }

    /// Explores the model within `limits`.
    pub fn explore(&self, limits: &Limits) -> Report {
        (self.explore)(limits)
    }

    /// Returns `true` if `report` matches the expected result.
    pub fn is_as_expected(&self, report: &Report) -> bool {
        match (&report.verdict, self.expected) {
            (Verdict::Exhausted, Expected::Holds) => true,
            (Verdict::Broken(counterexample), Expected::Breaks(guarantee)) => {
                counterexample.broken.guarantee == guarantee
            }
            _ => false,
        }
    }
}

/// Returns all runs in presentation order.
pub fn runs() -> impl Iterator<Item = Run> {
    [bully::RUNS, raft::RUNS, raft::membership::RUNS, locks::RUNS, service::RUNS, quorum::RUNS]
        .into_iter()
        .flatten()
        .copied()
}
