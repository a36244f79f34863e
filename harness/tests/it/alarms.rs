//! Checks that the suite reports a panic, but no false failure for a documented wait or a busy machine.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use harness::implementation::{Implementation, NoStart, World};
use harness::implementations;
use harness::run::run_case;
use harness::scenario::Scenario;
use harness::scenario::case::Case;
use harness::suite::{self, Cell, Selection, Verdict};

#[test]
fn rebuild_waiting_for_a_crashed_node_violates_no_claimed_guarantee() {
    for name in ["quorum", "raft", "dlock"] {
        let implementation = implementations::named(name).expect("it is registered");
        let text = r#"
            nodes = 3
            span = "6s"
            step = [
                { at = "500ms", do = "crash", node = 2 },
                { at = "600ms", do = "wipe", node = 1 },
                { at = "700ms", do = "restart", node = 1 },
            ]
        "#;
        let case = Case::from_toml(text).expect("it is well formed");
        let report = run_case(&implementation, &case, false).expect("it can be run");
        let mut violations = report.violations.iter();
        let broken = violations.find(|it| implementation.claims.contains(&it.guarantee));
        assert_eq!(broken, None, "{name}");
    }
}

/// Runs the suite on a `threads` cluster that fails to start `failures` times. Returns the result cell and the notes
/// about retries.
fn judged_after(failures: u32) -> (Cell, Vec<String>) {
    let bully = implementations::named("bully").expect("it is registered");
    let (start, starts) = (Arc::clone(&bully.start), AtomicU32::new(0));
    let flaky = Implementation {
        start: Arc::new(move |setting| match starts.fetch_add(1, Ordering::Relaxed) < failures {
            true => Err(NoStart::Unborn("timed out".to_owned())),
            false => start(setting),
        }),
        ..bully
    };
    let span = Duration::from_millis(700);
    let selection = Selection {
        implementations: vec![flaky],
        scenarios: vec![Scenario::named("steady").expect("it exists")],
        worlds: vec![World::Threads],
        seeds: 1..2,
        nodes: None,
        span,
        span_real: span,
        span_net: span,
    };
    let notes = Mutex::new(Vec::new());
    let note = |line: &str| notes.lock().expect("no test panicked").push(line.to_owned());
    let mut cells = suite::judge_noting(&selection, &|| {}, &note).expect("it is valid");
    (cells.remove(0), notes.into_inner().expect("no test panicked"))
}

#[test]
fn real_time_run_is_retried_if_its_cluster_fails_to_start() {
    let (cell, notes) = judged_after(1);
    assert!(!cell.failed(), "{:?}", cell.verdict);
    assert!(notes[0].starts_with("retrying bully × steady × threads: no cluster"), "{notes:?}");
    assert!(notes[0].contains("the machine"), "{notes:?}");
}

#[test]
fn run_fails_after_three_failed_attempts_to_start_its_cluster() {
    let (cell, notes) = judged_after(3);
    assert_eq!(notes.len(), 2);
    let Verdict::Vacuous { why, .. } = &cell.verdict else { panic!("{:?}", cell.verdict) };
    assert!(why.contains("timed out; in 3 attempts, the machine"), "{why}");
}

#[test]
fn panic_fails_its_cell_and_names_its_seed() {
    let bully = implementations::named("bully").expect("it is registered");
    let start = Arc::clone(&bully.start);
    let panicking = Implementation {
        start: Arc::new(move |setting| {
            assert_ne!(setting.sim.seed, 2, "the node is on fire");
            start(setting)
        }),
        ..bully
    };
    let beyond =
        Scenario::names().filter_map(Scenario::named).find(|it| it.beyond_of("bully").is_some());
    let span = Duration::from_secs(4);
    let selection = Selection {
        implementations: vec![panicking],
        scenarios: [Scenario::named("steady"), beyond].map(|it| it.expect("it exists")).into(),
        worlds: vec![World::Sim],
        seeds: 1..4,
        nodes: None,
        span,
        span_real: span,
        span_net: span,
    };
    let cells = suite::judge(&selection, &|| {}).expect("it is valid");
    assert_eq!(cells.len(), 2);
    for cell in cells {
        let verdict = format!("{:?}", cell.verdict);
        assert!(
            cell.failed() && verdict.contains("seed: 2") && verdict.contains("on fire"),
            "{verdict}"
        );
    }
}
