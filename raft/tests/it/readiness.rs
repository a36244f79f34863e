//! Tests of the gauges that keep a node unready until an operator may stop the next node.

use cluster::{CATCHING_UP, DISK_REPLACED, Node};
use raft::{Change, Config, Error, MemberStatus, Request};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::messages::{append, at};
use crate::sim_cluster::plain;

fn is_ready(cluster: &ManualCluster, id: u32) -> bool {
    let obstacles = cluster.gauge(id, CATCHING_UP) + cluster.gauge(id, DISK_REPLACED);
    cluster.node(id).leader().is_some() && obstacles == 0
}

/// Wipes a node that joined later, so that the start of the log does not name it. It must never appear ready.
fn replace_a_late_member(config: Config<Journal>) -> ManualCluster {
    let all = [1, 2, 3, 4];
    let mut cluster = ManualCluster::checked(4, config.with_voters((1..=3).map(n)), 1);
    cluster.settle(&all);
    cluster.elect(1, &[2, 3]);
    cluster.replicate(1, 1..=10, &all);
    cluster.change(1, Change::AddVoter(n(4)));
    cluster.heartbeats(1, &all, 4);
    cluster.replicate(1, 11..=20, &all);
    assert!(is_ready(&cluster, 4) && cluster.recognition(4) == MemberStatus::Voter);

    cluster.wipe(4);
    for _ in 0..20 {
        cluster.tick(1);
        while !cluster.wires.is_empty() {
            cluster.deliver(0);
            assert!(!is_ready(&cluster, 4), "{:?}", cluster.node(4).status());
        }
    }
    assert_eq!(cluster.commit(4), cluster.commit(1));
    cluster.change(1, Change::Renew(n(4)));
    cluster.heartbeats(1, &all, 4);
    assert!(is_ready(&cluster, 4));
    cluster
}

#[test]
fn wiped_node_is_not_ready_while_it_receives_the_log() {
    let cluster = replace_a_late_member(plain().with_entries_max(1));
    assert_eq!(cluster.gauge(4, "snapshots installed"), 0);
}

#[test]
fn wiped_node_is_not_ready_while_it_receives_a_snapshot() {
    let config = plain().with_snapshot_every(5).with_keep_behind(0).with_chunk_bytes(8);
    assert!(replace_a_late_member(config).gauge(4, "snapshots installed") > 0);
}

#[test]
fn restarted_voter_is_ready_once_it_has_caught_up_and_stays_ready() {
    let mut cluster = ManualCluster::led(3, plain().with_entries_max(1));
    cluster.replicate(1, 1..=5, &[1, 2]);
    cluster.reboot(3);
    cluster.tick(1);
    cluster.deliver_next(1, 3);
    assert_eq!(cluster.gauge(3, CATCHING_UP), 1);
    cluster.heartbeats(1, &[1, 2, 3], 4);
    assert!(is_ready(&cluster, 3));

    cluster.replicate(1, 6..=10, &[1, 2]);
    cluster.elect(2, &[1]);
    cluster.tick(2);
    for id in [1, 3] {
        cluster.deliver_next(2, id);
        assert!(is_ready(&cluster, id), "n{id}");
    }
    assert!(cluster.commit(3) < cluster.commit(2));
}

#[test]
fn node_does_not_wait_for_entries_that_a_later_leader_lacks() {
    let mut cluster = ManualCluster::led(3, plain());
    cluster.write_all(1, 1..=5);
    cluster.wires.clear();
    cluster.reboot(3);
    cluster.tick(1);
    cluster.deliver_next(1, 3);
    cluster.wires.clear();
    assert_eq!(cluster.gauge(3, CATCHING_UP), 1);
    cluster.elect(2, &[3]);
    cluster.heartbeats(2, &[2, 3], 2);
    assert!(is_ready(&cluster, 3) && cluster.commit(3) < cluster.node(1).last_index().get());
}

#[test]
fn node_whose_committed_entries_a_leader_contradicts_is_not_ready_and_serves_nothing() {
    let compacting = || plain().with_snapshot_every(1).with_keep_behind(0);
    let (entry, heartbeat) = (append(5, at(1, 1), &[(5, 0)], 2), append(5, at(5, 2), &[], 2));
    for message in [entry, heartbeat] {
        for config in [plain(), compacting()] {
            let mut cluster = ManualCluster::led(3, config);
            cluster.replicate(1, 1..=5, &[1, 2, 3]);
            cluster.heartbeats(1, &[1, 2, 3], 4);
            assert!(is_ready(&cluster, 2) && cluster.node(2).problem().is_none());

            cluster.inject(3, 2, message.clone());
            assert!(!is_ready(&cluster, 2) && cluster.wires.is_empty(), "{message:?}");
            let problem = cluster.node(2).problem().unwrap();
            assert!(problem.contains("as after a lost disk"), "{problem}");
            let read = cluster.ask(2, Request::ReadLocal(()));
            let refusal = cluster.answer(read).and_then(|it| it.as_ref().err());
            assert_eq!(refusal, Some(&Error::NotLeader { leader: Some(n(3)) }));
        }
    }
}
