//! Tests of how often snapshots are taken, how fast they are sent, and how much log they leave.

use raft::{Change, Config, Error, Message};

use crate::counter::{Command, Counter};
use crate::journal::HEAVY;
use crate::manual_cluster::{ManualCluster, n};
use crate::service_cluster::Services;
use crate::sim_cluster::{HEARTBEAT, MILLI, config};

#[test]
fn snapshot_waits_until_the_log_is_large_in_relation_to_the_state() {
    let of_size = |bytes| Config::new(Counter { count: 0, bytes: vec![0; bytes] });
    for (config, expected) in [
        (of_size(0).with_snapshot_bytes(1), [2, 3, 3, 5, 5, 5, 8]),
        (of_size(900_000).with_snapshot_every(2), [2, 2, 2, 2, 2, 2, 8]),
    ] {
        let mut nodes = Services::led(1, config);
        let snapshots = expected.map(|_| {
            nodes.write([Command::Grow(0)]);
            nodes.run(MILLI);
            nodes.node(1).raft().snapshot_index().get()
        });
        assert_eq!(snapshots, expected);
    }
}

#[test]
fn log_before_a_snapshot_is_limited_in_entries_and_bytes() {
    for every in [4, 5, 10, 40] {
        for (keep_behind, kept) in [(0, 0), (7, 7), (15, 15), (30, 16)] {
            let config = config().with_snapshot_every(every).with_keep_behind(keep_behind);
            let mut cluster = ManualCluster::led(2, config);
            cluster.replicate(1, HEAVY..HEAVY + 39, &[1, 2]);
            cluster.heartbeats(1, &[1, 2], 2);
            assert_eq!([1, 2].map(|id| cluster.gauge(id, "entries held")), [kept; 2], "{every}");
            assert_eq!(cluster.gauge(2, "snapshots taken"), 40 / every);
        }
    }
}

#[test]
fn four_chunks_are_in_flight_and_the_next_leader_continues_the_transfer() {
    let config = config().with_snapshot_every(20).with_keep_behind(0).with_lag_max(0);
    let mut cluster = ManualCluster::led(3, config.with_chunk_bytes(3));
    cluster.replicate(1, 1..20, &[1, 2]);
    cluster.heartbeats(1, &[1, 2], 2);
    cluster.tick_after(1, HEARTBEAT);
    cluster.deliver_all(|it| !matches!(&it.message, Message::Install(it) if !it.chunk.is_empty()));
    for arrived in [0, 3, 6] {
        assert_eq!((cluster.wires.len(), cluster.gauge(3, "snapshot bytes arrived")), (4, arrived));
        cluster.deliver_next(1, 3);
        cluster.deliver_next(3, 1);
    }
    cluster.elect(2, &[3]);
    let gauges = ["snapshots begun to install", "transfers resumed", "snapshots installed"];
    assert_eq!(gauges.map(|name| cluster.gauge(3, name)), [1; 3]);
}

#[test]
fn silent_new_voter_gets_about_a_second_per_mebibyte_in_flight() {
    let config = config().with_voters([n(1)]).with_entries_max(1);
    let mut cluster = ManualCluster::led(2, config);
    cluster.write_all(1, HEAVY..HEAVY + 3);
    let request = cluster.change(1, Change::AddVoter(n(2)));
    while cluster.node(1).followers()[0].matched.get() < 2 {
        cluster.deliver(0);
    }
    cluster.heartbeats(1, &[1], 44);
    cluster.assert_pending(request);
    cluster.heartbeats(1, &[1], 6);
    cluster.assert_failed(request, Error::NotCaughtUp);
}

#[test]
fn heartbeat_does_not_cancel_the_time_allowed_for_a_large_probe() {
    let mut cluster = ManualCluster::led(2, config().with_voters([n(1)]));
    cluster.write_all(1, HEAVY..HEAVY + 4);
    let request = cluster.change(1, Change::AddVoter(n(2)));
    cluster.deliver_next(1, 2);
    cluster.deliver_next(2, 1);
    assert_eq!(cluster.appends_to(2), [5], "4 MiB are in transit");
    cluster.heartbeats(1, &[1], 8);
    cluster.assert_pending(request);
}
