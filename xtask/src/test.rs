//! `cargo xtask test`: runs every test of the workspace.

use std::process::{Command, ExitCode};

use cluster::command::say;

use crate::shell::{cargo, step};

/// Run every test of the workspace.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Run only the tests whose name contains this text.
    filter: Option<String>,
    /// Also test the adapters for the reference implementations, which are slow to build. This is the default if this
    /// command was built with the `rivals` feature.
    #[arg(long, default_value_t = cfg!(feature = "rivals"))]
    rivals: bool,
}

/// The features for test builds: the patterns' binaries, which the tests run, and planted bugs. A planted bug is only
/// active in a test that configures it.
const FEATURES: &str = "bully/cli,raft/cli,dlock/cli,quorum/cli,bully/mutants,raft/mutants,dlock/mutants,\
    quorum/mutants,cluster/mutants,harness/mutants,wal/mutants";
/// The features that build the adapters for the reference implementations.
const ADAPTERS: &str = "harness/rivals,xtask/rivals";
/// The targets that contain tests. Of the patterns' binaries, only `raft` and `quorum` have unit tests.
pub(crate) const TARGETS: [&str; 5] = ["--tests", "--bin", "raft", "--bin", "quorum"];

/// Returns `cargo <command>` for the whole workspace with the tests' features, so that all such builds share their
/// artifacts.
pub(crate) fn cargo_as_tested(command: &str, rivals: bool) -> Command {
    let mut cargo = cargo(&[command, "--workspace", "--features", FEATURES]);
    if rivals {
        cargo.args(["--features", ADAPTERS]);
    } else {
        cargo.args(["--exclude", "rivals"]);
    }
    cargo
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let filter = args.filter.as_deref();
    for (what, targets) in [("tests", TARGETS.as_slice()), ("examples in the docs", &["--doc"])] {
        step(what, cargo_as_tested("test", args.rivals).args(targets).args(filter))?;
    }
    if !args.rivals {
        say!("── tests of the rivals' adapters: skipped; --rivals builds and runs them")?;
    }
    Ok(ExitCode::SUCCESS)
}
