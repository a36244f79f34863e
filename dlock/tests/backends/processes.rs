//! Runs clients in child processes, which can be killed, paused or given a wrong clock.

use std::io::Write;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use dlock::LockRequest;
use dlock::client::ErrorKind;
use engines::{FAKETIME, Process, or_skip};

use crate::support::{await_waiters, connect, ok};

/// Returns a command that runs the test `entry` of this program, behind the words of `wrapper`.
pub(crate) fn child(wrapper: &[&str], entry: &str, url: &str) -> Command {
    let program = std::env::current_exe().unwrap();
    let mut words = wrapper.iter().map(Path::new).chain([program.as_path()]);
    let mut command = Process::command(words.next().unwrap());
    command
        .args(words)
        .args(["--nocapture", "--exact", entry])
        .env("CHILD_URL", url)
        .stdout(Stdio::null());
    command
}

/// Returns the URL if this process is a child. An entry point does nothing in an ordinary test run.
pub(crate) fn child_url() -> Option<String> {
    std::env::var("CHILD_URL").ok()
}

/// Writes a line to the parent.
pub(crate) fn report(line: impl std::fmt::Display) {
    std::io::stderr().write_all(format!("{line}\n").as_bytes()).unwrap();
}

#[test]
fn waiter_process() {
    let Some(url) = child_url() else { return };
    let _guard = connect(&url).lock("queue").wait();
}

/// Reports whether it acquired the lock `child`, and exits without releasing it.
#[test]
fn try_lock_process() {
    let Some(url) = child_url() else { return };
    // On `file:`, only a lock delay keeps the lock beyond the exit.
    let request = LockRequest::exclusive("child").with_lock_delay(Duration::from_nanos(1));
    let guard = connect(&url).acquire(request.with_wait(Duration::ZERO)).wait();
    assert!(guard.as_ref().err().is_none_or(|error| error.kind() == ErrorKind::Busy), "{guard:?}");
    report(guard.is_ok());
    std::mem::forget(guard);
}

#[test]
fn holder_process() {
    let Some(url) = child_url() else { return };
    ok(connect(&url).lock("held")).lost().wait();
}

/// Reports `connected`, or the error.
#[test]
fn connect_process() {
    let Some(url) = child_url() else { return };
    report(
        dlock::connect(&url).wait().map_or_else(|error| error.to_string(), |_| "connected".into()),
    );
}

/// Connects without a free file descriptor, and again with some.
#[cfg(feature = "redis")]
#[test]
fn exhausted_process() {
    let Some(url) = child_url() else { return };
    let files = Vec::from_iter(std::iter::from_fn(|| std::fs::File::open("/dev/null").ok()));
    crate::support::fails(dlock::connect(&url), ErrorKind::Unavailable, "Too many open files");
    drop(files);
    ok(ok(connect(&url).lock("a")).release());
    report("recovered");
}

/// Asserts that [`connect_process`] reports `text` in an environment with `variables`.
#[cfg(any(feature = "postgres", feature = "kubernetes"))]
#[track_caller]
pub(crate) fn connecting_says(url: &str, variables: &[(&str, &str)], text: &str) {
    let output =
        child(&[], "processes::connect_process", url).envs(variables.iter().copied()).output();
    let said = String::from_utf8(output.unwrap().stderr).unwrap();
    assert!(said.contains(text) && !said.contains("secret"), "{url} with {variables:?}: {said}");
}

/// Runs [`try_lock_process`] to completion, and returns its result.
#[track_caller]
pub(crate) fn try_lock_in(mut command: Command) -> bool {
    let output = String::from_utf8(command.output().unwrap().stderr).unwrap();
    output.trim().parse().unwrap_or_else(|_| panic!("the child failed: {output}"))
}

/// The waiter's TTL is an hour, so only its closed connection can remove it.
pub(crate) fn killed_waiter_leaves_the_queue(url: &str) {
    let client = connect(url);
    let holder = ok(client.lock("queue"));
    let waiter = Process::spawn(child(&[], "processes::waiter_process", url)).unwrap();
    await_waiters(&client, "queue", 1);
    let next = client.lock("queue");
    await_waiters(&client, "queue", 2);
    drop((waiter, holder));
    ok(ok(next).release());
}

/// A lease of an hour is taken on a clock that is a month behind, and is respected on a clock that is a month ahead.
pub(crate) fn client_clocks_do_not_affect_leases(url: &str) {
    let Some(faketime) = or_skip(FAKETIME.find()) else { return };
    let try_lock = |offset| {
        let wrapper = [faketime.to_str().unwrap(), "--exclude-monotonic", "-m", "-f", offset];
        try_lock_in(child(&wrapper, "processes::try_lock_process", url))
    };
    assert!(try_lock("-30d"));
    assert!(!try_lock("+30d"));
}
