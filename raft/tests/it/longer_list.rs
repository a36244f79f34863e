//! Tests that give an existing cluster a longer node list. The new nodes have empty disks, and may be a
//! majority of the list.

use std::assert_matches;
use std::time::Duration;

use cluster::many::{self, GroupId, Many, Tagged};
use cluster::sim::{Options, Sim};
use cluster::{Cluster, Fault, Members, Node};
use raft::{Change, Error, MemberStatus, Raft, Request};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::sim_cluster::plain;

/// Returns `count` nodes. The first `few` have the log that they wrote as a cluster of their own.
fn longer(few: u32, count: u32) -> ManualCluster {
    let old: Vec<u32> = (1..=few).collect();
    let mut before = ManualCluster::checked(old.len(), plain(), 1);
    before.settle(&old);
    before.elect(1, &old);
    before.replicate(1, [7], &old);
    let mut cluster = ManualCluster::checked(count as usize, plain(), 2);
    for id in old {
        cluster.replace_disk(id, before.records(id).to_vec());
    }
    cluster.wires.clear();
    cluster
}

/// Fires every node's timer several times on a fully connected network. Asserts that every leader has the acknowledged
/// write.
#[track_caller]
fn pass(cluster: &mut ManualCluster, count: u32) {
    let all: Vec<u32> = (1..=count).collect();
    for id in all.repeat(4) {
        cluster.round(id, &all);
        for &id in all.iter().filter(|&&id| cluster.is_leader(id)) {
            let held: Vec<u64> = cluster.log(id).into_iter().map(|(_, value)| value).collect();
            assert!(held.contains(&7), "n{id} leads, and its log is {held:?}");
        }
    }
}

#[test]
fn new_nodes_started_with_an_extended_node_list_do_not_bootstrap_a_second_cluster() {
    for (few, count) in [(1, 3), (2, 5), (3, 5), (3, 7)] {
        let mut cluster = longer(few, count);
        pass(&mut cluster, count);
        for id in few + 1..=count {
            assert_eq!(cluster.recognition(id), MemberStatus::Guest, "n{id} waits to be added");
            assert_eq!(cluster.term(id), 0);
        }
        let all: Vec<u32> = (1..=count).collect();
        cluster.elect(1, &all);
        let added = cluster.change(1, Change::AddVoter(n(few + 1)));
        cluster.settle(&all);
        assert!(cluster.answer(added).is_some_and(Result::is_ok));
        assert_eq!(cluster.recognition(few + 1), MemberStatus::Voter);
        assert_eq!(cluster.node(few + 1).machine().values, [7]);
    }
}

/// The added node contacted the other new nodes while it was still empty. The original node is then removed and wiped.
#[test]
fn added_node_does_not_bootstrap_a_second_cluster_with_empty_nodes() {
    let mut cluster = longer(1, 5);
    pass(&mut cluster, 5);
    for (leader, next) in [(1, Change::AddVoter(n(2))), (1, Change::Remove(n(1)))] {
        cluster.change(leader, next);
        cluster.settle(&[1, 2, 3, 4, 5]);
    }
    assert!(cluster.is_leader(2));
    cluster.wipe(1);
    pass(&mut cluster, 5);
    for id in [1, 3, 4, 5] {
        assert_eq!(cluster.recognition(id), MemberStatus::Guest, "n{id}");
    }
}

/// The new nodes contact each other while they are empty, but not the original node. One new node is added, and the
/// original node is removed and wiped. The wiped node cannot prevent a second bootstrap, so the others must query the
/// added node again.
#[test]
fn bootstrap_rechecks_a_peer_that_has_since_received_the_log() {
    let mut cluster = longer(1, 5);
    let new = [2, 3, 4, 5];
    for id in new.repeat(2) {
        cluster.round(id, &new);
    }
    cluster.elect(1, &[]);
    for next in [Change::AddVoter(n(2)), Change::Remove(n(1))] {
        cluster.change(1, next);
        cluster.settle(&[1, 2]);
    }
    cluster.wipe(1);
    for id in [3, 4, 5] {
        cluster.round(id, &new);
    }
    pass(&mut cluster, 5);
}

/// The first node knows the lost disks only from its log, and never exchanged hellos with them.
#[test]
fn added_nodes_that_lose_their_disks_do_not_bootstrap_a_cluster() {
    let mut cluster = longer(1, 3);
    cluster.elect(1, &[]);
    for (id, expected) in [(2, 2), (3, 3)] {
        let added = cluster.change(1, Change::AddVoter(n(id)));
        cluster.settle(&[1, 2, 3]);
        assert!(cluster.answer(added).is_some_and(Result::is_ok));
        assert_eq!(cluster.node(1).configuration().voters().len(), expected);
    }
    cluster.crash(1, 0);
    for id in [2, 3] {
        cluster.wipe(id);
    }
    cluster.restart(1);
    pass(&mut cluster, 3);
    for id in [2, 3] {
        assert_eq!(cluster.recognition(id), MemberStatus::Replaced, "n{id}");
    }
}

/// n4 and n5 have not contacted each other when the other three nodes elect a leader, and n4 receives the first entry.
/// Two nodes then crash, so that the vote of n5 is needed.
#[test]
fn initial_voter_that_starts_late_learns_its_voter_status_from_a_peer_with_the_log() {
    let mut cluster = ManualCluster::checked(5, plain(), 1);
    cluster.settle(&[1, 2, 3, 4]);
    cluster.round(5, &[1, 2, 3, 5]);
    cluster.elect(1, &[2, 3]);
    cluster.beat(1, &[2, 3, 4], Duration::from_millis(100));
    assert_eq!(cluster.recognition(5), MemberStatus::Awaited);
    assert!(cluster.node(4).last_index().get() > 0);
    cluster.crash_all(&[1, 2]);
    cluster.round(5, &[3, 4, 5]);
    assert_eq!(cluster.recognition(5), MemberStatus::Voter);
    cluster.rounds(3, &[3, 4, 5], 2);
    assert!(cluster.is_leader(3));
    cluster.assert_safe();
}

fn list(ids: &[u32]) -> Members {
    Members::new(ids.iter().copied().map(n)).unwrap()
}

/// Runs the simulation for two seconds, and returns the last response.
fn run<N: Node>(sim: &mut Sim<N>) -> Option<N::Response> {
    let until = sim.now() + Duration::from_secs(2);
    std::iter::from_fn(|| sim.poll(until)).last()?.outcome.ok()
}

/// Returns three machines, of which only n3 runs. It has founded a cluster of its own.
fn founded_by_third<N: Node>(config: N::Config) -> Sim<N> {
    let mut sim = Sim::new(config, list(&[1, 2, 3]), Options::seeded(1)).unwrap();
    for id in 1..=3 {
        sim.inject(&Fault::Wipe { node: n(id) }).unwrap();
    }
    start(&mut sim, 3, &[3]);
    sim
}

fn start<N: Node>(sim: &mut Sim<N>, id: u32, listed: &[u32]) {
    sim.set_members(n(id), list(listed));
    sim.inject(&Fault::Restart { node: n(id) }).unwrap();
    run(sim);
}

#[test]
fn running_leader_of_a_group_adds_a_lower_id_and_keeps_its_term() {
    let group = GroupId::new(1);
    let mut sim = founded_by_third::<Many<Raft<Journal>>>(many::Config::new([(group, plain())]));
    let add = Tagged { group, body: Request::Change(Change::AddVoter(n(1))) };
    start(&mut sim, 1, &[1, 3]);
    sim.submit(n(3), add.clone());
    assert_matches!(run(&mut sim), Some(Ok(Err(Error::NoSuchMember))));
    sim.change_members(n(3), &list(&[1, 3]));
    sim.submit(n(3), add);
    assert_matches!(run(&mut sim), Some(Ok(Ok(_))));
    let added = sim.node(n(1)).unwrap().group(group).unwrap();
    assert_eq!((added.leader(), added.term().get()), (Some(n(3)), 1));
}

#[test]
fn snapshot_that_names_an_unlisted_node_is_installed_and_booted_from() {
    let config = plain().with_snapshot_every(4).with_keep_behind(0).with_lag_max(4);
    let mut sim = founded_by_third::<Raft<Journal>>(config);
    sim.change_members(n(3), &list(&[1, 2, 3]));
    let learners = [1, 2].map(|id| Request::Change(Change::AddLearner(n(id))));
    for request in learners.into_iter().chain((0..12).map(Request::Write)) {
        sim.submit(n(3), request);
        run(&mut sim).unwrap().unwrap();
    }
    for _ in 0..2 {
        sim.inject(&Fault::Crash { node: n(1) }).unwrap();
        start(&mut sim, 1, &[1, 3]);
        let node = sim.node(n(1)).unwrap();
        assert_eq!(node.machine().values.len(), 12);
        assert!(node.problem().unwrap().starts_with("n2 is in the configuration"));
    }
    sim.change_members(n(1), &list(&[1, 2, 3]));
    assert_eq!(sim.node(n(1)).unwrap().problem(), None);
}

#[test]
fn empty_nodes_do_not_found_a_cluster_when_their_list_shrinks_to_themselves() {
    let mut sim = founded_by_third::<Raft<Journal>>(plain());
    (1..=2).for_each(|id| start(&mut sim, id, &[1, 2, 3]));
    (1..=2).for_each(|id| sim.change_members(n(id), &list(&[1, 2])));
    run(&mut sim);
    assert!((1..=2).all(|id| sim.node(n(id)).unwrap().term().get() == 0));
}

#[test]
fn joining_nodes_never_found_a_cluster() {
    for config in [plain(), plain().trusting_disks(), plain().with_voters([n(3)])] {
        let sim = founded_by_third::<Raft<Journal>>(Raft::joining(config));
        assert_eq!(sim.node(n(3)).unwrap().term().get(), 0);
    }
}

/// The fifth node never starts, so the operator shortens the list.
#[test]
fn node_of_an_abandoned_longer_list_is_no_initial_voter_after_a_restart() {
    let mut before = ManualCluster::checked(5, plain(), 1);
    before.settle(&[1, 2, 3, 4]);
    let mut cluster = ManualCluster::checked(3, plain(), 2);
    cluster.wires.clear();
    (1..=3).for_each(|id| cluster.replace_disk(id, before.records(id).to_vec()));
    cluster.settle(&[1, 2, 3]);
    assert_eq!(cluster.recognition(1), MemberStatus::Voter);
    cluster.reboot(1);
    assert_eq!(*cluster.node(1).configuration().voters(), [1, 2, 3].map(n).into());
}
