//! The steps that run the failure suite.

use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::Context;
use launcher::{say, step};

use super::builds::{Builds, command};

fn run(xtask: PathBuf, args: &str) -> anyhow::Result<()> {
    Ok(step(&format!("cargo xtask {args}"), command(xtask).args(args.split(' ')))?)
}

fn run_in_background(builds: &Builds, args: &str) -> anyhow::Result<()> {
    run_quietly(builds, &format!("cargo xtask {args}"), builds.suite(), args)
}

/// Runs `program` at the lowest priority, and holds back its output until it exits.
fn run_quietly(builds: &Builds, what: &str, program: PathBuf, args: &str) -> anyhow::Result<()> {
    let path = builds.target.join("simulated.log");
    let log = File::create(&path).with_context(|| path.display().to_string())?;
    let mut nice = command("nice");
    nice.args(["-n", "19"]).arg(program).args(args.split(' '));
    let result = step(what, nice.stderr(log.try_clone()?).stdout(log));
    say!("{}", String::from_utf8_lossy(&fs::read(&path)?).trim_end())?;
    Ok(result?)
}

pub(super) fn simulation(builds: &Builds) -> anyhow::Result<()> {
    let extent = if builds.is_full { "--report target/report" } else { "--seeds-percent 10" };
    run_in_background(builds, &format!("conformance --world sim {extent}"))
}

/// The default seeds never change, so a bug that they miss would never be found without this step.
pub(super) fn fresh_seeds(builds: &Builds) -> anyhow::Result<()> {
    let head = command("git").args(["rev-parse", "HEAD"]).output().context("cannot start git")?;
    let first = first_seed(&String::from_utf8_lossy(&head.stdout))
        .context("the seeds derive from the commit hash, but git reports no commit")?;
    let percent = if builds.is_full { 500 } else { 25 };
    let swarms = "conformance --world sim --scenario swarm --scenario membership-swarm";
    run_in_background(builds, &format!("{swarms} --first-seed {first} --seeds-percent {percent}"))
}

/// Returns the first seed for `commit`. A rerun uses the same seeds, so it cannot hide a failure.
fn first_seed(commit: &str) -> Option<u64> {
    u64::from_str_radix(commit.get(..12)?, 16).ok()
}

pub(super) fn operators(builds: &Builds) -> anyhow::Result<()> {
    let args = if builds.is_full { "--catch --seeds 250" } else { "--catch --seeds 25" };
    let program = builds.programs().join("operators");
    run_quietly(builds, &format!("cargo xtask operators {args}"), program, args)
}

/// The tests cover every exhaustive search, so this step checks only the command.
pub(super) fn search(builds: &Builds) -> anyhow::Result<()> {
    run_in_background(builds, "exhaustive textbook")
}

pub(super) fn threads(builds: &Builds) -> anyhow::Result<()> {
    run(builds.suite(), "conformance --world threads --report target/report-threads")
}

pub(super) fn processes(builds: &Builds) -> anyhow::Result<()> {
    run(builds.suite(), "conformance --world net")
}

pub(super) fn mutants(builds: &Builds) -> anyhow::Result<()> {
    run(builds.suite(), "mutants --json target/mutants.json")?;
    let report = "conformance -i raft --quick --report target/report-mutants";
    run(builds.suite(), &format!("{report} --mutants target/mutants.json"))
}

// The adapters run in the test build of `xtask`, because an optimised build would take longer than the runs.

pub(super) fn backends(builds: &Builds) -> anyhow::Result<()> {
    run(builds.programs().join("xtask"), "conformance --backends")
}

pub(super) fn rivals(builds: &Builds) -> anyhow::Result<()> {
    let args = "conformance --rivals --seeds 20 -i raft-rs -i omnipaxos -i openraft -i etcd";
    run(builds.programs().join("xtask"), args)
}

#[cfg(test)]
mod tests {
    use super::first_seed;

    #[test]
    fn first_seed_is_the_start_of_the_commit_hash() {
        assert_eq!(first_seed("0123456789abcdef\n"), Some(0x0123_4567_89ab));
        assert_eq!(first_seed(""), None);
    }
}
