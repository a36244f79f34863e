//! Runs the simulated operator as a drill. It needs the four programs, so it is a separate executable.

use std::ops::Range;
use std::process::Stdio;

use anyhow::Context;
use failures::drills::{DrillResult, Failure};

/// The name of the drill.
pub(super) const NAME: &str = "simulated-operator";
/// The programs, which are named like their main implementations.
pub(super) const PROGRAMS: [&str; 4] = ["bully", "raft", "dlock", "quorum"];
/// The default number of seeds per program.
pub(super) const SEEDS: u64 = 25;

pub(super) fn run(program: &'static str, seeds: Range<u64>) -> anyhow::Result<DrillResult> {
    let (first, count) = (seeds.start, seeds.end - seeds.start);
    let args =
        format!("--quiet -- --brief --program {program} --first-seed {first} --seeds {count}");
    let mut command = launcher::operators();
    let output = command
        .args(args.split(' '))
        .stderr(Stdio::inherit())
        .output()
        .context("cannot start cargo")?;
    if output.status.success() {
        return Ok(DrillResult::new(NAME, program, Ok(count)));
    }
    let failure = first_failure(program, &String::from_utf8_lossy(&output.stdout))
        .with_context(|| format!("`cargo xtask operators` failed ({})", output.status))?;
    Ok(DrillResult::new(NAME, program, Err(failure)))
}

/// Parses the first line of the form `PROGRAM seed SEED: PROBLEM`.
fn first_failure(program: &str, output: &str) -> Option<Failure> {
    let (seed, problem) =
        output.lines().next()?.strip_prefix(program)?.strip_prefix(" seed ")?.split_once(": ")?;
    let problem =
        format!("{problem}\n  steps: cargo xtask operators --program {program} --seed {seed}");
    Some(Failure::new(seed.parse().ok()?, problem))
}

#[cfg(test)]
mod tests {
    use super::first_failure;

    #[test]
    fn failure_has_the_lowest_seed_and_its_replay() {
        let failure =
            first_failure("raft", "raft seed 7: a write was lost: k\nraft seed 9: more\n")
                .expect("a failure");
        assert_eq!(failure.seed, 7);
        assert_eq!(
            failure.problem,
            "a write was lost: k\n  steps: cargo xtask operators --program raft --seed 7"
        );
        assert_eq!(first_failure("raft", ""), None);
    }
}
