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

use std::path::PathBuf;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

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

/// Returns a directory in memory if it has a gigabyte of free space. A base backup syncs a thousand files, which can
/// take half a minute on a shared disk. The drill kills only processes, so the syncs do not affect which rows survive.
fn scratch() -> PathBuf {
    const MEMORY: &str = "/dev/shm";
    let free_megabytes = || -> Option<u64> {
        let table = Command::new("df").args(["-m", "--output=avail", MEMORY]).output().ok()?;
        String::from_utf8(table.stdout).ok()?.lines().nth(1)?.trim().parse().ok()
    };
    if free_megabytes() >= Some(1024) { MEMORY.into() } else { std::env::temp_dir() }
}

/// Runs one drill at a time, because the base backups of one drill would lengthen the outages of another.
fn run(election: Election, kills: usize, waits: bool) -> drill::Report {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    drill::run(election, kills, waits, &scratch()).expect("the servers come back")
}

#[track_caller]
fn check(election: Election) {
    if is_installed() {
        let report = run(election, 1, true);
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
        let report = run(Election::Raft, 0, false);
        assert!(report.lost > 0, "{} rows, and none is lost", report.rows);
    }
}
