//! The cargo commands behind `cargo xtask`. The launcher and the `xtask` program share them.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Instant;

/// Returns a cargo command that runs in the workspace root.
pub fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(args).current_dir(root());
    as_from_a_shell(&mut command);
    command
}

/// Removes the package variables that cargo set for this process from the environment of `command`. Build scripts watch
/// these variables, so a nested cargo would otherwise rebuild up-to-date crates.
pub fn as_from_a_shell(command: &mut Command) -> &mut Command {
    let is_own = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_own)) {
        command.env_remove(name);
    }
    command
}

/// Returns the workspace root.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .ancestors()
        .nth(2)
        .expect("this package is in the workspace")
}

/// Prints a line like `println!`, but returns an error if the write fails.
#[macro_export]
macro_rules! say {
    ($($text:tt)+) => {{
        use ::std::io::Write as _;
        ::std::writeln!(::std::io::stdout().lock(), $($text)+)
    }};
}

/// Runs `command` to completion, and prints `what` it does and how long it took.
///
/// # Errors
///
/// Fails if the command cannot be started or exits with an error. The error names the command.
pub fn step(what: &str, command: &mut Command) -> io::Result<()> {
    say!("── {what}")?;
    let start = Instant::now();
    let problem = match command.status() {
        Ok(status) if status.success() => {
            return say!("── {what}: ok, {:.1} s", start.elapsed().as_secs_f64());
        }
        Ok(status) => format!("failed ({status})"),
        Err(error) => format!("cannot start ({error})"),
    };
    let words = [command.get_program()].into_iter().chain(command.get_args());
    let line = Vec::from_iter(words.map(|word| word.to_string_lossy())).join(" ");
    Err(io::Error::other(format!("{what} {problem}: {line}")))
}

/// The features for test builds: the patterns' binaries, which the tests run, and planted bugs. A planted bug is only
/// active in a test that configures it.
const FEATURES: &str = "bully/cli,raft/cli,dlock/cli,quorum/cli,bully/mutants,raft/mutants,dlock/mutants,\
    quorum/mutants,cluster/mutants,harness/mutants,wal/mutants";
/// The features that build the adapters for the reference implementations and for the lock engines.
const ADAPTERS: &str = "harness/rivals,xtask/rivals,xtask/backends,\
    dlock/postgres,dlock/redis,dlock/etcd,dlock/kubernetes,dlock/stream,bully/stream";
/// The targets that contain tests. Of the patterns' binaries, only `raft` and `quorum` have unit tests.
pub const TARGETS: [&str; 5] = ["--tests", "--bin", "raft", "--bin", "quorum"];

/// Returns `cargo <command>` for the whole workspace with the tests' features, so that all such builds share their
/// artifacts.
pub fn cargo_as_tested(command: &str, all: bool) -> Command {
    let mut cargo = cargo(&[command, "--workspace", "--features", FEATURES]);
    if all {
        cargo.args(["--features", ADAPTERS]);
    } else {
        cargo.args(
            ["rivals", "backends", "lockbench"].map(|name| ["--exclude", name]).as_flattened(),
        );
    }
    cargo
}

/// The tests that take minutes, by parts of their names: exhaustive searches, complete runs of the failure suite,
/// PostgreSQL failovers, and the programs of the exercises and the guide.
const SLOW: &str = "runs:: audit:: every_claim_holds the_same_seed_twice_gives acknowledged_row programs:: each_command_runs";

/// Runs the workspace's tests whose names contain `filter`. Without a filter, skips the slow tests unless `all` is set.
///
/// # Errors
///
/// Fails if cargo cannot be started or a test fails.
pub fn test(filter: Option<&str>, all: bool) -> io::Result<ExitCode> {
    let slow = SLOW.split(' ').filter(|_| !all && filter.is_none());
    let tests =
        [&TARGETS[..], &["--"], &slow.flat_map(|name| ["--skip", name]).collect::<Vec<_>>()]
            .concat();
    for (name, targets) in [("tests", tests.as_slice()), ("examples in the docs", &["--doc"])] {
        let mut cargo = cargo_as_tested("test", all);
        let status = cargo.arg("--no-fail-fast").args(filter).args(targets).status()?;
        if !status.success() {
            return Err(io::Error::other(format!("{name} failed ({status})")));
        }
    }
    if !all {
        let notice = "── tests that take minutes to build or run: skipped; --all includes them";
        let _ = writeln!(io::stdout(), "{notice}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Builds `xtask` with exactly `features`, and runs it with the arguments of this process. On Unix, it replaces this
/// process, so that it receives the signals.
///
/// # Errors
///
/// Fails if cargo cannot be started.
pub fn xtask(features: &str) -> io::Result<ExitCode> {
    let mut command = cargo(&["run", "--package", "xtask", "--no-default-features"]);
    let profile = std::env::var_os("XTASK_PROFILE").filter(|name| !name.is_empty());
    command.arg("--profile").arg(profile.unwrap_or_else(|| "xtask".into()));
    command.args(["--features", features, "--manifest-path"]).arg(root().join("Cargo.toml"));
    // Relative paths in the arguments refer to the original working directory.
    command.arg("--").args(std::env::args_os().skip(1)).current_dir(std::env::current_dir()?);
    #[cfg(unix)]
    return Err(std::os::unix::process::CommandExt::exec(&mut command));
    #[cfg(not(unix))]
    Ok(command.status()?.code().and_then(|code| u8::try_from(code).ok()).unwrap_or(2).into())
}

/// The features of `xtask` that `cargo xtask ci` needs.
pub const CI_FEATURES: &str = "default,mutants,browser";

/// The work that a command line requires.
#[derive(PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Plan<'a> {
    /// Call [`test()`] with these arguments. The tests do not need the `xtask` program.
    Test(Option<&'a str>, bool),
    /// Call [`xtask`] with these features. `xtask` rebuilds itself if an option needs another feature.
    Xtask(&'static str),
}

impl<'a> Plan<'a> {
    /// Returns the plan for `args`. Help and invalid arguments are left to `xtask`.
    pub fn of(args: &[&'a str]) -> Self {
        match *args {
            ["test"] => Self::Test(None, false),
            ["test", "--all" | "--rivals"] => Self::Test(None, true),
            ["test", filter]
            | ["test", "--all" | "--rivals", filter]
            | ["test", filter, "--all" | "--rivals"]
                if !filter.starts_with('-') =>
            {
                Self::Test(Some(filter), args.len() == 3)
            }
            [.., "-h" | "--help"] => Self::Xtask(""),
            ["exhaustive", ..] => Self::Xtask("default"),
            ["mutants", ..] => Self::Xtask("default,mutants"),
            ["conformance", "--backends", ..] => Self::Xtask("default,backends"),
            ["ci"] => Self::Xtask(CI_FEATURES),
            _ => Self::Xtask(""),
        }
    }

    /// Executes the plan.
    ///
    /// # Errors
    ///
    /// Fails like [`test()`] or [`xtask`].
    pub fn run(self) -> io::Result<ExitCode> {
        match self {
            Self::Test(filter, all) => test(filter, all),
            Self::Xtask(features) => xtask(features),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Plan;

    #[test]
    fn only_valid_test_commands_skip_the_build_of_xtask() {
        assert_eq!(Plan::of(&["test", "lease"]), Plan::Test(Some("lease"), false));
        assert_eq!(Plan::of(&["test", "lease", "--rivals"]), Plan::Test(Some("lease"), true));
        for args in [&[][..], &["test", "--help"], &["test", "--rival"], &["test", "a", "b"]] {
            assert_eq!(Plan::of(args), Plan::Xtask(""), "{args:?}");
        }
    }
}
