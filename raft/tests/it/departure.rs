//! Tests of removing nodes (§4.2.2 and §4.2.3 of the thesis): leaders that are removed, and nodes that are unaware of
//! their removal.

use std::assert_matches;
use std::time::Duration;

use raft::{Change, Config, Error, LogIndex, Message, ReadLevel, Reply, Request, Term};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::membership::{led, voters};
use crate::messages::{at, request_vote};
use crate::sim_cluster::{MILLI, config, plain};

/// "There will be a period of time (while it is committing C_new) when a leader can manage a cluster
/// that does not include itself; it replicates log entries but does not count itself in majorities."
pub(crate) fn removed_leader_does_not_count(config: Config<Journal>) {
    let mut cluster = led(config);
    let request = cluster.change(1, Change::Remove(n(1)));
    let write = cluster.write(1, 10);
    cluster.settle(&[1, 2]);
    cluster.assert_configuration(&[1, 2], "voters=(2 3)");
    assert_eq!(cluster.commit(1), 1, "one of two voters holds it");
    assert!(cluster.is_leader(1), "n1 leads until the change commits");
    cluster.assert_pending(request);
    cluster.round(1, &[1, 2, 3]);
    cluster.assert_changed(request, "voters=(2 3)");
    cluster.assert_written(write);
}

#[test]
fn thesis_4_2_2_leader_being_removed_does_not_count_itself() {
    removed_leader_does_not_count(plain());
}

/// "The leader steps down once C_new is committed", and its successor starts an election immediately. A demoted leader
/// continues as a learner.
pub(crate) fn removed_leader_steps_down(config: Config<Journal>) {
    for change in [Change::Remove(n(1)), Change::Demote(n(1)), voters(&[2, 3, 4])] {
        let mut cluster = led(config.clone());
        let request = cluster.change(1, change.clone());
        let everyone = [1, 2, 3, 4];
        cluster.settle(&everyone);
        cluster.rounds(1, &everyone, 2);
        assert_matches!(cluster.answer(request), Some(Ok(Reply::Changed { .. })));
        assert!(!cluster.is_leader(1), "n1 still leads after {change:?}");
        let successor = [2, 3, 4].into_iter().find(|&id| cluster.is_leader(id));
        let successor = successor.expect("a successor was elected");
        cluster.replicate(successor, [10], &everyone);
        assert!(cluster.log(2).ends_with(&[(2, 0), (2, 10)]), "{:?}", cluster.log(2));
        let demoted = cluster.node(successor).configuration().learners().contains(&n(1));
        let holds = cluster.log(1).ends_with(&[(2, 10)]);
        assert_eq!(demoted, holds, "after {change:?}");
        cluster.assert_safe();
    }
}

#[test]
fn thesis_4_2_2_removed_leader_steps_down_and_transfers_leadership() {
    removed_leader_steps_down(plain());
    removed_leader_steps_down(config());
}

/// "A server that is not part of its own latest configuration should still start new elections, as it
/// might still be needed until the C_new entry is committed (as in figure 4.6). It does not count its
/// own vote."
#[test]
fn thesis_4_2_2_figure_4_6_node_being_removed_can_still_be_elected() {
    let mut cluster = ManualCluster::led(2, plain());
    let request = cluster.change(1, Change::Remove(n(1)));
    cluster.wires.clear();
    cluster.reboot(1);
    cluster.assert_configuration(&[1], "voters=(2)");
    cluster.assert_configuration(&[2], "voters=(1 2)");
    // n2 needs the vote of n1, whose log is longer.
    for _ in 0..3 {
        cluster.round(2, &[1, 2]);
        assert!(!cluster.is_leader(2));
    }
    // n1 wins an election with the vote of n2, the only voter, and then steps down.
    cluster.tick(1);
    assert!(!cluster.is_leader(1), "its own vote does not count");
    for _ in 0..3 {
        cluster.settle(&[1, 2]);
        cluster.tick(1);
    }
    assert!(cluster.is_leader(2) && !cluster.is_leader(1));
    cluster.assert_configuration(&[1, 2], "voters=(2)");
    cluster.assert_pending(request);
    // n1 knows that its removal is committed, and starts no more elections.
    cluster.wires.clear();
    cluster.tick(1);
    assert!(cluster.wires.is_empty());
}

/// A reachable node receives the entry that removes it and learns that the entry is committed. It receives nothing
/// after that.
#[test]
fn removed_node_learns_of_its_removal() {
    let mut cluster = led(plain());
    for (id, left) in [(3, "voters=(1 2)"), (2, "voters=(1)")] {
        cluster.reconfigure(1, Change::Remove(n(id)), &[1, 2, 3], left);
        cluster.assert_configuration(&[1, id], left);
        assert!(cluster.node(id).commit_index() >= cluster.node(id).configured_at());
        cluster.write(1, 10);
        cluster.tick(1);
        assert!(cluster.wires.iter().all(|wire| wire.to != id), "n{id} still gets messages");
        cluster.settle(&[1, 2, 3]);
        cluster.tick(id);
        assert!(cluster.wires.is_empty(), "n{id} started an election");
    }
}

/// The removal does not wait for an unreachable node, and the leader soon stops contacting it.
#[test]
fn leader_stops_contacting_an_unreachable_removed_node() {
    let mut cluster = led(plain());
    cluster.reconfigure(1, Change::Remove(n(3)), &[1, 2], "voters=(1 2)");
    cluster.tick(1);
    assert!(cluster.wires.iter().any(|wire| wire.to == 3), "the leader did not retry");
    cluster.beat(1, &[2], 310 * MILLI);
    cluster.tick(1);
    assert!(cluster.wires.iter().all(|wire| wire.to != 3), "the leader still retries");
    // The node can still be added again.
    cluster.reconfigure(1, Change::AddVoter(n(3)), &[1, 2, 3], "voters=(1 2 3)");
    cluster.assert_configuration(&[3], "voters=(1 2 3)");
}

/// §4.2.3 of the thesis: "servers that are not in C_new will not receive heartbeats, so they will time out and start
/// new elections". These elections must not disrupt the cluster (hashicorp/raft#524, dragonboat#195).
#[test]
fn node_unaware_of_its_removal_does_not_disrupt_the_cluster() {
    let mut cluster = led(config());
    cluster.reconfigure(1, Change::Remove(n(3)), &[1, 2], "voters=(1 2)");
    cluster.assert_configuration(&[3], "voters=(1 2 3)");
    let term = cluster.node(1).term();
    for round in 0..30 {
        cluster.beat(1, &[2], 60 * MILLI);
        // On each timeout n3 requests pre-votes, and none is granted.
        cluster.tick_after(3, Duration::ZERO);
        cluster.settle(&[1, 2, 3]);
        // A vote request without a preceding pre-vote is ignored as well.
        cluster.inject(3, 2, request_vote(50 + round, at(40, 40)));
        cluster.inject(3, 1, request_vote(50 + round, at(40, 40)));
        cluster.wires.clear();
        for id in [1, 2] {
            assert_eq!(cluster.node(id).term(), term, "n{id}, round {round}");
        }
        assert!(cluster.is_leader(1) && !cluster.is_leader(3));
    }
    cluster.assert_commits(1, 10, &[1, 2]);
    assert!(cluster.gauge(3, "canvasses") > 3, "n3 requested too few pre-votes");
    assert_eq!(cluster.term(3), 1);
}

#[test]
fn log_is_not_retained_for_removed_nodes() {
    let config = plain().with_snapshot_every(4).with_keep_behind(0).with_lag_max(1_000);
    let mut cluster = led(config);
    cluster.reconfigure(1, Change::Remove(n(3)), &[1, 2, 3], "voters=(1 2)");
    cluster.replicate(1, 1..=20, &[1, 2]);
    cluster.tick(1);
    assert!(cluster.node(1).base().index >= LogIndex::new(20), "{:?}", cluster.node(1).base());
}

/// A removed node may still receive `TimeoutNow` from its former leader. Only a voter may start an election in
/// response.
#[test]
fn removed_node_ignores_timeout_now() {
    let mut cluster = led(plain());
    cluster.change(1, Change::Remove(n(3)));
    cluster.settle(&[1, 2, 3]);
    let order = Message::TimeoutNow { term: Term::new(1) };
    cluster.inject(1, 3, order);
    assert!(cluster.wires.is_empty(), "{:?}", cluster.wires);
    let transfer = cluster.ask(1, Request::Transfer { to: None });
    cluster.settle(&[1, 2, 3]);
    assert_matches!(cluster.answer(transfer), Some(Ok(Reply::Transferred { to })) if *to == n(2));
}

/// A removed node receives no more entries, so a follower read there would wait forever. The node rejects the read
/// whether or not it knows a leader. The error is `NoSuchMember` once the node knows of its removal.
pub(crate) fn removed_node_rejects_reads(config: Config<Journal>) {
    for knows in [true, false] {
        let mut cluster = led(config.clone());
        let reachable: &[u32] = if knows { &[1, 2, 3] } else { &[1, 2] };
        cluster.reconfigure(1, Change::Remove(n(3)), reachable, "voters=(1 2)");
        cluster.replicate(1, [10], &[1, 2]);
        let leader = Some(n(1));
        let error = if knows { Error::NoSuchMember } else { Error::NotLeader { leader } };
        let read = cluster.read_at(3, ReadLevel::Follower);
        cluster.settle(&[1, 2, 3]);
        cluster.assert_failed(read, error);
        cluster.tick(3);
        cluster.wires.clear();
        let error = if knows { error } else { Error::NotLeader { leader: None } };
        let read = cluster.read_at(3, ReadLevel::Follower);
        cluster.assert_failed(read, error);
    }
}

#[test]
fn removed_node_rejects_follower_reads() {
    removed_node_rejects_reads(plain());
    removed_node_rejects_reads(config());
}
