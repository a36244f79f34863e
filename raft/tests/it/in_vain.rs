//! Tests of snapshot transfers that cannot succeed, on a manually driven cluster.

use std::assert_matches;

use raft::{
    Appended, Change, Config, Error, Identity, Install, Installed, Message, Position, Reply, Term,
};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, Wire, n};
use crate::sim_cluster::{HEARTBEAT, config};
use crate::snapshots::{small, write};

/// Returns the reply of a follower that receives every chunk but cannot restore the snapshot.
fn unreadable(install: &Install) -> Installed {
    let end = install.offset + install.chunk.len() as u64;
    if end < install.id.bytes { Installed::Holds(end) } else { Installed::Unreadable }
}

/// Delivers all pending messages, and replies on behalf of `n4` to each snapshot chunk with `outcome`. Returns the
/// number of times that the first chunk was sent.
fn answer_for_n4(cluster: &mut ManualCluster, outcome: impl Fn(&Install) -> Installed) -> usize {
    let mut parts = 0;
    while !cluster.wires.is_empty() {
        let Wire { from, to, message } = cluster.wires.remove(0);
        let (term, by) = (Term::new(1), Identity::default());
        let answer = match message {
            message if to != 4 => {
                cluster.inject(from, to, message);
                continue;
            }
            Message::Install(install) => {
                parts += usize::from(install.offset == 0 && !install.chunk.is_empty());
                let (id, outcome) = (install.id, outcome(&install));
                Message::Installed { term, round: install.round, id, outcome, by }
            }
            Message::Append(append) => {
                let outcome = Appended::Refused { prev: append.prev.index, hint: Position::ZERO };
                Message::Appended { term, round: append.round, outcome, by }
            }
            _ => continue,
        };
        cluster.inject(4, 1, answer);
    }
    parts
}

/// Returns four nodes, three of which are voters. `n1` is the leader and has a snapshot.
fn four(config: Config<Journal>) -> ManualCluster {
    let mut cluster = ManualCluster::new(4, small(config).with_voters((1..=3).map(n)));
    cluster.elect(1, &[2, 3]);
    write(&mut cluster, &[1, 2, 3], 1..=23);
    cluster
}

/// A node that cannot restore the snapshot, for example because it runs a different program, must not block membership
/// changes forever.
#[test]
fn add_voter_fails_if_the_node_cannot_restore_the_snapshot() {
    let mut cluster = four(config());
    let asked = cluster.change(1, Change::AddVoter(n(4)));
    for _ in 0..10 {
        cluster.tick_after(1, HEARTBEAT);
        answer_for_n4(&mut cluster, unreadable);
        let followers = cluster.node(1).followers();
        let installs = followers.iter().find(|it| it.node == n(4)).map(|it| it.installs);
        assert_eq!(installs, cluster.answer(asked).is_none().then_some(true));
    }
    cluster.assert_failed(asked, Error::NotCaughtUp);
}

/// The transfer is so slow that the log moves too far ahead before it completes.
#[test]
fn add_voter_fails_if_the_snapshot_transfer_is_too_slow() {
    let mut cluster = four(config());
    let asked = cluster.change(1, Change::AddVoter(n(4)));
    let mut value = 24;
    while cluster.answer(asked).is_none() {
        cluster.tick_after(1, HEARTBEAT);
        answer_for_n4(&mut cluster, |install| Installed::Holds(install.offset.min(9)));
        cluster.write_all(1, value..value + 10);
        value += 10;
        assert!(value < 300, "the change never ended");
    }
    cluster.assert_failed(asked, Error::NotCaughtUp);
}

/// The leader retries with exponential backoff, and stops once the learner is removed.
#[test]
fn unreadable_snapshot_is_resent_with_backoff() {
    let mut cluster = four(config());
    let asked = cluster.change(1, Change::AddLearner(n(4)));
    let beats = |cluster: &mut ManualCluster, count| {
        let beat = |_| {
            cluster.tick_after(1, HEARTBEAT);
            answer_for_n4(cluster, unreadable)
        };
        (0..count).map(beat).sum::<usize>()
    };
    let times = beats(&mut cluster, 100);
    assert!((6..=8).contains(&times), "{times} times in 100 heartbeats");
    assert_matches!(cluster.answer(asked), Some(Ok(Reply::Changed { .. })));
    let removed = cluster.change(1, Change::Remove(n(4)));
    assert_eq!(beats(&mut cluster, 1_000), 0);
    assert_matches!(cluster.answer(removed), Some(Ok(Reply::Changed { .. })));
    cluster.tick_after(1, HEARTBEAT);
    assert!(cluster.wires.iter().all(|wire| wire.to != 4), "n4 still gets messages");
}
