//! Running other commands, and telling what they did.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::thread;
use std::time::Instant;

use anyhow::{Context, bail};
use cluster::command::say;

/// A cargo command in the workspace's root.
pub(crate) fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(args).current_dir(root());
    as_from_a_shell(&mut command);
    command
}

/// Hides from `command` what cargo has told this process of its package. Build scripts watch those variables, so a nested
/// cargo would build again what a plain one has built.
pub(crate) fn as_from_a_shell(command: &mut Command) -> &mut Command {
    let is_own = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_own)) {
        command.env_remove(name);
    }
    command
}

/// The workspace's root.
pub(crate) fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("xtask lies in the workspace")
}

/// Runs `command` under the name `what`, to its end.
///
/// # Errors
/// When it cannot be started or does not succeed; the error names it.
pub(crate) fn step(what: &str, command: &mut Command) -> anyhow::Result<()> {
    say!("── {what}")?;
    let start = Instant::now();
    let status = command.status().with_context(|| format!("{what}: cannot start {command:?}"))?;
    if !status.success() {
        bail!("{what} failed ({status}): {command:?}");
    }
    say!("── {what}: ok, {:.1} s", start.elapsed().as_secs_f64())?;
    Ok(())
}

/// The same as [`step`], beside other steps: what it prints is held back until it has ended.
///
/// # Errors
/// As [`step`].
pub(crate) fn step_beside(what: &str, command: &mut Command) -> anyhow::Result<()> {
    say!("── {what}: begins")?;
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

/// Does all of `work` at once, and says of each failure when it happens.
///
/// # Errors
/// The first of those failures, by the order in `work`.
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

/// `command`, which leaves the cores to other processes that want them.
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

/// A copy of this program, which stays what it is whatever is built in the meantime.
pub(crate) struct Kept(PathBuf);

impl Kept {
    /// # Errors
    /// When this program cannot be copied.
    pub(crate) fn new() -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("this program")?;
        let kept = program.with_file_name("xtask-kept");
        std::fs::copy(&program, &kept).with_context(|| kept.display().to_string())?;
        Ok(Self(kept))
    }

    /// What else cargo has built, by its place in the target directory.
    pub(crate) fn beside(&self, place: &str) -> PathBuf {
        self.0.ancestors().nth(2).unwrap_or(root()).join(place)
    }

    /// `cargo xtask` with these arguments, as it was when it was copied.
    pub(crate) fn xtask(&self, args: &[&str]) -> Command {
        let mut command = Command::new(&self.0);
        command.args(args).current_dir(root());
        command
    }
}

/// Runs this very command again, built with `feature`: what needs it is not in the ordinary build.
///
/// # Errors
/// When it cannot be built or started.
pub(crate) fn again_with(feature: &str) -> anyhow::Result<ExitCode> {
    let manifest = root().join("Cargo.toml");
    // What this build has, the other has too: then nothing but our own crates is built again.
    let rivals = if cfg!(feature = "rivals") { ",rivals" } else { "" };
    let features = format!("{feature}{rivals}");
    let mut command = cargo(&["run", "--quiet", "--release", "--package", "xtask", "--features"]);
    command.arg(features).arg("--manifest-path").arg(manifest).arg("--");
    command.args(std::env::args_os().skip(1));
    // Files that arguments name lie where this command was started.
    command.current_dir(std::env::current_dir().context("the current folder")?);
    let status = command.status().context("cannot start cargo")?;
    let code = status.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(2);
    Ok(ExitCode::from(code))
}
