//! Tests of membership changes (chapter 4 of the thesis, §6 of the paper) on a manually driven cluster.
//!
//! Test names start with the section that they cover. `mutants.rs` also runs the functions that take a `Config` with
//! planted bugs. Node removal is tested in `departure.rs`.

use std::time::Duration;

use cluster::{InvalidConfig, Members, RequestId, Role};
use raft::{Change, Config, Error, LogIndex, Message, ReadLevel, Reply, Request, Term};

use crate::journal::{HEAVY, Journal};
use crate::manual_cluster::{ManualCluster, Wire, n};
use crate::paper::{append, at, last_vote, request_vote, table};
use crate::sim_cluster::{config, plain};

const MILLI: Duration = Duration::from_millis(1);

/// Returns five nodes. The first three are voters, and `n1` is the leader.
pub(crate) fn led(config: Config<Journal>) -> ManualCluster {
    let mut table = table(5, config.with_voters((1..=3).map(n)));
    table.elect(1, &[2, 3]);
    table
}

pub(crate) fn change(table: &mut ManualCluster, leader: u32, change: Change) -> RequestId {
    table.ask(n(leader), Request::Change(change))
}

pub(crate) fn voters(ids: &[u32]) -> Change {
    Change::Voters(ids.iter().map(|&id| n(id)).collect())
}

/// Asserts that the configuration of each node in `ids` is displayed as `expected`.
#[track_caller]
pub(crate) fn check(table: &ManualCluster, ids: &[u32], expected: &str) {
    for &id in ids {
        assert_eq!(table.node(n(id)).configuration().to_string(), expected, "n{id}");
    }
    table.assert_safe();
}

/// Asserts that the change succeeded and resulted in the configuration `expected`.
#[track_caller]
pub(crate) fn check_changed(table: &ManualCluster, request: RequestId, expected: &str) {
    match table.answer(request) {
        Some(Ok(Reply::Changed { configuration, .. })) => {
            assert_eq!(configuration.to_string(), expected);
        }
        other => panic!("{other:?}, not {expected}"),
    }
    table.assert_safe();
}

#[track_caller]
pub(crate) fn check_failed(table: &ManualCluster, request: RequestId, expected: Error) {
    match table.answer(request) {
        Some(Err(error)) => assert_eq!(*error, expected),
        other => panic!("{other:?}, not {expected:?}"),
    }
    table.assert_safe();
}

#[test]
fn initial_voters_are_a_nonempty_subset_of_the_members() {
    let table = led(plain());
    check(&table, &[1, 2, 3, 4, 5], "voters=(1 2 3)");
    let members = Members::first(3).unwrap();
    let validate =
        |ids: &[u32]| config().with_voters(ids.iter().map(|&id| n(id))).validate(&members);
    assert_eq!(validate(&[2, 3]), Ok(()));
    let refused = |found: &str| {
        let expected = "a non-empty subset of Members([n1, n2, n3])";
        Err(InvalidConfig::new("voters", found, expected))
    };
    assert_eq!(validate(&[]), refused("voters=()"));
    assert_eq!(validate(&[1, 4]), refused("voters=(1 4)"));
}

/// A non-member starts no election until it is added, and a learner starts none until it is promoted.
pub(crate) fn who_has_no_vote_does_not_stand(config: Config<Journal>) {
    let mut table = led(config);
    let request = change(&mut table, 1, Change::AddLearner(n(4)));
    table.settle(&[1, 2, 3, 4]);
    check_changed(&table, request, "voters=(1 2 3) learners=(4)");
    for id in [4, 5] {
        for _ in 0..5 {
            table.tick(n(id));
            assert_eq!(table.wires.len(), 0, "n{id} asks for votes");
        }
        assert_eq!(table.node(n(id)).role(), Role::Follower);
    }
}

#[test]
fn learners_and_non_members_do_not_start_elections() {
    who_has_no_vote_does_not_stand(plain());
    who_has_no_vote_does_not_stand(config());
}

/// "A server grants its vote to a candidate that is not part of the server's current configuration", and "accepts
/// AppendEntries requests from a leader that is not part of it". The server's own configuration may be out of date.
#[test]
fn thesis_4_1_votes_and_appends_are_accepted_from_non_members() {
    let mut table = table(5, plain().with_voters((1..=3).map(n)));
    table.inject(n(4), n(2), request_vote(3, at(0, 0)));
    assert_eq!(last_vote(&table), (3, true));
    table.inject(n(1), n(5), request_vote(3, at(0, 0)));
    assert_eq!(last_vote(&table), (3, true), "a non-voter also grants votes");
    table.inject(n(4), n(3), append(3, at(0, 0), &[(3, 0), (3, 7)], 2));
    assert_eq!(table.log(3), [(3, 0), (3, 7)]);
    assert_eq!(table.node(n(3)).leader(), Some(n(4)));
}

/// "The new configuration takes effect on each server as soon as it is added to that server's log". Pending entries
/// therefore need a majority of the new voters.
#[test]
fn thesis_4_1_a_configuration_takes_effect_when_it_is_appended() {
    let mut table = led(plain());
    table.settle(&[1, 2, 3]);
    let request = change(&mut table, 1, Change::AddVoter(n(4)));
    // Only the leader and the new node receive the entry.
    table.settle(&[1, 4]);
    check(&table, &[1, 4], "voters=(1 2 3 4)");
    check(&table, &[2, 3], "voters=(1 2 3)");
    assert_eq!(table.commit(1), 1, "two of four hold it");
    assert!(table.answer(request).is_none());
    table.tick(n(1));
    table.settle(&[1, 2, 4]);
    check_changed(&table, request, "voters=(1 2 3 4)");
    check(&table, &[1, 2, 4], "voters=(1 2 3 4)");
}

/// "If the entry is removed from the log, the server falls back to the previous configuration".
pub(crate) fn overwritten_configurations_are_undone(config: Config<Journal>) {
    let mut table = led(config);
    table.settle(&[1, 2, 3]);
    change(&mut table, 1, Change::Demote(n(3)));
    table.wires.clear();
    check(&table, &[1], "voters=(1 2) learners=(3)");
    // n2 is elected without the configuration entry.
    while !table.node(n(2)).is_leader() {
        table.tick(n(2));
        table.settle(&[2, 3]);
    }
    table.tick(n(2));
    table.settle(&[1, 2, 3]);
    check(&table, &[1, 2, 3], "voters=(1 2 3)");
    assert_eq!(table.log(1), table.log(2));
}

#[test]
fn thesis_4_1_an_overwritten_configuration_is_undone() {
    overwritten_configurations_are_undone(plain());
}

/// "A leader must not append a new configuration until it has committed an entry of its term". This is the 2015
/// correction to the thesis, which implementations often miss.
pub(crate) fn changes_wait_for_the_noop(config: Config<Journal>) {
    let mut table = table(5, config.with_voters((1..=3).map(n)));
    table.tick(n(1));
    for _ in 0..2 {
        let place = table.wires.iter().position(|wire| wire.to == n(2)).expect("asked");
        table.deliver(place);
        let place = table.wires.iter().position(|wire| wire.to == n(1)).expect("answered");
        table.deliver(place);
        if table.node(n(1)).is_leader() {
            break;
        }
    }
    assert!(table.node(n(1)).is_leader() && table.commit(1) == 0);
    let early = change(&mut table, 1, Change::Demote(n(3)));
    check_failed(&table, early, Error::ChangeInProgress);
    table.settle(&[1, 2]);
    assert_eq!(table.commit(1), 1);
    let later = change(&mut table, 1, Change::Demote(n(3)));
    table.settle(&[1, 2, 3]);
    check_changed(&table, later, "voters=(1 2) learners=(3)");
}

#[test]
fn change_is_rejected_until_the_leader_commits_in_its_term() {
    changes_wait_for_the_noop(plain());
}

/// A node sends no reply while it receives and persists a full window of large entries. The leader must allow for that
/// time.
#[test]
fn catch_up_waits_for_a_node_that_is_persisting_large_entries() {
    let mut table = led(plain());
    for value in 0..20 {
        table.write(n(1), HEAVY + value);
        table.settle(&[1, 2, 3]);
    }
    let request = change(&mut table, 1, Change::AddVoter(n(4)));
    // n4 acknowledges the first append, and the leader sends all the rest.
    while table.wires.iter().filter(|wire| wire.to == n(4)).count() < 2 {
        let place = table.wires.iter().position(|wire| [wire.from, wire.to].contains(&n(4)));
        table.deliver(place.expect("a probe"));
    }
    let (sent, rest) = table.wires.drain(..).partition(|wire| wire.to == n(4));
    table.wires = rest;
    table.beat(1, &[2, 3], 500 * MILLI);
    assert!(table.answer(request).is_none(), "{:?}", table.answer(request));
    table.wires = sent;
    for _ in 0..3 {
        table.settle(&[1, 2, 3, 4]);
        table.tick(n(1));
    }
    check_changed(&table, request, "voters=(1 2 3 4)");
}

/// "A leader may only begin a change once the last one has been committed."
pub(crate) fn one_at_a_time(config: Config<Journal>) {
    let mut table = led(config);
    table.settle(&[1, 2, 3]);
    let first = change(&mut table, 1, Change::Demote(n(3)));
    table.wires.clear();
    let second = change(&mut table, 1, Change::Remove(n(2)));
    check_failed(&table, second, Error::ChangeInProgress);
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    check_changed(&table, first, "voters=(1 2) learners=(3)");
    let third = change(&mut table, 1, Change::Remove(n(2)));
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    check_changed(&table, third, "voters=(1) learners=(3)");
    let last = change(&mut table, 1, Change::Remove(n(1)));
    check_failed(&table, last, Error::LastVoter);
}

#[test]
fn thesis_4_1_one_change_at_a_time() {
    one_at_a_time(plain());
}

/// "New servers join as non-voting members". Writes continue during catch-up, and the change fails if the new node does
/// not respond.
pub(crate) fn a_new_voter_catches_up_first(config: Config<Journal>) {
    let mut table = led(config);
    table.settle(&[1, 2, 3]);
    let request = change(&mut table, 1, Change::AddVoter(n(4)));
    let busy = change(&mut table, 1, Change::AddVoter(n(5)));
    check_failed(&table, busy, Error::ChangeInProgress);
    let write = table.write(n(1), 10);
    table.settle(&[1, 2, 3]);
    assert!(matches!(table.answer(write), Some(Ok(Reply::Written { .. }))));
    check(&table, &[1, 2, 3], "voters=(1 2 3)");
    assert!(table.answer(request).is_none());
    table.beat(1, &[2, 3], 310 * MILLI);
    check_failed(&table, request, Error::NotCaughtUp);
    assert_eq!(table.node(n(1)).last_index(), LogIndex::new(2), "nothing was done");
    // The leader stops sending to n4.
    table.tick(n(1));
    assert!(table.wires.iter().all(|wire| wire.to != n(4)));
    let again = change(&mut table, 1, Change::AddVoter(n(4)));
    table.settle(&[1, 2, 3, 4]);
    check_changed(&table, again, "voters=(1 2 3 4)");
}

#[test]
fn thesis_4_2_1_a_new_voter_catches_up_first() {
    a_new_voter_catches_up_first(plain());
}

/// With one of three voters down, a change could leave two voters of which only one is reachable. The cluster could
/// then neither serve nor undo the change.
#[test]
fn change_is_rejected_if_the_new_majority_is_unreachable() {
    let mut table = table(3, plain().with_check_quorum(true));
    table.elect(1, &[2, 3]);
    table.settle(&[1, 2, 3]);
    table.beat(1, &[3], 310 * MILLI);
    let last = table.node(n(1)).last_index();
    for change_of in [Change::Remove(n(3)), Change::Demote(n(3)), voters(&[1, 2])] {
        let refused = change(&mut table, 1, change_of);
        check_failed(&table, refused, Error::NotCaughtUp);
    }
    assert_eq!(table.node(n(1)).last_index(), last, "nothing was done");
    let removed = change(&mut table, 1, Change::Remove(n(2)));
    table.settle(&[1, 3]);
    check_changed(&table, removed, "voters=(1 3)");
    let mistyped = change(&mut table, 1, Change::Remove(n(33)));
    check_failed(&table, mistyped, Error::NoSuchMember);
}

/// The learner has the whole log, but its earlier acknowledgements do not prove that it is still running.
#[test]
fn unreachable_learner_is_not_promoted() {
    let mut table = table(2, plain().with_voters([n(1)]));
    table.elect(1, &[]);
    let added = change(&mut table, 1, Change::AddLearner(n(2)));
    table.settle(&[1, 2]);
    check_changed(&table, added, "voters=(1) learners=(2)");
    let last = table.node(n(1)).last_index();
    let promoted = change(&mut table, 1, Change::Promote(n(2)));
    table.beat(1, &[], 310 * MILLI);
    check_failed(&table, promoted, Error::NotCaughtUp);
    assert_eq!(table.node(n(1)).last_index(), last, "nothing was done");
    // Once the learner is back, promotion takes one round trip and does not wait for a heartbeat.
    let again = change(&mut table, 1, Change::Promote(n(2)));
    table.settle(&[1, 2]);
    check_changed(&table, again, "voters=(1 2)");
}

/// "The algorithm waits a fixed number of rounds (such as 10). If the last round lasts less than an
/// election timeout, then the leader adds the new server to the cluster […]. Otherwise, the leader
/// aborts the configuration changes with an error."
#[test]
fn thesis_4_2_1_catch_up_is_aborted_after_ten_slow_rounds() {
    let mut table = led(plain());
    table.settle(&[1, 2, 3]);
    let request = change(&mut table, 1, Change::AddVoter(n(4)));
    for round in 1..=10 {
        assert!(table.answer(request).is_none(), "given up in round {round}");
        // n4 receives nothing for longer than an election timeout, and then receives the whole log. The log grows again
        // before its reply arrives.
        table.beat(1, &[2, 3], 160 * MILLI);
        table.tick(n(1));
        while table.node(n(4)).last() < table.node(n(1)).last() {
            let between = |wire: &Wire| [wire.from, wire.to].contains(&n(4));
            let place = table.wires.iter().position(between).expect("a pending message");
            table.deliver(place);
        }
        table.write(n(1), round);
        let place = table.wires.iter().position(|wire| wire.from == n(4)).expect("an answer");
        table.deliver(place);
        table.wires.clear();
    }
    check_failed(&table, request, Error::NotCaughtUp);
    check(&table, &[1, 2, 3, 4], "voters=(1 2 3)");
    // n4 keeps its entries, so the second attempt is fast.
    let again = change(&mut table, 1, Change::AddVoter(n(4)));
    table.settle(&[1, 2, 3, 4]);
    check_changed(&table, again, "voters=(1 2 3 4)");
}

/// A change that is not in the log yet has no effect after the leader steps down.
#[test]
fn deposed_leader_discards_a_change_that_is_not_in_the_log() {
    let mut table = led(plain());
    let request = change(&mut table, 1, Change::AddVoter(n(4)));
    table.inject(n(2), n(1), request_vote(9, at(0, 0)));
    check_failed(&table, request, Error::NotLeader { leader: None });
    check(&table, &[1, 2, 3], "voters=(1 2 3)");
    let there = change(&mut table, 2, Change::AddVoter(n(4)));
    check_failed(&table, there, Error::NotLeader { leader: Some(n(1)) });
}

/// Learners receive the log, but count towards no quorum.
pub(crate) fn learners_do_not_count(config: Config<Journal>) {
    let mut table = led(config);
    for id in [4, 5] {
        let request = change(&mut table, 1, Change::AddLearner(n(id)));
        table.settle(&[1, 2, 3, 4, 5]);
        assert!(matches!(table.answer(request), Some(Ok(Reply::Changed { .. }))));
    }
    check(&table, &[1, 2, 3, 4, 5], "voters=(1 2 3) learners=(4 5)");
    let before = table.commit(1);
    let write = table.write(n(1), 10);
    table.settle(&[1, 4, 5]);
    assert_eq!(table.node(n(4)).last(), table.node(n(1)).last(), "they have it");
    assert_eq!(table.commit(1), before, "one of three voters holds it");
    let read = table.ask(n(1), Request::Read(()));
    table.settle(&[1, 4, 5]);
    assert!(table.answer(read).is_none(), "learners confirmed a read");
    table.tick(n(1));
    table.settle(&[1, 2, 4, 5]);
    assert!(matches!(table.answer(write), Some(Ok(Reply::Written { .. }))));
    assert!(matches!(table.answer(read), Some(Ok(Reply::Answer(_)))));
}

#[test]
fn learners_do_not_count_for_commits_or_reads() {
    learners_do_not_count(plain());
}

/// A learner serves follower reads, but cannot be the target of a leadership transfer.
#[test]
fn learners_serve_reads_and_never_lead() {
    let mut table = led(plain());
    change(&mut table, 1, Change::AddLearner(n(4)));
    table.settle(&[1, 2, 3, 4]);
    table.write(n(1), 10);
    table.settle(&[1, 2, 3, 4]);
    let read = table.ask(n(4), Request::ReadAt(ReadLevel::Follower, ()));
    table.settle(&[1, 2, 3, 4]);
    table.tick(n(1));
    table.settle(&[1, 2, 3, 4]);
    assert!(matches!(table.answer(read), Some(Ok(Reply::Answer(1)))), "{:?}", table.answer(read));
    for to in [4, 5] {
        let transfer = table.ask(n(1), Request::Transfer { to: Some(n(to)) });
        check_failed(&table, transfer, Error::NoSuchMember);
    }
    table.inject(n(1), n(4), Message::TimeoutNow { term: Term::new(1) });
    assert!(table.wires.is_empty() && table.node(n(4)).role() == Role::Follower);
}

/// "Agreement (for elections and entry commitment) requires separate majorities from both the old and
/// new configurations" (§6).
pub(crate) fn joint_consensus_needs_both_majorities(config: Config<Journal>) {
    for few in [[2, 3], [4, 5]] {
        let mut table = led(config.clone());
        table.settle(&[1, 2, 3]);
        let request = change(&mut table, 1, voters(&[1, 4, 5]));
        // Let the new voters catch up, then drop the messages that carry the joint configuration.
        while !table.node(n(1)).configuration().is_joint() {
            let place = table.wires.iter().position(|wire| wire.to != n(2));
            table.deliver(place.expect("node catches up"));
        }
        table.wires.clear();
        let joint = "voters=(1 4 5)&&(1 2 3) autoleave";
        table.tick(n(1));
        table.settle(&[1, few[0], few[1]]);
        check(&table, &[1, few[0], few[1]], joint);
        assert!(table.answer(request).is_none(), "with n{few:?} and the leader");
        assert_eq!(
            table.commit(1),
            1,
            "n{few:?} and the leader are only one of the two majorities"
        );
        let others = if few[0] == 2 { [4, 5] } else { [2, 3] };
        table.tick(n(1));
        table.settle(&[1, few[0], others[0]]);
        table.tick(n(1));
        table.settle(&[1, 4, 5]);
        check_changed(&table, request, "voters=(1 4 5)");
    }
}

#[test]
fn section_6_joint_consensus_needs_separate_majorities() {
    joint_consensus_needs_both_majorities(plain());
}

/// A change of more than one voter goes through a joint configuration, which must be committed before the leader leaves
/// it (§4.3 of the thesis).
pub(crate) fn many_voters_go_through_a_joint_configuration(config: Config<Journal>) {
    let mut table = led(config);
    table.settle(&[1, 2, 3]);
    let request = change(&mut table, 1, Change::Replace { old: n(3), new: n(4) });
    table.settle(&[1, 4]);
    check(&table, &[1, 4], "voters=(1 2 4)&&(1 2 3) autoleave");
    let joint_at = table.node(n(1)).configured_at();
    table.tick(n(1));
    table.settle(&[1, 2, 3, 4]);
    check_changed(&table, request, "voters=(1 2 4)");
    let Some(Ok(Reply::Changed { index, .. })) = table.answer(request) else { unreachable!() };
    assert_eq!(*index, joint_at.next());
    check(&table, &[1, 2, 3, 4], "voters=(1 2 4)");
}

#[test]
fn replace_goes_through_a_joint_configuration_in_one_call() {
    many_voters_go_through_a_joint_configuration(plain());
}

/// A candidate also needs both majorities. The new leader then leaves the joint configuration, so the change completes
/// even though the operator's request was lost.
pub(crate) fn the_next_leader_leaves_the_joint_configuration(config: Config<Journal>) {
    let mut table = led(config);
    table.settle(&[1, 2, 3]);
    let request = change(&mut table, 1, voters(&[1, 4, 5]));
    table.settle(&[1, 4, 5]);
    let joint = "voters=(1 4 5)&&(1 2 3) autoleave";
    check(&table, &[1, 4, 5], joint);
    table.crash(n(1), 0);
    // n4 and n5 are a majority of the new voters, but not of the old voters.
    table.tick(n(4));
    table.settle(&[4, 5]);
    assert!(!table.node(n(4)).is_leader());
    while !table.node(n(4)).is_leader() {
        table.tick(n(4));
        table.settle(&[2, 3, 4, 5]);
    }
    table.tick(n(4));
    table.settle(&[2, 3, 4, 5]);
    check(&table, &[2, 3, 4, 5], "voters=(1 4 5)");
    assert!(table.answer(request).is_none(), "its leader is gone");
    table.restart(n(1));
    check(&table, &[1], joint);
    table.tick(n(4));
    table.settle(&[1, 2, 3, 4, 5]);
    check(&table, &[1], "voters=(1 4 5)");
}

#[test]
fn section_6_a_later_leader_leaves_the_joint_configuration() {
    the_next_leader_leaves_the_joint_configuration(plain());
}

/// A change that is already in the log may still be committed, so its outcome is unknown.
#[test]
fn appended_change_fails_as_deposed_when_the_leader_steps_down() {
    for wish in [Change::Demote(n(3)), voters(&[1, 4, 5])] {
        let mut table = led(plain());
        table.settle(&[1, 2, 3]);
        let request = change(&mut table, 1, wish);
        table.settle(&[1, 4, 5]);
        assert!(table.node(n(1)).configured_at() > LogIndex::ZERO);
        table.inject(n(2), n(1), request_vote(9, at(0, 0)));
        check_failed(&table, request, Error::Deposed);
    }
}

/// The configuration is recovered from log entries or from the snapshot (§7 of the paper, and §5.1.1 of the thesis:
/// "the latest configuration in the prefix").
#[test]
fn a_restart_remembers_the_configuration() {
    let small = plain().with_snapshot_every(4).with_keep_behind(0).with_lag_max(0);
    for (config, compacted) in [(plain(), false), (small, true)] {
        let mut table = led(config);
        change(&mut table, 1, Change::Replace { old: n(3), new: n(4) });
        table.settle(&[1, 2, 3, 4]);
        for value in 1..=9 {
            table.write(n(1), value);
            table.settle(&[1, 2, 4]);
        }
        for id in [1, 2, 4] {
            assert_eq!(table.node(n(id)).base() > at(0, 0), compacted);
            let before = table.node(n(id)).configured_at();
            table.crash(n(id), 0);
            table.restart(n(id));
            check(&table, &[id], "voters=(1 2 4)");
            assert_eq!(table.node(n(id)).configured_at(), before);
        }
    }
}

/// "The snapshot also includes the latest configuration as of lastIncludedIndex" (§7). A node that installs the
/// snapshot must adopt that configuration, which implementations often miss.
pub(crate) fn snapshots_carry_the_configuration(config: Config<Journal>) {
    let config = config.with_snapshot_every(4).with_keep_behind(0).with_lag_max(0);
    let mut table = led(config);
    table.settle(&[1, 2, 3]);
    change(&mut table, 1, Change::Replace { old: n(2), new: n(4) });
    table.settle(&[1, 2, 4]);
    check(&table, &[1, 4], "voters=(1 3 4)");
    for value in 1..=9 {
        table.write(n(1), value);
        table.settle(&[1, 4]);
    }
    check(&table, &[3], "voters=(1 2 3)");
    for _ in 0..5 {
        table.tick(n(1));
        table.settle(&[1, 3, 4]);
    }
    assert_eq!(table.gauge(n(3), "snapshots installed"), 1);
    check(&table, &[1, 3, 4], "voters=(1 3 4)");
    table.crash(n(3), 0);
    table.restart(n(3));
    check(&table, &[3], "voters=(1 3 4)");
}

#[test]
fn section_7_a_snapshot_carries_the_configuration() {
    snapshots_carry_the_configuration(plain());
}

#[test]
fn repeating_a_completed_change_succeeds() {
    let mut table = led(plain());
    table.settle(&[1, 2, 3]);
    for _ in 0..2 {
        let request = change(&mut table, 1, Change::AddVoter(n(4)));
        table.settle(&[1, 2, 3, 4]);
        check_changed(&table, request, "voters=(1 2 3 4)");
    }
    let strange = change(&mut table, 1, Change::AddVoter(n(9)));
    check_failed(&table, strange, Error::NoSuchMember);
    let transfer = table.ask(n(1), Request::Transfer { to: Some(n(2)) });
    let late = change(&mut table, 1, Change::AddVoter(n(5)));
    check_failed(&table, late, Error::Transferring { to: n(2) });
    table.settle(&[1, 2, 3, 4]);
    assert!(matches!(table.answer(transfer), Some(Ok(Reply::Transferred { .. }))));
}
