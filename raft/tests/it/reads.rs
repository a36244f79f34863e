//! Tests of linearizable reads (§8 of the paper, and ReadIndex in §6.4 of the thesis).

use std::assert_matches;

use raft::{Config, Error, LogIndex, Payload, Reply, Request};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::sim_cluster::plain;

/// "A leader must check whether it has been deposed before processing a read-only request" (§8).
pub(crate) fn a_read_waits_for_a_majority(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(5, config);
    cluster.replicate(1, [10], &[1, 2, 3, 4, 5]);
    let read = cluster.read(1);
    cluster.assert_pending(read);
    cluster.settle(&[1, 2]);
    cluster.assert_pending(read);
    cluster.round(1, &[1, 2, 3]);
    cluster.assert_read(read, 1);
}

#[test]
fn section_8_a_read_waits_for_a_majority() {
    a_read_waits_for_a_majority(plain());
}

#[test]
fn section_8_a_deposed_leader_does_not_answer_reads() {
    let mut cluster = ManualCluster::led(3, plain());
    cluster.elect(2, &[3]);
    cluster.replicate(2, [10], &[2, 3]);
    assert!(cluster.is_leader(1), "n1 is unaware of the new leader");
    let read = cluster.read(1);
    cluster.assert_pending(read);
    cluster.settle(&[1, 2, 3]);
    assert_matches!(cluster.answer(read), Some(Err(Error::NotLeader { .. })));
}

/// Each read needs a new round. A reply to a message sent before the read arrived does not confirm leadership.
pub(crate) fn later_read_needs_a_new_round(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(3, config);
    let first = cluster.read(1);
    cluster.deliver_first(|wire| wire.to == 2);
    cluster.wires.retain(|wire| wire.to == 1);
    let late = cluster.wires.clone();
    cluster.settle(&[1, 2]);
    cluster.assert_read(first, 0);
    // After the second read, deliver only a duplicate of the earlier reply.
    let second = cluster.read(1);
    cluster.wires.clear();
    for wire in late {
        cluster.inject(wire.from, wire.to, wire.message);
    }
    cluster.assert_pending(second);
    // The next heartbeat repeats the round.
    cluster.round(1, &[1, 2]);
    cluster.assert_read(second, 0);
}

#[test]
fn section_8_an_earlier_answer_does_not_confirm_a_later_read() {
    later_read_needs_a_new_round(plain());
}

/// "Raft handles this by having each leader commit a blank no-op entry at the start of its term" (§8). Until then the
/// leader does not know the commit index, and a read could be stale (etcd#7331).
pub(crate) fn a_new_leader_reads_after_its_noop(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(3, config);
    let write = cluster.write(1, 10);
    cluster.settle(&[1, 2, 3]);
    assert!(cluster.answer(write).is_some(), "it is acknowledged");
    cluster.crash(1, 0);
    // n2 has the entry but does not know that it is committed, and wins the election.
    assert_eq!(cluster.commit(2), 1);
    cluster.tick(2);
    cluster.deliver_first(|wire| wire.to == 3);
    cluster.deliver_first(|wire| wire.to == 2);
    assert!(cluster.is_leader(2));
    let read = cluster.read(2);
    // Deliver the messages in reverse order.
    cluster.wires.reverse();
    cluster.settle(&[2, 3]);
    cluster.assert_read(read, 1);
}

#[test]
fn etcd_7331_new_leader_serves_reads_only_after_its_noop() {
    a_new_leader_reads_after_its_noop(plain());
}

#[test]
fn section_8_single_node_cluster_answers_reads_immediately() {
    let mut cluster = ManualCluster::new(1, plain());
    cluster.tick(1);
    cluster.write(1, 10);
    let read = cluster.read(1);
    cluster.assert_read(read, 1);
}

#[test]
fn reads_that_arrive_together_share_a_round() {
    let mut cluster = ManualCluster::led(3, plain());
    let reads: Vec<_> = (0..100).map(|_| cluster.read(1)).collect();
    // The first read started a round, and the others wait for the next round.
    assert_eq!(cluster.wires.len(), 2);
    let mut delivered = 0;
    while !cluster.wires.is_empty() {
        cluster.deliver(0);
        delivered += 1;
    }
    assert!(delivered <= 8, "{delivered} messages for 100 reads");
    for read in reads {
        cluster.assert_read(read, 0);
    }
}

#[test]
fn follower_redirects_to_the_leader_but_serves_local_reads() {
    let mut cluster = ManualCluster::led(3, plain());
    cluster.replicate(1, [10], &[1, 2, 3]);
    for request in [Request::Read(()), Request::Write(11)] {
        let request = cluster.ask(2, request);
        cluster.assert_failed(request, Error::NotLeader { leader: Some(n(1)) });
        let redirect = <raft::Raft<Journal> as cluster::Node>::redirect;
        assert_eq!(redirect(cluster.answer(request).unwrap()).unwrap().to, Some(n(1)));
    }
    // n2 has not learned of the commit yet, so a local read is stale.
    let local = cluster.ask(2, Request::ReadLocal(()));
    cluster.assert_read(local, 0);
    cluster.round(1, &[1, 2, 3]);
    let local = cluster.ask(2, Request::ReadLocal(()));
    cluster.assert_read(local, 1);
    let committed = cluster.ask(2, Request::Committed { from: LogIndex::ZERO, max: 10 });
    let Some(Ok(Reply::Committed(entries))) = cluster.answer(committed) else { panic!() };
    let payloads: Vec<_> = entries.iter().map(|entry| entry.payload.clone()).collect();
    assert_eq!(payloads, [Payload::Noop, Payload::Command(10)]);
    let none = cluster.ask(2, Request::Committed { from: LogIndex::new(99), max: 10 });
    assert_matches!(cluster.answer(none), Some(Ok(Reply::Committed(list))) if list.is_empty());
}
