//! Tests that a non-voter with a higher term does not disrupt the leader (§4.2.3 of the thesis). `mutants.rs` also runs
//! the function that takes a `Config` with planted bugs.

use raft::{
    Appended, Change, Config, Error, Identity, Message, Reply, Request, Response, Round, Term,
};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::membership::{change, check, led, voters};
use crate::paper::{at, request_vote};
use crate::sim_cluster::{config, plain};

const EVERYONE: [u32; 5] = [1, 2, 3, 4, 5];

/// Returns a cluster in which `n1` leads `n2` and `n3` in term 1, and the non-member `n4` is in term 9.
fn with_a_guest_ahead(config: Config<Journal>) -> ManualCluster {
    let mut table = led(config);
    table.settle(&[1, 2, 3]);
    table.inject(n(5), n(4), request_vote(9, at(0, 0)));
    table.wires.clear();
    assert_eq!(table.node(n(4)).term(), Term::new(9));
    table
}

fn is_written(response: Option<&Response<Journal>>) -> bool {
    matches!(response, Some(Ok(Reply::Written { .. })))
}

/// A new node with a higher term rejects the leader's appends. The leader stops accepting writes, completes the pending
/// writes, and is re-elected in a still higher term. The new node then follows it.
pub(crate) fn nothing_under_way_is_lost(config: Config<Journal>) {
    let learner = Change::AddLearner(n(4));
    for wish in [Change::AddVoter(n(4)), learner, voters(&[1, 4, 5])] {
        let mut table = with_a_guest_ahead(config.clone());
        let write = table.write(n(1), 10);
        change(&mut table, 1, wish.clone());
        // The rejection from n4 arrives first, and the appends to the voters are lost.
        table.settle(&[1, 4]);
        assert!(table.node(n(1)).is_leader(), "{wish:?}: it was deposed");
        assert_eq!(table.node(n(1)).term(), Term::new(1));
        let refused = table.write(n(1), 11);
        let itself = Error::Transferring { to: n(1) };
        assert!(matches!(table.answer(refused), Some(Err(error)) if *error == itself));
        table.tick(n(1));
        table.settle(&EVERYONE);
        assert!(is_written(table.answer(write)), "{wish:?}: {:?}", table.answer(write));
        assert!(table.node(n(1)).is_leader(), "{wish:?}: it was not elected again");
        assert_eq!(table.node(n(1)).term(), Term::new(10));
        let again = change(&mut table, 1, wish);
        for _ in 0..3 {
            table.settle(&EVERYONE);
            table.tick(n(1));
        }
        assert!(matches!(table.answer(again), Some(Ok(Reply::Changed { .. }))));
        assert_eq!(table.node(n(4)).leader(), Some(n(1)));
        assert_eq!(table.log(4), table.log(1));
        table.assert_safe();
    }
}

#[test]
fn thesis_4_2_3_non_voter_with_a_higher_term_does_not_depose_the_leader() {
    nothing_under_way_is_lost(plain());
    nothing_under_way_is_lost(config());
}

fn refusal(term: Term) -> Message<u64> {
    let by = Identity::default();
    Message::Appended { term, round: Round::ZERO, outcome: Appended::Stale, by }
}

/// The leader learns of the higher term while it is partitioned from its voters, which may elect another leader. It
/// must not return with an even higher term and depose that leader.
#[test]
fn partitioned_leader_does_not_depose_its_successor() {
    let mut table = with_a_guest_ahead(config());
    table.inject(n(4), n(1), refusal(Term::new(9)));
    table.wires.clear();
    table.elect(2, &[3]);
    assert_eq!(table.node(n(1)).term(), Term::new(1), "n1 waits for its voters");
    for _ in 0..3 {
        table.tick(n(2));
        table.settle(&[1, 2, 3]);
    }
    assert!(table.node(n(2)).is_leader(), "it was deposed");
    assert_eq!(table.node(n(1)).leader(), Some(n(2)));
}

/// After a manual recovery, the excluded nodes must not regain control through a node that is a non-member in their
/// configuration and a voter in the recovered cluster.
#[test]
fn leader_steps_down_for_a_term_of_a_later_generation() {
    for config in [plain(), config()] {
        let mut table = with_a_guest_ahead(config);
        let later = Term::new((1 << 40) + 1);
        assert_eq!(later.generation(), 1);
        table.inject(n(4), n(1), refusal(later));
        for _ in 0..3 {
            table.settle(&[1, 2, 3]);
            table.tick(n(1));
        }
        assert!(!table.node(n(1)).is_leader());
        assert_eq!(table.node(n(1)).term(), later);
    }
}

/// A leadership transfer or configuration change in progress completes first. The new node's term is handled
/// afterwards.
#[test]
fn pending_transfer_completes_before_a_non_voters_term_is_handled() {
    let mut table = with_a_guest_ahead(plain());
    change(&mut table, 1, Change::AddLearner(n(4)));
    // The learner is added even though it has not responded yet.
    while !table.node(n(1)).configuration().contains(n(4)) {
        table.settle(&[1, 2, 3]);
        table.tick(n(1));
    }
    let transfer = table.ask(n(1), Request::Transfer { to: Some(n(2)) });
    table.settle(&[1, 4]);
    assert!(table.node(n(1)).is_leader() && table.node(n(1)).term() == Term::new(1));
    table.tick(n(1));
    table.settle(&EVERYONE);
    assert!(matches!(table.answer(transfer), Some(Ok(Reply::Transferred { to })) if *to == n(2)));
    for _ in 0..2 {
        table.tick(n(2));
        table.settle(&EVERYONE);
    }
    assert!(table.node(n(2)).is_leader() && table.node(n(2)).term() == Term::new(10));
    check(&table, &[1, 2, 3, 4], "voters=(1 2 3) learners=(4)");
}

/// A leader that learns of a non-member's higher term while committing its own removal steps down as usual. Its
/// successor is unaffected by that term.
#[test]
fn leader_being_removed_does_not_seek_reelection() {
    let mut table = with_a_guest_ahead(plain());
    change(&mut table, 1, voters(&[2, 3]));
    let wires = std::mem::take(&mut table.wires);
    table.inject(n(4), n(1), refusal(Term::new(9)));
    table.wires.splice(0..0, wires);
    assert_eq!(table.node(n(1)).transferring(), Some(n(1)), "n1 plans a re-election");
    for _ in 0..2 {
        table.settle(&EVERYONE);
        table.tick(n(1));
    }
    table.settle(&EVERYONE);
    assert!(!table.node(n(1)).is_leader(), "n1 was removed");
    let successor = [2, 3].into_iter().find(|&id| table.node(n(id)).is_leader());
    assert_eq!(successor.map(|id| table.node(n(id)).term()), Some(Term::new(2)));
    check(&table, &[1, 2, 3], "voters=(2 3)");
}
