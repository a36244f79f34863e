//! Runs steps in the order of their [`Kind`], and reports their times.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use std::{panic, thread};

use anyhow::ensure;
use launcher::say;

use super::builds::{Build, Builds};
use super::steps::{Kind, Step};

/// The result of a step or a build.
struct Outcome {
    name: String,
    time: Duration,
    result: anyhow::Result<()>,
}

impl Outcome {
    fn of(name: String, log: fn(&str), work: impl FnOnce() -> anyhow::Result<()>) -> Self {
        let start = Instant::now();
        log(&name);
        let result = work();
        if let Err(error) = &result {
            log(&format!("{name} FAILED: {error:#}"));
        }
        Self { name, time: start.elapsed(), result }
    }

    fn passed(&self) -> bool {
        self.result.is_ok()
    }
}

/// Runs `steps` and the builds that they need, and prints a table of times.
pub(super) fn run(steps: &[&Step], builds: &Builds) -> anyhow::Result<()> {
    let start = Instant::now();
    let outcomes = execute(steps, builds, |line| drop(say!("══ {line}")));
    say!("\n{:<24}{:>7}  result", "step", "min:s")?;
    for it in &outcomes {
        say!(
            "{:<24}{:>7}  {}",
            it.name,
            minutes(it.time),
            if it.passed() { "ok" } else { "FAILED" }
        )?;
    }
    for step in steps.iter().filter(|step| outcomes.iter().all(|it| it.name != step.name)) {
        say!("{:<24}{:>7}  not run", step.name, "")?;
    }
    say!("{:<24}{:>7}", "elapsed", minutes(start.elapsed()))?;
    verdict(outcomes)
}

/// Fails with the errors of all failed outcomes.
fn verdict(outcomes: Vec<Outcome>) -> anyhow::Result<()> {
    let failure = |it: Outcome| Some(format!("{}: {:#}", it.name, it.result.err()?));
    let failures: Vec<_> = outcomes.into_iter().filter_map(failure).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

fn execute(steps: &[&Step], builds: &Builds, log: fn(&str)) -> Vec<Outcome> {
    let run = |kind| {
        let steps = steps.iter().filter(move |step| step.kind == kind);
        steps.map(|step| Outcome::of(step.name.to_owned(), log, || (step.run)(builds)))
    };
    let mut outcomes = Vec::new();
    for outcome in run(Kind::First) {
        outcomes.push(outcome);
        if !outcomes.iter().all(Outcome::passed) {
            return outcomes;
        }
    }

    let needed: BTreeSet<Build> =
        steps.iter().flat_map(|step| step.needs).map(|need| builds.provider(*need)).collect();
    let build = |it: &Build| Outcome::of(format!("(build {it})"), log, || builds.build(*it));
    let (checked, built) = concurrently(run(Kind::Static), needed.iter().map(build));
    let is_built = built.iter().all(Outcome::passed);
    outcomes.extend(checked.into_iter().chain(built));

    if is_built {
        let (real, simulated) = concurrently(run(Kind::RealTime), run(Kind::Simulated));
        outcomes.extend(real.into_iter().chain(simulated));
    }
    outcomes
}

/// Drives each iterator on its own thread.
fn concurrently(
    left: impl Iterator<Item = Outcome>,
    right: impl Iterator<Item = Outcome> + Send,
) -> (Vec<Outcome>, Vec<Outcome>) {
    thread::scope(|scope| {
        let right = scope.spawn(|| right.collect());
        (left.collect(), right.join().unwrap_or_else(|it| panic::resume_unwind(it)))
    })
}

fn minutes(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    fn failing(name: &'static str, kind: Kind) -> Step {
        Step { name, summary: "", kind, needs: &[], run: |_| bail!("no") }
    }

    fn error_of(steps: &[&Step]) -> String {
        let builds = Builds::new(false).expect("cargo reports the target directory");
        verdict(execute(steps, &builds, |_| {})).expect_err("a step fails").to_string()
    }

    #[test]
    fn failure_of_a_first_step_ends_the_run() {
        let steps =
            [&failing("c", Kind::Static), &failing("a", Kind::First), &failing("b", Kind::First)];
        assert_eq!(error_of(&steps), "a: no");
    }

    #[test]
    fn failures_of_all_other_steps_are_reported() {
        let steps = [
            &failing("c", Kind::Simulated),
            &failing("b", Kind::RealTime),
            &failing("a", Kind::Static),
        ];
        assert_eq!(error_of(&steps), "a: no\nb: no\nc: no");
    }
}
