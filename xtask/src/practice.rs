//! `cargo xtask practice`: generates exercise templates for the patterns and checks solutions.

mod start;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::builder::PossibleValuesParser;
use cluster::command::say;
use failures::scenario::Scenario;
use launcher::root;
use teaching::practice::{self, Exercise, PATIENCE, Program, Trial};

use start::Language;

/// The value of `--scenario` that selects the scripted rules of an exercise.
const RULES: &str = "rules";
/// The directory for the page and the log of a failed run.
const REPORTS: &str = "target/practice";

/// Generate an exercise template for a pattern, or check your solution.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The pattern to implement
    #[arg(value_parser = PossibleValuesParser::new(practice::ALL.map(|exercise| exercise.name)))]
    pattern: String,
    /// The language of the template
    #[arg(long, value_enum, default_value_t = Language::Python, conflicts_with = "judge")]
    language: Language,
    /// The output directory (by default, practice/PATTERN)
    #[arg(long, conflicts_with = "judge")]
    dir: Option<PathBuf>,
    /// Check the program that this command starts, such as "python3 bully.py"
    #[arg(long, value_name = "COMMAND")]
    judge: Option<String>,
    /// Run only this scenario
    #[arg(long, requires = "judge", value_parser = PossibleValuesParser::new(Scenario::names().chain([RULES])))]
    scenario: Option<String>,
    /// Run only this seed
    #[arg(long, requires = "judge", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// The number of seeds per scenario
    #[arg(long, requires = "judge", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    seeds: u64,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    let exercise = Exercise::named(&args.pattern).expect("validated by clap");
    match &args.judge {
        Some(command) => judge(args, exercise, command),
        None => {
            let dir = args.dir.clone().unwrap_or_else(|| Path::new("practice").join(exercise.name));
            start::write(exercise.name, args.language, &dir)?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// A part of the check of a program.
enum Stage {
    Rules,
    Scenario(Scenario),
}

/// Returns the stages of `exercise` in order, or the stage with the name `only`.
fn stages(exercise: &Exercise, only: Option<&str>) -> anyhow::Result<Vec<Stage>> {
    Ok(match only {
        Some(RULES) if exercise.has_rules() => vec![Stage::Rules],
        Some(name) => match Scenario::named(name) {
            Some(scenario) => vec![Stage::Scenario(scenario)],
            None => bail!("--scenario {name} needs a program that answers `tick`"),
        },
        None => {
            let mut stages: Vec<_> = exercise.scenarios().map(Stage::Scenario).collect();
            if exercise.has_rules() {
                // Only the first scenario, which has no faults, is easier than the rules.
                stages.insert(1, Stage::Rules);
            }
            stages
        }
    })
}

/// Runs the program through the stages in order, and stops at the first failure.
fn judge(args: &Args, exercise: &Exercise, command: &str) -> anyhow::Result<ExitCode> {
    let program = Program { command: command.to_owned(), patience: PATIENCE };
    let variant = exercise.for_maelstrom(&program);
    if variant.is_some() {
        say!("The program does not answer `tick`, so it runs in real time as a Maelstrom node.")?;
        say!("Only safety is checked, and a seed repeats the faults but not the whole run.\n")?;
    }
    let exercise = variant.as_ref().unwrap_or(exercise);
    let stages = stages(exercise, args.scenario.as_deref())?;
    let seeds = args.seed.map_or(1..=args.seeds, |seed| seed..=seed);
    let mut unclaimed = None;
    for (place, stage) in stages.iter().enumerate() {
        let (name, summary, failure) = match stage {
            Stage::Rules => (RULES, "a script checks each rule", check_rules(exercise, &program)?),
            Stage::Scenario(scenario) => {
                let trial = exercise.judge(&program, scenario, seeds.clone())?;
                let broken = trial.unclaimed(exercise).next().cloned();
                unclaimed = unclaimed.or(broken.map(|it| (scenario.name, trial.seed(), it)));
                (scenario.name, scenario.summary, report(exercise, &program, scenario, &trial)?)
            }
        };
        if let Some(failure) = failure {
            say!("{name:<20} FAILED   {summary}\n\n{failure}")?;
            match stages.len() - place - 1 {
                0 => {}
                1 => say!("One scenario was not run.")?,
                left => say!("{left} scenarios were not run.")?,
            }
            return Ok(ExitCode::FAILURE);
        }
        say!("{name:<20} holds    {summary}")?;
    }
    say!("\nWell done: {} holds in every run.", exercise.name)?;
    if let Some((scenario, seed, broken)) = unclaimed {
        say!("`{scenario}` (seed {seed}) violates an unclaimed guarantee:\n{broken}")?;
        say!("docs/guide/{}.md explains how to prevent this violation.", exercise.name)?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Checks the rules. If the program breaks one, writes its log and returns the text for the student.
fn check_rules(exercise: &Exercise, program: &Program) -> anyhow::Result<Option<String>> {
    let broken = exercise.check_rules(program).context("cannot store the program's output")?;
    let Some(broken) = broken else { return Ok(None) };
    let dir = root().join(REPORTS);
    let log = dir.join(exercise.name).with_extension("log");
    let written = fs::create_dir_all(&dir).and_then(|()| fs::write(&log, &broken.log));
    written.with_context(|| log.display().to_string())?;
    let replay = replay(exercise, program, RULES);
    Ok(Some(format!("{broken}\n\nprinted by the nodes: {}\nagain: {replay}", log.display())))
}

/// If `trial` failed, writes its page and its log, and returns the text for the student.
fn report(
    exercise: &Exercise,
    program: &Program,
    scenario: &Scenario,
    trial: &Trial,
) -> anyhow::Result<Option<String>> {
    let Some(failure) = trial.failure() else { return Ok(None) };
    let replay = format!("{} --seed {}", replay(exercise, program, scenario.name), trial.seed());
    let dir = root().join(REPORTS);
    trial.write(exercise, replay.clone(), &dir).with_context(|| dir.display().to_string())?;
    let file = dir.join(exercise.name).display().to_string();
    Ok(Some(format!(
        "{failure}\n\npicture: {file}.html\nprinted by the nodes: {file}.log\nagain: {replay}"
    )))
}

/// Returns the command that runs one stage.
fn replay(exercise: &Exercise, program: &Program, stage: &str) -> String {
    let quoted = program.command.replace('\'', r"'\''");
    format!("cargo xtask practice {} --judge '{quoted}' --scenario {stage}", exercise.name)
}
