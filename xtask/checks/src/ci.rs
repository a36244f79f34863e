//! `cargo xtask ci`: the checks that a change must pass, in named steps.

mod builds;
mod first_programs;
mod installation;
mod lints;
mod platforms;
mod releases;
mod schedule;
mod steps;
mod suite;
mod testing;

use std::process::ExitCode;

use clap::builder::{PossibleValue, PossibleValuesParser};

use self::builds::Builds;
use self::steps::{DEFAULT, FULL, Step};

/// The arguments of `cargo xtask ci`.
#[derive(clap::Args)]
pub struct Args {
    /// Run only this step; can be repeated, or separated by commas
    #[arg(long, value_name = "STEP", value_delimiter = ',', value_parser = step_names())]
    only: Vec<String>,
    /// Add the slow steps, and run all tests and all seeds. Naming a slow step in --only implies this option
    #[arg(long)]
    full: bool,
}

impl Args {
    fn names(&self, step: &Step) -> bool {
        self.only.iter().any(|name| name == step.name)
    }

    fn is_full(&self) -> bool {
        self.full || FULL.iter().any(|step| self.names(step))
    }

    fn steps(&self) -> Vec<&'static Step> {
        let steps = DEFAULT.iter().chain(if self.is_full() { FULL } else { &[] });
        steps.filter(|step| self.only.is_empty() || self.names(step)).collect()
    }
}

fn step_names() -> PossibleValuesParser {
    DEFAULT.iter().chain(FULL).map(|step| PossibleValue::new(step.name).help(step.summary)).into()
}

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    schedule::run(&args.steps(), &Builds::new(args.is_full())?)?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(only: &[&str], full: bool) -> Vec<&'static str> {
        let args = Args { only: only.iter().map(ToString::to_string).collect(), full };
        args.steps().iter().map(|step| step.name).collect()
    }

    fn read(path: &str) -> String {
        std::fs::read_to_string(launcher::root().join(path)).expect(path)
    }

    #[test]
    fn slow_steps_run_only_with_full_or_by_name() {
        assert!(!selected(&[], false).contains(&"rivals"));
        assert!(selected(&[], true).contains(&"rivals"));
        assert_eq!(selected(&["rivals", "format"], false), ["format", "rivals"]);
        assert_eq!(selected(&["test"], true), ["test"]);
    }

    #[test]
    fn contributing_guide_describes_every_step() {
        let guide = read("CONTRIBUTING.md");
        for name in selected(&[], true) {
            assert!(guide.contains(&format!("| `{name}` |")), "CONTRIBUTING.md lacks {name}");
        }
    }

    #[test]
    fn workflows_run_every_step_once() {
        for (file, full) in [("ci.yml", false), ("full.yml", true)] {
            let workflow = read(&format!(".github/workflows/{file}"));
            let jobs = workflow.lines().filter_map(|line| line.trim().strip_prefix("only: "));
            let mut hosted: Vec<_> = jobs.flat_map(|steps| steps.split(',')).collect();
            let mut local = selected(&[], full);
            hosted.sort_unstable();
            local.sort_unstable();
            assert_eq!(hosted, local, "{file}");
        }
    }
}
