//! Tests of the paper's rules for terms and elections (§5.1, §5.2) on a manually driven cluster.
//!
//! Each test covers one rule, and its name starts with the section. `mutants.rs` also runs the functions that take a
//! `Config` with planted bugs.

use std::collections::BTreeSet;
use std::time::Duration;

use raft::{Appended, Config, Error};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::messages::{append, at, matched, request_vote, vote_denied, vote_granted};
use crate::sim_cluster::plain;

// Figure 2 and §5.1: terms.

#[test]
fn figure_2_stale_request_is_rejected_with_the_current_term() {
    let mut cluster = ManualCluster::new(3, plain());
    cluster.inject(2, 1, append(5, at(0, 0), &[], 0));
    cluster.inject(3, 1, append(4, at(0, 0), &[(4, 1)], 1));
    assert_eq!(cluster.last_appended(), (5, Appended::Stale));
    assert_eq!(cluster.log(1), []);
    cluster.inject(3, 1, request_vote(4, at(4, 9)));
    assert_eq!(cluster.last_vote(), (5, false));
}

/// "If a candidate or leader discovers that its term is out of date, it immediately reverts to
/// follower state" (§5.1).
pub(crate) fn higher_term_deposes(config: Config<Journal>) {
    let mut cluster = ManualCluster::new(3, config);
    cluster.elect(1, &[2]);
    let request = cluster.write(1, 1);
    cluster.wires.clear();
    cluster.inject(3, 1, vote_denied(9));
    assert!(!cluster.is_leader(1), "n1 is still the leader");
    assert_eq!(cluster.term(1), 9);
    cluster.assert_failed(request, Error::Deposed);
}

#[test]
fn section_5_1_leader_steps_down_on_a_higher_term() {
    higher_term_deposes(plain());
}

// §5.2: leader election.

#[test]
fn section_5_2_election_starts_only_after_the_full_timeout() {
    let mut cluster = ManualCluster::new(3, plain());
    cluster.tick_after(1, Duration::from_millis(149));
    assert!(cluster.wires.is_empty());
    cluster.tick(1);
    assert_eq!(cluster.term(1), 1);
    assert_eq!(cluster.wires.len(), 2);
}

/// "Raft uses randomized election timeouts" (§5.2). Each election draws a new timeout.
pub(crate) fn timeouts_are_random(config: Config<Journal>) {
    let mut cluster = ManualCluster::new(3, config);
    let mut spans = BTreeSet::new();
    for _ in 0..20 {
        let before = cluster.deadline(1);
        cluster.tick(1);
        let after = cluster.deadline(1);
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
    let mut cluster = ManualCluster::new(3, config);
    cluster.inject(2, 1, request_vote(1, at(0, 0)));
    assert_eq!(cluster.last_vote(), (1, true));
    cluster.inject(3, 1, request_vote(1, at(0, 0)));
    assert_eq!(cluster.last_vote(), (1, false));
    // The same candidate retries because the reply was lost.
    cluster.inject(2, 1, request_vote(1, at(0, 0)));
    assert_eq!(cluster.last_vote(), (1, true));
}

#[test]
fn section_5_2_node_votes_once_per_term() {
    one_vote_a_term(plain());
}

#[test]
fn section_5_2_a_vote_is_remembered_through_a_crash() {
    let mut cluster = ManualCluster::new(3, plain());
    cluster.inject(2, 1, request_vote(1, at(0, 0)));
    cluster.reboot(1);
    cluster.inject(3, 1, request_vote(1, at(0, 0)));
    assert_eq!(cluster.last_vote(), (1, false));
}

/// Term and vote are "updated on stable storage before responding to RPCs" (figure 2).
pub(crate) fn votes_wait_for_the_disk(config: Config<Journal>) {
    let mut cluster = ManualCluster::new(3, config);
    cluster.instant_disks = false;
    cluster.inject(2, 1, request_vote(1, at(0, 0)));
    assert!(cluster.wires.is_empty(), "{:?}", cluster.wires);
    cluster.sync(1);
    assert_eq!(cluster.last_vote(), (1, true));
}

#[test]
fn figure_2_votes_wait_for_the_disk() {
    votes_wait_for_the_disk(plain());
}

#[test]
fn figure_2_candidate_persists_its_own_vote_before_campaigning() {
    let mut cluster = ManualCluster::new(3, plain());
    cluster.instant_disks = false;
    cluster.tick(1);
    assert!(cluster.wires.is_empty(), "sent before the sync: {:?}", cluster.wires);
    cluster.inject(2, 1, vote_granted(1));
    assert!(!cluster.is_leader(1), "one durable vote of three");
    cluster.sync(1);
    assert!(cluster.is_leader(1));
}

#[test]
fn section_5_2_a_duplicate_vote_counts_once() {
    let mut cluster = ManualCluster::new(5, plain());
    cluster.tick(1);
    for _ in 0..3 {
        cluster.inject(2, 1, vote_granted(1));
    }
    assert!(!cluster.is_leader(1), "two of five");
    cluster.inject(3, 1, vote_granted(1));
    assert!(cluster.is_leader(1));
}

#[test]
fn section_5_2_a_vote_of_an_earlier_term_does_not_count() {
    let mut cluster = ManualCluster::new(3, plain());
    cluster.tick(1);
    cluster.tick(1);
    assert_eq!(cluster.term(1), 2);
    cluster.inject(2, 1, vote_granted(1));
    assert!(!cluster.is_leader(1));
}

#[test]
fn section_5_2_only_a_granted_vote_resets_the_election_timer() {
    let mut cluster = ManualCluster::new(3, plain());
    cluster.tick_after(1, Duration::from_millis(100));
    let first = cluster.deadline(1);
    cluster.inject(2, 1, request_vote(1, at(0, 0)));
    let granted = cluster.deadline(1);
    assert_ne!(granted, first);
    cluster.inject(3, 1, request_vote(1, at(0, 0)));
    assert_eq!(cluster.deadline(1), granted);
}

/// "If the leader's term is at least as large as the candidate's current term, then the candidate
/// recognizes the leader as legitimate and returns to follower state" (§5.2).
pub(crate) fn candidate_accepts_leader_of_its_term(config: Config<Journal>) {
    let mut cluster = ManualCluster::new(3, config);
    cluster.tick(1);
    cluster.inject(2, 1, append(1, at(0, 0), &[(1, 0)], 0));
    assert_eq!(cluster.last_appended(), (1, matched(1)));
    assert_eq!(cluster.node(1).leader(), Some(n(2)));
    assert_eq!(cluster.node(1).vote(), Some(n(1)), "the vote is kept for the term");
}

#[test]
fn section_5_2_a_candidate_accepts_the_leader_of_its_term() {
    candidate_accepts_leader_of_its_term(plain());
}

#[test]
fn section_5_2_split_vote_is_resolved_in_the_next_term() {
    let mut cluster = ManualCluster::new(4, plain());
    cluster.tick(1);
    cluster.tick(2);
    cluster.wires.retain(|wire| [wire.from, wire.to] != [1, 4]);
    cluster.wires.retain(|wire| [wire.from, wire.to] != [2, 3]);
    cluster.settle(&[1, 2, 3, 4]);
    assert!((1..=4).all(|id| !cluster.is_leader(id)));
    cluster.elect(1, &[2, 3, 4]);
    assert_eq!(cluster.term(1), 2);
}
