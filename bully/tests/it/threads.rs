//! Tests on real threads in real time. Every wait is for a condition and has a deadline.

use std::time::{Duration, Instant};

use bully::{Bully, Config, Election, ElectionError, Error};
use cluster::call::CallError;
use cluster::store::journals_in;
use cluster::threads::{Options, Threads};
use cluster::{Cluster, Epoch, Fault, Members};

use crate::support::{n, ns};

const LONG: Duration = Duration::from_secs(20);

#[track_caller]
fn await_leader(election: &Election, leader: u32, nodes: &[u32]) {
    let deadline = Instant::now() + LONG;
    for &node in nodes {
        let named = || election.belief(n(node)).wait().expect("it is up").leader;
        while named() != Some(n(leader)) {
            assert!(Instant::now() < deadline, "n{node} does not name n{leader}");
            std::thread::yield_now();
        }
    }
}

fn start() -> (Threads<Bully>, Election) {
    let members = Members::first(5).unwrap();
    let cluster = Threads::<Bully>::start(Config::default(), members, Options::default()).unwrap();
    let election = Election::new(cluster.caller(), LONG);
    (cluster, election)
}

#[test]
fn a_cluster_of_threads_elects_fails_over_and_shuts_down() {
    let (mut cluster, election) = start();
    await_leader(&election, 5, &[1, 2, 3, 4, 5]);
    let first = election.leader().wait().expect("a leader exists");
    assert_eq!(first.node, n(5));
    cluster.inject(&Fault::Crash { node: n(5) }).unwrap();
    // The call retries until a new leader is elected.
    let second = election.leader().wait().expect("a leader exists");
    assert!(second.epoch > first.epoch);
    await_leader(&election, 4, &[1, 2, 3, 4]);
    cluster.inject(&Fault::Restart { node: n(5) }).unwrap();
    await_leader(&election, 5, &[1, 2, 3, 4, 5]);
    let asked = Instant::now();
    let lead = election.lead(n(5)).wait().expect("it leads");
    let lease = lead.valid_until - asked;
    assert!(
        !lease.is_zero() && lease <= Config::default().timeout() + asked.elapsed(),
        "{lease:?}"
    );
    assert!(lead.is_valid(asked) && !lead.is_valid(lead.valid_until));
    let refusal = election.lead(n(1)).wait().unwrap_err();
    assert_eq!(refusal, ElectionError::Refused(Error::NotLeader { leader: Some(n(5)) }));
    assert!(refusal.is_without_effect() && !ElectionError::Mismatch.is_without_effect());
    assert_eq!(election.members(), ns(1..=5));
    cluster.shutdown();
}

/// The leader crashes while calls are pending, and its successor resigns. Finally all nodes are down, and a call times
/// out.
#[test]
fn async_calls_complete_across_a_leader_change() {
    let (mut cluster, election) = start();
    await_leader(&election, 5, &[1, 2, 3, 4, 5]);
    pollster::block_on(async {
        let first = election.leader().await.expect("a leader exists");
        cluster.inject(&Fault::Pause { node: first.node }).unwrap();
        let (asked, sought) = (election.lead(first.node), election.leader());
        drop(election.resign(first.node));
        cluster.inject(&Fault::Crash { node: first.node }).unwrap();
        let lost = asked.await.expect_err("it was stopped");
        assert!(matches!(lost, ElectionError::NoAnswer(CallError::Unknown { .. })), "{lost}");
        let second = sought.await.expect("another node leads");
        assert!(second.node != first.node && second.epoch > first.epoch);
        await_leader(&election, 4, &[1, 2, 3, 4]);
        election.resign(n(4)).await.expect("it leads");
        assert_ne!(election.belief(n(4)).await.expect("it is up").leader, Some(n(4)));
        for node in 1..=4 {
            cluster.inject(&Fault::Crash { node: n(node) }).unwrap();
        }
        let hasty = Election::new(cluster.caller(), Duration::from_millis(50));
        let nobody = hasty.leader().await.expect_err("all nodes are down");
        assert!(matches!(nobody, ElectionError::NoAnswer(_)), "{nobody}");
    });
    cluster.shutdown();
}

/// Removes a node and then adds another, as `docs/operations.md` describes.
/// The first epoch stays promised to the removed n3.
#[test]
fn epochs_keep_increasing_across_membership_changes() {
    let directory = tempfile::tempdir().unwrap();
    let mut last = Epoch::ZERO;
    for nodes in [&[1, 2, 3][..], &[1, 2], &[1, 2, 4]] {
        let members = Members::new(ns(nodes.iter().copied())).unwrap();
        let (options, open) = (Options::default(), journals_in(directory.path()));
        let cluster = Threads::<Bully>::start_on(Config::default(), members, options, open);
        let cluster = cluster.unwrap();
        let election = Election::new(cluster.caller(), LONG);
        await_leader(&election, nodes[nodes.len() - 1], nodes);
        let leader = election.leader().wait().expect("a leader exists");
        assert!(leader.epoch > last, "{} after {last}", leader.epoch);
        last = leader.epoch;
        cluster.shutdown();
    }
}
