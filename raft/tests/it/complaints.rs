//! Regression tests for bugs reported against other Raft implementations that no other test covers. A test's name
//! starts with the project and the number of the issue or pull request.

use raft::{Identity, Message, Term};

use crate::manual_cluster::n;
use crate::paper::{append, at, request_vote, table};
use crate::replication::ack;
use crate::sim_cluster::plain;

/// openraft#1802: a leader committed entries that no majority had stored. The bug occurred when one follower overtook
/// another while three voters were beyond the commit index.
#[test]
fn openraft_1802_overtaking_followers_do_not_advance_commit_too_far() {
    let mut table = table(5, plain());
    table.elect(1, &[2, 3, 4, 5]);
    for value in 2..=12 {
        table.write(n(1), value);
    }
    table.wires.clear();
    assert_eq!(table.commit(1), 1);
    // Each tuple is a follower, its match index, and the highest index stored by three of five nodes. The leader has
    // every entry.
    for (id, index, commit) in
        [(2, 5, 1), (3, 3, 3), (3, 10, 5), (4, 7, 7), (5, 6, 7), (2, 6, 7), (2, 9, 9), (5, 12, 10)]
    {
        table.inject(n(id), n(1), ack(1, index));
        assert_eq!(table.commit(1), commit, "after n{id} acknowledged {index}");
    }
}

/// The end-to-end test for openraft#1802.
#[test]
fn openraft_1802_no_commit_without_a_quorum() {
    let mut table = table(5, plain());
    table.elect(1, &[2, 3, 4, 5]);
    for value in 10..40 {
        table.write(n(1), value);
        table.settle(&[1, 2]);
    }
    assert_eq!(table.commit(1), 1, "two of five hold them");
    assert_eq!(table.answers.len(), 0);
    // A majority that never received the entries elects a new leader and overwrites them.
    table.elect(3, &[4, 5]);
    table.write(n(3), 77);
    table.settle(&[3, 4, 5]);
    table.tick(n(3));
    table.settle(&[1, 2, 3, 4, 5]);
    assert_eq!(table.log(1), [(1, 0), (2, 0), (2, 77)]);
    table.assert_safe();
}

/// Several implementations counted a vote response with a higher term as a granted vote.
#[test]
fn vote_from_a_higher_term_ends_the_candidacy_and_is_not_counted() {
    let mut table = table(3, plain());
    table.tick(n(1));
    table.inject(
        n(2),
        n(1),
        Message::Vote { term: Term::new(9), granted: true, by: Identity::default() },
    );
    assert!(!table.node(n(1)).is_leader());
    assert_eq!(table.node(n(1)).term(), Term::new(9));
}

/// openraft#511: the entry preceding an append had been purged. The follower treated this as a conflict and truncated
/// committed entries.
#[test]
fn openraft_511_compacted_entries_are_not_a_conflict() {
    let mut table = table(3, plain().with_snapshot_every(5).with_keep_behind(0));
    table.elect(1, &[2, 3]);
    for value in 1..=20 {
        table.write(n(1), value);
        table.settle(&[1, 2, 3]);
    }
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    assert!(table.node(n(2)).base().index.get() >= 15);
    let (before, commit) = (table.log(2), table.commit(2));
    // Delayed appends from the same leader, for entries that n2 has already compacted.
    table.inject(n(1), n(2), append(1, at(1, 2), &[(1, 2), (1, 3)], 4));
    table.inject(n(1), n(2), append(1, at(1, 2), &[], 2));
    assert_eq!((table.log(2), table.commit(2)), (before, commit));
    table.assert_safe();
}

/// raft-rs#571, among others: a node voted, crashed, restarted with the same id and voted again in the same term. A
/// vote must be durable before it is sent.
#[test]
fn raft_rs_571_node_votes_once_per_term_across_crashes() {
    let mut table = table(3, plain());
    table.instant_disks = false;
    table.inject(n(2), n(1), request_vote(4, at(0, 0)));
    assert!(table.wires.is_empty(), "the vote waits for the disk");
    table.sync(n(1));
    assert!(matches!(table.wires[..], [ref wire] if
        matches!(wire.message, Message::Vote { granted: true, .. })));
    for _ in 0..3 {
        table.crash(n(1), 0);
        table.restart(n(1));
        table.wires.clear();
        table.inject(n(3), n(1), request_vote(4, at(0, 0)));
        table.sync(n(1));
        assert!(matches!(table.wires[..], [ref wire] if
            matches!(wire.message, Message::Vote { granted: false, .. })));
    }
}
