//! Helpers for all backend tests.

use std::time::Duration;

use dlock::Client;
use dlock::client::{Call, Error, ErrorKind};
use tempfile::TempDir;
use testkit::{LONG, eventually};

/// A TTL that neither expires nor is renewed during a test.
pub(crate) const HOUR: Duration = Duration::from_secs(3_600);

#[track_caller]
pub(crate) fn ok<T>(mut call: Call<T>) -> T {
    call.wait_for(LONG).expect("the call completes").expect("the call succeeds")
}

/// Asserts that `call` fails with `kind`, and with a message that contains `text` and no password.
#[track_caller]
pub(crate) fn fails<T>(mut call: Call<T>, kind: ErrorKind, text: &str) {
    let error: Error =
        call.wait_for(LONG).expect("the call completes").err().expect("the call fails");
    assert_eq!(error.kind(), kind, "{error}");
    assert!(error.to_string().contains(text), "{text:?} in {error}");
    assert!(!format!("{error:?}").contains("secret"), "{error}");
}

/// Opens a backend, and retries while its engine starts.
#[track_caller]
pub(crate) fn open(url: &str) -> std::sync::Arc<dyn dlock::backend::Backend> {
    eventually("the engine does not start", || match dlock::backend::open(url).wait() {
        Err(error) if error.kind() == ErrorKind::Unavailable => None,
        result => Some(result.expect("the engine accepts the client")),
    })
}

#[track_caller]
pub(crate) fn connect(url: &str) -> Client {
    Client::new(open(url)).with_ttl(HOUR).with_timeout(LONG)
}

#[track_caller]
pub(crate) fn await_waiters(client: &Client, name: &str, count: usize) {
    eventually("the queue has another length", || {
        (ok(client.inspect(name)).waiters.len() == count).then_some(())
    });
}

/// Returns a temporary directory and its URL.
pub(crate) fn directory() -> (TempDir, String) {
    let directory = tempfile::tempdir().expect("a directory");
    let url = format!("file:{}", directory.path().display());
    (directory, url)
}

/// Acquires and releases a lock, and returns its token.
#[track_caller]
pub(crate) fn cycle(client: &Client, name: &str) -> u64 {
    let guard = ok(client.lock(name));
    let token = guard.token().get();
    ok(guard.release());
    token
}

/// Asserts that a subcommand of the program exits with `code` and prints all `texts`. Does nothing without the program.
#[track_caller]
pub(crate) fn reports(command: &str, url: &str, code: i32, texts: &[&str]) {
    let Some(program) = option_env!("CARGO_BIN_EXE_dlock").filter(|_| cfg!(feature = "cli")) else {
        return;
    };
    let output = std::process::Command::new(program)
        .args(command.split(' '))
        .env("DLOCK_URL", url)
        .output()
        .unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{said}");
    assert!(
        texts.iter().all(|text| said.contains(text)) && !said.contains("secret"),
        "{texts:?} in {said}"
    );
}
