//! Restarts, snapshots, failures and backups of durable machines.

use std::fs;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use cluster::Members;
use cluster::net::lineage::Lineage;
use raft::backup::{Reader, Restore};
use raft::durable::BACKUP_KIND;
use raft::sqlite::rusqlite::Connection;
use raft::{CallError, Change};
use testkit::eventually;

use super::machine::{COUNT, GATED, INSERT, NEEDS_SPACE};
use super::nodes::{Nodes, id};

#[test]
fn commands_are_applied_once_across_restarts() {
    let mut nodes = Nodes::with_rows(1);
    let mut calls = Vec::new();
    for round in 0..6 {
        nodes.client.read(COUNT.into()).wait().unwrap().unwrap();
        calls.extend((0..30).map(|_| nodes.client.write(INSERT.into())));
        nodes.stop(round % 3);
        nodes.start(round % 3);
    }
    let mut outputs = Vec::from_iter(calls.into_iter().map(|call| call.wait().unwrap().unwrap()));
    outputs.sort_unstable();
    assert_eq!(outputs, Vec::from_iter(2..=181));
    (0..3).for_each(|place| nodes.await_rows(place, 181));
}

#[test]
fn restarted_node_has_its_committed_state_without_a_leader() {
    let mut nodes = Nodes::with_rows(20);
    nodes.await_commit(0);
    (0..3).for_each(|place| nodes.stop(place));
    nodes.start(0);
    assert_eq!(eventually("the node answers", || nodes.rows(0)), 20);
}

#[test]
fn wiped_follower_downloads_the_database() {
    let mut nodes = Nodes::with_rows(150);
    (0..2).for_each(|place| nodes.await_compaction(place));
    nodes.stop(2);
    fs::remove_dir_all(nodes.directory(2)).unwrap();
    nodes.start(2);
    nodes.insert(10);
    nodes.await_rows(2, 160);
    assert!(nodes.gauge(2, "snapshots installed") > 0);
    eventually("the node is renewed", || nodes.client.change(Change::Renew(id(2))).wait().ok());
    nodes.stop(2);
    nodes.start(2);
    nodes.insert(1);
    nodes.await_rows(2, 161);
}

#[test]
fn log_is_replicated_while_every_machine_is_blocked() {
    let nodes = Nodes::with_rows(1);
    let gate = nodes.machine.gate.write().unwrap();
    let mut calls = Vec::new();
    for _ in 0..3 {
        let before = nodes.gauge(0, "committed");
        calls.push(nodes.client.write(INSERT.into()));
        // Followers learn the commit index from a heartbeat.
        let has_advanced = |place| nodes.gauge(place, "committed") > before;
        eventually("the entry is committed", || (0..3).all(has_advanced).then_some(()));
    }
    assert!(nodes.gauge(0, "applied") < nodes.gauge(0, "committed"));
    drop(gate);
    assert_eq!(calls.into_iter().map(|call| call.wait().unwrap().unwrap()).max(), Some(4));
}

#[test]
fn slow_query_is_not_sent_to_its_node_again() {
    let nodes = Nodes::with_rows(1);
    let (gate, term) =
        (nodes.machine.gate.write().unwrap(), || nodes.client.status(id(0)).wait().unwrap().term);
    let (first_term, mut call) = (term(), nodes.client.read(GATED.into()));
    // After a second, the call tries another node, which redirects it.
    assert_eq!(call.wait_for(Duration::from_millis(1500)), None);
    drop(gate);
    assert_eq!((call.wait(), nodes.client.read(COUNT.into()).wait()), (Ok(Ok(1)), Ok(Ok(1))));
    let leaders = 1 + term().get() - first_term.get();
    assert!(nodes.machine.gated_runs.load(Ordering::Relaxed) as u64 <= leaders);
}

#[test]
fn leader_with_a_stalled_machine_hands_over() {
    let mut nodes = Nodes::with_rows(1);
    nodes.stop(2);
    nodes.machine.gate = Default::default();
    nodes.start(2);
    nodes.await_rows(2, 1);
    eventually("n3 leads", || nodes.client.transfer(Some(id(2))).wait().ok());
    let _gate = nodes.machine.gate.write().unwrap();
    assert_eq!(nodes.client.write(INSERT.into()).wait(), Ok(Ok(2)));
    assert!(eventually("n3 reports it", || nodes.server(2).problem()).contains("busy"));
}

#[test]
fn storage_failure_stops_one_node_and_loses_nothing() {
    let mut nodes = Nodes::with_rows(1);
    nodes.stop(2);
    nodes.machine.is_full = true;
    nodes.start(2);
    assert_eq!(nodes.client.write(NEEDS_SPACE.into()).wait(), Ok(Ok(2)));
    let failure = nodes.failure(2);
    assert!(failure.contains("failed at the command") && failure.contains("full"), "{failure}");
    nodes.stop(2);
    nodes.machine.is_full = false;
    nodes.start(2);
    nodes.await_rows(2, 2);
    assert_eq!(nodes.client.read("panic".into()).wait(), Err(CallError::QueryPanicked));
    assert_eq!(nodes.client.write(INSERT.into()).wait(), Ok(Ok(3)));
}

#[test]
fn node_refuses_a_database_that_does_not_belong_to_its_log() {
    let mut nodes = Nodes::with_rows(100);
    (0..3).for_each(|place| nodes.await_compaction(place));
    (0..3).for_each(|place| nodes.await_commit(place));
    (0..3).for_each(|place| nodes.stop(place));
    fs::rename(nodes.database(0), nodes.database(1)).unwrap();
    fs::remove_dir_all(nodes.directory(2).join("journal")).unwrap();
    for (place, expected) in
        ["the log is compacted up to", "another log", "another log"].iter().enumerate()
    {
        nodes.start(place);
        assert!(nodes.failure(place).contains(expected), "{}", nodes.failure(place));
    }
}

#[test]
fn edited_database_is_reported_until_its_node_is_replaced() {
    let mut nodes = Nodes::with_rows(5);
    nodes.await_commit(2);
    nodes.stop(2);
    Connection::open(nodes.database(2))
        .unwrap()
        .execute_batch("UPDATE t SET v = 1 WHERE id = 3")
        .unwrap();
    nodes.start(2);
    let diverged = |nodes: &Nodes| [0, 1, 2].map(|place| nodes.gauge(place, "diverged peers"));
    eventually("all nodes notice", || (diverged(&nodes) == [1, 1, 2]).then_some(()));
    let problem = eventually("the node replies", || nodes.server(0).problem());
    assert!(problem.contains("diverged") && problem.contains("n3 at i"), "{problem}");

    nodes.stop(2);
    fs::remove_dir_all(nodes.directory(2)).unwrap();
    nodes.start(2);
    nodes.await_rows(2, 5);
    eventually("the reports end", || (diverged(&nodes) == [0; 3]).then_some(()));
}

#[test]
fn backup_restores_into_a_new_cluster() {
    let (old, mut backup) = (Nodes::with_rows(70), Vec::new());
    old.client.backup(&mut backup).unwrap();
    #[cfg(feature = "cli")]
    {
        let file = old.directory(0).with_file_name("backup");
        fs::write(&file, &backup).unwrap();
        let verified = std::process::Command::new(env!("CARGO_BIN_EXE_raft"))
            .arg("verify")
            .arg(file)
            .output()
            .unwrap();
        assert!(verified.status.success(), "{verified:?}");
    }
    drop(old);

    let (mut new, lineage) = (Nodes::stopped(), Lineage::random());
    let restore = Restore::new(lineage.get(), SystemTime::now());
    let first = |new: &Nodes, backup: &[u8]| {
        let (members, reader) =
            (Members::first(3).unwrap(), Reader::new(backup, BACKUP_KIND).unwrap());
        let store = |records| lineage.create_directory(new.directory(0), records);
        restore.first_durable(&new.config(0), &members, id(0), reader, store)
    };
    let error = first(&new, &backup[..backup.len() - 1]).unwrap_err();
    assert_eq!(error.to_string(), "the backup is truncated");
    new.start(0);
    assert!(new.failure(0).contains("the state machine is at i0"));
    new.stop(0);
    fs::remove_dir_all(new.directory(0)).unwrap();

    first(&new, &backup).unwrap();
    for place in 1..3 {
        lineage
            .create_directory(new.directory(place), restore.other(&new.config(place), id(place)))
            .unwrap();
    }
    (0..3).for_each(|place| new.start(place));
    new.insert(1);
    (0..3).for_each(|place| new.await_rows(place, 71));
}
