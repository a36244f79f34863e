//! Finds and runs system programs.

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Returns the path of `program`, searching `PATH`, `/usr/sbin` and `/sbin`.
pub fn find(program: &str) -> Option<PathBuf> {
    // Administration tools are not on every user's `PATH`.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let more = ["/usr/sbin", "/sbin"].map(PathBuf::from);
    std::env::split_paths(&path).chain(more).map(|dir| dir.join(program)).find(|it| it.is_file())
}

/// Runs `program` with `input` on standard input, and returns its standard output.
///
/// # Errors
/// Returns an error if the program cannot be started, or an error with its standard error output if it fails.
pub(super) fn run(program: &'static str, args: &[&str], input: &str) -> io::Result<String> {
    let file = find(program).ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, program))?;
    let pipes = (Stdio::piped(), Stdio::piped(), Stdio::piped());
    let mut child =
        Command::new(file).args(args).stdin(pipes.0).stdout(pipes.1).stderr(pipes.2).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // If the program stops reading, its exit status and error output explain the failure.
        let _ = stdin.write_all(input.as_bytes());
    }
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let said = String::from_utf8_lossy(&output.stderr);
    Err(io::Error::other(format!("{program} {}: {}: {said}", args.join(" "), output.status)))
}
