//! Runs the simulated operator and the simulated lock client as drills. They need the four programs, so they are in
//! a separate executable.

use std::ops::Range;
use std::process::Stdio;

use anyhow::Context;
use failures::drills::{DrillResult, Failure};

const OPERATOR: &str = "simulated-operator";
pub(super) const LOCK_CLIENT: &str = "lock-client";
/// The name of each drill, its implementation, and the subjects of `cargo xtask operators` that it runs.
pub(super) const DRILLS: [(&str, &str, &[&str]); 5] = [
    (OPERATOR, "bully", &["bully"]),
    (OPERATOR, "raft", &["raft", "embedded", "calls", "wal"]),
    (OPERATOR, "dlock", &["dlock"]),
    (OPERATOR, "quorum", &["quorum"]),
    (LOCK_CLIENT, "dlock", &[LOCK_CLIENT]),
];
/// The default number of seeds per program.
pub(super) const SEEDS: u64 = 100;

pub(super) fn run(
    name: &'static str,
    implementation: &'static str,
    programs: &[&str],
    seeds: Range<u64>,
) -> anyhow::Result<DrillResult> {
    let (first, count) = (seeds.start, seeds.end - seeds.start);
    let args = format!("--quiet -- --brief --catch --first-seed {first} --seeds {count}");
    let mut command = launcher::operators();
    let output = command
        .args(args.split(' '))
        .args(programs.iter().flat_map(|it| ["--program", it]))
        .stderr(Stdio::inherit())
        .output()
        .context("cannot start cargo")?;
    if output.status.success() {
        return Ok(DrillResult::new(name, implementation, Ok(count * programs.len() as u64)));
    }
    let failure = first_failure(&String::from_utf8_lossy(&output.stdout))
        .with_context(|| format!("`cargo xtask operators` failed ({})", output.status))?;
    Ok(DrillResult::new(name, implementation, Err(failure)))
}

/// Parses the first line of the form `PROGRAM seed SEED: PROBLEM`.
fn first_failure(output: &str) -> Option<Failure> {
    let (program, rest) = output.lines().find_map(|line| line.split_once(" seed "))?;
    let (seed, problem) = rest.split_once(": ")?;
    let problem =
        format!("{problem}\n  steps: cargo xtask operators --program {program} --seed {seed}");
    Some(Failure::new(seed.parse().ok()?, problem))
}

#[cfg(test)]
mod tests {
    use super::first_failure;

    #[test]
    fn failure_has_the_lowest_seed_and_its_replay() {
        let failure = first_failure(
            "raft  250 runs: 0 failed\nraft seed 7: a write was lost: k\nraft seed 9: more\n",
        )
        .expect("a failure");
        assert_eq!(failure.seed, 7);
        assert_eq!(
            failure.problem,
            "a write was lost: k\n  steps: cargo xtask operators --program raft --seed 7"
        );
        assert_eq!(first_failure(""), None);
    }
}
