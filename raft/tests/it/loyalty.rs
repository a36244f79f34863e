//! Tests of leader stickiness (§4.2.3 of the thesis), CheckQuorum (§6.2 of the thesis) and hung disks.

use std::assert_matches;

use cluster::{DiskFault, Fault};
use raft::{Appended, Config, Error, Request};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::messages::{append, appended, at, request_vote};
use crate::sim_cluster::{MILLI, SECOND, SimCluster, config};

/// "If a server receives a RequestVote request within the minimum election timeout of hearing from a
/// current leader, it does not update its term or grant its vote."
#[test]
fn thesis_4_2_3_node_with_a_live_leader_ignores_vote_requests() {
    let mut cluster = ManualCluster::led(3, config());
    cluster.inject(3, 2, request_vote(9, at(9, 9)));
    assert!(cluster.wires.is_empty(), "n2 replied");
    assert_eq!(cluster.term(2), 1);
    assert_eq!(cluster.gauge(2, "candidates ignored"), 1);
    // The leader also ignores the request while it is in contact with a majority.
    cluster.inject(3, 1, request_vote(9, at(9, 9)));
    assert!(cluster.is_leader(1));
    // After the minimum election timeout without a leader, the follower grants the vote.
    cluster.pass(149 * MILLI);
    cluster.inject(3, 2, request_vote(9, at(9, 9)));
    assert!(cluster.wires.is_empty());
    cluster.pass(MILLI);
    cluster.inject(3, 2, request_vote(9, at(9, 9)));
    assert_eq!(cluster.last_vote(), (9, true));
}

#[test]
fn thesis_4_2_3_stickiness_can_be_disabled() {
    let mut cluster = ManualCluster::led(3, config().with_stickiness(false));
    cluster.inject(3, 2, request_vote(9, at(9, 9)));
    assert_eq!(cluster.last_vote(), (9, true));
}

/// "A leader steps down if an election timeout elapses without a successful round of heartbeats to a majority of its
/// cluster". Each pending request fails with an error that reflects whether it may still take effect.
pub(crate) fn a_leader_without_a_majority_steps_down(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(5, config);
    let write = cluster.write(1, 10);
    let read = cluster.read(1);
    cluster.wires.clear();
    // Only n2 responds, which makes two of five.
    cluster.beat(1, &[2], 299 * MILLI);
    cluster.beat(1, &[2], 50 * MILLI);
    assert!(!cluster.is_leader(1), "n1 is still the leader");
    assert_eq!(cluster.term(1), 1, "the term changed");
    assert_eq!(cluster.gauge(1, "abdications"), 1);
    // Another leader may still commit the write. The read had no effect.
    cluster.assert_failed(write, Error::Deposed);
    cluster.assert_failed(read, Error::NotLeader { leader: None });
    let refused = cluster.write(1, 11);
    cluster.assert_failed(refused, Error::NotLeader { leader: None });
}

#[test]
fn thesis_6_2_a_leader_without_a_majority_steps_down() {
    a_leader_without_a_majority_steps_down(config());
}

#[test]
fn thesis_6_2_leader_with_a_majority_stays_leader() {
    let mut cluster = ManualCluster::led(5, config());
    cluster.beat(1, &[2, 3], 5 * SECOND);
    assert!(cluster.is_leader(1));
    let mut alone = ManualCluster::led(1, config());
    alone.beat(1, &[], 5 * SECOND);
    assert!(alone.is_leader(1), "one node is its own majority");
}

#[test]
fn thesis_6_2_stale_replies_do_not_count_for_check_quorum() {
    let mut cluster = ManualCluster::led(3, config());
    while cluster.is_leader(1) && cluster.clock() < cluster::Timestamp::from_millis(5_000) {
        cluster.tick(1);
        cluster.wires.clear();
        cluster.inject(2, 1, appended(0, Appended::Stale));
    }
    assert!(!cluster.is_leader(1));
}

/// hashicorp/raft#503 and #683: the leader's disk hung while its heartbeats continued, so no working leader was
/// elected.
pub(crate) fn a_leader_whose_disk_hangs_steps_down(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(3, config.with_disk_patience(2));
    cluster.instant_disks = false;
    cluster.write(1, 10);
    // The followers respond, and their disks work.
    let end = cluster.clock() + 700 * MILLI;
    while cluster.clock() < end && cluster.is_leader(1) {
        cluster.tick(1);
        for _ in 0..4 {
            cluster.sync(2);
            cluster.sync(3);
            cluster.deliver_all(|_| true);
        }
    }
    assert!(!cluster.is_leader(1), "n1 is still the leader");
    // n1 starts no election while its disk hangs, although its log is up to date.
    for _ in 0..5 {
        cluster.tick(1);
        assert!(cluster.wires.is_empty(), "{:?}", cluster.wires);
    }
    // n1 starts an election once its disk has recovered.
    cluster.sync(1);
    cluster.tick(1);
    assert!(!cluster.wires.is_empty());
}

#[test]
fn hashicorp_503_leader_with_a_hung_disk_steps_down() {
    a_leader_whose_disk_hangs_steps_down(config());
}

#[test]
fn hashicorp_683_cluster_keeps_serving_when_the_leader_disk_hangs() {
    for seed in 0..20 {
        let mut cluster = SimCluster::new(3, config(), seed);
        cluster.write(1);
        let first = cluster.await_leader();
        let disk = DiskFault { stalled: true, ..DiskFault::default() };
        cluster.inject(&Fault::Disk { node: first, disk });
        cluster.submit(first, 2);
        cluster.wait("another leader", 4 * SECOND, |cluster| {
            cluster.members().iter().any(|&id| id != first && cluster.node(id).is_leader())
        });
        cluster.run(SECOND);
        assert!(!cluster.node(first).is_leader(), "seed {seed}");
        cluster.write(3);
        cluster.inject(&Fault::Disk { node: first, disk: DiskFault::default() });
        cluster.run(SECOND);
        cluster.write(4);
        let journal = cluster.await_convergence();
        assert!(journal.starts_with(&[1]) && journal.ends_with(&[4]), "{journal:?}");
    }
}

/// A common mistake is to count the time that a follower waits for its own disk as silence from the leader.
pub(crate) fn slow_sync_restarts_the_timer(config: Config<Journal>) {
    let mut cluster = ManualCluster::new(3, config);
    cluster.instant_disks = false;
    cluster.inject(2, 1, append(1, at(0, 0), &[(1, 0)], 0));
    cluster.pass(140 * MILLI);
    cluster.sync(1);
    let left = cluster.deadline(1).since(cluster.clock());
    assert!(left >= 150 * MILLI, "only {left:?} until the election");
}

#[test]
fn election_timer_restarts_after_a_slow_sync() {
    slow_sync_restarts_the_timer(config());
}

#[test]
fn node_with_the_best_rank_is_elected_first() {
    for seed in 0..50 {
        let rank = |id: cluster::NodeId| u32::from(id != n(3)) * 2;
        let mut cluster = SimCluster::new(5, config().with_rank(rank), seed);
        assert_eq!(cluster.await_leader(), n(3), "seed {seed}");
        // Another node is elected while the preferred node is down.
        cluster.crash(n(3));
        cluster.await_leader();
        cluster.write(1);
        // The preferred node does not depose the leader when it returns.
        let leader = cluster.await_leader();
        cluster.restart(n(3));
        cluster.run(3 * SECOND);
        assert_eq!(cluster.await_leader(), leader);
    }
}

#[test]
fn partitioned_node_rejoins_without_causing_an_election() {
    for seed in 0..30 {
        let mut cluster = SimCluster::new(5, config(), seed);
        // Several candidates may compete in the first election.
        cluster.run(SECOND);
        let leader = cluster.await_leader();
        let term = cluster.node(leader).term();
        let away = cluster.others(leader)[0];
        cluster.cut_off(&[away]);
        cluster.run(5 * SECOND);
        cluster.write(1);
        assert_eq!(cluster.node(away).term(), term, "pre-votes do not raise the term");
        cluster.cut_off(&[]);
        cluster.run(SECOND);
        cluster.write(2);
        assert_eq!(cluster.await_convergence(), [1, 2]);
        assert_eq!((cluster.await_leader(), cluster.node(leader).term()), (leader, term));
    }
}

/// A pending write fails with `Deposed` within one election timeout plus one heartbeat, instead of waiting forever.
#[test]
fn requests_to_an_isolated_leader_fail_promptly() {
    for seed in 0..30 {
        let mut cluster = SimCluster::new(5, config(), seed);
        let leader = cluster.await_leader();
        cluster.cut_off(&[leader]);
        let limit = 400 * MILLI;
        let write = cluster.ask(leader, Request::Write(1), limit);
        assert!(matches!(write, Some(Ok(Err(Error::Deposed)))), "seed {seed}: {write:?}");
        let read = cluster.ask(leader, Request::Read(()), limit);
        assert_matches!(read, Some(Ok(Err(Error::NotLeader { leader: None }))));
    }
}
