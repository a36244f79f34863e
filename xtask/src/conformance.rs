//! `cargo xtask conformance`: runs implementations through failure scenarios and prints a table of verdicts.

mod args;
#[cfg(feature = "backends")]
mod backends;
mod baselines;
mod drills;
mod operator;
mod pages;
mod progress;
mod replay;
mod runs;
mod scenario_file;
mod selection;
mod verdicts;

use std::fs;
use std::process::ExitCode;

use anyhow::{Context, bail};

use crate::input;
use crate::rebuild::again_with;

pub(crate) use args::Args;

pub(crate) fn run(args: &Args) -> anyhow::Result<ExitCode> {
    // Report unusable paths before the runs start, not after they finish.
    for (option, path) in [("json", &args.json), ("junit", &args.junit), ("shrink", &args.shrink)] {
        if let Some(path) = path {
            input::check_writable(path).with_context(|| format!("--{option}"))?;
        }
    }
    if args.selects_backends()? {
        #[cfg(feature = "backends")]
        return backends::run(args);
        #[cfg(not(feature = "backends"))]
        return again_with("backends");
    }
    #[cfg(not(feature = "rivals"))]
    if !selection::needs_no_rivals(&args.implementation, args.rivals) {
        return again_with("rivals");
    }
    if !cfg!(feature = "processes") && args.selects_net() {
        return again_with("processes");
    }
    if args.trace && args.seed.is_none() && args.scenario_file.is_none() {
        bail!("--trace requires a single run: add --seed or --scenario-file");
    }
    if let Some(path) = &args.scenario_file {
        return scenario_file::replay_file(args, path);
    }
    let killed = args.mutants.as_deref().map(pages::read_mutants).transpose()?;
    for (option, dir) in [("report", &args.report), ("export", &args.export)] {
        if let Some(dir) = dir {
            fs::create_dir_all(dir).with_context(|| format!("--{option} {}", dir.display()))?;
        }
    }
    let selection = selection::select(args)?;
    if args.shrink.is_some()
        && let Some(world) = selection.worlds.iter().find(|world| !world.replays())
    {
        bail!("--shrink: expected --world sim, since runs cannot be replayed in world {world}");
    }
    match args.seed {
        Some(seed) => replay::replay(args, &selection, seed),
        None if !args.drill.is_empty() => match drills::print(&drills::run(args, &selection)?)? {
            (0, _) => {
                bail!("nothing was run: no such drill exists for these implementations and worlds")
            }
            (_, 0) => Ok(ExitCode::SUCCESS),
            _ => Ok(ExitCode::FAILURE),
        },
        None => verdicts::judge(args, &selection, &killed.unwrap_or_default()),
    }
}
