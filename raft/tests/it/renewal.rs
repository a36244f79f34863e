//! Tests that a non-voter with a higher term does not disrupt the leader (§4.2.3 of the thesis). `mutants.rs` also runs
//! the function that takes a `Config` with planted bugs.

use std::assert_matches;

use raft::{Appended, Change, Config, Error, Reply, Request, Term};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::membership::{led, voters};
use crate::messages::{appended, at, request_vote};
use crate::sim_cluster::{config, plain};

const EVERYONE: [u32; 5] = [1, 2, 3, 4, 5];

/// Returns a cluster in which `n1` leads `n2` and `n3` in term 1, and the non-member `n4` is in term 9.
fn with_a_non_member_ahead(config: Config<Journal>) -> ManualCluster {
    let mut cluster = led(config);
    cluster.inject(5, 4, request_vote(9, at(0, 0)));
    cluster.wires.clear();
    assert_eq!(cluster.term(4), 9);
    cluster
}

/// A new node with a higher term rejects the leader's appends. The leader stops accepting writes, completes the pending
/// writes, and is re-elected in a still higher term. The new node then follows it.
pub(crate) fn pending_writes_complete(config: Config<Journal>) {
    let learner = Change::AddLearner(n(4));
    for change in [Change::AddVoter(n(4)), learner, voters(&[1, 4, 5])] {
        let mut cluster = with_a_non_member_ahead(config.clone());
        let write = cluster.write(1, 10);
        cluster.change(1, change.clone());
        // The rejection from n4 arrives first, and the appends to the voters are lost.
        cluster.settle(&[1, 4]);
        assert!(cluster.is_leader(1), "{change:?}: it was deposed");
        assert_eq!(cluster.term(1), 1);
        let refused = cluster.write(1, 11);
        cluster.assert_failed(refused, Error::Transferring { to: n(1) });
        cluster.round(1, &EVERYONE);
        cluster.assert_written(write);
        assert!(cluster.is_leader(1), "{change:?}: it was not elected again");
        assert_eq!(cluster.term(1), 10);
        let again = cluster.change(1, change);
        for _ in 0..3 {
            cluster.settle(&EVERYONE);
            cluster.tick(1);
        }
        assert_matches!(cluster.answer(again), Some(Ok(Reply::Changed { .. })));
        assert_eq!(cluster.node(4).leader(), Some(n(1)));
        assert_eq!(cluster.log(4), cluster.log(1));
        cluster.assert_safe();
    }
}

#[test]
fn thesis_4_2_3_non_voter_with_a_higher_term_does_not_depose_the_leader() {
    pending_writes_complete(plain());
    pending_writes_complete(config());
}

/// The leader learns of the higher term while it is partitioned from its voters, which may elect another leader. It
/// must not return with an even higher term and depose that leader.
#[test]
fn partitioned_leader_does_not_depose_its_successor() {
    let mut cluster = with_a_non_member_ahead(config());
    cluster.inject(4, 1, appended(9, Appended::Stale));
    cluster.wires.clear();
    cluster.elect(2, &[3]);
    assert_eq!(cluster.term(1), 1, "n1 waits for its voters");
    cluster.rounds(2, &[1, 2, 3], 3);
    assert!(cluster.is_leader(2), "it was deposed");
    assert_eq!(cluster.node(1).leader(), Some(n(2)));
}

/// After a manual recovery, the excluded nodes must not regain control through a node that is a non-member in their
/// configuration and a voter in the recovered cluster.
#[test]
fn leader_steps_down_when_a_non_member_reports_a_term_from_a_later_manual_recovery() {
    for config in [plain(), config()] {
        let mut cluster = with_a_non_member_ahead(config);
        let later = Term::new((1 << 40) + 1);
        assert_eq!(later.generation(), 1);
        cluster.inject(4, 1, appended(later.get(), Appended::Stale));
        for _ in 0..3 {
            cluster.settle(&[1, 2, 3]);
            cluster.tick(1);
        }
        assert!(!cluster.is_leader(1));
        assert_eq!(cluster.node(1).term(), later);
    }
}

/// A leadership transfer or configuration change in progress completes first. The new node's term is handled
/// afterwards.
#[test]
fn higher_term_of_a_non_voter_does_not_interrupt_a_leadership_transfer() {
    let mut cluster = with_a_non_member_ahead(plain());
    cluster.change(1, Change::AddLearner(n(4)));
    // The learner is added even though it has not responded yet.
    while !cluster.node(1).configuration().contains(n(4)) {
        cluster.settle(&[1, 2, 3]);
        cluster.tick(1);
    }
    let transfer = cluster.ask(1, Request::Transfer { to: Some(n(2)) });
    cluster.settle(&[1, 4]);
    assert!(cluster.is_leader(1) && cluster.term(1) == 1);
    cluster.round(1, &EVERYONE);
    assert_matches!(cluster.answer(transfer), Some(Ok(Reply::Transferred { to })) if *to == n(2));
    cluster.rounds(2, &EVERYONE, 2);
    assert!(cluster.is_leader(2) && cluster.term(2) == 10);
    cluster.assert_configuration(&[1, 2, 3, 4], "voters=(1 2 3) learners=(4)");
}

/// A leader that learns of a non-member's higher term while committing its own removal steps down as usual. Its
/// successor is unaffected by that term.
#[test]
fn leader_being_removed_does_not_seek_reelection() {
    let mut cluster = with_a_non_member_ahead(plain());
    cluster.change(1, voters(&[2, 3]));
    let wires = std::mem::take(&mut cluster.wires);
    cluster.inject(4, 1, appended(9, Appended::Stale));
    cluster.wires.splice(0..0, wires);
    assert_eq!(cluster.node(1).transferring(), Some(n(1)), "n1 plans a re-election");
    cluster.settle(&EVERYONE);
    cluster.rounds(1, &EVERYONE, 2);
    assert!(!cluster.is_leader(1), "n1 was removed");
    let successor = [2, 3].into_iter().find(|&id| cluster.is_leader(id));
    assert_eq!(successor.map(|id| cluster.node(id).term()), Some(Term::new(2)));
    cluster.assert_configuration(&[1, 2, 3], "voters=(2 3)");
}
