//! `cargo xtask test`: runs the tests of the workspace.

use std::io;
use std::process::{Command, ExitCode};

use crate::say;
use crate::shell::{cargo, step};

/// The features for test builds: the patterns' binaries, which the tests run, and planted bugs. A planted bug is only
/// active in a test that configures it.
const FEATURES: &str = "bully/cli,raft/cli,dlock/cli,quorum/cli,raft/sqlite,bully/mutants,raft/mutants,\
    dlock/mutants,quorum/mutants,cluster/mutants,harness/mutants,wal/mutants,dlock/stream,bully/stream";
/// The features that build the clients of the lock engines.
const ENGINES: &str = "xtask/backends,dlock/postgres,dlock/redis,dlock/etcd,dlock/kubernetes";
/// The features that build the adapters for the reference implementations.
const RIVALS: &str = "harness/rivals,xtask/rivals";

/// The targets whose tests all take minutes: exhaustive searches and PostgreSQL failovers.
///
/// They need their own command, because cargo ignores `--test` beside `--tests`.
pub const SLOW_TARGETS: [&str; 4] = ["--test", "explore", "--test", "postgres"];

/// The other tests that take minutes, by parts of their names: complete runs of the failure suite, the programs of the
/// exercises, the runs of the guide, and the operator's search for planted bugs.
const SLOW: &str = "every_claim_holds the_same_seed_twice_gives programs:: each_command_runs generated_parts_of_the_guide \
    operator_finds_";

/// A set of tests. Each set contains the previous one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Scope {
    /// The tests that are quick to build and to run.
    Default,
    /// Adds the lock backends on PostgreSQL, Redis, etcd and Kubernetes.
    Engines,
    /// Adds the reference implementations and the tests that take minutes.
    All,
}

impl Scope {
    /// Returns `cargo test` with the packages and features of this scope, so that all its uses share one build.
    pub fn cargo_test(self) -> Command {
        let (features, excluded): (&[&str], &[&str]) = match self {
            Self::Default => (&[FEATURES], &["rivals", "lockbench", "backends"]),
            Self::Engines => (&[FEATURES, ENGINES], &["rivals", "lockbench"]),
            Self::All => (&[FEATURES, ENGINES, RIVALS], &[]),
        };
        let mut test = cargo(&["test", "--workspace", "--features", &features.join(",")]);
        test.args(excluded.iter().flat_map(|package| ["--exclude", package]));
        test
    }
}

/// Runs the tests of `scope` whose names contain `filter`. A filter also selects slow tests.
///
/// # Errors
///
/// Fails if cargo cannot be started or a test fails.
pub fn run(filter: Option<&str>, scope: Scope) -> io::Result<ExitCode> {
    let test = || {
        let mut test = scope.cargo_test();
        test.arg("--no-fail-fast").args(filter);
        test
    };
    let includes_slow = scope == Scope::All || filter.is_some();
    let skipped = SLOW.split(' ').filter(|_| !includes_slow).flat_map(|it| ["--skip", it]);
    step("tests", test().args(["--tests", "--"]).args(skipped))?;
    if includes_slow {
        step("slow tests", test().args(SLOW_TARGETS))?;
    }
    step("examples in the docs", test().arg("--doc"))?;
    if scope != Scope::All {
        say!("── tests that take minutes to build or run: skipped; --all includes them")?;
    }
    Ok(ExitCode::SUCCESS)
}
