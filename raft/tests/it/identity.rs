//! Tests of disk identity. A member is identified by its node id and its disk, so a node that returns with a different
//! disk or an old copy does not count towards a quorum.

use std::time::Instant;

use cluster::{Cluster, Fault};
use raft::{Change, Config, DiskId, Group, MemberStatus, Message, Position, Reply, Request, Term};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::mock_cluster::LONG;
use crate::sim_cluster::plain;

/// Returns a cluster with disk checks enabled, whose initial voters have exchanged their disk ids.
fn founded(count: u32, config: Config<Journal>) -> ManualCluster {
    let mut table = ManualCluster::checked(count as usize, config, 1);
    let all: Vec<u32> = (1..=count).collect();
    table.settle(&all);
    for &id in &all {
        assert_eq!(recognition(&table, id), MemberStatus::Voter, "n{id} has met all others");
    }
    table
}

pub(crate) fn recognition(table: &ManualCluster, id: u32) -> MemberStatus {
    table.node(n(id)).recognition()
}

pub(crate) fn wipe(table: &mut ManualCluster, id: u32) {
    table.replace_disk(n(id), Vec::new());
}

/// Delivers the oldest pending message from `from` to `to`.
#[track_caller]
fn deliver(table: &mut ManualCluster, from: u32, to: u32) {
    let fits = |wire: &crate::manual_cluster::Wire| wire.from == n(from) && wire.to == n(to);
    let place = table.wires.iter().position(fits).expect("a message on that link");
    table.deliver(place);
}

fn beat(table: &mut ManualCluster, leader: u32, nodes: &[u32]) {
    for _ in 0..6 {
        table.tick(n(leader));
        table.settle(nodes);
    }
}

#[test]
fn initial_voters_exchange_disk_ids_before_the_first_election() {
    let mut table = ManualCluster::checked(3, plain(), 1);
    assert_eq!(recognition(&table, 1), MemberStatus::Awaited);
    // While n3 has not been contacted, no node starts an election or votes.
    table.settle(&[1, 2]);
    for _ in 0..4 {
        table.tick(n(1));
        table.settle(&[1, 2]);
    }
    assert_eq!(table.node(n(1)).term().get(), 0);
    assert_eq!(recognition(&table, 1), MemberStatus::Awaited);
    for id in [1, 2, 3] {
        table.tick(n(id));
    }
    table.settle(&[1, 2, 3]);
    table.elect(1, &[2, 3]);
    let configuration = table.node(n(1)).configuration().clone();
    assert_eq!(table.node(n(1)).configured_at().get(), 1, "the first entry is the configuration");
    for id in [1, 2, 3] {
        let disk = table.node(n(id)).status().disk;
        assert_ne!(disk, DiskId::UNNAMED);
        assert_eq!(configuration.disk(n(id)), disk);
        assert_eq!(table.node(n(id)).configuration(), &configuration);
    }
    table.assert_safe();
}

#[test]
fn initial_voter_remembers_the_disk_ids_across_a_restart() {
    let mut table = founded(3, plain());
    let disk = table.node(n(1)).status().disk;
    for id in [1, 2] {
        table.crash(n(id), 0);
        table.restart(n(id));
    }
    table.wires.clear();
    assert_eq!(table.node(n(1)).status().disk, disk, "the disk keeps its id");
    table.elect(1, &[2]);
}

#[test]
fn single_node_bootstraps_without_peers() {
    let mut table = founded(1, plain());
    table.elect(1, &[]);
    table.write(n(1), 7);
    assert_eq!(table.commit(1), 2);
}

#[test]
fn raft_rs_571_wiped_node_does_not_vote_twice_in_a_term() {
    wiped_founders_abstain(plain());
}

/// Two of five nodes vote for n1 and then lose their disks. Other candidates then request their votes in the same term.
pub(crate) fn wiped_founders_abstain(config: Config<Journal>) {
    let mut table = founded(5, config);
    table.tick(n(1));
    for voter in [2, 3] {
        deliver(&mut table, 1, voter);
        deliver(&mut table, voter, 1);
    }
    assert!(table.node(n(1)).is_leader());
    table.wires.clear();
    wipe(&mut table, 2);
    wipe(&mut table, 3);
    table.settle(&[1, 2, 3, 4, 5]);
    assert_eq!(recognition(&table, 2), MemberStatus::Replaced);
    assert_eq!(table.gauge(n(2), "disk replaced"), 1);
    for candidate in [3, 4] {
        table.tick(n(candidate));
        table.settle(&[2, 3, 4, 5]);
    }
    table.assert_safe();
    assert!(!table.node(n(3)).is_leader() && !table.node(n(4)).is_leader());
    assert!(table.gauge(n(2), "votes withheld") > 0);
    assert_eq!(table.node(n(2)).vote(), None);
}

#[test]
fn raft_rs_571_votes_and_acks_from_a_replaced_disk_do_not_count() {
    another_disk_does_not_count(plain());
}

/// `n1` and `n2` commit an entry that `n3` lacks, and then `n2` loses its disk.
pub(crate) fn another_disk_does_not_count(config: Config<Journal>) {
    let mut table = founded(3, config.with_entries_max(1));
    table.elect(1, &[2, 3]);
    for value in 1..=3 {
        table.write(n(1), value);
        table.settle(if value == 3 { &[1, 2] } else { &[1, 2, 3] });
    }
    assert_eq!(table.commit(1), 4);
    wipe(&mut table, 2);
    // n2 receives the log again, but its acknowledgements do not commit anything.
    beat(&mut table, 1, &[1, 2]);
    table.write(n(1), 4);
    table.settle(&[1, 2]);
    assert_eq!(table.node(n(2)).last_index().get(), 5, "it is caught up");
    assert_eq!(recognition(&table, 2), MemberStatus::Replaced);
    assert_eq!(table.commit(1), 4, "only one valid voter has the entry");
    wipe(&mut table, 2);
    let first = table.wires.iter().position(|wire| matches!(wire.message, Message::Hello { .. }));
    assert!(first.is_some(), "n2 sends a new hello");
    table.wires.clear();
    while table.node(n(2)).last_index().get() < 2 {
        table.tick(n(1));
        deliver(&mut table, 1, 2);
        deliver(&mut table, 2, 1);
        table.wires.retain(|wire| wire.to != n(3));
    }
    // At this point `n2` has a shorter log than `n3`, so the log check alone would let it vote for `n3`.
    table.crash(n(1), 0);
    table.wires.clear();
    for _ in 0..2 {
        table.tick(n(3));
        table.settle(&[2, 3]);
    }
    table.assert_safe();
    assert!(!table.node(n(3)).is_leader(), "a vote from a replaced disk counted");
    table.restart(n(1));
    table.settle(&[1, 3]);
    for _ in 0..2 {
        table.tick(n(1));
        table.settle(&[1, 3]);
    }
    assert!(table.node(n(1)).is_leader(), "those two suffice");
    table.assert_safe();
}

#[test]
fn openraft_898_raft_rs_314_wiped_node_rejoins_without_a_panic() {
    a_wiped_node_catches_up(plain());
    a_wiped_node_catches_up(plain().with_snapshot_every(3).with_keep_behind(0).with_lag_max(0));
}

/// The leader must discard the wiped node's earlier progress and replicate everything again.
pub(crate) fn a_wiped_node_catches_up(config: Config<Journal>) {
    let mut table = founded(3, config);
    table.elect(1, &[2, 3]);
    for value in 1..=7 {
        table.write(n(1), value);
        table.settle(&[1, 2, 3]);
    }
    wipe(&mut table, 2);
    beat(&mut table, 1, &[1, 2, 3]);
    assert_eq!(table.node(n(2)).last(), table.node(n(1)).last());
    assert_eq!(table.node(n(2)).machine().values, table.node(n(1)).machine().values);
    assert_eq!(recognition(&table, 2), MemberStatus::Replaced, "n2 is not a voter");
    let before = table.node(n(1)).term();
    table.tick(n(2));
    table.settle(&[1, 2, 3]);
    assert_eq!(table.node(n(1)).term(), before, "n2 changed the term");
    table.assert_safe();
}

#[test]
fn raft_rs_571_wiped_node_is_renewed_through_a_joint_configuration() {
    renewal_is_a_joint_change(plain());
}

/// A renewal swaps the old disk for the new disk through a joint configuration, so every entry committed during the
/// change has a majority in both configurations.
pub(crate) fn renewal_is_a_joint_change(config: Config<Journal>) {
    let mut table = founded(3, config);
    table.elect(1, &[2, 3]);
    table.write(n(1), 1);
    table.settle(&[1, 2, 3]);
    let lost = table.node(n(2)).status().disk;
    wipe(&mut table, 2);
    beat(&mut table, 1, &[1, 2, 3]);
    let disk = table.node(n(2)).status().disk;
    assert_ne!(disk, lost);
    let request = table.ask(n(1), Request::Change(Change::Renew(n(2))));
    // During the change, the node does not count in the outgoing half, which names the lost disk.
    let mut joint = None;
    for _ in 0..6 {
        table.tick(n(1));
        while !table.wires.is_empty() {
            table.deliver(0);
            let configuration = table.node(n(1)).configuration();
            if configuration.is_joint() {
                joint.get_or_insert_with(|| configuration.clone());
            }
        }
    }
    table.assert_safe();
    let joint = joint.expect("it went through a joint configuration");
    assert_eq!((joint.outgoing_disk(n(2)), joint.disk(n(2))), (lost, disk));
    match table.answer(request) {
        Some(Ok(Reply::Changed { configuration, .. })) => {
            assert_eq!(configuration.disk(n(2)), disk);
            assert!(!configuration.is_joint());
        }
        other => panic!("expected a change, got {other:?}"),
    }
    assert_eq!(recognition(&table, 2), MemberStatus::Voter);
    // The acknowledgements of n2 count again, so n3 is not needed for a commit.
    table.write(n(1), 2);
    table.settle(&[1, 2]);
    assert_eq!(table.commit(1), table.node(n(1)).last_index().get());
    table.crash(n(1), 0);
    table.wires.clear();
    for _ in 0..2 {
        table.tick(n(2));
        table.settle(&[2, 3]);
    }
    assert!(table.node(n(2)).is_leader());
    table.assert_safe();
}

#[test]
fn a_wiped_node_is_renewed_while_another_is_down() {
    let mut table = founded(5, plain());
    table.elect(1, &[2, 3, 4, 5]);
    wipe(&mut table, 2);
    table.crash(n(5), 0);
    beat(&mut table, 1, &[1, 2, 3, 4]);
    let request = table.ask(n(1), Request::Change(Change::Renew(n(2))));
    beat(&mut table, 1, &[1, 2, 3, 4]);
    assert!(matches!(table.answer(request), Some(Ok(Reply::Changed { .. }))));
    assert_eq!(recognition(&table, 2), MemberStatus::Voter);
    table.assert_safe();
}

#[test]
fn add_voter_renews_a_wiped_voter() {
    let mut table = founded(3, plain());
    table.elect(1, &[2, 3]);
    wipe(&mut table, 2);
    beat(&mut table, 1, &[1, 2, 3]);
    assert_eq!(recognition(&table, 2), MemberStatus::Replaced);
    let request = table.ask(n(1), Request::Change(Change::AddVoter(n(2))));
    beat(&mut table, 1, &[1, 2, 3]);
    assert!(matches!(table.answer(request), Some(Ok(Reply::Changed { .. }))));
    assert_eq!(recognition(&table, 2), MemberStatus::Voter);
    table.assert_safe();
}

#[test]
fn non_voter_cannot_be_renewed() {
    let mut table = ManualCluster::new(3, plain().with_voters([n(1), n(2)]), 1);
    table.elect(1, &[2]);
    let request = table.ask(n(1), Request::Change(Change::Renew(n(3))));
    assert!(matches!(table.answer(request), Some(Err(raft::Error::UnfitMember))));
}

#[test]
fn initial_voter_persists_a_peer_disk_id_before_replying() {
    founders_are_written_down_first(plain());
}

/// A node must persist another initial voter's disk id before replying, so that a crash cannot undo the reply.
pub(crate) fn founders_are_written_down_first(config: Config<Journal>) {
    let mut table = ManualCluster::checked(3, config, 1);
    table.wires.clear();
    table.instant_disks = false;
    table.tick(n(1));
    deliver(&mut table, 1, 2);
    let answered =
        |table: &ManualCluster| table.wires.iter().any(|wire| (wire.from, wire.to) == (n(2), n(1)));
    assert!(!answered(&table), "n2 replied before the sync");
    table.sync(n(2));
    assert!(answered(&table));
}

#[test]
fn messages_from_an_old_copy_of_a_disk_are_ignored() {
    an_old_copy_is_not_heard(plain());
}

/// `n2` votes for `n1`, and is then restored from a copy of its disk taken before the vote.
pub(crate) fn an_old_copy_is_not_heard(config: Config<Journal>) {
    let mut table = founded(3, config);
    let copy = table.records(n(2)).to_vec();
    table.crash(n(2), 0);
    table.restart(n(2));
    table.wires.clear();
    // n3 learns of the second boot of n2, and n1 receives the vote of n2.
    let (term, last) = (Term::ZERO, Position::ZERO);
    table.inject(n(3), n(2), Message::PreVote { term, last, agrees: last });
    deliver(&mut table, 2, 3);
    table.tick(n(1));
    deliver(&mut table, 1, 2);
    deliver(&mut table, 2, 1);
    assert!(table.node(n(1)).is_leader());
    // n3 starts an election in the same term.
    table.replace_disk(n(2), copy);
    table.wires.clear();
    table.tick(n(3));
    deliver(&mut table, 3, 2);
    deliver(&mut table, 2, 3);
    table.assert_safe();
    assert_eq!(table.gauge(n(3), "impostors ignored"), 1);
}

#[test]
fn restarted_node_is_not_mistaken_for_an_old_copy() {
    let mut table = founded(3, plain());
    for _ in 0..3 {
        table.crash(n(2), 0);
        table.restart(n(2));
        table.settle(&[1, 2, 3]);
    }
    table.elect(1, &[2]);
    assert_eq!(table.gauge(n(1), "impostors ignored"), 0, "every boot is later than the last");
}

#[test]
fn invalid_hello_messages_are_dropped() {
    let hello = |disk| Message::Hello { disk, known: Some(DiskId::new(9)), asks: true };
    let mut table = ManualCluster::new(3, plain(), 1);
    table.inject(n(2), n(1), hello(DiskId::new(7)));
    assert_eq!(table.gauge(n(1), "messages dropped"), 1, "hellos need disk checks");
    let mut table = ManualCluster::checked(3, plain().with_voters([n(1), n(2)]), 1);
    table.wires.clear();
    for (from, disk) in [(3, DiskId::new(7)), (2, DiskId::UNNAMED), (9, DiskId::new(7))] {
        table.inject(n(from), n(1), hello(disk));
    }
    assert_eq!(table.gauge(n(1), "messages dropped"), 3);
    assert!(table.wires.is_empty(), "an invalid hello got a reply");
    assert_eq!(recognition(&table, 1), MemberStatus::Awaited);
}

/// The end-to-end test for raft-rs#571, on threads. The status reports the lost disk, and one call restores the node as
/// a voter.
#[test]
fn wiped_node_is_renewed_through_a_handle() {
    let mut group = Group::builder(Journal::default()).timeout(LONG).start().expect("valid config");
    let handle = group.handle();
    for value in 0..20 {
        handle.write(value).wait().expect("all are up");
    }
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
