//! Tests of witnesses, which are voters that store no commands (J.-F. Pâris, "Voting with Witnesses", ICDCS 1986), on a
//! manually driven cluster.
//!
//! `mutants.rs` also runs the functions that take a `Config` with planted bugs. The simulator tests are in
//! `witness_sim.rs`.

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use cluster::{Members, NodeId, Role};
use raft::{
    Append, Change, Config, Configuration, DiskId, Entry, Error, Identity, Kind, LogIndex, Message,
    NodeMetadata, Payload, ReadLevel, Record, Reply, Request, Round, Step, Term, WitnessRefusal,
};
use serde::Serialize;

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::messages::{ack, append, at, entries, request_vote};
use crate::sim_cluster::{config, plain};

/// A period longer than any of the leader's timeouts.
const LONG: Duration = Duration::from_millis(700);

/// Returns `nodes` nodes, of which the last `witnesses` are witnesses. `n1` is the leader, and all nodes are caught up.
fn led(config: Config<Journal>, nodes: u32, witnesses: u32) -> ManualCluster {
    let witnesses = (nodes - witnesses + 1..=nodes).map(n);
    let mut cluster = ManualCluster::led(nodes as usize, config.with_witnesses(witnesses));
    cluster.beat(1, &Vec::from_iter(2..=nodes), Duration::from_millis(100));
    cluster
}

/// Submits `change`, lets four nodes exchange heartbeats, and asserts that the result is the configuration `expected`.
#[track_caller]
fn complete_change(cluster: &mut ManualCluster, change: Change, expected: &str) {
    let request = cluster.change(1, change);
    cluster.beat(1, &[2, 3, 4], LONG);
    cluster.assert_changed(request, expected);
}

fn payloads(cluster: &ManualCluster, id: u32) -> Vec<Payload<u64>> {
    let entries = cluster.node(id).entries(LogIndex::new(1), usize::MAX);
    entries.map(|entry| entry.payload.clone()).collect()
}

fn refused(node: u32) -> Error {
    Error::Witness(WitnessRefusal::NoReplica { node: n(node) })
}

fn other_kind(node: u32) -> Error {
    Error::Witness(WitnessRefusal::OtherKind { node: n(node) })
}

/// Returns the number of entries in pending appends to node `to`.
fn entries_in_flight(cluster: &ManualCluster, to: u32) -> usize {
    cluster.appends_to(to).iter().sum()
}

#[test]
fn paris_1986_a_witness_votes_and_holds_no_commands() {
    let mut cluster = led(plain(), 3, 1);
    let write = cluster.write(1, 7);
    cluster.settle(&[1, 2, 3]);
    let open = cluster.ask(1, Request::Open);
    cluster.beat(1, &[2, 3], Duration::from_millis(100));
    cluster.assert_written(write);
    assert_matches!(cluster.answer(open), Some(Ok(Reply::Opened(_))));
    assert_eq!(payloads(&cluster, 3), [Payload::Noop, Payload::Withheld, Payload::Withheld]);
    assert_eq!(payloads(&cluster, 2), payloads(&cluster, 1));
    assert_eq!(cluster.node(3).last(), cluster.node(1).last());
    assert_eq!(cluster.commit(3), 3, "a witness tracks the commit index");
    assert_eq!(cluster.node(3).machine(), &Journal::default(), "a witness applies nothing");
    let status = cluster.node(3).status();
    assert_eq!((status.kind, cluster.node(2).status().kind), (Kind::Witness, Kind::Full));
    // The witness counts towards the quorum, so n1 and n3 can commit without n2.
    cluster.beat(1, &[3], LONG);
    cluster.replicate(1, [8], &[1, 3]);
    assert_eq!(cluster.commit(1), 4);
    cluster.assert_configuration(&[1, 2, 3], "voters=(1 2 3) witnesses=(3)");
}

#[test]
fn witness_rejects_reads_with_a_specific_error() {
    let mut cluster = led(plain(), 3, 1);
    for request in [
        Request::ReadLocal(()),
        Request::ReadAt(ReadLevel::Local, ()),
        Request::ReadAt(ReadLevel::Follower, ()),
        Request::Committed { from: LogIndex::new(1), max: 9 },
    ] {
        let asked = cluster.ask(3, request);
        cluster.assert_failed(asked, refused(3));
    }
    let asked = cluster.read(3);
    cluster.assert_failed(asked, Error::NotLeader { leader: Some(n(1)) });
}

#[test]
fn a_witness_never_leads() {
    witness_does_not_campaign(plain());
    witness_does_not_campaign(config());
}

/// An up-to-date witness starts no election, neither on a timeout nor on `TimeoutNow`.
pub(crate) fn witness_does_not_campaign(config: Config<Journal>) {
    let mut cluster = led(config, 3, 1);
    let term = cluster.node(1).term();
    cluster.inject(1, 3, Message::TimeoutNow { term });
    for _ in 0..4 {
        cluster.tick(3);
        assert_eq!(cluster.node(3).role(), Role::Follower);
        assert_eq!(cluster.node(3).term(), term);
    }
    assert!(cluster.wires.is_empty(), "the witness sent {:?}", cluster.wires);
    let transfer = cluster.ask(1, Request::Transfer { to: Some(n(3)) });
    cluster.assert_failed(transfer, refused(3));
    let transfer = cluster.ask(1, Request::Transfer { to: None });
    cluster.settle(&[1, 2, 3]);
    assert_matches!(cluster.answer(transfer), Some(Ok(Reply::Transferred { to })) if *to == n(2));
    cluster.assert_safe();
}

#[test]
fn section_5_4_1_witness_refuses_to_vote_for_a_candidate_with_a_shorter_log() {
    witness_refuses_shorter_logs(plain());
}

/// The witness `n3` has an entry that `n2` lacks, so it must not vote for `n2`.
pub(crate) fn witness_refuses_shorter_logs(config: Config<Journal>) {
    let mut cluster = led(config, 3, 1);
    cluster.beat(1, &[3], LONG);
    cluster.replicate(1, [7], &[1, 3]);
    assert_eq!(cluster.commit(1), 2);
    let (shorter, same) = (cluster.node(2).last(), cluster.node(1).last());
    cluster.inject(2, 3, request_vote(5, shorter));
    assert_eq!(cluster.last_vote(), (5, false));
    cluster.inject(1, 3, request_vote(6, same));
    assert_eq!(cluster.last_vote(), (6, true));
}

#[test]
fn at_most_half_of_the_voters_are_witnesses() {
    a_majority_holds_a_full_replica(plain());
    let members = Members::first(3).unwrap();
    let validated = |witnesses: &[u32]| {
        let config = plain().with_witnesses(witnesses.iter().map(|&id| n(id)));
        <raft::Raft<Journal> as cluster::Node>::validate(&config, &members)
    };
    assert!(validated(&[3]).is_ok());
    for witnesses in [&[2, 3], &[3, 4]] {
        let refused = validated(witnesses).expect_err("too many witnesses, or a non-member");
        assert!(refused.to_string().contains("witnesses"), "{refused}");
    }
}

/// Neither a single-step change nor a joint change may leave a majority that consists only of witnesses.
pub(crate) fn a_majority_holds_a_full_replica(config: Config<Journal>) {
    let mut cluster = led(config, 4, 2);
    let too_many =
        |witnesses, voters| Error::Witness(WitnessRefusal::TooMany { witnesses, voters });
    cluster.assert_change_refused(1, Change::Remove(n(2)), too_many(2, 3));
    cluster.assert_change_refused(1, Change::Voters([3, 4].map(n).into()), too_many(2, 2));
    let voters = Change::Voters([1, 3].map(n).into());
    complete_change(&mut cluster, voters, "voters=(1 3) witnesses=(3)");
}

#[test]
fn late_acknowledgement_does_not_confirm_the_kind_of_a_disk() {
    for config in [plain(), config()] {
        for (witnesses, change) in [
            (0, Change::AddWitness(n(4))),
            (1, Change::AddVoter(n(4))),
            (1, Change::AddLearner(n(4))),
        ] {
            let mut cluster = led(config.clone(), 4, witnesses);
            let removal = cluster.change(1, Change::Remove(n(4)));
            cluster.deliver_all(|wire| wire.from != 4);
            cluster.assert_changed(removal, "voters=(1 2 3)");
            assert!(!cluster.wires.is_empty(), "n4 acknowledges its removal");
            let request = cluster.change(1, change);
            cluster.deliver_all(|wire| wire.to != 4);
            cluster.beat(1, &[2, 3, 4], LONG);
            cluster.assert_failed(request, other_kind(4));
        }
    }
}

#[test]
fn witness_receives_an_entry_only_after_another_full_replica() {
    witness_receives_entries_last(plain());
    witness_receives_entries_last(config());
}

/// The leader sends an entry to witnesses only after another full replica has it. Otherwise a leader crash could leave
/// no electable node.
pub(crate) fn witness_receives_entries_last(config: Config<Journal>) {
    let mut cluster = led(config, 3, 1);
    cluster.write(1, 7);
    assert_eq!((entries_in_flight(&cluster, 2), entries_in_flight(&cluster, 3)), (1, 0));
    // n2 is slow, so the append to it is lost when n1 crashes.
    cluster.round(1, &[1, 3]);
    cluster.crash(1, 0);
    cluster.pass(LONG);
    cluster.rounds(2, &[2, 3], 3);
    assert!(cluster.is_leader(2), "n3 holds no more than n2");
    cluster.assert_safe();
}

#[test]
fn witness_receives_only_entries_that_are_durable_on_a_full_replica() {
    witness_receives_durable_entries(plain());
}

/// The leader sends a witness only entries that are durable on a full replica. Otherwise the witness could be ahead of
/// every electable node after a power loss.
pub(crate) fn witness_receives_durable_entries(config: Config<Journal>) {
    let mut cluster = led(config, 3, 1);
    cluster.beat(1, &[3], LONG);
    cluster.instant_disks = false;
    cluster.write(1, 7);
    assert_eq!(entries_in_flight(&cluster, 3), 0, "the entry is not durable yet");
    cluster.sync(1);
    assert_eq!(entries_in_flight(&cluster, 3), 1);
    cluster.assert_safe();
}

/// A full replica on a replaced disk cannot be elected, so its copy of an entry does not count.
#[test]
fn copy_on_a_replaced_disk_does_not_allow_sending_an_entry_to_witnesses() {
    let mut cluster = ManualCluster::checked(3, plain().with_witnesses([n(3)]), 1);
    cluster.settle(&[1, 2, 3]);
    cluster.elect(1, &[2, 3]);
    cluster.beat(1, &[2, 3], LONG);
    cluster.wipe(2);
    cluster.beat(1, &[2, 3], LONG);
    assert_eq!(cluster.log(2), cluster.log(1), "it has caught up");
    cluster.instant_disks = false;
    cluster.write(1, 7);
    cluster.deliver_first(|wire| wire.to == 2);
    cluster.sync(2);
    cluster.deliver_first(|wire| wire.from == 2);
    assert_eq!(entries_in_flight(&cluster, 3), 0, "neither n1 nor a voter has it on its disk");
    cluster.sync(1);
    assert_eq!(entries_in_flight(&cluster, 3), 1);
    cluster.assert_safe();
}

/// The leader does not wait for a full replica that is unresponsive or far behind.
#[test]
fn witness_receives_all_entries_if_no_other_full_replica_keeps_up() {
    let mut cluster = led(plain(), 3, 1);
    cluster.beat(1, &[3], LONG);
    cluster.replicate(1, 0..600, &[1, 3]);
    assert_eq!(cluster.commit(1), 601, "n2 is silent");
    // n2 responds again, but makes no progress.
    cluster.beat(1, &[3], LONG);
    for value in 600..606 {
        cluster.replicate(1, [value], &[1, 3]);
        cluster.inject(2, 1, ack(cluster.term(1), 1));
    }
    cluster.settle(&[1, 3]);
    assert_eq!(cluster.commit(1), 607, "n2 is behind");
    cluster.beat(1, &[2, 3], LONG);
    assert_eq!(cluster.log(2), cluster.log(1));
    cluster.write(1, 606);
    assert_eq!(
        (entries_in_flight(&cluster, 2), entries_in_flight(&cluster, 3)),
        (1, 0),
        "n2 keeps pace again"
    );
    cluster.assert_safe();
}

#[test]
fn changing_between_witness_and_full_replica_requires_a_wipe() {
    a_disk_without_commands_is_not_promoted(plain());
}

/// A node cannot change between witness and full replica, even after being removed, unless its disk is wiped.
pub(crate) fn a_disk_without_commands_is_not_promoted(config: Config<Journal>) {
    let mut cluster = led(config, 4, 1);
    cluster.write(1, 7);
    cluster.beat(1, &[2, 3, 4], Duration::from_millis(100));
    for change in [Change::AddVoter(n(4)), Change::AddLearner(n(4))] {
        cluster.assert_change_refused(1, change, other_kind(4));
    }
    cluster.assert_change_refused(1, Change::AddWitness(n(3)), other_kind(3));
    for node in [4, 3] {
        cluster.change(1, Change::Remove(n(node)));
        cluster.beat(1, &[2, 3, 4], LONG);
    }
    cluster.assert_configuration(&[1, 2], "voters=(1 2)");
    for (node, change) in
        [(4, Change::AddLearner(n(4))), (4, Change::AddVoter(n(4))), (3, Change::AddWitness(n(3)))]
    {
        let request = cluster.change(1, change);
        cluster.beat(1, &[2, 3, 4], LONG);
        cluster.assert_failed(request, other_kind(node));
        assert!(cluster.gauge(node, "taken for the other kind") > 0);
    }
    cluster.assert_configuration(&[1, 2], "voters=(1 2)");
    for node in [3, 4] {
        cluster.wipe(node);
    }
    complete_change(&mut cluster, Change::AddVoter(n(4)), "voters=(1 2 4)");
    complete_change(&mut cluster, Change::AddWitness(n(3)), "voters=(1 2 3 4) witnesses=(3)");
    assert_eq!(payloads(&cluster, 4), payloads(&cluster, 1), "n4 has every payload");
    assert!(payloads(&cluster, 3).contains(&Payload::Withheld), "n3 is a witness");
    cluster.assert_safe();
}

/// The leader checks a new learner's kind before appending the change. A node that was unreachable at that time is
/// rejected when the change is repeated, or on promotion.
#[test]
fn former_witness_disk_is_rejected_as_a_full_learner() {
    let mut cluster = led(plain(), 4, 1);
    cluster.write(1, 7);
    cluster.change(1, Change::Remove(n(4)));
    cluster.beat(1, &[2, 3, 4], LONG);
    let last = cluster.node(1).last_index();
    let request = cluster.change(1, Change::AddLearner(n(4)));
    cluster.settle(&[1, 4]);
    cluster.assert_failed(request, other_kind(4));
    assert_eq!(cluster.node(1).last_index(), last, "nothing is done");
    assert!(!cluster.node(1).is_changing());
    let request = cluster.change(1, Change::AddLearner(n(4)));
    cluster.beat(1, &[2, 3], LONG);
    cluster.assert_changed(request, "voters=(1 2 3) learners=(4)");
    for change in [Change::AddLearner(n(4)), Change::Promote(n(4))] {
        let request = cluster.change(1, change);
        cluster.beat(1, &[2, 3, 4], Duration::from_millis(100));
        cluster.assert_failed(request, other_kind(4));
    }
    cluster.assert_configuration(&[1, 2, 3], "voters=(1 2 3) learners=(4)");
    cluster.change(1, Change::Remove(n(4)));
    cluster.beat(1, &[2, 3], LONG);
    cluster.wipe(4);
    cluster.reconfigure(1, Change::AddLearner(n(4)), &[1, 2, 3, 4], "voters=(1 2 3) learners=(4)");
    cluster.beat(1, &[2, 3, 4], Duration::from_millis(100));
    assert_eq!(payloads(&cluster, 4), payloads(&cluster, 1));
    cluster.assert_safe();
}

/// Promotion, demotion, replacement and renewal preserve whether a member is a witness.
#[test]
fn membership_changes_preserve_the_witness_role() {
    let mut cluster = led(plain(), 4, 1);
    cluster.write(1, 7);
    for (change, expected) in [
        (Change::Demote(n(4)), "voters=(1 2 3) learners=(4) witnesses=(4)"),
        (Change::Promote(n(4)), "voters=(1 2 3 4) witnesses=(4)"),
        (Change::Renew(n(4)), "voters=(1 2 3 4) witnesses=(4)"),
        (Change::Voters([1, 2, 4].map(n).into()), "voters=(1 2 4) witnesses=(4)"),
    ] {
        complete_change(&mut cluster, change, expected);
    }
    cluster.wipe(3);
    complete_change(
        &mut cluster,
        Change::Replace { old: n(4), new: n(3) },
        "voters=(1 2 3) witnesses=(3)",
    );
    cluster.assert_change_refused(1, Change::Replace { old: n(2), new: n(3) }, other_kind(3));
}

/// A witness stores only the position of a command, even if the leader sends the payload.
#[test]
fn a_witness_that_is_sent_a_command_strips_it() {
    let mut cluster = led(plain(), 3, 1);
    let term = cluster.node(1).term();
    let message = Message::Append(Append {
        term,
        prev: cluster.node(3).last(),
        entries: entries(1, &[(1, 77)]),
        commit: LogIndex::ZERO,
        round: Round::ZERO,
        kind: Kind::Witness,
    });
    cluster.inject(1, 3, message);
    assert_eq!(payloads(&cluster, 3), [Payload::Noop, Payload::Withheld]);
    let written = format!("{:?}", cluster.records(3));
    assert!(!written.contains("77"), "{written}");
}

/// A full replica neither accepts entries with withheld payloads nor boots from a log that contains them.
#[test]
fn full_replica_rejects_entries_stripped_of_their_payload() {
    let mut cluster = led(plain(), 3, 1);
    let term = cluster.node(1).term();
    let withheld = Entry { term, index: LogIndex::new(2), payload: Payload::Withheld };
    let send = |kind| {
        let (prev, entries) = (at(1, 1), vec![withheld.clone()].into());
        let (commit, round) = (LogIndex::ZERO, Round::ZERO);
        Message::Append(Append { term, prev, entries, commit, round, kind })
    };
    cluster.inject(1, 2, send(Kind::Full));
    assert_eq!(cluster.gauge(2, "messages dropped"), 1);
    cluster.inject(1, 2, send(Kind::Witness));
    assert_eq!(cluster.gauge(2, "taken for the other kind"), 1);
    let lent = vec![withheld.clone()].into();
    cluster.tick(2);
    cluster.inject(3, 2, Message::Lent { term, prev: at(1, 1), entries: lent });
    assert_eq!(cluster.log(2), [(1, 0)]);
    let mut records = cluster.records(2).to_vec();
    records.push(Record::Entries(vec![withheld].into()));
    cluster.replace_disk(2, records);
    assert!(!cluster.is_up(2), "n2 booted with a withheld payload");
}

/// The witness flag is persisted before the first entry.
#[test]
fn witness_stays_a_witness_after_any_crash() {
    let mut cluster = ManualCluster::new(3, plain().with_voters([n(1), n(2)]));
    cluster.elect(1, &[2]);
    cluster.instant_disks = false;
    assert!(!cluster.node(3).is_witness(), "an empty node has no kind yet");
    let message = match append(1, at(0, 0), &[(1, 0), (1, 7)], 0) {
        Message::Append(append) => Message::Append(Append { kind: Kind::Witness, ..append }),
        other => panic!("{other:?}"),
    };
    cluster.inject(1, 3, message.clone());
    for surviving in 0..=cluster.records(3).len() {
        cluster.crash(3, surviving);
        cluster.restart(3);
        let holds = cluster.node(3).last_index() > LogIndex::ZERO;
        assert!(cluster.node(3).is_witness() || !holds, "{:?}", cluster.records(3));
        cluster.inject(1, 3, message.clone());
    }
    cluster.sync(3);
    cluster.assert_safe();
}

/// A lagging witness receives only the snapshot's position and configuration.
#[test]
fn a_snapshot_for_a_witness_holds_no_state() {
    let config = plain().with_snapshot_every(10).with_keep_behind(0).with_lag_max(0);
    let mut cluster = led(config, 4, 1);
    cluster.change(1, Change::Remove(n(3)));
    cluster.beat(1, &[2, 3, 4], LONG);
    cluster.replicate(1, 1_000..1_100, &[1, 2]);
    // n4 is unresponsive for so long that the leader stops retaining entries for it.
    cluster.beat(1, &[2], 4 * LONG);
    assert!(cluster.node(1).base().index.get() >= 100);
    let mut sent = 0;
    for _ in 0..20 {
        cluster.tick(1);
        while let Some(wire) = cluster.wires.first() {
            if let Message::Install(install) = &wire.message {
                sent += install.chunk.len();
            }
            cluster.deliver(0);
        }
    }
    assert!((1..100).contains(&sent), "{sent} bytes");
    let witness = |cluster: &ManualCluster| {
        let node = cluster.node(4);
        assert_eq!(node.last(), cluster.node(1).last());
        assert_eq!(node.configuration().to_string(), "voters=(1 2 4) witnesses=(4)");
        assert_eq!(node.machine(), &Journal::default());
        assert!(node.is_witness() && node.base().index.get() >= 100);
    };
    witness(&cluster);
    cluster.reboot(4);
    cluster.beat(1, &[2, 4], LONG);
    witness(&cluster);
    // The witness also compacts its own log.
    let before = cluster.node(4).base().index;
    cluster.replicate(1, 2_000..2_050, &[1, 2, 4]);
    cluster.beat(1, &[2, 4], LONG);
    assert!(cluster.node(4).base().index > before);
    assert!(cluster.node(4).is_witness());
    assert_eq!(Term::new(1), cluster.node(4).term());
    cluster.assert_safe();
}

/// Data written before witnesses existed can still be read, and a cluster without witnesses still writes that format.
#[test]
fn encoding_is_unchanged_without_witnesses() {
    /// The layout of a configuration before witnesses existed.
    #[derive(Serialize)]
    struct Before {
        voters: Vec<NodeId>,
        outgoing: Vec<NodeId>,
        learners: Vec<NodeId>,
        learners_next: Vec<NodeId>,
        auto_leave: bool,
        disks: BTreeMap<NodeId, DiskId>,
        outgoing_disks: BTreeMap<NodeId, DiskId>,
    }
    let disk = |node: NodeId| DiskId::new(node.get().into());
    let simple = Configuration::of([n(1), n(2), n(3)]).named(disk);
    let steps = [Step::Voter(n(4)), Step::Remove(n(1)), Step::Learner(n(2)), Step::Learner(n(5))];
    let joint = simple.enter_joint(true, &steps).expect("valid config");
    for configuration in [&simple, &joint] {
        let list = |nodes: &BTreeSet<NodeId>| nodes.iter().copied().collect::<Vec<_>>();
        let before = Before {
            voters: list(configuration.voters()),
            outgoing: list(configuration.outgoing()),
            learners: list(configuration.learners()),
            learners_next: list(configuration.learners_next()),
            auto_leave: configuration.leaves_by_itself(),
            disks: [1, 2, 3]
                .map(n)
                .into_iter()
                .filter(|node| configuration.voters().contains(node))
                .map(|node| (node, disk(node)))
                .collect(),
            outgoing_disks: list(configuration.outgoing())
                .into_iter()
                .map(|node| (node, disk(node)))
                .collect(),
        };
        let bytes = postcard::to_vec(&before).unwrap();
        assert_eq!(postcard::to_vec(configuration).unwrap(), bytes);
        assert_eq!(&postcard::from_bytes::<Configuration>(&bytes).unwrap(), configuration);
    }
    for founded in [false, true] {
        let own = Identity { disk: DiskId::new(7), ..Identity::default() };
        let founders: BTreeMap<NodeId, DiskId> = [(n(2), DiskId::new(9))].into();
        let bytes = postcard::to_vec(&(own, &founders, founded)).unwrap();
        let metadata = NodeMetadata { own, founders, founded, witness: false };
        assert_eq!(postcard::to_vec(&metadata).unwrap(), bytes);
        for metadata in [NodeMetadata { witness: true, ..metadata.clone() }, metadata] {
            let bytes = postcard::to_vec(&metadata).unwrap();
            assert_eq!(postcard::from_bytes::<NodeMetadata>(&bytes).unwrap(), metadata);
        }
    }
    let witnessed = joint.leave_joint().and_then(|it| it.simple(&[Step::Witness(n(6))])).unwrap();
    let bytes = postcard::to_vec(&witnessed).unwrap();
    assert_eq!(postcard::from_bytes::<Configuration>(&bytes).unwrap(), witnessed);
}

/// The new disk first receives the configuration in which its node is a witness.
#[test]
fn former_witness_keeps_the_state_in_a_snapshot_from_before_its_removal() {
    let config = plain().with_snapshot_every(8).with_keep_behind(100).with_entries_max(2);
    let mut cluster = led(config, 4, 1);
    cluster.replicate(1, 0..8, &[1, 2, 3, 4]);
    complete_change(&mut cluster, Change::Remove(n(4)), "voters=(1 2 3)");
    cluster.wipe(4);
    complete_change(&mut cluster, Change::AddVoter(n(4)), "voters=(1 2 3 4)");
    cluster.reboot(4);
    assert!(cluster.is_up(4));
    cluster.beat(1, &[2, 3, 4], LONG);
    assert_eq!(cluster.values(4), cluster.values(1));
}

#[test]
fn witness_receives_no_entry_that_only_a_follower_has_stored() {
    let mut cluster = led(plain(), 3, 1);
    cluster.instant_disks = false;
    let write = cluster.write(1, 7);
    for _ in 0..3 {
        cluster.deliver_all(|_| true);
        [2, 3].into_iter().for_each(|id| cluster.sync(id));
    }
    cluster.assert_pending(write);
    cluster.sync(1);
    cluster.assert_written(write);
}
