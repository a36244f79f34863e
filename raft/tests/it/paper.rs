//! Tests of the paper's rules for terms and elections (§5.1, §5.2) on a manually driven cluster, and helpers shared
//! with other modules.
//!
//! Each test covers one rule, and its name starts with the section. `mutants.rs` also runs the functions that take a
//! `Config` with planted bugs.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::{
    Append, Appended, Config, Entries, Entry, Error, Identity, Kind, LogIndex, Message, Payload,
    Position, Round, Term,
};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::sim_cluster::plain;

pub(crate) fn table(count: usize, config: Config<Journal>) -> ManualCluster {
    ManualCluster::new(count, config, 7)
}

pub(crate) fn at(term: u64, index: u64) -> Position {
    Position { term: Term::new(term), index: LogIndex::new(index) }
}

/// Returns entries that follow index `prev`, built from `(term, value)` pairs. The value 0 stands for a no-op.
pub(crate) fn entries(prev: u64, list: &[(u64, u64)]) -> Entries<u64> {
    let entry = |(place, &(term, value)): (usize, &(u64, u64))| {
        let payload = if value == 0 { Payload::Noop } else { Payload::Command(value) };
        let index = LogIndex::new(prev).plus(place).next();
        Entry { term: Term::new(term), index, payload }
    };
    list.iter().enumerate().map(entry).collect()
}

pub(crate) fn append(term: u64, prev: Position, list: &[(u64, u64)], commit: u64) -> Message<u64> {
    Message::Append(Append {
        term: Term::new(term),
        prev,
        entries: entries(prev.index.get(), list),
        commit: LogIndex::new(commit),
        round: Round::ZERO,
        kind: Kind::Full,
    })
}

pub(crate) fn request_vote(term: u64, last: Position) -> Message<u64> {
    Message::RequestVote { term: Term::new(term), last, transfer: false }
}

/// Returns the term of the last pending message, which must be a vote, and whether the vote was granted.
pub(crate) fn last_vote(table: &ManualCluster) -> (u64, bool) {
    match table.wires.last().map(|wire| &wire.message) {
        Some(Message::Vote { term, granted, .. }) => (term.get(), *granted),
        other => panic!("expected a vote, got {other:?}"),
    }
}

pub(crate) fn last_appended(table: &ManualCluster) -> (u64, Appended) {
    match table.wires.last().map(|wire| &wire.message) {
        Some(Message::Appended { term, outcome, .. }) => (term.get(), *outcome),
        other => panic!("expected an append reply, got {other:?}"),
    }
}

pub(crate) fn matched(index: u64) -> Appended {
    Appended::Matched(LogIndex::new(index))
}

// Figure 2 and §5.1: terms.

#[test]
fn figure_2_stale_request_is_rejected_with_the_current_term() {
    let mut table = table(3, plain());
    table.inject(n(2), n(1), append(5, at(0, 0), &[], 0));
    table.inject(n(3), n(1), append(4, at(0, 0), &[(4, 1)], 1));
    assert_eq!(last_appended(&table), (5, Appended::Stale));
    assert_eq!(table.log(1), []);
    table.inject(n(3), n(1), request_vote(4, at(4, 9)));
    assert_eq!(last_vote(&table), (5, false));
}

/// "If a candidate or leader discovers that its term is out of date, it immediately reverts to
/// follower state" (§5.1).
pub(crate) fn higher_term_deposes(config: Config<Journal>) {
    let mut table = table(3, config);
    table.elect(1, &[2]);
    let request = table.write(n(1), 1);
    table.wires.clear();
    let message = Message::Vote { term: Term::new(9), granted: false, by: Identity::default() };
    table.inject(n(3), n(1), message);
    assert!(!table.node(n(1)).is_leader(), "n1 is still the leader");
    assert_eq!(table.node(n(1)).term(), Term::new(9));
    assert!(matches!(table.answer(request), Some(Err(Error::Deposed))));
}

#[test]
fn section_5_1_leader_steps_down_on_a_higher_term() {
    higher_term_deposes(plain());
}

// §5.2: leader election.

#[test]
fn section_5_2_election_starts_only_after_the_full_timeout() {
    let mut table = table(3, plain());
    table.tick_after(n(1), Duration::from_millis(149));
    assert!(table.wires.is_empty());
    table.tick(n(1));
    assert_eq!(table.node(n(1)).term(), Term::new(1));
    assert_eq!(table.wires.len(), 2);
}

/// "Raft uses randomized election timeouts" (§5.2). Each election draws a new timeout.
pub(crate) fn timeouts_are_random(config: Config<Journal>) {
    let mut table = table(3, config);
    let mut spans = BTreeSet::new();
    for _ in 0..20 {
        let before = cluster::Node::deadline(table.node(n(1))).unwrap();
        table.tick(n(1));
        let after = cluster::Node::deadline(table.node(n(1))).unwrap();
        spans.insert(after.since(before));
    }
    let range = Duration::from_millis(150)..=Duration::from_millis(300);
    assert!(spans.iter().all(|span| range.contains(span)), "{spans:?}");
    assert!(spans.len() > 15, "{spans:?}");
}

#[test]
fn section_5_2_election_timeouts_are_random() {
    timeouts_are_random(plain());
}

/// "Each server will vote for at most one candidate in a given term" (§5.2).
pub(crate) fn one_vote_a_term(config: Config<Journal>) {
    let mut table = table(3, config);
    table.inject(n(2), n(1), request_vote(1, at(0, 0)));
    assert_eq!(last_vote(&table), (1, true));
    table.inject(n(3), n(1), request_vote(1, at(0, 0)));
    assert_eq!(last_vote(&table), (1, false));
    // The same candidate retries because the reply was lost.
    table.inject(n(2), n(1), request_vote(1, at(0, 0)));
    assert_eq!(last_vote(&table), (1, true));
}

#[test]
fn section_5_2_node_votes_once_per_term() {
    one_vote_a_term(plain());
}

#[test]
fn section_5_2_a_vote_is_remembered_through_a_crash() {
    let mut table = table(3, plain());
    table.inject(n(2), n(1), request_vote(1, at(0, 0)));
    table.crash(n(1), 0);
    table.restart(n(1));
    table.inject(n(3), n(1), request_vote(1, at(0, 0)));
    assert_eq!(last_vote(&table), (1, false));
}

/// Term and vote are "updated on stable storage before responding to RPCs" (figure 2).
pub(crate) fn votes_wait_for_the_disk(config: Config<Journal>) {
    let mut table = table(3, config);
    table.instant_disks = false;
    table.inject(n(2), n(1), request_vote(1, at(0, 0)));
    assert!(table.wires.is_empty(), "{:?}", table.wires);
    table.sync(n(1));
    assert_eq!(last_vote(&table), (1, true));
}

#[test]
fn figure_2_votes_wait_for_the_disk() {
    votes_wait_for_the_disk(plain());
}

#[test]
fn figure_2_candidate_persists_its_own_vote_before_campaigning() {
    let mut table = table(3, plain());
    table.instant_disks = false;
    table.tick(n(1));
    assert!(table.wires.is_empty(), "sent before the sync: {:?}", table.wires);
    let vote = Message::Vote { term: Term::new(1), granted: true, by: Identity::default() };
    table.inject(n(2), n(1), vote);
    assert!(!table.node(n(1)).is_leader(), "one durable vote of three");
    table.sync(n(1));
    assert!(table.node(n(1)).is_leader());
}

#[test]
fn section_5_2_a_duplicate_vote_counts_once() {
    let mut table = table(5, plain());
    table.tick(n(1));
    for _ in 0..3 {
        table.inject(
            n(2),
            n(1),
            Message::Vote { term: Term::new(1), granted: true, by: Identity::default() },
        );
    }
    assert!(!table.node(n(1)).is_leader(), "two of five");
    table.inject(
        n(3),
        n(1),
        Message::Vote { term: Term::new(1), granted: true, by: Identity::default() },
    );
    assert!(table.node(n(1)).is_leader());
}

#[test]
fn section_5_2_a_vote_of_an_earlier_term_does_not_count() {
    let mut table = table(3, plain());
    table.tick(n(1));
    table.tick(n(1));
    assert_eq!(table.node(n(1)).term(), Term::new(2));
    table.inject(
        n(2),
        n(1),
        Message::Vote { term: Term::new(1), granted: true, by: Identity::default() },
    );
    assert!(!table.node(n(1)).is_leader());
}

#[test]
fn section_5_2_only_a_granted_vote_resets_the_election_timer() {
    let mut table = table(3, plain());
    let deadline = |table: &ManualCluster| cluster::Node::deadline(table.node(n(1))).unwrap();
    table.tick_after(n(1), Duration::from_millis(100));
    let first = deadline(&table);
    table.inject(n(2), n(1), request_vote(1, at(0, 0)));
    let granted = deadline(&table);
    assert_ne!(granted, first);
    table.inject(n(3), n(1), request_vote(1, at(0, 0)));
    assert_eq!(deadline(&table), granted);
}

/// "If the leader's term is at least as large as the candidate's current term, then the candidate
/// recognizes the leader as legitimate and returns to follower state" (§5.2).
pub(crate) fn candidate_accepts_leader_of_its_term(config: Config<Journal>) {
    let mut table = table(3, config);
    table.tick(n(1));
    table.inject(n(2), n(1), append(1, at(0, 0), &[(1, 0)], 0));
    assert_eq!(last_appended(&table), (1, matched(1)));
    assert_eq!(table.node(n(1)).leader(), Some(n(2)));
    assert_eq!(table.node(n(1)).vote(), Some(n(1)), "the vote is kept for the term");
}

#[test]
fn section_5_2_a_candidate_accepts_the_leader_of_its_term() {
    candidate_accepts_leader_of_its_term(plain());
}

#[test]
fn section_5_2_split_vote_is_resolved_in_the_next_term() {
    let mut table = table(4, plain());
    table.tick(n(1));
    table.tick(n(2));
    table.wires.retain(|wire| [wire.from, wire.to] != [n(1), n(4)]);
    table.wires.retain(|wire| [wire.from, wire.to] != [n(2), n(3)]);
    table.settle(&[1, 2, 3, 4]);
    assert!((1..=4).all(|id| !table.node(n(id)).is_leader()));
    table.elect(1, &[2, 3, 4]);
    assert_eq!(table.node(n(1)).term(), Term::new(2));
}
