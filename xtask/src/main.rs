//! The workspace's commands: `cargo xtask <command>`.

mod bench;
mod check;
mod conformance;
#[cfg(feature = "search")]
mod exhaustive;
#[cfg(not(all(feature = "search", feature = "teaching")))]
mod forward;
#[cfg(feature = "teaching")]
mod guide;
mod input;
mod mutants;
#[cfg(feature = "teaching")]
mod play;
#[cfg(feature = "teaching")]
mod practice;
mod quorum;
mod rebuild;
mod test;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use cluster::command::fail;

#[cfg(not(feature = "search"))]
use self::forward as exhaustive;
#[cfg(not(feature = "teaching"))]
use self::{forward as guide, forward as play, forward as practice};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Check, test and benchmark the coordination patterns of this workspace.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run implementations through the failure scenarios and report which guarantees hold.
    Conformance(Box<conformance::Args>),
    /// Run the programs on simulated machines, under an operator who makes mistakes.
    #[command(disable_help_flag = true)]
    Operators {
        /// Run the command with --help to list its options
        #[arg(allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Check a recorded history for linearizability.
    Check(check::Args),
    /// Explore every schedule of small clusters.
    Exhaustive(exhaustive::Args),
    /// Plant bugs, and report the check that catches each.
    Mutants(mutants::Args),
    /// Measure the failure suite with random mutations of the libraries.
    #[command(disable_help_flag = true)]
    Mutations {
        /// Run the command with --help to list its options
        #[arg(allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Run every test of the workspace.
    Test(test::Args),
    /// Run the benchmarks, including a comparison of the implementations.
    Bench(bench::Args),
    /// Open a web page where you can run any pattern and inject faults by hand.
    Play(play::Args),
    /// Regenerate the guide's tables and diagrams from the code and from simulated runs.
    Guide(guide::Args),
    /// Generate an exercise template for a pattern, or check your solution.
    Practice(practice::Args),
    /// Explain the guarantees and the fault tolerance of a choice of N, R and W.
    Quorum(quorum::Args),
    /// Run all demos in sequence.
    Demos,
    #[command(flatten)]
    Checks(checks::Command),
}

/// Exits with 0 on success, with 1 if a claim was violated or a history failed its check, and with 2 if the command
/// could not be executed or one of its steps failed.
fn main() -> ExitCode {
    // The `net` runtime starts this same program as its node processes.
    #[cfg(feature = "processes")]
    failures::processes::become_node();
    #[cfg(feature = "backends")]
    backends::become_child();
    run(Cli::parse().command).unwrap_or_else(|error| fail("error", error, 2))
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Conformance(args) => conformance::run(&args),
        Command::Operators { .. } => Ok(launcher::Plan::Operators.run()?),
        Command::Check(args) => check::run(&args),
        Command::Exhaustive(args) => exhaustive::run(&args),
        Command::Mutants(args) => mutants::run(&args),
        Command::Mutations { .. } => Ok(launcher::Plan::Mutations.run()?),
        Command::Test(args) => test::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Play(args) => play::run(&args),
        Command::Guide(args) => guide::run(&args),
        Command::Practice(args) => practice::run(&args),
        Command::Quorum(args) => quorum::run(&args),
        Command::Demos => Ok(launcher::demos::run()?),
        Command::Checks(command) => command.run(),
    }
}
