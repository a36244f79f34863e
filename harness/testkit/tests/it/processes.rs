//! Tests of how a process and its children end.

use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use testkit::{LONG, Process, ProcessExt, Signal};

/// Starts a shell `script` that echoes its input, and returns the other end of its input and output.
fn echo(script: &str, start: fn(Command) -> Process) -> (Process, UnixStream) {
    let (mut ours, theirs) = UnixStream::pair().unwrap();
    ours.set_read_timeout(Some(LONG)).unwrap();
    let (mut command, theirs) = (Command::new("sh"), OwnedFd::from(theirs));
    command.args(["-c", script]).stdin(theirs.try_clone().unwrap()).stdout(theirs);
    let process = start(command);
    assert_echoes(&mut ours);
    (process, ours)
}

fn start(mut command: Command) -> Process {
    Process::start(&mut command)
}

#[track_caller]
fn assert_echoes(stream: &mut UnixStream) {
    stream.write_all(b"\n").unwrap();
    stream.read_exact(&mut [0]).unwrap();
}

#[test]
fn paused_process_is_killed_on_drop() {
    let (mut process, mut stream) = echo("exec cat", start);
    process.signal(Signal::STOP);
    drop(process);
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
}

#[test]
fn children_of_a_started_process_survive_it() {
    let (process, mut stream) = echo("cat; exit 1", start);
    drop(process);
    assert_echoes(&mut stream);
}

#[cfg(target_os = "linux")]
#[test]
fn children_of_a_spawned_process_are_killed_with_it() {
    let (process, mut stream) = echo("cat; exit 1", |command| Process::spawn(command).unwrap());
    drop(process);
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
}

#[test]
fn resumed_process_runs_until_it_is_terminated() {
    let (mut process, mut stream) = echo("exec cat", start);
    process.pause();
    process.resume();
    assert_echoes(&mut stream);
    assert_eq!(process.terminate().signal(), Some(Signal::TERM.as_raw()));
}

/// The kernel delivers SIGSTOP asynchronously, so a single attempt could pass by chance.
#[cfg(target_os = "linux")]
#[test]
fn sending_sigstop_waits_until_the_process_has_stopped() {
    let (mut process, mut stream) = echo("exec cat", start);
    let path = format!("/proc/{}/stat", process.id());
    for _ in 0..200 {
        process.try_signal(Signal::STOP).unwrap();
        let stat = std::fs::read_to_string(&path).unwrap();
        assert!(stat.contains(") T "), "{stat}");
        process.resume();
        assert_echoes(&mut stream);
    }
}
