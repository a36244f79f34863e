//! `cargo xtask mutations`: measures the failure suite with random mutations of the libraries.
//!
//! ```text
//!  cargo mutants --list ─▶ sample ─▶ switch ─▶ build ─▶ checks ─▶ search ─▶ one line per mutation
//! ```
//! A build of the suite takes minutes. All mutations of a sample are therefore compiled into one build, each behind a
//! switch that an environment variable sets.

mod build;
mod checks;
mod sample;
mod search;
mod switch;

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::Parser;
use launcher::say;

use self::build::{Stage, Workspace};
use self::sample::Mutation;
use self::search::Verdict;

/// Measure the failure suite with random mutations of the libraries. Requires cargo-mutants.
#[derive(Parser)]
#[command(bin_name = "cargo xtask mutations")]
struct Args {
    /// The seed that determines the sample
    #[arg(long)]
    seed: u64,
    /// The number of mutations
    #[arg(long, default_value_t = 60)]
    count: usize,
    /// Draw only mutations whose description contains this text, such as a path; can be repeated
    #[arg(long, value_name = "TEXT")]
    matching: Vec<String>,
    /// Omit the checks that take minutes, and the mutations that need a build of their own
    #[arg(long)]
    quick: bool,
    /// Also run the tests of the crates on the mutations that the suite misses
    #[arg(long)]
    tests: bool,
}

fn main() -> ExitCode {
    run(&Args::parse()).unwrap_or_else(|error| {
        let _ = writeln!(io::stderr(), "error: {error:#}");
        ExitCode::from(2)
    })
}

fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let workspace = Workspace::new()?;
    let mut candidates = sample::draw(workspace.source(), args.seed, &args.matching)?;
    // About a third of the mutations do not compile.
    candidates.truncate(args.count.saturating_mul(2).saturating_add(20));
    let switchable = workspace.switchable(&candidates)?;
    let (mut switched, mut apart) = (Vec::new(), Vec::new());
    for mutation in &candidates {
        if switched.len() + apart.len() == args.count {
            break;
        } else if switchable.contains(&mutation.id) {
            switched.push(mutation);
        } else if !args.quick && workspace.compiles(mutation)? {
            apart.push(mutation);
        }
    }
    let mut verdicts =
        BTreeMap::from_iter(switched.iter().chain(&apart).map(|it| (it.id, Verdict::Unreached)));
    for stage in [Stage::Suite].into_iter().chain(args.tests.then_some(Stage::Tests)) {
        let is_open = |it: &&Mutation| !matches!(verdicts[&it.id], Verdict::Caught(_));
        let [open, open_apart] =
            [&switched, &apart].map(|it| Vec::from_iter(it.iter().copied().filter(is_open)));
        workspace.write_switched(&open)?;
        let checks = match stage {
            Stage::Suite => checks::of_suite(&workspace.build(stage)?, args.quick)?,
            Stage::Tests => checks::of_tests(&workspace.build(stage)?)?,
        };
        let (baselines, found) = search::switched(&checks)?;
        verdicts.extend(found);
        for mutation in open_apart {
            workspace.write_applied(mutation)?;
            workspace.build(stage)?;
            verdicts.insert(mutation.id, search::applied(&baselines)?);
        }
        print(Vec::from_iter(verdicts.iter().map(|(&id, verdict)| (&candidates[id], verdict))))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn print(mut verdicts: Vec<(&Mutation, &Verdict)>) -> io::Result<()> {
    verdicts.sort_by_key(|(mutation, _)| (&mutation.file, mutation.range.start));
    let (mut by_suite, mut by_tests) = (0, 0);
    for (Mutation { id, name, .. }, verdict) in &verdicts {
        match verdict {
            Verdict::Caught(check) if check.stage == Stage::Suite => {
                by_suite += 1;
                say!("suite      {id:>4}  {name}  [{check}]")?;
            }
            Verdict::Caught(check) => {
                by_tests += 1;
                say!("test       {id:>4}  {name}  [{check}]")?;
            }
            Verdict::Missed => say!("MISSED     {id:>4}  {name}")?,
            Verdict::Unreached => say!("UNREACHED  {id:>4}  {name}")?,
        }
    }
    say!("the suite catches {by_suite} of {} mutations", verdicts.len())?;
    match by_tests {
        0 => Ok(()),
        _ => say!("the tests catch {by_tests} more"),
    }
}
