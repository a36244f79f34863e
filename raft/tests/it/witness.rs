//! Tests of witnesses, which are voters that store no commands (J.-F. Pâris, "Voting with Witnesses", ICDCS 1986), on a
//! manually driven cluster.
//!
//! `mutants.rs` also runs the functions that take a `Config` with planted bugs. The simulator tests are in
//! `witness_sim.rs`.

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
use crate::membership::{change, check, check_changed, check_failed};
use crate::paper::{append, at, entries, last_vote, request_vote, table};
use crate::sim_cluster::{config, plain};

/// A period longer than any of the leader's timeouts.
const LONG: Duration = Duration::from_millis(700);

/// Returns `nodes` nodes, of which the last `witnesses` are witnesses. `n1` is the leader, and all nodes are caught up.
fn led(config: Config<Journal>, nodes: u32, witnesses: u32) -> ManualCluster {
    let witnesses = (nodes - witnesses + 1..=nodes).map(n);
    let mut table = table(nodes as usize, config.with_witnesses(witnesses));
    let others: Vec<u32> = (2..=nodes).collect();
    table.elect(1, &others);
    table.beat(1, &others, Duration::from_millis(100));
    table
}

fn payloads(table: &ManualCluster, id: u32) -> Vec<Payload<u64>> {
    let entries = table.node(n(id)).entries(LogIndex::new(1), usize::MAX);
    entries.map(|entry| entry.payload.clone()).collect()
}

fn refused(node: u32) -> Error {
    Error::Witness(WitnessRefusal::NoReplica { node: n(node) })
}

fn other_kind(node: u32) -> Error {
    Error::Witness(WitnessRefusal::OtherKind { node: n(node) })
}

/// Returns the number of entries in pending appends to node `to`.
fn under_way(table: &ManualCluster, to: u32) -> usize {
    let count = |wire: &crate::manual_cluster::Wire| match &wire.message {
        Message::Append(append) if wire.to == n(to) => append.entries.len(),
        _ => 0,
    };
    table.wires.iter().map(count).sum()
}

#[test]
fn paris_1986_a_witness_votes_and_holds_no_commands() {
    let mut table = led(plain(), 3, 1);
    let write = table.write(n(1), 7);
    table.settle(&[1, 2, 3]);
    let open = table.ask(n(1), Request::Open);
    table.beat(1, &[2, 3], Duration::from_millis(100));
    assert!(matches!(table.answer(write), Some(Ok(Reply::Written { .. }))));
    assert!(matches!(table.answer(open), Some(Ok(Reply::Opened(_)))));
    assert_eq!(payloads(&table, 3), [Payload::Noop, Payload::Withheld, Payload::Withheld]);
    assert_eq!(payloads(&table, 2), payloads(&table, 1));
    assert_eq!(table.node(n(3)).last(), table.node(n(1)).last());
    assert_eq!(table.commit(3), 3, "a witness tracks the commit index");
    assert_eq!(table.node(n(3)).machine(), &Journal::default(), "a witness applies nothing");
    let status = table.node(n(3)).status();
    assert_eq!((status.kind, table.node(n(2)).status().kind), (Kind::Witness, Kind::Full));
    // The witness counts towards the quorum, so n1 and n3 can commit without n2.
    table.beat(1, &[3], LONG);
    table.write(n(1), 8);
    table.settle(&[1, 3]);
    assert_eq!(table.commit(1), 4);
    check(&table, &[1, 2, 3], "voters=(1 2 3) witnesses=(3)");
}

#[test]
fn witness_rejects_reads_with_a_specific_error() {
    let mut table = led(plain(), 3, 1);
    for request in [
        Request::ReadLocal(()),
        Request::ReadAt(ReadLevel::Local, ()),
        Request::ReadAt(ReadLevel::Follower, ()),
        Request::Committed { from: LogIndex::new(1), max: 9 },
    ] {
        let asked = table.ask(n(3), request);
        check_failed(&table, asked, refused(3));
    }
    let asked = table.ask(n(3), Request::Read(()));
    check_failed(&table, asked, Error::NotLeader { leader: Some(n(1)) });
}

#[test]
fn a_witness_never_leads() {
    it_does_not_stand(plain());
    it_does_not_stand(config());
}

/// An up-to-date witness starts no election, neither on a timeout nor on `TimeoutNow`.
pub(crate) fn it_does_not_stand(config: Config<Journal>) {
    let mut table = led(config, 3, 1);
    let term = table.node(n(1)).term();
    table.inject(n(1), n(3), Message::TimeoutNow { term });
    for _ in 0..4 {
        table.tick(n(3));
        assert_eq!(table.node(n(3)).role(), Role::Follower);
        assert_eq!(table.node(n(3)).term(), term);
    }
    assert!(table.wires.is_empty(), "the witness sent {:?}", table.wires);
    let transfer = table.ask(n(1), Request::Transfer { to: Some(n(3)) });
    check_failed(&table, transfer, refused(3));
    let transfer = table.ask(n(1), Request::Transfer { to: None });
    table.settle(&[1, 2, 3]);
    assert!(matches!(table.answer(transfer), Some(Ok(Reply::Transferred { to })) if *to == n(2)));
    table.assert_safe();
}

#[test]
fn section_5_4_1_a_witness_votes_by_the_usual_rule() {
    it_refuses_shorter_logs(plain());
}

/// The witness `n3` has an entry that `n2` lacks, so it must not vote for `n2`.
pub(crate) fn it_refuses_shorter_logs(config: Config<Journal>) {
    let mut table = led(config, 3, 1);
    table.beat(1, &[3], LONG);
    table.write(n(1), 7);
    table.settle(&[1, 3]);
    assert_eq!(table.commit(1), 2);
    let (shorter, same) = (table.node(n(2)).last(), table.node(n(1)).last());
    table.inject(n(2), n(3), request_vote(5, shorter));
    assert_eq!(last_vote(&table), (5, false));
    table.inject(n(1), n(3), request_vote(6, same));
    assert_eq!(last_vote(&table), (6, true));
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
    let mut table = led(config, 4, 2);
    let too_many =
        |witnesses, voters| Error::Witness(WitnessRefusal::TooMany { witnesses, voters });
    let request = change(&mut table, 1, Change::Remove(n(2)));
    check_failed(&table, request, too_many(2, 3));
    let request = change(&mut table, 1, Change::Voters([3, 4].map(n).into()));
    check_failed(&table, request, too_many(2, 2));
    let voters = Change::Voters([1, 3].map(n).into());
    let request = change(&mut table, 1, voters);
    table.beat(1, &[2, 3, 4], LONG);
    check_changed(&table, request, "voters=(1 3) witnesses=(3)");
}

#[test]
fn witness_receives_an_entry_only_after_another_full_replica() {
    it_sends_them_last(plain());
    it_sends_them_last(config());
}

/// The leader sends an entry to witnesses only after another full replica has it. Otherwise a leader crash could leave
/// no electable node.
pub(crate) fn it_sends_them_last(config: Config<Journal>) {
    let mut table = led(config, 3, 1);
    table.write(n(1), 7);
    assert_eq!((under_way(&table, 2), under_way(&table, 3)), (1, 0));
    // n2 is slow, so the append to it is lost when n1 crashes.
    table.tick(n(1));
    table.settle(&[1, 3]);
    table.crash(n(1), 0);
    table.pass(LONG);
    for _ in 0..3 {
        table.tick(n(2));
        table.settle(&[2, 3]);
    }
    assert!(table.node(n(2)).is_leader(), "n3 holds no more than n2");
    table.assert_safe();
}

#[test]
fn witness_receives_only_entries_that_are_durable_on_a_full_replica() {
    it_sends_them_what_a_disk_holds(plain());
}

/// The leader sends a witness only entries that are durable on a full replica. Otherwise the witness could be ahead of
/// every electable node after a power loss.
pub(crate) fn it_sends_them_what_a_disk_holds(config: Config<Journal>) {
    let mut table = led(config, 3, 1);
    table.beat(1, &[3], LONG);
    table.instant_disks = false;
    table.write(n(1), 7);
    assert_eq!(under_way(&table, 3), 0, "the entry is not durable yet");
    table.sync(n(1));
    assert_eq!(under_way(&table, 3), 1);
    table.assert_safe();
}

/// A full replica on a replaced disk cannot be elected, so its copy of an entry does not count.
#[test]
fn copy_on_a_replaced_disk_does_not_release_an_entry_to_witnesses() {
    let mut table = ManualCluster::checked(3, plain().with_witnesses([n(3)]), 1);
    table.settle(&[1, 2, 3]);
    table.elect(1, &[2, 3]);
    table.beat(1, &[2, 3], LONG);
    table.replace_disk(n(2), Vec::new());
    table.beat(1, &[2, 3], LONG);
    assert_eq!(table.log(2), table.log(1), "it has caught up");
    table.instant_disks = false;
    table.write(n(1), 7);
    let to_2 = table.wires.iter().position(|wire| wire.to == n(2)).expect("an append to n2");
    table.deliver(to_2);
    table.sync(n(2));
    let answer = table.wires.iter().position(|wire| wire.from == n(2)).expect("a reply from n2");
    table.deliver(answer);
    assert_eq!(under_way(&table, 3), 0, "neither n1 nor a voter has it on its disk");
    table.sync(n(1));
    assert_eq!(under_way(&table, 3), 1);
    table.assert_safe();
}

/// The leader does not wait for a full replica that is unresponsive or far behind.
#[test]
fn witness_receives_all_entries_if_no_other_full_replica_keeps_up() {
    let mut table = led(plain(), 3, 1);
    table.beat(1, &[3], LONG);
    for value in 0..600 {
        table.write(n(1), value);
        table.settle(&[1, 3]);
    }
    assert_eq!(table.commit(1), 601, "n2 is silent");
    // n2 responds again, but makes no progress.
    table.beat(1, &[3], LONG);
    for value in 600..606 {
        table.write(n(1), value);
        table.settle(&[1, 3]);
        table.inject(n(2), n(1), answer(&table, 1));
    }
    table.settle(&[1, 3]);
    assert_eq!(table.commit(1), 607, "n2 is behind");
    table.beat(1, &[2, 3], LONG);
    assert_eq!(table.log(2), table.log(1));
    table.write(n(1), 606);
    assert_eq!((under_way(&table, 2), under_way(&table, 3)), (1, 0), "n2 keeps pace again");
    table.assert_safe();
}

/// Returns an acknowledgement from `n2` for the first `index` entries.
fn answer(table: &ManualCluster, index: u64) -> Message<u64> {
    Message::Appended {
        term: table.node(n(1)).term(),
        round: Round::ZERO,
        outcome: raft::Appended::Matched(LogIndex::new(index)),
        by: raft::Identity::default(),
    }
}

#[test]
fn changing_between_witness_and_full_replica_requires_a_wipe() {
    a_disk_without_commands_is_not_promoted(plain());
}

/// A node cannot change between witness and full replica, even after being removed, unless its disk is wiped.
pub(crate) fn a_disk_without_commands_is_not_promoted(config: Config<Journal>) {
    let mut table = led(config, 4, 1);
    table.write(n(1), 7);
    table.beat(1, &[2, 3, 4], Duration::from_millis(100));
    for wish in [Change::AddVoter(n(4)), Change::AddLearner(n(4))] {
        let request = change(&mut table, 1, wish);
        check_failed(&table, request, other_kind(4));
    }
    let request = change(&mut table, 1, Change::AddWitness(n(3)));
    check_failed(&table, request, other_kind(3));
    for node in [4, 3] {
        change(&mut table, 1, Change::Remove(n(node)));
        table.beat(1, &[2, 3, 4], LONG);
    }
    check(&table, &[1, 2], "voters=(1 2)");
    for (node, wish) in
        [(4, Change::AddLearner(n(4))), (4, Change::AddVoter(n(4))), (3, Change::AddWitness(n(3)))]
    {
        let request = change(&mut table, 1, wish);
        table.beat(1, &[2, 3, 4], LONG);
        check_failed(&table, request, other_kind(node));
        assert!(table.gauge(n(node), "taken for the other kind") > 0);
    }
    check(&table, &[1, 2], "voters=(1 2)");
    for node in [3, 4] {
        table.replace_disk(n(node), Vec::new());
    }
    let request = change(&mut table, 1, Change::AddVoter(n(4)));
    table.beat(1, &[2, 3, 4], LONG);
    check_changed(&table, request, "voters=(1 2 4)");
    let request = change(&mut table, 1, Change::AddWitness(n(3)));
    table.beat(1, &[2, 3, 4], LONG);
    check_changed(&table, request, "voters=(1 2 3 4) witnesses=(3)");
    assert_eq!(payloads(&table, 4), payloads(&table, 1), "n4 has every payload");
    assert!(payloads(&table, 3).contains(&Payload::Withheld), "n3 is a witness");
    table.assert_safe();
}

/// The leader checks a new learner's kind before appending the change. A node that was unreachable at that time is
/// rejected when the change is repeated, or on promotion.
#[test]
fn former_witness_disk_is_rejected_as_a_full_learner() {
    let mut table = led(plain(), 4, 1);
    table.write(n(1), 7);
    change(&mut table, 1, Change::Remove(n(4)));
    table.beat(1, &[2, 3, 4], LONG);
    let last = table.node(n(1)).last_index();
    let request = change(&mut table, 1, Change::AddLearner(n(4)));
    table.settle(&[1, 4]);
    check_failed(&table, request, other_kind(4));
    assert_eq!(table.node(n(1)).last_index(), last, "nothing is done");
    assert!(!table.node(n(1)).is_changing());
    let request = change(&mut table, 1, Change::AddLearner(n(4)));
    table.beat(1, &[2, 3], LONG);
    check_changed(&table, request, "voters=(1 2 3) learners=(4)");
    for wish in [Change::AddLearner(n(4)), Change::Promote(n(4))] {
        let request = change(&mut table, 1, wish);
        table.beat(1, &[2, 3, 4], Duration::from_millis(100));
        check_failed(&table, request, other_kind(4));
    }
    check(&table, &[1, 2, 3], "voters=(1 2 3) learners=(4)");
    change(&mut table, 1, Change::Remove(n(4)));
    table.beat(1, &[2, 3], LONG);
    table.replace_disk(n(4), Vec::new());
    let request = change(&mut table, 1, Change::AddLearner(n(4)));
    table.settle(&[1, 2, 3, 4]);
    check_changed(&table, request, "voters=(1 2 3) learners=(4)");
    table.beat(1, &[2, 3, 4], Duration::from_millis(100));
    assert_eq!(payloads(&table, 4), payloads(&table, 1));
    table.assert_safe();
}

/// Promotion, demotion, replacement and renewal preserve whether a member is a witness.
#[test]
fn membership_changes_preserve_the_witness_role() {
    let mut table = led(plain(), 4, 1);
    table.write(n(1), 7);
    for (wish, expected) in [
        (Change::Demote(n(4)), "voters=(1 2 3) learners=(4) witnesses=(4)"),
        (Change::Promote(n(4)), "voters=(1 2 3 4) witnesses=(4)"),
        (Change::Renew(n(4)), "voters=(1 2 3 4) witnesses=(4)"),
        (Change::Voters([1, 2, 4].map(n).into()), "voters=(1 2 4) witnesses=(4)"),
    ] {
        let request = change(&mut table, 1, wish);
        table.beat(1, &[2, 3, 4], LONG);
        check_changed(&table, request, expected);
    }
    table.replace_disk(n(3), Vec::new());
    let request = change(&mut table, 1, Change::Replace { old: n(4), new: n(3) });
    table.beat(1, &[2, 3, 4], LONG);
    check_changed(&table, request, "voters=(1 2 3) witnesses=(3)");
    let full = change(&mut table, 1, Change::Replace { old: n(2), new: n(3) });
    check_failed(&table, full, other_kind(3));
}

/// A witness stores only the position of a command, even if the leader sends the payload.
#[test]
fn a_witness_that_is_sent_a_command_strips_it() {
    let mut table = led(plain(), 3, 1);
    let term = table.node(n(1)).term();
    let message = Message::Append(Append {
        term,
        prev: table.node(n(3)).last(),
        entries: entries(1, &[(1, 77)]),
        commit: LogIndex::ZERO,
        round: Round::ZERO,
        kind: Kind::Witness,
    });
    table.inject(n(1), n(3), message);
    assert_eq!(payloads(&table, 3), [Payload::Noop, Payload::Withheld]);
    let written = format!("{:?}", table.records(n(3)));
    assert!(!written.contains("77"), "{written}");
}

/// A full replica neither accepts entries with withheld payloads nor boots from a log that contains them.
#[test]
fn full_replica_rejects_withheld_payloads() {
    let mut table = led(plain(), 3, 1);
    let term = table.node(n(1)).term();
    let withheld = Entry { term, index: LogIndex::new(2), payload: Payload::Withheld };
    let send = |kind| {
        let (prev, entries) = (at(1, 1), vec![withheld.clone()].into());
        let (commit, round) = (LogIndex::ZERO, Round::ZERO);
        Message::Append(Append { term, prev, entries, commit, round, kind })
    };
    table.inject(n(1), n(2), send(Kind::Full));
    assert_eq!(table.gauge(n(2), "messages dropped"), 1);
    table.inject(n(1), n(2), send(Kind::Witness));
    assert_eq!(table.gauge(n(2), "taken for the other kind"), 1);
    let lent = vec![withheld.clone()].into();
    table.tick(n(2));
    table.inject(n(3), n(2), Message::Lent { term, prev: at(1, 1), entries: lent });
    assert_eq!(table.log(2), [(1, 0)]);
    let mut records = table.records(n(2)).to_vec();
    records.push(Record::Entries(vec![withheld].into()));
    table.replace_disk(n(2), records);
    assert!(!table.is_up(n(2)), "n2 booted with a withheld payload");
}

/// The witness flag is persisted before the first entry.
#[test]
fn witness_stays_a_witness_after_any_crash() {
    let mut table = table(3, plain().with_voters([n(1), n(2)]));
    table.elect(1, &[2]);
    table.instant_disks = false;
    assert!(!table.node(n(3)).is_witness(), "an empty node has no kind yet");
    let message = match append(1, at(0, 0), &[(1, 0), (1, 7)], 0) {
        Message::Append(append) => Message::Append(Append { kind: Kind::Witness, ..append }),
        other => panic!("{other:?}"),
    };
    table.inject(n(1), n(3), message.clone());
    for lucky in 0..=table.records(n(3)).len() {
        table.crash(n(3), lucky);
        table.restart(n(3));
        let holds = table.node(n(3)).last_index() > LogIndex::ZERO;
        assert!(table.node(n(3)).is_witness() || !holds, "{:?}", table.records(n(3)));
        table.inject(n(1), n(3), message.clone());
    }
    table.sync(n(3));
    table.assert_safe();
}

/// A lagging witness receives only the snapshot's position and configuration.
#[test]
fn a_snapshot_for_a_witness_holds_no_state() {
    let config = plain().with_snapshot_every(10).with_keep_behind(0).with_lag_max(0);
    let mut table = led(config, 4, 1);
    change(&mut table, 1, Change::Remove(n(3)));
    table.beat(1, &[2, 3, 4], LONG);
    for value in 1_000..1_100 {
        table.write(n(1), value);
        table.settle(&[1, 2]);
    }
    // n4 is unresponsive for so long that the leader stops retaining entries for it.
    table.beat(1, &[2], 4 * LONG);
    assert!(table.node(n(1)).base().index.get() >= 100);
    let mut sent = 0;
    for _ in 0..20 {
        table.tick(n(1));
        while let Some(wire) = table.wires.first() {
            if let Message::Install(install) = &wire.message {
                sent += install.chunk.len();
            }
            table.deliver(0);
        }
    }
    assert!((1..100).contains(&sent), "{sent} bytes");
    let witness = |table: &ManualCluster| {
        let node = table.node(n(4));
        assert_eq!(node.last(), table.node(n(1)).last());
        assert_eq!(node.configuration().to_string(), "voters=(1 2 4) witnesses=(4)");
        assert_eq!(node.machine(), &Journal::default());
        assert!(node.is_witness() && node.base().index.get() >= 100);
    };
    witness(&table);
    table.crash(n(4), 0);
    table.restart(n(4));
    table.beat(1, &[2, 4], LONG);
    witness(&table);
    // The witness also compacts its own log.
    let before = table.node(n(4)).base().index;
    for value in 2_000..2_050 {
        table.write(n(1), value);
        table.settle(&[1, 2, 4]);
    }
    table.beat(1, &[2, 4], LONG);
    assert!(table.node(n(4)).base().index > before);
    assert!(table.node(n(4)).is_witness());
    assert_eq!(Term::new(1), table.node(n(4)).term());
    table.assert_safe();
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
        let bytes = postcard::to_allocvec(&before).unwrap();
        assert_eq!(postcard::to_allocvec(configuration).unwrap(), bytes);
        assert_eq!(&postcard::from_bytes::<Configuration>(&bytes).unwrap(), configuration);
    }
    for founded in [false, true] {
        let own = Identity { disk: DiskId::new(7), ..Identity::default() };
        let founders: BTreeMap<NodeId, DiskId> = [(n(2), DiskId::new(9))].into();
        let bytes = postcard::to_allocvec(&(own, &founders, founded)).unwrap();
        let metadata = NodeMetadata { own, founders, founded, witness: false };
        assert_eq!(postcard::to_allocvec(&metadata).unwrap(), bytes);
        for metadata in [NodeMetadata { witness: true, ..metadata.clone() }, metadata] {
            let bytes = postcard::to_allocvec(&metadata).unwrap();
            assert_eq!(postcard::from_bytes::<NodeMetadata>(&bytes).unwrap(), metadata);
        }
    }
    let witnessed = joint.leave_joint().and_then(|it| it.simple(&[Step::Witness(n(6))])).unwrap();
    let bytes = postcard::to_allocvec(&witnessed).unwrap();
    assert_eq!(postcard::from_bytes::<Configuration>(&bytes).unwrap(), witnessed);
}
