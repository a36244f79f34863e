//! Tests the behaviour of a command whose output cannot be written.

use std::fs::File;
use std::process::{Command, Stdio};

/// Runs the `status` command, which prints a table even if no node is reachable.
///
/// Asserts that the command exits with code 141 (as for SIGPIPE) if the pipe is closed, and with code `failed` if the
/// output device is full.
#[track_caller]
pub fn check(program: &str, failed: i32) {
    let run = |out: Stdio, err: Stdio| {
        let mut command = Command::new(program);
        command.args(["status", "--cluster", "tests", "--nodes", "1=127.0.0.1:1"]);
        command
            .args(["--timeout", "10ms"])
            .env_remove("RUST_LOG")
            .stdin(Stdio::null())
            .stdout(out)
            .stderr(err);
        let output = command.spawn().and_then(|child| child.wait_with_output());
        let output = output.expect("it starts");
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let full = || File::options().write(true).open("/dev/full").expect("a system that has it");

    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    assert_eq!(run(writer.into(), Stdio::piped()), (Some(141), String::new()));

    let (code, said) = run(full().into(), Stdio::piped());
    assert_eq!(code, Some(failed), "{said}");
    let why = ": cannot write to standard output: No space left on device (os error 28)\n";
    assert!(said.ends_with(why) && said.lines().count() == 1, "{said}");

    // The exit code is the same if stderr is full too.
    assert_eq!(run(full().into(), full().into()), (Some(failed), String::new()));
}
