//! Tests of pre-vote (§9.6 of the thesis), and of log catch-up, in which a voter sends a pre-candidate the entries that
//! it lacks.

use std::time::Duration;

use raft::{Change, Config, Identity, LogIndex, Message, Position, Reply, Request, Term};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::paper::{append, at, entries, last_vote, request_vote, table};
use crate::sim_cluster::config;

const MILLI: Duration = Duration::from_millis(1);

fn pre_vote(term: u64, last: Position) -> Message<u64> {
    Message::PreVote { term: Term::new(term), last, agrees: last }
}

fn vote(term: u64) -> Message<u64> {
    Message::Vote { term: Term::new(term), granted: false, by: Identity::default() }
}

/// Returns the voter's term in the last pre-vote reply, and whether the pre-vote was granted.
#[track_caller]
fn last_pre_voted(table: &ManualCluster) -> (u64, bool) {
    let said = table.wires.iter().rev().find_map(|wire| match wire.message {
        Message::PreVoted { term, granted, .. } => Some((term.get(), granted)),
        _ => None,
    });
    said.expect("an answer to a pre-vote")
}

#[test]
fn thesis_9_6_node_requests_pre_votes_before_an_election() {
    let mut table = table(3, config());
    table.tick(n(1));
    assert_eq!(table.node(n(1)).term(), Term::ZERO, "its term has not changed");
    assert!(table.wires.iter().all(|wire| matches!(wire.message, Message::PreVote { .. })));
    table.deliver(0);
    let answer = table.wires.len() - 1;
    table.deliver(answer);
    // With two of three pre-votes, the real election starts.
    assert_eq!(table.node(n(1)).term(), Term::new(1));
    assert!(table.wires.iter().any(|wire| matches!(wire.message, Message::RequestVote { .. })));
    table.settle(&[1, 2, 3]);
    assert!(table.node(n(1)).is_leader());
    table.assert_safe();
}

/// "It does not change the receiver's term or vote". A pre-vote must not delay the receiver's own election either. In
/// hashicorp/raft#609, followers treated a granted pre-vote as contact with a leader.
pub(crate) fn pre_vote_does_not_reset_election_timers(config: Config<Journal>) {
    let mut table = table(3, config);
    table.pass(100 * MILLI);
    let before = table.deadline(n(1));
    table.inject(n(2), n(1), pre_vote(7, at(3, 9)));
    assert!(last_pre_voted(&table).1);
    assert_eq!(table.deadline(n(1)), before, "the timer was reset");
    assert_eq!(table.node(n(1)).term(), Term::ZERO, "n1 adopted the term");
    assert_eq!(table.node(n(1)).vote(), None);
    // Unlike a vote, a pre-vote can be granted to several nodes.
    table.inject(n(3), n(1), pre_vote(7, at(3, 9)));
    assert!(last_pre_voted(&table).1);
}

#[test]
fn hashicorp_609_pre_vote_does_not_reset_election_timers() {
    pre_vote_does_not_reset_election_timers(config());
}

/// Otherwise a node with a stale term would request pre-votes for that term forever (etcd#8243).
pub(crate) fn pre_vote_rejection_carries_the_higher_term(config: Config<Journal>) {
    let mut table = table(3, config);
    table.inject(n(3), n(1), vote(5));
    table.tick(n(2));
    table.settle(&[1, 2]);
    assert!(table.node(n(2)).is_leader());
    assert_eq!(table.node(n(2)).term(), Term::new(6));
}

#[test]
fn etcd_8243_pre_vote_rejection_carries_the_higher_term() {
    pre_vote_rejection_carries_the_higher_term(config());
}

/// A pre-candidate that votes for another node must not start a competing election.
#[test]
fn pre_candidate_withdraws_after_granting_a_vote() {
    let mut table = table(5, config());
    let last = at(0, 0);
    let said = |asked, granted| {
        let (term, asked, by) = (Term::new(1), Term::new(asked), Identity::default());
        Message::PreVoted { term, asked, last, granted, by }
    };
    table.tick(n(1));
    table.inject(n(5), n(1), said(0, false));
    assert_eq!(table.node(n(1)).term(), Term::new(1), "n1 retries in the new term");
    table.inject(n(2), n(1), request_vote(1, last));
    assert_eq!(last_vote(&table), (1, true));
    for id in [3, 4] {
        table.inject(n(id), n(1), said(1, true));
    }
    assert_eq!(table.node(n(1)).term(), Term::new(1), "n1 started an election");
}

/// Leader stickiness must not block the leader itself after it restarts or steps down (hashicorp/raft#606).
pub(crate) fn pre_vote_does_not_reject_the_leader_one_follows(config: Config<Journal>) {
    let mut table = table(3, config);
    table.elect(1, &[2, 3]);
    table.inject(n(3), n(2), pre_vote(1, at(1, 1)));
    assert_eq!(last_pre_voted(&table), (1, false), "n2 has a live leader");
    table.inject(n(1), n(2), pre_vote(1, at(1, 1)));
    assert_eq!(last_pre_voted(&table), (1, true), "n1 itself");
}

#[test]
fn hashicorp_606_follower_grants_a_pre_vote_to_its_own_leader() {
    pre_vote_does_not_reject_the_leader_one_follows(config());
}

#[test]
fn a_leader_that_restarts_at_once_is_elected_again() {
    let mut table = table(3, config());
    table.elect(1, &[2, 3]);
    table.crash(n(1), 0);
    table.restart(n(1));
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    assert!(table.node(n(1)).is_leader());
    assert_eq!(table.node(n(1)).term(), Term::new(2));
}

#[test]
fn thesis_9_6_lagging_node_does_not_disrupt_the_leader() {
    let mut table = table(3, config());
    table.elect(1, &[2, 3]);
    table.write(n(1), 10);
    table.settle(&[1, 2]);
    // n3 is partitioned from the leader for a hundred election timeouts.
    for _ in 0..100 {
        while table.clock() < table.deadline(n(3)) {
            table.beat(1, &[2], MILLI);
        }
        table.tick(n(3));
        table.wires.clear();
    }
    assert_eq!(table.node(n(3)).term(), Term::new(1));
    while table.clock() < table.deadline(n(3)) {
        table.beat(1, &[2], MILLI);
    }
    table.tick(n(3));
    table.settle(&[1, 2, 3]);
    assert!(table.node(n(1)).is_leader(), "the leader that serves was deposed");
    assert_eq!(table.node(n(1)).term(), Term::new(1));
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    assert_eq!(table.node(n(3)).leader(), Some(n(1)));
    assert_eq!(table.log(3), table.log(1));
}

/// A node with a longer log and a higher term than the current leader rejoins. The cluster must converge instead of
/// stalling.
#[test]
fn cluster_converges_with_a_node_that_has_a_higher_term_and_longer_log() {
    for alone_with in [2, 3] {
        let mut table = table(3, config());
        table.elect(1, &[2, 3]);
        // n3 is in term 5, and has entries of term 4 that no other node has.
        table.inject(n(2), n(3), append(4, at(1, 1), &[(4, 1), (4, 2)], 0));
        table.inject(n(2), n(3), vote(5));
        table.wires.clear();
        // The leader has a majority without n3, so the pre-votes of n3 are rejected.
        table.beat(1, &[2], 200 * MILLI);
        table.tick(n(3));
        table.settle(&[1, 2, 3]);
        // n3 receives a heartbeat, and its reply reveals the higher term to the leader.
        for _ in 0..40 {
            let up: Vec<u32> = if alone_with == 2 { vec![1, 2, 3] } else { vec![1, 3] };
            let next = up.iter().copied().min_by_key(|&id| table.deadline(n(id))).unwrap();
            table.tick(n(next));
            table.settle(&up);
        }
        let leader = (1..=3).find(|&id| {
            let node = table.node(n(id));
            node.is_leader() && node.term() > Term::new(5)
        });
        let leader = leader.expect("a leader that all can follow");
        assert_eq!(table.log(leader), table.log(3), "with n{alone_with}");
        table.assert_safe();
    }
}

/// During a membership change, half of the voters have the configuration entry and the other half have a higher term.
/// In openraft#1796 neither half would vote for the other, because rejections did not carry the term.
#[test]
fn openraft_1796_split_terms_and_logs_during_a_change_elect_a_leader() {
    let all = [1, 2, 3, 4, 5, 6];
    let mut table = table(6, config());
    table.elect(1, &all[1..]);
    table.write(n(1), 10);
    table.settle(&all);
    table.beat(1, &all[1..], 100 * MILLI);
    table.ask(n(1), Request::Change(Change::Remove(n(6))));
    table.settle(&all[..3]);
    assert_eq!([table.log(3).len(), table.log(4).len()], [3, 2]);
    for id in &all[3..] {
        table.inject(n(3), n(*id), vote(7));
    }
    table.crash(n(1), 0);
    table.restart(n(1));
    table.wires.clear();
    table.pass(400 * MILLI);
    for _ in 0..60 {
        let next = all.into_iter().min_by_key(|&id| table.deadline(n(id))).expect("six");
        table.tick(n(next));
        table.settle(&all);
    }
    let leader = all.into_iter().find(|&id| table.node(n(id)).is_leader()).expect("a leader");
    let request = table.write(n(leader), 11);
    table.settle(&all);
    assert!(matches!(table.answer(request), Some(Ok(Reply::Written { .. }))));
    table.assert_safe();
}

/// Two of three nodes elect a leader even if the node with the lower term has the longer log (etcd#8501).
#[test]
fn etcd_8501_two_nodes_with_different_terms_elect_a_leader() {
    let mut table = table(3, config());
    table.crash(n(1), 0);
    table.inject(n(1), n(2), append(3, at(0, 0), &[(3, 0), (3, 1)], 0));
    table.inject(n(1), n(3), vote(9));
    table.wires.clear();
    table.pass(400 * MILLI);
    for _ in 0..20 {
        let next = if table.deadline(n(2)) < table.deadline(n(3)) { 2 } else { 3 };
        table.tick(n(next));
        table.settle(&[2, 3]);
    }
    assert!(table.node(n(2)).is_leader() || table.node(n(3)).is_leader());
    assert_eq!(table.log(2), table.log(3));
    assert!(table.log(2).starts_with(&[(3, 0), (3, 1)]), "{:?}", table.log(2));
}

/// An isolated node only requests pre-votes, so it follows the same leader in the same term once it reconnects.
#[test]
fn thesis_9_6_a_pre_candidate_returns_to_the_leader_of_its_term() {
    let mut table = table(3, config());
    table.elect(1, &[2, 3]);
    table.tick(n(3));
    table.wires.clear();
    assert_eq!(table.node(n(3)).leader(), None);
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    assert_eq!(table.node(n(3)).leader(), Some(n(1)));
    assert_eq!(table.node(n(3)).term(), Term::new(1));
}

#[test]
fn thesis_9_6_stale_and_duplicate_pre_votes_are_not_counted() {
    let mut table = table(5, config());
    table.tick(n(1));
    table.wires.clear();
    let answer = |asked: u64, last| Message::PreVoted {
        term: Term::new(0),
        asked: Term::new(asked),
        last,
        granted: true,
        by: Identity::default(),
    };
    for _ in 0..3 {
        table.inject(n(2), n(1), answer(0, Position::ZERO));
        table.inject(n(3), n(1), answer(7, Position::ZERO));
        table.inject(n(4), n(1), answer(0, at(1, 1)));
    }
    assert_eq!(table.node(n(1)).term(), Term::ZERO);
    table.inject(n(3), n(1), answer(0, Position::ZERO));
    assert_eq!(table.node(n(1)).term(), Term::new(1));
}

// Log catch-up.

/// Gives node `id` the log `list`, by injecting an append from a leader of the last entry's term.
fn give(table: &mut ManualCluster, id: u32, list: &[(u64, u64)]) {
    let term = list.last().map_or(1, |&(term, _)| term);
    let from = if id == 1 { n(2) } else { n(1) };
    table.inject(from, n(id), append(term, at(0, 0), list, 0));
    table.wires.clear();
}

/// The only node that reaches a majority has a stale log. It receives the missing entries from the voters and wins.
pub(crate) fn a_voter_lends_what_the_asker_lacks(config: Config<Journal>) {
    let mut table = table(5, config);
    let full: Vec<(u64, u64)> = (0..40).map(|value| (1 + value / 20, value)).collect();
    for id in 2..=5 {
        give(&mut table, id, &full);
    }
    give(&mut table, 1, &full[..7]);
    table.pass(400 * MILLI);
    table.tick(n(1));
    // n5 is unreachable, and the other nodes are connected only to n1.
    while let Some(place) = table.wires.iter().position(|wire| {
        [wire.from, wire.to].contains(&n(1)) && ![wire.from, wire.to].contains(&n(5))
    }) {
        table.deliver(place);
    }
    assert!(table.node(n(1)).is_leader(), "{:?}", table.log(1));
    assert!(table.log(1).starts_with(&full));
    table.assert_safe();
}

#[test]
fn voter_sends_missing_entries_to_a_pre_candidate() {
    a_voter_lends_what_the_asker_lacks(config());
    a_voter_lends_what_the_asker_lacks(config().with_entries_max(3));
}

/// Catch-up reconciles logs that differ in several terms. The pre-candidate moves to a later term before truncating,
/// because a leader of its current term may rely on the truncated entries.
#[test]
fn log_catch_up_truncates_conflicts_only_in_a_later_term() {
    let mut table = table(3, config().with_entries_max(2));
    give(&mut table, 1, &[(1, 1), (1, 2), (2, 3), (2, 4), (4, 5), (4, 6), (4, 7), (4, 8)]);
    give(&mut table, 2, &[(1, 1), (1, 2), (3, 9), (3, 10), (5, 11)]);
    let before = table.node(n(1)).term();
    table.inject(n(3), n(1), vote(5));
    assert!(before < Term::new(5));
    table.pass(400 * MILLI);
    table.tick(n(1));
    table.settle(&[1, 2]);
    assert!(table.log(1).starts_with(&[(1, 1), (1, 2), (3, 9), (3, 10), (5, 11)]));
    assert!(table.gauge(n(1), "entries borrowed") >= 3);
    // n1 truncated its log in term 6, so it runs for election in term 7.
    table.tick(n(1));
    table.settle(&[1, 2]);
    assert!(table.node(n(1)).is_leader());
    assert!(table.node(n(1)).term() > Term::new(6));
    table.assert_safe();
}

#[test]
fn only_a_pre_candidate_accepts_catch_up_entries() {
    let mut table = table(3, config());
    let loan = || Message::Lent {
        term: Term::new(1),
        prev: Position::ZERO,
        entries: entries(0, &[(1, 0), (1, 5)]),
    };
    table.inject(n(2), n(1), loan());
    assert_eq!(table.log(1), [], "a follower ignores catch-up entries");
    table.inject(n(2), n(1), vote(1));
    table.tick(n(1));
    // Three unusable messages: without entries, with an unknown previous entry, and with a gap.
    let empty = Message::Lent { term: Term::new(1), prev: at(0, 0), entries: entries(0, &[]) };
    table.inject(n(2), n(1), empty);
    let far = Message::Lent { term: Term::new(1), prev: at(1, 9), entries: entries(9, &[(1, 5)]) };
    table.inject(n(2), n(1), far);
    assert_eq!(table.log(1), []);
    let strange =
        Message::Lent { term: Term::new(1), prev: at(0, 0), entries: entries(3, &[(1, 5)]) };
    let dropped = table.gauge(n(1), "messages dropped");
    table.inject(n(2), n(1), strange);
    assert_eq!(table.gauge(n(1), "messages dropped"), dropped + 1);
    table.inject(n(2), n(1), loan());
    assert_eq!(table.log(1), [(1, 0), (1, 5)]);
    assert_eq!(table.node(n(1)).commit_index(), LogIndex::ZERO, "catch-up commits nothing");
}
