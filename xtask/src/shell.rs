//! Helpers that run other commands and report their results.

use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::thread;
use std::time::Instant;

use anyhow::{Context, bail};
use cluster::command::say;
pub(crate) use launcher::{as_from_a_shell, cargo, root};

/// Runs `command` to completion as the step named `what`.
///
/// # Errors
///
/// Fails if the command cannot be started or exits with an error. The error names the step.
pub(crate) fn step(what: &str, command: &mut Command) -> anyhow::Result<()> {
    Ok(launcher::step(what, command)?)
}

/// Like [`step`], but buffers the command's output until it exits, so that steps can run concurrently.
///
/// # Errors
///
/// Same as [`step`].
pub(crate) fn step_beside(what: &str, command: &mut Command) -> anyhow::Result<()> {
    say!("── {what}: started")?;
    let start = Instant::now();
    let output = command.output().with_context(|| format!("{what}: cannot start {command:?}"))?;
    let said = [output.stdout, output.stderr].concat();
    say!("── {what}\n{}", String::from_utf8_lossy(&said).trim_end())?;
    if !output.status.success() {
        bail!("{what} failed ({}): {command:?}", output.status);
    }
    say!("── {what}: ok, {:.1} s", start.elapsed().as_secs_f64())?;
    Ok(())
}

/// Runs all jobs in `work` concurrently, and prints each failure as soon as it occurs.
///
/// # Errors
///
/// Returns the error of the first failed job, in the order of `work`.
pub(crate) fn at_once<const N: usize>(
    work: [&(dyn Fn() -> anyhow::Result<()> + Sync); N],
) -> anyhow::Result<()> {
    let told = |work: &dyn Fn() -> anyhow::Result<()>| {
        work().inspect_err(|error| drop(say!("── {error:#}")))
    };
    thread::scope(|scope| {
        let threads = work.map(|work| scope.spawn(move || told(work)));
        threads.map(|thread| thread.join().expect("it does not panic")).into_iter().collect()
    })
}

/// Returns `command` wrapped in `nice`, so that it runs at the lowest CPU priority.
pub(crate) fn yielding(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "19"]).arg(command.get_program()).args(command.get_args());
    nice.current_dir(command.get_current_dir().unwrap_or(root()));
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => nice.env(name, value),
            None => nice.env_remove(name),
        };
    }
    nice
}

/// A copy of this executable, which later builds do not overwrite.
pub(crate) struct Kept(PathBuf);

impl Kept {
    /// Copies the running executable.
    ///
    /// # Errors
    ///
    /// Fails if the executable cannot be copied.
    pub(crate) fn new() -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("this program")?;
        let kept = program.with_file_name("xtask-kept");
        std::fs::copy(&program, &kept).with_context(|| kept.display().to_string())?;
        Ok(Self(kept))
    }

    /// Returns the path `place` relative to cargo's target directory.
    pub(crate) fn beside(&self, place: &str) -> PathBuf {
        self.0.ancestors().nth(2).unwrap_or(root()).join(place)
    }

    /// Returns a command that runs the copy with `args`.
    pub(crate) fn xtask(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.0);
        command.args(args).current_dir(root());
        command
    }
}

/// Rebuilds this program with `feature` and the default features, and reruns it with the same arguments.
///
/// # Errors
///
/// Fails if cargo cannot be started.
pub(crate) fn again_with(feature: &str) -> anyhow::Result<ExitCode> {
    // Keep this build's features, so that only the workspace's own crates are rebuilt.
    let rivals = if cfg!(feature = "rivals") { ",rivals" } else { "" };
    launcher::xtask(&format!("default,{feature}{rivals}")).context("cannot start cargo")
}
