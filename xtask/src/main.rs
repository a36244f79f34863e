//! The workspace's commands: `cargo xtask <command>`.

mod api;
mod bench;
mod check;
mod ci;
mod conformance;
mod demos;
mod exhaustive;
mod guide;
mod input;
mod mutants;
mod package;
mod play;
mod practice;
mod quorum;
mod releases;
mod rust_versions;
mod shell;
mod test;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use cluster::command::fail;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Judge, test and measure the coordination patterns of this workspace.
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask", max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Put implementations through the failure scenarios and print what holds.
    Conformance(Box<conformance::Args>),
    /// Judge a history that someone else recorded.
    Check(check::Args),
    /// Search every schedule of small clusters.
    Exhaustive(exhaustive::Args),
    /// Plant bugs, and print what catches each.
    Mutants(mutants::Args),
    /// Run every test of the workspace.
    Test(test::Args),
    /// Compare the implementations on the same work, and name the winner of each row.
    Bench(bench::Args),
    /// Open a page on which you run any pattern, and break it by hand.
    Play(play::Args),
    /// Write the tables and diagrams of the guide again, from the code and its runs.
    Guide(guide::Args),
    /// Write the start of a pattern for you to fill in, and judge what you made of it.
    Practice(practice::Args),
    /// Say what N, R and W promise, and what may fail.
    Quorum(quorum::Args),
    /// Run the demos, one after the other.
    Demos,
    /// Write the crates to a folder from which they install without this repository.
    Package(package::Args),
    /// Compare the public API of the libraries with that of the last release.
    Api(api::Args),
    /// Do everything that a change must pass: formatting, lints, docs, tests, demos, conformance.
    Ci,
}

/// Exit codes: 0 all is well, 1 a claim was broken (or a history is not what it should be), 2 the
/// command could not be carried out, or a step of it failed.
fn main() -> ExitCode {
    // Clusters of processes are made of this program.
    harness::processes::become_node();
    run(Cli::parse().command).unwrap_or_else(|error| fail("error", error, 2))
}

fn run(command: Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Conformance(args) => conformance::run(&args),
        Command::Check(args) => check::run(&args),
        Command::Exhaustive(args) => exhaustive::run(&args),
        Command::Mutants(args) => mutants::run(&args),
        Command::Test(args) => test::run(&args),
        Command::Bench(args) => bench::run(&args),
        Command::Play(args) => play::run(&args),
        Command::Guide(args) => guide::run(&args),
        Command::Practice(args) => practice::run(&args),
        Command::Quorum(args) => quorum::run(&args),
        Command::Demos => demos::run(),
        Command::Package(args) => package::run(&args),
        Command::Api(args) => api::run(&args),
        Command::Ci => ci::run(),
    }
}
