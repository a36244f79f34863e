//! `--scenario-file`: runs a scenario from a file, and checks the file's expectation.

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, bail};
use cluster::command::say;
use failures::implementation::{Implementation, World};
use failures::run::{NoRun, Report, run_script};
use failures::scenario::case::{Case, Script};

use super::args::{Args, MEBIBYTES_MAX};
use super::replay::{print_case, print_report};
use super::selection;
use crate::input;
use crate::rebuild::again_with;

/// Runs a scenario file on the selected implementations, or by default on the implementation that the file names.
pub(super) fn replay_file(args: &Args, path: &Path) -> anyhow::Result<ExitCode> {
    let text = input::read_text(path, MEBIBYTES_MAX)?;
    let script = Script::from_toml(&text).with_context(|| path.display().to_string())?;
    let case = script.to_case();
    let names: Vec<String> = match &case.implementation {
        Some(name) if args.implementation.is_empty() => vec![name.clone()],
        _ => args.implementation.clone(),
    };
    #[cfg(not(feature = "rivals"))]
    if !selection::needs_no_rivals(&names, args.rivals) {
        return again_with("rivals");
    }
    if !cfg!(feature = "processes") && case.world == World::Net {
        return again_with("processes");
    }
    let mut failed = false;
    let mut runs = 0;
    for implementation in selection::select_implementations(&names, args.rivals)? {
        say!("{} × {} × {}, seed {}", implementation.name, case.scenario, case.world, case.seed)?;
        match run_script(&implementation, &script, args.trace) {
            Ok(report) => {
                runs += 1;
                print_case(&implementation, &case)?;
                failed |= print_case_result(&implementation, &case, &report)?;
            }
            Err(no_run @ NoRun::Start(_)) => bail!("{}: {no_run}", implementation.name),
            Err(no_run) => say!("  cannot take this fault: {no_run}")?,
        }
    }
    if runs == 0 {
        bail!("{}: nothing was run", path.display());
    }
    Ok(if failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Prints the run of a scenario file. Returns `true` if the run does not meet the file's expectation or, without an
/// expectation, if the run failed.
fn print_case_result(
    implementation: &Implementation,
    case: &Case,
    report: &Report,
) -> anyhow::Result<bool> {
    let failed = print_report(implementation, case.beyond.as_deref(), report)?;
    let Some(is_met) = case.is_met(report) else { return Ok(failed) };
    let broken = case.breaks.map(|it| format!("{it} is broken"));
    let reached = case.reaches.as_ref().map(|it| format!("the run reaches the state \"{it}\""));
    let expected = broken.into_iter().chain(reached).collect::<Vec<_>>().join(", and ");
    if is_met {
        say!("  expectation met: {expected}")?;
    } else {
        say!("  expectation NOT met: {expected}")?;
    }
    Ok(!is_met)
}
