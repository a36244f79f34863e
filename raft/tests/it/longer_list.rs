//! Tests that restart an existing cluster with a longer node list. The new nodes have empty disks, and may be a
//! majority of the list.

use raft::{Change, MemberStatus};

use crate::identity::{recognition, wipe};
use crate::manual_cluster::{ManualCluster, n};
use crate::membership::change;
use crate::sim_cluster::plain;

/// Returns `count` nodes. The first `few` have the log that they wrote as a cluster of their own.
fn longer(few: u32, count: u32) -> ManualCluster {
    let old: Vec<u32> = (1..=few).collect();
    let mut before = ManualCluster::checked(old.len(), plain(), 1);
    before.settle(&old);
    before.elect(1, &old);
    before.write(n(1), 7);
    before.settle(&old);
    let mut table = ManualCluster::checked(count as usize, plain(), 2);
    for id in old {
        table.replace_disk(n(id), before.records(n(id)).to_vec());
    }
    table.wires.clear();
    table
}

/// Fires every node's timer several times on a fully connected network. Asserts that every leader has the acknowledged
/// write.
#[track_caller]
fn pass(table: &mut ManualCluster, count: u32) {
    let all: Vec<u32> = (1..=count).collect();
    for id in all.repeat(4) {
        table.tick(n(id));
        table.settle(&all);
        for &id in all.iter().filter(|&&id| table.node(n(id)).is_leader()) {
            let held: Vec<u64> = table.log(id).into_iter().map(|(_, value)| value).collect();
            assert!(held.contains(&7), "n{id} leads, and its log is {held:?}");
        }
    }
}

#[test]
fn longer_node_list_does_not_bootstrap_a_second_cluster() {
    for (few, count) in [(1, 3), (2, 5), (3, 5), (3, 7)] {
        let mut table = longer(few, count);
        pass(&mut table, count);
        for id in few + 1..=count {
            assert_eq!(recognition(&table, id), MemberStatus::Guest, "n{id} waits to be added");
            assert_eq!(table.node(n(id)).term().get(), 0);
        }
        let all: Vec<u32> = (1..=count).collect();
        table.elect(1, &all);
        let added = change(&mut table, 1, Change::AddVoter(n(few + 1)));
        table.settle(&all);
        assert!(table.answer(added).is_some_and(Result::is_ok));
        assert_eq!(recognition(&table, few + 1), MemberStatus::Voter);
        assert_eq!(table.node(n(few + 1)).machine().values, [7]);
    }
}

/// The added node contacted the other new nodes while it was still empty. The original node is then removed and wiped.
#[test]
fn added_node_does_not_bootstrap_a_second_cluster_with_empty_nodes() {
    let mut table = longer(1, 5);
    pass(&mut table, 5);
    for (leader, next) in [(1, Change::AddVoter(n(2))), (1, Change::Remove(n(1)))] {
        change(&mut table, leader, next);
        table.settle(&[1, 2, 3, 4, 5]);
    }
    assert!(table.node(n(2)).is_leader());
    wipe(&mut table, 1);
    pass(&mut table, 5);
    for id in [1, 3, 4, 5] {
        assert_eq!(recognition(&table, id), MemberStatus::Guest, "n{id}");
    }
}

/// The new nodes contact each other while they are empty, but not the original node. One new node is added, and the
/// original node is removed and wiped. The wiped node cannot prevent a second bootstrap, so the others must query the
/// added node again.
#[test]
fn bootstrap_rechecks_a_peer_that_has_since_received_the_log() {
    let mut table = longer(1, 5);
    let new = [2, 3, 4, 5];
    for id in new.repeat(2) {
        table.tick(n(id));
        table.settle(&new);
    }
    table.elect(1, &[]);
    for next in [Change::AddVoter(n(2)), Change::Remove(n(1))] {
        change(&mut table, 1, next);
        table.settle(&[1, 2]);
    }
    wipe(&mut table, 1);
    for id in [3, 4, 5] {
        table.tick(n(id));
        table.settle(&new);
    }
    pass(&mut table, 5);
}

/// The first node knows the lost disks only from its log, and never exchanged hellos with them.
#[test]
fn added_nodes_that_lose_their_disks_do_not_bootstrap_a_cluster() {
    let mut table = longer(1, 3);
    table.elect(1, &[]);
    for (id, expected) in [(2, 2), (3, 3)] {
        let added = change(&mut table, 1, Change::AddVoter(n(id)));
        table.settle(&[1, 2, 3]);
        assert!(table.answer(added).is_some_and(Result::is_ok));
        assert_eq!(table.node(n(1)).configuration().voters().len(), expected);
    }
    table.crash(n(1), 0);
    for id in [2, 3] {
        wipe(&mut table, id);
    }
    table.restart(n(1));
    pass(&mut table, 3);
    for id in [2, 3] {
        assert_eq!(recognition(&table, id), MemberStatus::Replaced, "n{id}");
    }
}

/// n4 and n5 have not contacted each other when the other three nodes elect a leader, and n4 receives the first entry.
/// Two nodes then crash, so that the vote of n5 is needed.
#[test]
fn late_initial_voter_is_recognized_from_the_log() {
    let mut table = ManualCluster::checked(5, plain(), 1);
    table.settle(&[1, 2, 3, 4]);
    table.tick(n(5));
    table.settle(&[1, 2, 3, 5]);
    table.elect(1, &[2, 3]);
    table.beat(1, &[2, 3, 4], std::time::Duration::from_millis(100));
    assert_eq!(recognition(&table, 5), MemberStatus::Awaited);
    assert!(table.node(n(4)).last_index().get() > 0);
    for id in [1, 2] {
        table.crash(n(id), 0);
    }
    table.tick(n(5));
    table.settle(&[3, 4, 5]);
    assert_eq!(recognition(&table, 5), MemberStatus::Voter);
    for _ in 0..2 {
        table.tick(n(3));
        table.settle(&[3, 4, 5]);
    }
    assert!(table.node(n(3)).is_leader());
    table.assert_safe();
}
