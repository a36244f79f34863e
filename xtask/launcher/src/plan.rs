//! Decides which program runs a command.

use std::io;
use std::process::{Command, ExitCode};

use crate::demos;
use crate::shell::{cargo, root};
use crate::test::{self, Scope};

/// The work that a command line requires.
#[derive(PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Plan<'a> {
    /// Call [`test::run`] with these arguments.
    Test(Option<&'a str>, Scope),
    /// Call [`demos::run`].
    Demos,
    /// Run the program `checks`, which does not need the failure suite.
    Checks,
    /// Run the program `operators`, which does not need the failure suite either.
    Operators,
    /// Run the program `mutations`, which builds the suite in a copy of the workspace.
    Mutations,
    /// Call [`xtask`] with these features. `xtask` rebuilds itself if an option needs another feature.
    Xtask(&'static str),
}

impl<'a> Plan<'a> {
    /// Returns the plan for `args`. The launcher leaves help and invalid arguments to the other programs.
    pub fn of(args: &[&'a str]) -> Self {
        match args {
            ["test", args @ ..] => Self::test(args).unwrap_or(Self::Xtask("")),
            ["demos"] => Self::Demos,
            ["ci" | "api" | "package", ..] => Self::Checks,
            ["operators", ..] => Self::Operators,
            ["mutations", ..] => Self::Mutations,
            ["guide" | "play" | "practice", ..] => Self::Xtask("teaching"),
            [.., "-h" | "--help"] => Self::Xtask(""),
            ["exhaustive", ..] => Self::Xtask("default"),
            ["mutants", ..] => Self::Xtask("default,mutants"),
            ["conformance", "--backends", ..] => Self::Xtask("default,backends"),
            _ => Self::Xtask(""),
        }
    }

    fn test(args: &[&'a str]) -> Option<Self> {
        let (options, filters): (Vec<&str>, _) = args.iter().partition(|arg| arg.starts_with('-'));
        let scope = match options[..] {
            [] => Scope::Default,
            ["--engines"] => Scope::Engines,
            ["--all" | "--rivals"] => Scope::All,
            _ => return None,
        };
        (filters.len() <= 1).then(|| Self::Test(filters.first().copied(), scope))
    }

    /// Executes the plan.
    ///
    /// # Errors
    ///
    /// Fails if cargo cannot be started, or if a test or a demo fails.
    pub fn run(self) -> io::Result<ExitCode> {
        match self {
            Self::Test(filter, scope) => test::run(filter, scope),
            Self::Demos => demos::run(),
            Self::Checks => {
                delegate(cargo(&["run", "--package", "checks", "--profile", "xtask"]), 0)
            }
            Self::Operators => delegate(operators(), 1),
            Self::Mutations => delegate(cargo(&["run", "--package", "mutations"]), 1),
            Self::Xtask(features) => xtask(features),
        }
    }
}

/// Returns the cargo command that builds and runs the program `operators`. It uses the default profile, whose debug
/// assertions check the invariants of the servers.
pub fn operators() -> Command {
    cargo(&["run", "--package", "operators"])
}

/// Builds `xtask` with exactly `features`, and runs it with the arguments of this process.
///
/// # Errors
///
/// Fails if cargo cannot be started.
pub fn xtask(features: &str) -> io::Result<ExitCode> {
    let mut run = cargo(&["run", "--package", "xtask", "--no-default-features"]);
    let profile = std::env::var_os("XTASK_PROFILE").filter(|name| !name.is_empty());
    run.args(["--features", features, "--profile"]).arg(profile.unwrap_or_else(|| "xtask".into()));
    delegate(run, 0)
}

/// Passes the arguments of this process to `cargo run`, except for the first `skipped`. On Unix, the command replaces
/// this process, so that it receives the signals.
fn delegate(mut run: Command, skipped: usize) -> io::Result<ExitCode> {
    run.arg("--manifest-path").arg(root().join("Cargo.toml"));
    // Relative paths in the arguments refer to the original working directory.
    run.arg("--").args(std::env::args_os().skip(1 + skipped)).current_dir(std::env::current_dir()?);
    #[cfg(unix)]
    return Err(std::os::unix::process::CommandExt::exec(&mut run));
    #[cfg(not(unix))]
    Ok(run.status()?.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(2).into())
}

#[cfg(test)]
mod tests {
    use super::{Plan, Scope};

    #[test]
    fn only_valid_test_commands_skip_the_build_of_xtask() {
        assert_eq!(Plan::of(&["test", "lease"]), Plan::Test(Some("lease"), Scope::Default));
        assert_eq!(Plan::of(&["test", "--engines"]), Plan::Test(None, Scope::Engines));
        assert_eq!(Plan::of(&["test", "lease", "--rivals"]), Plan::Test(Some("lease"), Scope::All));
        for args in [&[][..], &["test", "--help"], &["test", "--rival"], &["test", "a", "b"]] {
            assert_eq!(Plan::of(args), Plan::Xtask(""), "{args:?}");
        }
    }
}
