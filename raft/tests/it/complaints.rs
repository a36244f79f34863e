//! Regression tests for bugs reported against other Raft implementations that no other test covers. A test's name
//! starts with the project and the number of the issue or pull request.

use raft::Message;

use crate::manual_cluster::ManualCluster;
use crate::messages::{ack, append, at, request_vote, vote_granted};
use crate::sim_cluster::plain;

/// openraft#1802: a leader committed entries that no majority had stored. The bug occurred when one follower overtook
/// another while three voters were beyond the commit index.
#[test]
fn openraft_1802_overtaking_followers_do_not_advance_commit_too_far() {
    let mut cluster = ManualCluster::led(5, plain());
    cluster.write_all(1, 2..=12);
    cluster.wires.clear();
    assert_eq!(cluster.commit(1), 1);
    // Each tuple is a follower, its match index, and the highest index stored by three of five nodes. The leader has
    // every entry.
    for (id, index, commit) in
        [(2, 5, 1), (3, 3, 3), (3, 10, 5), (4, 7, 7), (5, 6, 7), (2, 6, 7), (2, 9, 9), (5, 12, 10)]
    {
        cluster.inject(id, 1, ack(1, index));
        assert_eq!(cluster.commit(1), commit, "after n{id} acknowledged {index}");
    }
}

/// The end-to-end test for openraft#1802.
#[test]
fn openraft_1802_no_commit_without_a_quorum() {
    let mut cluster = ManualCluster::led(5, plain());
    cluster.replicate(1, 10..40, &[1, 2]);
    assert_eq!(cluster.commit(1), 1, "two of five hold them");
    assert_eq!(cluster.answers.len(), 0);
    // A majority that never received the entries elects a new leader and overwrites them.
    cluster.elect(3, &[4, 5]);
    cluster.replicate(3, [77], &[3, 4, 5]);
    cluster.round(3, &[1, 2, 3, 4, 5]);
    assert_eq!(cluster.log(1), [(1, 0), (2, 0), (2, 77)]);
    cluster.assert_safe();
}

/// Several implementations counted a vote response with a higher term as a granted vote.
#[test]
fn vote_from_a_higher_term_ends_the_candidacy_and_is_not_counted() {
    let mut cluster = ManualCluster::new(3, plain());
    cluster.tick(1);
    cluster.inject(2, 1, vote_granted(9));
    assert!(!cluster.is_leader(1));
    assert_eq!(cluster.term(1), 9);
}

/// openraft#511: the entry preceding an append had been purged. The follower treated this as a conflict and truncated
/// committed entries.
#[test]
fn openraft_511_compacted_entries_are_not_a_conflict() {
    let mut cluster = ManualCluster::led(3, plain().with_snapshot_every(5).with_keep_behind(0));
    cluster.replicate(1, 1..=20, &[1, 2, 3]);
    cluster.round(1, &[1, 2, 3]);
    assert!(cluster.node(2).base().index.get() >= 15);
    let (before, commit) = (cluster.log(2), cluster.commit(2));
    // Delayed appends from the same leader, for entries that n2 has already compacted.
    cluster.inject(1, 2, append(1, at(1, 2), &[(1, 2), (1, 3)], 4));
    cluster.inject(1, 2, append(1, at(1, 2), &[], 2));
    assert_eq!((cluster.log(2), cluster.commit(2)), (before, commit));
    cluster.assert_safe();
}

/// raft-rs#571, among others: a node voted, crashed, restarted with the same id and voted again in the same term. A
/// vote must be durable before it is sent.
#[test]
fn raft_rs_571_node_votes_once_per_term_across_crashes() {
    let mut cluster = ManualCluster::new(3, plain());
    cluster.instant_disks = false;
    cluster.inject(2, 1, request_vote(4, at(0, 0)));
    assert!(cluster.wires.is_empty(), "the vote waits for the disk");
    cluster.sync(1);
    assert!(matches!(cluster.wires[..], [ref wire] if
        matches!(wire.message, Message::Vote { granted: true, .. })));
    for _ in 0..3 {
        cluster.reboot(1);
        cluster.wires.clear();
        cluster.inject(3, 1, request_vote(4, at(0, 0)));
        cluster.sync(1);
        assert!(matches!(cluster.wires[..], [ref wire] if
            matches!(wire.message, Message::Vote { granted: false, .. })));
    }
}
