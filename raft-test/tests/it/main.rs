//! Tests that correct machines pass, and that each planted bug is found, classified and shrunk.

mod durable;
mod memory;
mod sqlite;

use raft::StateMachine;
use raft_test::{Check, FailureKind};

/// Asserts that `check` reports `kind` with at most `steps_max` steps, and that the report contains `text`.
#[track_caller]
fn assert_finds<S: StateMachine>(check: Check<S>, kind: FailureKind, steps_max: usize, text: &str) {
    let failure = check.try_run().expect_err(text);
    assert_eq!(failure.kind(), kind, "{failure}");
    assert!(failure.steps().len() <= steps_max, "{failure}");
    assert!(failure.to_string().contains(text), "{failure}");
}

/// Runs the cases concurrently, because every check waits for the clock.
fn for_each<T: Send>(cases: impl IntoIterator<Item = T>, test: impl Fn(T) + Sync) {
    std::thread::scope(|scope| {
        for case in cases {
            scope.spawn(|| test(case));
        }
    });
}
