//! Runs clients of the previous release beside current ones.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use dlock::LockRequest;

use crate::support::{connect, ok};

const ROUNDS: usize = 15;
const JOB: &str = "mkdir inside && echo $DLOCK_TOKEN >>tokens && rmdir inside";

/// Returns the program of the previous release, if it has backends.
pub(crate) fn program() -> Option<PathBuf> {
    let program = testkit::previous_release("dlock")?;
    let help = Command::new(&program).args(["lock", "--help"]).output().unwrap();
    String::from_utf8_lossy(&help.stdout).contains("--url").then_some(program)
}

pub(crate) fn clients_exclude_each_other(program: &Path, url: &str) {
    let directory = tempfile::tempdir().unwrap();
    let [inside, tokens] = ["inside", "tokens"].map(|name| directory.path().join(name));
    let old = |wait| {
        let mut command = Command::new(program);
        command.args(["lock", "--url", url, "--wait", wait, "mixed", "--", "sh", "-c", JOB]);
        command.current_dir(&directory).output().unwrap()
    };
    let new = |history, delay| {
        let client = connect(url).with_history(history);
        for _ in 0..ROUNDS {
            let guard = ok(client.acquire(LockRequest::exclusive("mixed").with_lock_delay(delay)));
            fs::create_dir(&inside).expect("no other holder is inside");
            let mut file = File::options().create(true).append(true).open(&tokens).unwrap();
            writeln!(file, "{}", guard.token().get()).unwrap();
            assert_eq!(old("0s").status.code(), Some(75));
            fs::remove_dir(&inside).unwrap();
            ok(guard.release());
        }
    };
    std::thread::scope(|scope| {
        for (history, delay) in [(10, Duration::from_secs(1)), (0, Duration::ZERO)] {
            scope.spawn(move || new(history, delay));
            scope.spawn(|| {
                (0..ROUNDS)
                    .map(|_| old("5m"))
                    .for_each(|it| assert!(it.status.success(), "{it:?}"));
            });
        }
    });
    let tokens = Vec::from_iter(
        fs::read_to_string(tokens).unwrap().lines().map(|it| it.parse::<u64>().unwrap()),
    );
    assert!(tokens.len() == 4 * ROUNDS && tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}
