//! A short version of `examples/postgres`, which kills a real PostgreSQL primary and pauses its agent. The tests are
//! skipped if PostgreSQL is not installed, unless `CI_REQUIRE_ENGINES` is set.

#![allow(clippy::print_stderr, clippy::print_stdout)]

#[path = "../../examples/postgres/agent.rs"]
mod agent;
#[path = "../../examples/postgres/database.rs"]
mod database;
#[path = "../../examples/postgres/drill.rs"]
mod drill;
#[path = "../../examples/postgres/election.rs"]
mod election;

use election::Election;

/// The entry point when the drill re-executes this binary as an agent. In a normal test run it does nothing.
#[test]
fn agent_process() {
    election::run_agent().expect("a replaced agent exits and is restarted");
}

fn is_installed() -> bool {
    let is_installed = database::programs().is_some();
    if !is_installed {
        let required = std::env::var_os("CI_REQUIRE_ENGINES").is_some();
        assert!(!required, "PostgreSQL not found, and CI_REQUIRE_ENGINES is set");
        eprintln!("skipped: PostgreSQL not found");
    }
    is_installed
}

#[track_caller]
fn check(election: Election) {
    if is_installed() {
        let report = drill::run(election, 1, true).expect("the servers come back");
        report.check().expect("the guarantees hold");
        assert!(report.primaries >= 3, "{} primaries", report.primaries);
    }
}

#[test]
fn the_next_primary_has_every_acknowledged_row() {
    check(Election::Raft);
}

#[test]
fn next_primary_has_every_acknowledged_row_with_bully() {
    check(Election::Bully);
}

#[test]
fn asynchronous_replication_loses_acknowledged_rows() {
    if is_installed() {
        let report = drill::run(Election::Raft, 0, false).expect("the servers come back");
        assert!(report.lost > 0, "{} rows, and none is lost", report.rows);
    }
}
