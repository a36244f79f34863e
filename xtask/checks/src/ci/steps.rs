//! The list of steps.

use super::builds::{Build, Builds};
use super::releases::{OLDEST_ROLLING, PREVIOUS};
use super::{installation, lints, platforms, releases, suite, testing};

/// A check that can run alone.
pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) summary: &'static str,
    pub(super) kind: Kind,
    pub(super) needs: &'static [Build],
    pub(super) run: fn(&Builds) -> anyhow::Result<()>,
}

/// Determines when a step runs, and which steps may run beside it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Runs before all other work. A failure ends the run.
    First,
    /// Reads or compiles code, beside the builds.
    Static,
    /// Has deadlines, so it never runs beside a compiler or another real-time step.
    RealTime,
    /// Runs in virtual time, on the processor time that the real-time steps leave.
    Simulated,
}

/// The steps of every run.
pub(super) const DEFAULT: &[Step] = &[
    Step { name: "format", summary: "rustfmt", kind: Kind::First, needs: &[], run: lints::format },
    Step {
        name: "clippy",
        summary: "Clippy on all targets with all features",
        kind: Kind::First,
        needs: &[],
        run: lints::clippy,
    },
    Step {
        name: "scripts",
        summary: "the linters of other languages",
        kind: Kind::Static,
        needs: &[],
        run: lints::scripts,
    },
    Step {
        name: "dependencies",
        summary: "licences, sources and duplicates",
        kind: Kind::Static,
        needs: &[],
        run: lints::dependencies,
    },
    Step { name: "docs", summary: "rustdoc", kind: Kind::Static, needs: &[], run: lints::docs },
    Step {
        name: "api",
        summary: "the public API of the last release",
        kind: Kind::Static,
        needs: &[],
        run: releases::api,
    },
    Step {
        name: "programs",
        summary: "programs written against earlier releases",
        kind: Kind::Static,
        needs: &[],
        run: releases::programs,
    },
    Step {
        name: "test",
        summary: "cargo xtask test, with real engines",
        kind: Kind::RealTime,
        needs: &[Build::Tests],
        run: testing::test,
    },
    Step {
        name: "archives",
        summary: "data stored by earlier releases",
        kind: Kind::RealTime,
        needs: &[Build::Tests],
        run: releases::archives,
    },
    Step {
        name: "simulation",
        summary: "the failure suite in the simulator",
        kind: Kind::Simulated,
        needs: &[Build::Suite],
        run: suite::simulation,
    },
    Step {
        name: "fresh-seeds",
        summary: "the swarm scenarios with the seeds of this commit",
        kind: Kind::Simulated,
        needs: &[Build::Suite],
        run: suite::fresh_seeds,
    },
    Step {
        name: "operators",
        summary: "the programs on simulated machines, under an operator who makes mistakes",
        kind: Kind::Simulated,
        needs: &[Build::Tests],
        run: suite::operators,
    },
];

/// The steps that `--full` adds.
pub(super) const FULL: &[Step] = &[
    Step {
        name: "features",
        summary: "Clippy on the builds that omit features",
        kind: Kind::Static,
        needs: &[],
        run: lints::features,
    },
    Step {
        name: "macos",
        summary: "cargo check for macOS",
        kind: Kind::Static,
        needs: &[],
        run: platforms::macos,
    },
    Step {
        name: "backends",
        summary: "the failure suite on the lock backends",
        kind: Kind::RealTime,
        needs: &[Build::Tests],
        run: suite::backends,
    },
    Step {
        name: "threads",
        summary: "the failure suite on threads, and the drills on servers",
        kind: Kind::RealTime,
        needs: &[Build::Suite],
        run: suite::threads,
    },
    Step {
        name: "processes",
        summary: "the failure suite on node processes",
        kind: Kind::RealTime,
        needs: &[Build::Suite],
        run: suite::processes,
    },
    Step {
        name: "rivals",
        summary: "the failure suite on the reference implementations",
        kind: Kind::RealTime,
        needs: &[Build::Tests],
        run: suite::rivals,
    },
    Step {
        name: "upgrades",
        summary: "rolling upgrades from earlier releases",
        kind: Kind::RealTime,
        needs: &[Build::Tests, Build::Release(PREVIOUS), Build::Release(OLDEST_ROLLING)],
        run: releases::upgrades,
    },
    Step {
        name: "benchmarks",
        summary: "one iteration of every benchmark",
        kind: Kind::RealTime,
        needs: &[Build::Tests],
        run: testing::benchmarks,
    },
    Step {
        name: "playground",
        summary: "the playground as WebAssembly",
        kind: Kind::RealTime,
        needs: &[Build::Tests, Build::Suite],
        run: platforms::playground,
    },
    Step {
        name: "newest-sqlite",
        summary: "the SQLite tests with the newest rusqlite",
        kind: Kind::RealTime,
        needs: &[],
        run: platforms::newest_sqlite,
    },
    Step {
        name: "windows",
        summary: "the lock client for Windows, under Wine",
        kind: Kind::RealTime,
        needs: &[Build::Tests],
        run: platforms::windows,
    },
    Step {
        name: "packages",
        summary: "an installation from the packages",
        kind: Kind::RealTime,
        needs: &[],
        run: installation::packages,
    },
    Step {
        name: "demos",
        summary: "cargo xtask demos",
        kind: Kind::RealTime,
        needs: &[],
        run: testing::demos,
    },
    Step {
        name: "mutants",
        summary: "every planted bug",
        kind: Kind::RealTime,
        needs: &[Build::Suite],
        run: suite::mutants,
    },
    Step {
        name: "search",
        summary: "cargo xtask exhaustive",
        kind: Kind::Simulated,
        needs: &[Build::Suite],
        run: suite::search,
    },
];
