//! Tests of when a service calls its durable machine, and of how it reports the machine's failures.

use std::assert_matches;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use cluster::store::StoreError;
use cluster::{DIVERGED, Node};
use raft::backup::{self, Reply, download};
use raft::service::{ServiceReply, ServiceRequest};
use raft::{Change, Durable, Error, ReadLevel, Request};

use crate::manual_cluster::n;
use crate::service_cluster::Services;
use crate::sim_cluster::{MILLI, SECOND};
use crate::tape::{Tape, Tapes};

type Nodes = Services<Durable<Tape>>;

fn start(count: u32, stamps: bool) -> (Tapes, Nodes) {
    let (tapes, config) = Tapes::new(stamps);
    let mut nodes = Services::led(count, config);
    nodes.write([0]);
    nodes.run(3 * SECOND);
    (1..=count).for_each(|id| tapes.of(id).calls.clear());
    (tapes, nodes)
}

#[test]
fn commits_digests_and_audits_are_paced() {
    for (is_busy, expected) in
        [(false, [0..=0, 0..=0, 12..=14, 1..=2]), (true, [35..=54, 12..=14, 12..=14, 2..=2])]
    {
        let (tapes, mut nodes) = start(1, true);
        for _ in 0..160 {
            if is_busy {
                nodes.ask(1, Request::Write(0).into());
            }
            nodes.run(100 * MILLI);
        }
        for (method, range) in ["commit", "digest", "check", "audit"].into_iter().zip(expected) {
            let calls = tapes.take_calls(1, method);
            assert!(range.contains(&calls), "{calls} calls of {method} in 16 s, busy: {is_busy}");
        }
        nodes.run(SECOND);
        assert_eq!(nodes.gauges("machine committed"), nodes.gauges("applied"));
        assert_eq!(nodes.gauges("stamped"), [1]);
    }
}

#[test]
fn follower_collects_only_stamped_commands_into_batches() {
    for (stamps, follower) in [(false, 30..=50), (true, 8..=20)] {
        let (tapes, mut nodes) = start(2, stamps);
        for _ in 0..50 {
            nodes.write([0]);
            nodes.run(MILLI);
        }
        let batches = tapes.take_calls(2, "apply");
        assert!(follower.contains(&batches), "{batches} batches, stamps: {stamps}");
    }
}

#[test]
fn log_is_compacted_at_either_limit_even_across_a_restart() {
    for (entries, bytes) in [(7, u64::MAX), (u64::MAX, 50)] {
        let config = Tapes::new(false).1.with_snapshot_every(entries).with_snapshot_bytes(bytes);
        let mut nodes = Services::led(1, config);
        nodes.write(0..3);
        nodes.run(SECOND);
        nodes.reboot(1);
        nodes.run(SECOND);
        for expected in [0, 7, 7] {
            nodes.write([0]);
            nodes.run(100 * MILLI);
            assert_eq!(nodes.node(1).raft().snapshot_index().get(), expected);
        }
    }
}

#[test]
fn busy_replicas_compare_digests_and_report_a_mismatch_until_the_node_is_removed() {
    for stamps in [false, true] {
        let (tapes, mut nodes) = start(3, stamps);
        tapes.of(3).digest = 1;
        for _ in 0..1_030 {
            nodes.ask(1, Request::Write(0).into());
        }
        nodes.run(2 * SECOND);
        tapes.of(3).digest = 0;
        nodes.write([0]);
        nodes.run(2 * SECOND);
        assert_eq!(nodes.gauges("diverged peers"), [1, 1, 2]);
        let problem = nodes.node(3).problem().unwrap();
        assert!(problem.contains("n1 at i1024 and n2 at i1024"), "{problem}");
        nodes.ask(1, Request::Change(Change::Remove(n(3))).into());
        nodes.run(2 * SECOND);
        assert_eq!(nodes.node(1).problem(), None);
    }
}

#[test]
fn audit_outvotes_a_node_only_if_a_majority_agrees_on_another_state() {
    let (tapes, mut nodes) = start(4, true);
    for (hashes, isolated, outvoted) in [
        ([1, 1, 2, 2], None, [0, 0, 0, 0]),
        ([1, 1, 2, 1], None, [0, 0, 1, 0]),
        ([1, 1, 2, 3], Some(4), [0, 0, 1, 0]),
        ([1, 1, 2, 3], None, [0, 0, 0, 0]),
        ([2, 1, 1, 1], None, [1, 0, 0, 0]),
    ] {
        nodes.isolated = isolated;
        nodes.write([0]);
        (1..).zip(hashes).for_each(|(id, hash)| tapes.of(id).hash = hash);
        nodes.run(4 * SECOND);
        assert_eq!(nodes.gauges(DIVERGED), outvoted, "{hashes:?}");
        let advises = |id| nodes.node(id).problem().unwrap().contains("replace this node");
        assert_eq!([1, 2, 3, 4].map(advises).map(u64::from), outvoted);
        assert_eq!(nodes.node(1).raft().is_leader(), outvoted[0] == 0);
    }
}

#[test]
fn outvoted_node_does_not_finish_a_backup() {
    let (tapes, mut nodes) = start(3, true);
    let Reply::Begun { export, .. } = nodes.backup(backup::Request::Begin) else { panic!() };
    let read = backup::Request::Read { export, offset: 0 };
    assert_matches!(nodes.backup(read.clone()), Reply::Data(_));
    nodes.write([0]);
    tapes.of(1).hash = 7;
    nodes.run_until(|it| it.gauges(DIVERGED)[0] == 1);
    assert_eq!(nodes.backup(read), Reply::Gone);
}

#[test]
fn follower_reports_its_download_and_repeated_snapshots_without_progress() {
    let (tapes, config) = Tapes::new(false);
    let config = config.with_snapshot_every(1).with_keep_behind(0).with_lag_max(0);
    let mut nodes = Services::led(3, config.with_chunk_bytes(5));
    for round in 1..=4 {
        nodes.isolated = Some(3);
        nodes.write(0..3);
        nodes.run(SECOND);
        (nodes.isolated, tapes.of(1).fails) = (None, "snapshot");
        nodes.run(SECOND);
        assert!((3..=8).contains(&tapes.take_calls(1, "snapshot")), "retries have pauses");
        tapes.of(1).fails = "";
        nodes.run_until(|it| it.gauges("machine bytes downloaded")[2] >= 20);
        nodes.run(SECOND / 2);
        assert_eq!(tapes.take_calls(1, "snapshot"), 1);
        assert_eq!(tapes.of(3).bytes, [0, 1, 2].repeat(round));
        assert_eq!(nodes.gauges("machine bytes downloaded"), [0; 3]);
        assert_eq!(nodes.node(3).problem().is_some_and(|it| it.contains("lag_max")), round > 2);
    }
    nodes.write([0]);
    nodes.run_until(|it| it.node(3).problem().is_none());
}

#[test]
fn backup_of_unreadable_or_damaged_storage_is_refused() {
    let (tapes, mut nodes) = start(1, true);
    for method in ["snapshot", "audit"] {
        tapes.of(1).fails = method;
        let error = download(|request| Ok(nodes.backup(request)), Vec::new()).unwrap_err();
        assert!(error.to_string().ends_with(&format!("{method} is broken")), "{error}");
    }
}

#[test]
fn expired_query_is_not_run_and_a_failed_query_does_not_stop_the_node() {
    let (tapes, mut nodes) = start(1, false);
    let mut read = |timeout| {
        let level = ReadLevel::Index;
        let request = ServiceRequest::TimedRead { level, is_indexed: true, timeout, query: () };
        (nodes.call(1, request).into_released(), tapes.take_calls(1, "query"))
    };
    assert_matches!(read(Duration::ZERO), (Ok(Err(Error::NotLeader { .. })), 0));
    tapes.of(1).fails = "query";
    assert_matches!(read(3_600 * SECOND), (Ok(Err(Error::QueryPanicked)), 1));
    tapes.of(1).fails = "";
    assert_matches!(read(Duration::MAX), (Err(ServiceReply::Answer(at, 1)), 1) if at.get() == 2);
}

#[track_caller]
fn assert_stops(nodes: &mut Nodes, expected: &str) {
    let panic = catch_unwind(AssertUnwindSafe(|| nodes.run(2 * SECOND))).unwrap_err();
    let error = panic.downcast::<StoreError>().unwrap().to_string();
    assert!(error.contains(expected), "{error}");
}

#[test]
fn failure_stops_the_node_and_a_restart_names_the_command() {
    for (commands, fails, first, second) in [
        (b"ab!c", "", "between i4 and i6", "command i5: it panicked: deliberate panic"),
        (b"abc?", "", "2 outputs for 3 commands", "command i6: it returned 0 outputs"),
        (b"abcd", "commit", "after i6: commit is broken", "commit is broken"),
    ] {
        let (tapes, mut nodes) = start(1, false);
        tapes.of(1).fails = fails;
        for &command in commands {
            nodes.ask(1, Request::Write(command).into());
        }
        assert_stops(&mut nodes, first);
        nodes.reboot(1);
        assert_stops(&mut nodes, second);
    }
}

#[test]
fn former_witness_becomes_a_full_replica_from_the_log_or_a_snapshot() {
    for kept in [1000, 0] {
        let (tapes, config) = Tapes::new(false);
        let config = config.with_snapshot_every(kept + 1).with_keep_behind(kept).with_lag_max(kept);
        let mut nodes = Services::led(3, config.with_entries_max(2).with_witnesses([n(3)]));
        let change = |nodes: &mut Nodes, change| {
            let request = nodes.ask(1, Request::Change(change).into());
            nodes.wait(request).into_released().unwrap().unwrap();
            nodes.run(SECOND);
        };
        nodes.write(0..8);
        change(&mut nodes, Change::Remove(n(3)));
        nodes.wipe(3);
        change(&mut nodes, Change::AddVoter(n(3)));
        assert_eq!(tapes.of(3).bytes, Vec::from_iter(0..8));
    }
}
