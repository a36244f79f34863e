//! Runs cargo and other programs.

use std::io;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

/// Returns a cargo command that runs in the workspace root. The programs that it starts find the servers that
/// `.ci/install` provides.
pub fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(args).current_dir(root());
    let (path, servers) =
        (std::env::var_os("PATH").unwrap_or_default(), root().join("target/tools/conda/bin"));
    // The directory appears only once, because some build scripts rerun when the variable changes.
    let others = std::env::split_paths(&path).filter(|it| *it != servers);
    if servers.exists()
        && let Ok(path) = std::env::join_paths(others.chain([servers.clone()]))
    {
        command.env("PATH", path);
    }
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
