//! Tests of disk identity. A member is identified by its node id and its disk, so a node that returns with a different
//! disk or an old copy does not count towards a quorum.

use std::assert_matches;
use std::time::{Duration, Instant};

use cluster::{Cluster, Fault};
use raft::{Change, Config, DiskId, Error, Group, MemberStatus, Message, Position, Reply};

use crate::handles::write_all;
use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::messages::pre_vote;
use crate::mock_cluster::LONG;
use crate::sim_cluster::plain;

/// Returns a cluster with disk checks enabled, whose initial voters have exchanged their disk ids.
fn founded(count: u32, config: Config<Journal>) -> ManualCluster {
    let mut cluster = ManualCluster::checked(count as usize, config, 1);
    let all: Vec<u32> = (1..=count).collect();
    cluster.settle(&all);
    for &id in &all {
        assert_eq!(cluster.recognition(id), MemberStatus::Voter, "n{id} has met all others");
    }
    cluster
}

#[test]
fn initial_voters_exchange_disk_ids_before_the_first_election() {
    let mut cluster = ManualCluster::checked(3, plain(), 1);
    assert_eq!(cluster.recognition(1), MemberStatus::Awaited);
    // While n3 has not been contacted, no node starts an election or votes.
    cluster.settle(&[1, 2]);
    cluster.rounds(1, &[1, 2], 4);
    assert_eq!(cluster.term(1), 0);
    assert_eq!(cluster.recognition(1), MemberStatus::Awaited);
    for id in [1, 2, 3] {
        cluster.tick(id);
    }
    cluster.settle(&[1, 2, 3]);
    cluster.elect(1, &[2, 3]);
    let configuration = cluster.node(1).configuration().clone();
    assert_eq!(cluster.node(1).configured_at().get(), 1, "the first entry is the configuration");
    for id in [1, 2, 3] {
        let disk = cluster.node(id).status().disk;
        assert_ne!(disk, DiskId::UNNAMED);
        assert_eq!(configuration.disk(n(id)), disk);
        assert_eq!(cluster.node(id).configuration(), &configuration);
    }
    cluster.assert_safe();
}

#[test]
fn initial_voter_remembers_the_disk_ids_across_a_restart() {
    let mut cluster = founded(3, plain());
    let disk = cluster.node(1).status().disk;
    for id in [1, 2] {
        cluster.reboot(id);
    }
    cluster.wires.clear();
    assert_eq!(cluster.node(1).status().disk, disk, "the disk keeps its id");
    cluster.elect(1, &[2]);
}

#[test]
fn single_node_bootstraps_without_peers() {
    let mut cluster = founded(1, plain());
    cluster.elect(1, &[]);
    cluster.write(1, 7);
    assert_eq!(cluster.commit(1), 2);
}

#[test]
fn raft_rs_571_wiped_node_does_not_vote_twice_in_a_term() {
    wiped_founders_abstain(plain());
}

/// Two of five nodes vote for n1 and then lose their disks. Other candidates then request their votes in the same term.
pub(crate) fn wiped_founders_abstain(config: Config<Journal>) {
    let mut cluster = founded(5, config);
    cluster.tick(1);
    for voter in [2, 3] {
        cluster.deliver_next(1, voter);
        cluster.deliver_next(voter, 1);
    }
    assert!(cluster.is_leader(1));
    cluster.wires.clear();
    cluster.wipe(2);
    cluster.wipe(3);
    cluster.settle(&[1, 2, 3, 4, 5]);
    assert_eq!(cluster.recognition(2), MemberStatus::Replaced);
    assert_eq!(cluster.gauge(2, "disk replaced"), 1);
    for candidate in [3, 4] {
        cluster.round(candidate, &[2, 3, 4, 5]);
    }
    cluster.assert_safe();
    assert!(!cluster.is_leader(3) && !cluster.is_leader(4));
    assert!(cluster.gauge(2, "votes withheld") > 0);
    assert_eq!(cluster.node(2).vote(), None);
}

#[test]
fn raft_rs_571_votes_and_acks_from_a_replaced_disk_do_not_count() {
    another_disk_does_not_count(plain());
}

/// `n1` and `n2` commit an entry that `n3` lacks, and then `n2` loses its disk.
pub(crate) fn another_disk_does_not_count(config: Config<Journal>) {
    let mut cluster = founded(3, config.with_entries_max(1));
    cluster.elect(1, &[2, 3]);
    for value in 1..=3 {
        cluster.replicate(1, [value], if value == 3 { &[1, 2] } else { &[1, 2, 3] });
    }
    assert_eq!(cluster.commit(1), 4);
    cluster.wipe(2);
    // n2 receives the log again, but its acknowledgements do not commit anything.
    cluster.rounds(1, &[1, 2], 6);
    cluster.replicate(1, [4], &[1, 2]);
    assert_eq!(cluster.node(2).last_index().get(), 5, "it is caught up");
    assert_eq!(cluster.recognition(2), MemberStatus::Replaced);
    assert_eq!(cluster.commit(1), 4, "only one valid voter has the entry");
    cluster.wipe(2);
    let first = cluster.wires.iter().position(|wire| matches!(wire.message, Message::Hello { .. }));
    assert!(first.is_some(), "n2 sends a new hello");
    cluster.wires.clear();
    while cluster.node(2).last_index().get() < 2 {
        cluster.tick(1);
        cluster.deliver_next(1, 2);
        cluster.deliver_next(2, 1);
        cluster.wires.retain(|wire| wire.to != 3);
    }
    // At this point `n2` has a shorter log than `n3`, so the log check alone would let it vote for `n3`.
    cluster.crash(1, 0);
    cluster.wires.clear();
    cluster.rounds(3, &[2, 3], 2);
    cluster.assert_safe();
    assert!(!cluster.is_leader(3), "a vote from a replaced disk counted");
    cluster.restart(1);
    cluster.settle(&[1, 3]);
    cluster.rounds(1, &[1, 3], 2);
    assert!(cluster.is_leader(1), "those two suffice");
    cluster.assert_safe();
}

#[test]
fn openraft_898_raft_rs_314_wiped_node_rejoins_without_a_panic() {
    a_wiped_node_catches_up(plain());
    a_wiped_node_catches_up(plain().with_snapshot_every(3).with_keep_behind(0).with_lag_max(0));
}

/// The leader must discard the wiped node's earlier progress and replicate everything again.
pub(crate) fn a_wiped_node_catches_up(config: Config<Journal>) {
    let mut cluster = founded(3, config);
    cluster.elect(1, &[2, 3]);
    cluster.replicate(1, 1..=7, &[1, 2, 3]);
    cluster.wipe(2);
    cluster.rounds(1, &[1, 2, 3], 6);
    assert_eq!(cluster.node(2).last(), cluster.node(1).last());
    assert_eq!(cluster.values(2), cluster.values(1));
    assert_eq!(cluster.recognition(2), MemberStatus::Replaced, "n2 is not a voter");
    let before = cluster.node(1).term();
    cluster.round(2, &[1, 2, 3]);
    assert_eq!(cluster.node(1).term(), before, "n2 changed the term");
    cluster.assert_safe();
}

#[test]
fn raft_rs_571_wiped_node_is_renewed_through_a_joint_configuration() {
    renewal_is_a_joint_change(plain());
}

/// A renewal swaps the old disk for the new disk through a joint configuration, so every entry committed during the
/// change has a majority in both configurations.
pub(crate) fn renewal_is_a_joint_change(config: Config<Journal>) {
    let mut cluster = founded(3, config);
    cluster.elect(1, &[2, 3]);
    cluster.replicate(1, [1], &[1, 2, 3]);
    let lost = cluster.node(2).status().disk;
    cluster.wipe(2);
    cluster.rounds(1, &[1, 2, 3], 6);
    let disk = cluster.node(2).status().disk;
    assert_ne!(disk, lost);
    let request = cluster.change(1, Change::Renew(n(2)));
    // During the change, the node does not count in the outgoing half, which names the lost disk.
    let mut joint = None;
    for _ in 0..6 {
        cluster.tick(1);
        while !cluster.wires.is_empty() {
            cluster.deliver(0);
            let configuration = cluster.node(1).configuration();
            if configuration.is_joint() {
                joint.get_or_insert_with(|| configuration.clone());
            }
        }
    }
    cluster.assert_safe();
    let joint = joint.expect("it went through a joint configuration");
    assert_eq!((joint.outgoing_disk(n(2)), joint.disk(n(2))), (lost, disk));
    match cluster.answer(request) {
        Some(Ok(Reply::Changed { configuration, .. })) => {
            assert_eq!(configuration.disk(n(2)), disk);
            assert!(!configuration.is_joint());
        }
        other => panic!("expected a change, got {other:?}"),
    }
    assert_eq!(cluster.recognition(2), MemberStatus::Voter);
    // The acknowledgements of n2 count again, so n3 is not needed for a commit.
    cluster.replicate(1, [2], &[1, 2]);
    assert_eq!(cluster.commit(1), cluster.node(1).last_index().get());
    cluster.crash(1, 0);
    cluster.wires.clear();
    cluster.rounds(2, &[2, 3], 2);
    assert!(cluster.is_leader(2));
    cluster.assert_safe();
}

#[test]
fn wiped_node_is_readmitted_as_a_voter_while_another_is_down() {
    let mut cluster = founded(5, plain());
    cluster.elect(1, &[2, 3, 4, 5]);
    cluster.wipe(2);
    cluster.crash(5, 0);
    cluster.rounds(1, &[1, 2, 3, 4], 6);
    let request = cluster.change(1, Change::Renew(n(2)));
    cluster.rounds(1, &[1, 2, 3, 4], 6);
    assert_matches!(cluster.answer(request), Some(Ok(Reply::Changed { .. })));
    assert_eq!(cluster.recognition(2), MemberStatus::Voter);
    cluster.assert_safe();
}

#[test]
fn add_voter_readmits_a_wiped_voter() {
    let mut cluster = founded(3, plain());
    cluster.elect(1, &[2, 3]);
    cluster.wipe(2);
    cluster.rounds(1, &[1, 2, 3], 6);
    assert_eq!(cluster.recognition(2), MemberStatus::Replaced);
    let request = cluster.change(1, Change::AddVoter(n(2)));
    cluster.rounds(1, &[1, 2, 3], 6);
    assert_matches!(cluster.answer(request), Some(Ok(Reply::Changed { .. })));
    assert_eq!(cluster.recognition(2), MemberStatus::Voter);
    cluster.assert_safe();
}

#[test]
fn readmitting_a_non_voter_is_refused() {
    let mut cluster = ManualCluster::seeded(3, plain().with_voters([n(1), n(2)]), 1);
    cluster.elect(1, &[2]);
    cluster.assert_change_refused(1, Change::Renew(n(3)), Error::UnfitMember);
}

#[test]
fn initial_voter_persists_a_peer_disk_id_before_replying() {
    disk_ids_are_persisted_first(plain());
}

/// A node must persist another initial voter's disk id before replying, so that a crash cannot undo the reply.
pub(crate) fn disk_ids_are_persisted_first(config: Config<Journal>) {
    let mut cluster = ManualCluster::checked(3, config, 1);
    cluster.wires.clear();
    cluster.instant_disks = false;
    cluster.tick(1);
    cluster.deliver_next(1, 2);
    let answered =
        |cluster: &ManualCluster| cluster.wires.iter().any(|wire| (wire.from, wire.to) == (2, 1));
    assert!(!answered(&cluster), "n2 replied before the sync");
    cluster.sync(2);
    assert!(answered(&cluster));
}

#[test]
fn messages_from_an_old_copy_of_a_disk_are_ignored() {
    old_disk_copy_is_ignored(plain());
}

/// `n2` votes for `n1`, and is then restored from a copy of its disk taken before the vote.
pub(crate) fn old_disk_copy_is_ignored(config: Config<Journal>) {
    let mut cluster = founded(3, config);
    let copy = cluster.records(2).to_vec();
    cluster.reboot(2);
    cluster.wires.clear();
    // n3 learns of the second boot of n2, and n1 receives the vote of n2.
    cluster.inject(3, 2, pre_vote(0, Position::ZERO));
    cluster.deliver_next(2, 3);
    cluster.tick(1);
    cluster.deliver_next(1, 2);
    cluster.deliver_next(2, 1);
    assert!(cluster.is_leader(1));
    // n3 starts an election in the same term.
    cluster.replace_disk(2, copy);
    cluster.wires.clear();
    cluster.tick(3);
    cluster.deliver_next(3, 2);
    cluster.deliver_next(2, 3);
    cluster.assert_safe();
    assert_eq!(cluster.gauge(3, "impostors ignored"), 1);
}

/// The copy is from the node's latest boot, so the boot count does not reveal it.
#[test]
fn follower_catches_up_after_restarting_on_a_copy_that_lacks_acknowledged_entries() {
    let mut cluster = founded(3, plain());
    cluster.elect(1, &[2, 3]);
    cluster.assert_commits(1, 10, &[1, 2, 3]);
    let copy = cluster.records(2).to_vec();
    cluster.assert_commits(1, 11, &[1, 2, 3]);
    cluster.replace_disk(2, copy);
    assert!(cluster.node(2).last_index() < cluster.node(1).last_index());
    cluster.beat(1, &[2, 3], Duration::from_millis(100));
    assert_eq!(cluster.node(2).last_index(), cluster.node(1).last_index());
    cluster.assert_commits(1, 12, &[1, 2]);
}

#[test]
fn restarted_node_is_not_mistaken_for_an_old_copy() {
    let mut cluster = founded(3, plain());
    for _ in 0..3 {
        cluster.reboot(2);
        cluster.settle(&[1, 2, 3]);
    }
    cluster.elect(1, &[2]);
    assert_eq!(cluster.gauge(1, "impostors ignored"), 0, "every boot is later than the last");
}

#[test]
fn invalid_hello_messages_are_dropped() {
    let hello = |disk| Message::Hello { disk, known: Some(DiskId::new(9)), asks: true };
    let mut cluster = ManualCluster::seeded(3, plain(), 1);
    cluster.inject(2, 1, hello(DiskId::new(7)));
    assert_eq!(cluster.gauge(1, "messages dropped"), 1, "hellos need disk checks");
    let mut cluster = ManualCluster::checked(3, plain().with_voters([n(1), n(2)]), 1);
    cluster.wires.clear();
    for (from, disk) in [(3, DiskId::new(7)), (2, DiskId::UNNAMED), (9, DiskId::new(7))] {
        cluster.inject(from, 1, hello(disk));
    }
    assert_eq!(cluster.gauge(1, "messages dropped"), 3);
    assert!(cluster.wires.is_empty(), "an invalid hello got a reply");
    assert_eq!(cluster.recognition(1), MemberStatus::Awaited);
}

/// The end-to-end test for raft-rs#571, on threads. The status reports the lost disk, and one call restores the node as
/// a voter.
#[test]
fn wiped_node_is_readmitted_through_a_client_handle() {
    let mut group = Group::builder(Journal::default()).timeout(LONG).start().expect("valid config");
    let handle = group.handle();
    write_all(&handle, 0..20);
    let leader = handle.status(n(1)).wait().unwrap().leader;
    let lost = [1, 2, 3].map(n).into_iter().find(|&id| Some(id) != leader).expect("one follows");
    let await_status = |id, expected| {
        let until = Instant::now() + LONG;
        loop {
            let status = handle.status(id).wait();
            if status.as_ref().is_ok_and(|it| it.recognition == expected) {
                return;
            }
            assert!(Instant::now() < until, "{id} is not {expected:?}: {status:?}");
            std::thread::yield_now();
        }
    };
    await_status(lost, MemberStatus::Voter);
    for fault in [Fault::Wipe { node: lost }, Fault::Restart { node: lost }] {
        group.cluster().inject(&fault).unwrap();
    }
    await_status(lost, MemberStatus::Replaced);
    handle.write(20).wait().expect("two of three serve");
    let configuration = handle.change(Change::Renew(lost)).wait().expect("two voters suffice");
    await_status(lost, MemberStatus::Voter);
    assert_eq!(configuration.disk(lost), handle.status(lost).wait().unwrap().disk);
    let other = [1, 2, 3].map(n).into_iter().find(|&id| id != lost && Some(id) != leader);
    let other = other.expect("there are three");
    group.cluster().inject(&Fault::Crash { node: other }).unwrap();
    assert_eq!(handle.write(21).wait(), Ok(21), "the renewed node counts");
}
