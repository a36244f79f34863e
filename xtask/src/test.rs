//! `cargo xtask test`: every test of the workspace.

use std::process::{Command, ExitCode};

use cluster::command::say;

use crate::shell::{cargo, step};

/// Run every test of the workspace.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only tests with this in their name.
    filter: Option<String>,
    /// Those of the rivals' adapters too, which take long to build. It goes without saying where this
    /// command is itself built with the feature `rivals`.
    #[arg(long, default_value_t = cfg!(feature = "rivals"))]
    rivals: bool,
}

/// What the tests are built with: the binaries of the patterns, which their tests run, and planted bugs, of which a
/// test has none but by its own configuration.
const FEATURES: &str = "bully/cli,raft/cli,dlock/cli,quorum/cli,bully/mutants,raft/mutants,dlock/mutants,\
    quorum/mutants,cluster/mutants,harness/mutants,wal/mutants";
/// What builds the rivals' adapters.
const ADAPTERS: &str = "harness/rivals,xtask/rivals";
/// The targets with tests. Of binaries that their own tests run, `raft` and `quorum` have some inside.
pub(crate) const TARGETS: [&str; 5] = ["--tests", "--bin", "raft", "--bin", "quorum"];

/// `cargo` with `command` for the whole workspace, built as for the tests: so all that is built this way is built once.
pub(crate) fn cargo_as_tested(command: &str, rivals: bool) -> Command {
    let mut cargo = cargo(&[command, "--workspace", "--features", FEATURES]);
    if rivals {
        cargo.args(["--features", ADAPTERS]);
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
