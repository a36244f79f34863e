//! Tests of membership changes (chapter 4 of the thesis, §6 of the paper) on a manually driven cluster.
//!
//! Test names start with the section that they cover. `mutants.rs` also runs the functions that take a `Config` with
//! planted bugs. Node removal is tested in `departure.rs`.

use std::assert_matches;

use cluster::{InvalidConfig, Members, Role};
use raft::{Change, Config, Error, LogIndex, Message, ReadLevel, Reply, Request, Term};

use crate::journal::{HEAVY, Journal};
use crate::manual_cluster::{ManualCluster, n};
use crate::messages::{append, at, request_vote};
use crate::sim_cluster::{MILLI, config, plain};

/// Returns five nodes. The first three are voters, and `n1` is the leader.
pub(crate) fn led(config: Config<Journal>) -> ManualCluster {
    let mut cluster = ManualCluster::new(5, config.with_voters((1..=3).map(n)));
    cluster.elect(1, &[2, 3]);
    cluster
}

pub(crate) fn voters(ids: &[u32]) -> Change {
    Change::Voters(ids.iter().map(|&id| n(id)).collect())
}

#[test]
fn initial_voters_are_a_nonempty_subset_of_the_members() {
    let cluster = led(plain());
    cluster.assert_configuration(&[1, 2, 3, 4, 5], "voters=(1 2 3)");
    let members = Members::first(3).unwrap();
    let validate =
        |ids: &[u32]| config().with_voters(ids.iter().map(|&id| n(id))).validate(&members);
    assert_eq!(validate(&[2, 3]), Ok(()));
    let refused = |found: &str| {
        let expected =
            "a non-empty subset of the nodes [n1, n2, n3]; omit the setting if the cluster exists";
        Err(InvalidConfig::new("voters", found, expected))
    };
    assert_eq!(validate(&[]), refused("{}"));
    assert_eq!(validate(&[1, 4]), refused("{n1, n4}"));
}

/// A non-member starts no election until it is added, and a learner starts none until it is promoted.
pub(crate) fn non_voters_do_not_campaign(config: Config<Journal>) {
    let mut cluster = led(config);
    cluster.reconfigure(1, Change::AddLearner(n(4)), &[1, 2, 3, 4], "voters=(1 2 3) learners=(4)");
    for id in [4, 5] {
        for _ in 0..5 {
            cluster.tick(id);
            assert_eq!(cluster.wires.len(), 0, "n{id} asks for votes");
        }
        assert_eq!(cluster.node(id).role(), Role::Follower);
    }
}

#[test]
fn learners_and_non_members_do_not_start_elections() {
    non_voters_do_not_campaign(plain());
    non_voters_do_not_campaign(config());
}

/// "A server grants its vote to a candidate that is not part of the server's current configuration", and "accepts
/// AppendEntries requests from a leader that is not part of it". The server's own configuration may be out of date.
#[test]
fn thesis_4_1_votes_and_appends_are_accepted_from_non_members() {
    let mut cluster = ManualCluster::new(5, plain().with_voters((1..=3).map(n)));
    cluster.inject(4, 2, request_vote(3, at(0, 0)));
    assert_eq!(cluster.last_vote(), (3, true));
    cluster.inject(1, 5, request_vote(3, at(0, 0)));
    assert_eq!(cluster.last_vote(), (3, true), "a non-voter also grants votes");
    cluster.inject(4, 3, append(3, at(0, 0), &[(3, 0), (3, 7)], 2));
    assert_eq!(cluster.log(3), [(3, 0), (3, 7)]);
    assert_eq!(cluster.node(3).leader(), Some(n(4)));
}

/// n3 never campaigns, like a witness, so only n4 can win. It needs the vote of n2.
/// Without pre-votes, n2 raises its term at each timeout, and does not know that n4 is a voter.
#[test]
fn outdated_candidate_with_a_shorter_timeout_does_not_block_a_new_voter() {
    let mut cluster = led(plain());
    cluster.reconfigure(1, Change::AddVoter(n(4)), &[1, 3, 4], "voters=(1 2 3 4)");
    for _ in 0..2 {
        for candidate in [2, 2, 4] {
            cluster.tick_alone(candidate, None);
            cluster.settle(&[2, 3, 4]);
        }
    }
    assert!(cluster.is_leader(4));
}

/// "The new configuration takes effect on each server as soon as it is added to that server's log". Pending entries
/// therefore need a majority of the new voters.
#[test]
fn thesis_4_1_a_configuration_takes_effect_when_it_is_appended() {
    let mut cluster = led(plain());
    let request = cluster.change(1, Change::AddVoter(n(4)));
    // Only the leader and the new node receive the entry.
    cluster.settle(&[1, 4]);
    cluster.assert_configuration(&[1, 4], "voters=(1 2 3 4)");
    cluster.assert_configuration(&[2, 3], "voters=(1 2 3)");
    assert_eq!(cluster.commit(1), 1, "two of four hold it");
    cluster.assert_pending(request);
    cluster.round(1, &[1, 2, 4]);
    cluster.assert_changed(request, "voters=(1 2 3 4)");
    cluster.assert_configuration(&[1, 2, 4], "voters=(1 2 3 4)");
}

/// "If the entry is removed from the log, the server falls back to the previous configuration".
pub(crate) fn overwritten_configurations_are_undone(config: Config<Journal>) {
    let mut cluster = led(config);
    cluster.change(1, Change::Demote(n(3)));
    cluster.wires.clear();
    cluster.assert_configuration(&[1], "voters=(1 2) learners=(3)");
    // n2 is elected without the configuration entry.
    while !cluster.is_leader(2) {
        cluster.round(2, &[2, 3]);
    }
    cluster.round(2, &[1, 2, 3]);
    cluster.assert_configuration(&[1, 2, 3], "voters=(1 2 3)");
    assert_eq!(cluster.log(1), cluster.log(2));
}

#[test]
fn thesis_4_1_an_overwritten_configuration_is_undone() {
    overwritten_configurations_are_undone(plain());
}

/// "A leader must not append a new configuration until it has committed an entry of its term". This is the 2015
/// correction to the thesis, which implementations often miss.
pub(crate) fn changes_wait_for_the_noop(config: Config<Journal>) {
    let mut cluster = ManualCluster::new(5, config.with_voters((1..=3).map(n)));
    cluster.tick(1);
    for _ in 0..2 {
        cluster.deliver_first(|wire| wire.to == 2);
        cluster.deliver_first(|wire| wire.to == 1);
        if cluster.is_leader(1) {
            break;
        }
    }
    assert!(cluster.is_leader(1) && cluster.commit(1) == 0);
    cluster.assert_change_refused(1, Change::Demote(n(3)), Error::ChangeInProgress);
    cluster.settle(&[1, 2]);
    assert_eq!(cluster.commit(1), 1);
    cluster.reconfigure(1, Change::Demote(n(3)), &[1, 2, 3], "voters=(1 2) learners=(3)");
}

#[test]
fn change_is_rejected_until_the_leader_commits_in_its_term() {
    changes_wait_for_the_noop(plain());
}

/// A node sends no reply while it receives and persists a full window of large entries. The leader must allow for that
/// time.
#[test]
fn add_voter_waits_for_a_node_that_is_persisting_large_entries() {
    let mut cluster = led(plain());
    cluster.replicate(1, HEAVY..HEAVY + 20, &[1, 2, 3]);
    let request = cluster.change(1, Change::AddVoter(n(4)));
    // n4 acknowledges the first append, and the leader sends all the rest.
    while cluster.wires.iter().filter(|wire| wire.to == 4).count() < 2 {
        cluster.deliver_first(|wire| wire.involves(4));
    }
    let (sent, rest) = cluster.wires.drain(..).partition(|wire| wire.to == 4);
    cluster.wires = rest;
    cluster.beat(1, &[2, 3], 500 * MILLI);
    cluster.assert_pending(request);
    cluster.wires = sent;
    for _ in 0..3 {
        cluster.settle(&[1, 2, 3, 4]);
        cluster.tick(1);
    }
    cluster.assert_changed(request, "voters=(1 2 3 4)");
}

/// "A leader may only begin a change once the last one has been committed."
pub(crate) fn one_at_a_time(config: Config<Journal>) {
    let mut cluster = led(config);
    let first = cluster.change(1, Change::Demote(n(3)));
    cluster.wires.clear();
    cluster.assert_change_refused(1, Change::Remove(n(2)), Error::ChangeInProgress);
    cluster.round(1, &[1, 2, 3]);
    cluster.assert_changed(first, "voters=(1 2) learners=(3)");
    let third = cluster.change(1, Change::Remove(n(2)));
    cluster.round(1, &[1, 2, 3]);
    cluster.assert_changed(third, "voters=(1) learners=(3)");
    cluster.assert_change_refused(1, Change::Remove(n(1)), Error::LastVoter);
}

#[test]
fn thesis_4_1_one_change_at_a_time() {
    one_at_a_time(plain());
}

/// "New servers join as non-voting members". Writes continue during catch-up, and the change fails if the new node does
/// not respond.
pub(crate) fn a_new_voter_catches_up_first(config: Config<Journal>) {
    let mut cluster = led(config);
    let request = cluster.change(1, Change::AddVoter(n(4)));
    cluster.assert_change_refused(1, Change::AddVoter(n(5)), Error::ChangeInProgress);
    cluster.assert_commits(1, 10, &[1, 2, 3]);
    cluster.assert_configuration(&[1, 2, 3], "voters=(1 2 3)");
    cluster.assert_pending(request);
    cluster.beat(1, &[2, 3], 310 * MILLI);
    cluster.assert_failed(request, Error::NotCaughtUp);
    assert_eq!(cluster.node(1).last_index(), LogIndex::new(2), "nothing was done");
    // The leader stops sending to n4.
    cluster.tick(1);
    assert!(cluster.wires.iter().all(|wire| wire.to != 4));
    cluster.reconfigure(1, Change::AddVoter(n(4)), &[1, 2, 3, 4], "voters=(1 2 3 4)");
}

#[test]
fn thesis_4_2_1_a_new_voter_catches_up_first() {
    a_new_voter_catches_up_first(plain());
}

/// With one of three voters down, a change could leave two voters of which only one is reachable. The cluster could
/// then neither serve nor undo the change.
#[test]
fn change_is_rejected_if_the_new_majority_is_unreachable() {
    let mut cluster = ManualCluster::led(3, plain().with_check_quorum(true));
    cluster.beat(1, &[3], 310 * MILLI);
    let last = cluster.node(1).last_index();
    for change in [Change::Remove(n(3)), Change::Demote(n(3)), voters(&[1, 2])] {
        cluster.assert_change_refused(1, change, Error::NotCaughtUp);
    }
    assert_eq!(cluster.node(1).last_index(), last, "nothing was done");
    cluster.reconfigure(1, Change::Remove(n(2)), &[1, 3], "voters=(1 3)");
    cluster.assert_change_refused(1, Change::Remove(n(33)), Error::NoSuchMember);
}

#[test]
fn new_leader_relies_only_on_voters_that_have_acknowledged_it() {
    let mut cluster = ManualCluster::new(3, plain().with_check_quorum(true));
    cluster.elect(1, &[3]);
    cluster.assert_commits(1, 10, &[1, 3]);
    let request = cluster.change(1, Change::Remove(n(3)));
    cluster.assert_pending(request);
    cluster.beat(1, &[3], 310 * MILLI);
    cluster.assert_failed(request, Error::NotCaughtUp);
    cluster.assert_configuration(&[1, 3], "voters=(1 2 3)");

    cluster.beat(1, &[2, 3], 100 * MILLI);
    let request = cluster.change(1, Change::Remove(n(3)));
    cluster.beat(1, &[2, 3], 100 * MILLI);
    cluster.assert_changed(request, "voters=(1 2)");
}

#[test]
fn change_is_rejected_if_it_needs_a_voter_that_has_just_failed() {
    for change in [Change::Remove(n(3)), Change::Demote(n(3)), voters(&[1, 2])] {
        let mut cluster = ManualCluster::led(3, plain().with_check_quorum(true));
        cluster.assert_commits(1, 10, &[1, 2, 3]);
        let request = cluster.change(1, change);
        cluster.beat(1, &[3], 310 * MILLI);
        cluster.assert_failed(request, Error::NotCaughtUp);
        cluster.assert_configuration(&[1, 3], "voters=(1 2 3)");
        cluster.assert_commits(1, 11, &[1, 3]);
    }
}

/// The learner has the whole log, but its earlier acknowledgements do not prove that it is still running.
#[test]
fn unreachable_learner_is_not_promoted() {
    let mut cluster = ManualCluster::new(2, plain().with_voters([n(1)]));
    cluster.elect(1, &[]);
    cluster.reconfigure(1, Change::AddLearner(n(2)), &[1, 2], "voters=(1) learners=(2)");
    let last = cluster.node(1).last_index();
    let promoted = cluster.change(1, Change::Promote(n(2)));
    cluster.beat(1, &[], 310 * MILLI);
    cluster.assert_failed(promoted, Error::NotCaughtUp);
    assert_eq!(cluster.node(1).last_index(), last, "nothing was done");
    // Once the learner is back, promotion takes one round trip and does not wait for a heartbeat.
    cluster.reconfigure(1, Change::Promote(n(2)), &[1, 2], "voters=(1 2)");
}

/// "The algorithm waits a fixed number of rounds (such as 10). If the last round lasts less than an
/// election timeout, then the leader adds the new server to the cluster […]. Otherwise, the leader
/// aborts the configuration changes with an error."
#[test]
fn thesis_4_2_1_catch_up_is_aborted_after_ten_slow_rounds() {
    let mut cluster = led(plain());
    let request = cluster.change(1, Change::AddVoter(n(4)));
    for round in 1..=10 {
        assert!(cluster.answer(request).is_none(), "given up in round {round}");
        // n4 receives nothing for longer than an election timeout, and then receives the whole log. The log grows again
        // before its reply arrives.
        cluster.beat(1, &[2, 3], 160 * MILLI);
        cluster.tick(1);
        while cluster.node(4).last() < cluster.node(1).last() {
            cluster.deliver_first(|wire| wire.involves(4));
        }
        cluster.write(1, round);
        cluster.deliver_first(|wire| wire.from == 4);
        cluster.wires.clear();
    }
    cluster.assert_failed(request, Error::NotCaughtUp);
    cluster.assert_configuration(&[1, 2, 3, 4], "voters=(1 2 3)");
    // n4 keeps its entries, so the second attempt is fast.
    cluster.reconfigure(1, Change::AddVoter(n(4)), &[1, 2, 3, 4], "voters=(1 2 3 4)");
}

/// A change that is not in the log yet has no effect after the leader steps down.
#[test]
fn deposed_leader_discards_a_membership_change_that_is_not_in_the_log() {
    let mut cluster = led(plain());
    let request = cluster.change(1, Change::AddVoter(n(4)));
    cluster.inject(2, 1, request_vote(9, at(0, 0)));
    cluster.assert_failed(request, Error::NotLeader { leader: None });
    cluster.assert_configuration(&[1, 2, 3], "voters=(1 2 3)");
    let redirect = Error::NotLeader { leader: Some(n(1)) };
    cluster.assert_change_refused(2, Change::AddVoter(n(4)), redirect);
}

/// Learners receive the log, but count towards no quorum.
pub(crate) fn learners_do_not_count(config: Config<Journal>) {
    let mut cluster = led(config);
    for id in [4, 5] {
        let request = cluster.change(1, Change::AddLearner(n(id)));
        cluster.settle(&[1, 2, 3, 4, 5]);
        assert_matches!(cluster.answer(request), Some(Ok(Reply::Changed { .. })));
    }
    cluster.assert_configuration(&[1, 2, 3, 4, 5], "voters=(1 2 3) learners=(4 5)");
    let before = cluster.commit(1);
    let write = cluster.write(1, 10);
    cluster.settle(&[1, 4, 5]);
    assert_eq!(cluster.node(4).last(), cluster.node(1).last(), "they have it");
    assert_eq!(cluster.commit(1), before, "one of three voters holds it");
    let read = cluster.read(1);
    cluster.settle(&[1, 4, 5]);
    assert!(cluster.answer(read).is_none(), "learners confirmed a read");
    cluster.round(1, &[1, 2, 4, 5]);
    cluster.assert_written(write);
    assert_matches!(cluster.answer(read), Some(Ok(Reply::Answer(_))));
}

#[test]
fn learners_do_not_count_for_commits_or_reads() {
    learners_do_not_count(plain());
}

/// A learner serves follower reads, but cannot be the target of a leadership transfer.
#[test]
fn learners_serve_reads_and_never_lead() {
    let mut cluster = led(plain());
    cluster.change(1, Change::AddLearner(n(4)));
    cluster.settle(&[1, 2, 3, 4]);
    cluster.replicate(1, [10], &[1, 2, 3, 4]);
    let read = cluster.read_at(4, ReadLevel::Follower);
    cluster.settle(&[1, 2, 3, 4]);
    cluster.round(1, &[1, 2, 3, 4]);
    cluster.assert_read(read, 1);
    for to in [4, 5] {
        let transfer = cluster.ask(1, Request::Transfer { to: Some(n(to)) });
        cluster.assert_failed(transfer, Error::NoSuchMember);
    }
    cluster.inject(1, 4, Message::TimeoutNow { term: Term::new(1) });
    assert!(cluster.wires.is_empty() && cluster.node(4).role() == Role::Follower);
}

/// "Agreement (for elections and entry commitment) requires separate majorities from both the old and
/// new configurations" (§6).
pub(crate) fn joint_consensus_needs_both_majorities(config: Config<Journal>) {
    for few in [[2, 3], [4, 5]] {
        let mut cluster = led(config.clone());
        let request = cluster.change(1, voters(&[1, 4, 5]));
        // Let the new voters catch up, then drop the messages that carry the joint configuration.
        while !cluster.node(1).configuration().is_joint() {
            cluster.deliver_first(|wire| wire.to != 2);
        }
        cluster.wires.clear();
        let joint = "voters=(1 4 5)&&(1 2 3) autoleave";
        cluster.round(1, &[1, few[0], few[1]]);
        cluster.assert_configuration(&[1, few[0], few[1]], joint);
        assert!(cluster.answer(request).is_none(), "with n{few:?} and the leader");
        assert_eq!(cluster.commit(1), 1, "n{few:?} and the leader are only one majority");
        let others = if few[0] == 2 { [4, 5] } else { [2, 3] };
        cluster.round(1, &[1, few[0], others[0]]);
        cluster.round(1, &[1, 4, 5]);
        cluster.assert_changed(request, "voters=(1 4 5)");
    }
}

#[test]
fn section_6_joint_consensus_needs_separate_majorities() {
    joint_consensus_needs_both_majorities(plain());
}

/// A change of more than one voter goes through a joint configuration, which must be committed before the leader leaves
/// it (§4.3 of the thesis).
pub(crate) fn replacement_is_a_joint_change(config: Config<Journal>) {
    let mut cluster = led(config);
    let request = cluster.change(1, Change::Replace { old: n(3), new: n(4) });
    cluster.settle(&[1, 4]);
    cluster.assert_configuration(&[1, 4], "voters=(1 2 4)&&(1 2 3) autoleave");
    let joint_at = cluster.node(1).configured_at();
    cluster.round(1, &[1, 2, 3, 4]);
    cluster.assert_changed(request, "voters=(1 2 4)");
    let Some(Ok(Reply::Changed { index, .. })) = cluster.answer(request) else { unreachable!() };
    assert_eq!(*index, joint_at.next());
    cluster.assert_configuration(&[1, 2, 3, 4], "voters=(1 2 4)");
}

#[test]
fn replace_goes_through_a_joint_configuration_in_one_call() {
    replacement_is_a_joint_change(plain());
}

/// A candidate also needs both majorities. The new leader then leaves the joint configuration, so the change completes
/// even though the operator's request was lost.
pub(crate) fn the_next_leader_leaves_the_joint_configuration(config: Config<Journal>) {
    let mut cluster = led(config);
    let request = cluster.change(1, voters(&[1, 4, 5]));
    cluster.settle(&[1, 4, 5]);
    let joint = "voters=(1 4 5)&&(1 2 3) autoleave";
    cluster.assert_configuration(&[1, 4, 5], joint);
    cluster.crash(1, 0);
    // n4 and n5 are a majority of the new voters, but not of the old voters.
    cluster.round(4, &[4, 5]);
    assert!(!cluster.is_leader(4));
    while !cluster.is_leader(4) {
        cluster.round(4, &[2, 3, 4, 5]);
    }
    cluster.round(4, &[2, 3, 4, 5]);
    cluster.assert_configuration(&[2, 3, 4, 5], "voters=(1 4 5)");
    assert!(cluster.answer(request).is_none(), "its leader is gone");
    cluster.restart(1);
    cluster.assert_configuration(&[1], joint);
    cluster.round(4, &[1, 2, 3, 4, 5]);
    cluster.assert_configuration(&[1], "voters=(1 4 5)");
}

#[test]
fn section_6_a_later_leader_leaves_the_joint_configuration() {
    the_next_leader_leaves_the_joint_configuration(plain());
}

/// A change that is already in the log may still be committed, so its outcome is unknown.
#[test]
fn appended_membership_change_fails_as_deposed_when_the_leader_steps_down() {
    for change in [Change::Demote(n(3)), voters(&[1, 4, 5])] {
        let mut cluster = led(plain());
        let request = cluster.change(1, change);
        cluster.settle(&[1, 4, 5]);
        assert!(cluster.node(1).configured_at() > LogIndex::ZERO);
        cluster.inject(2, 1, request_vote(9, at(0, 0)));
        cluster.assert_failed(request, Error::Deposed);
    }
}

/// The configuration is recovered from log entries or from the snapshot (§7 of the paper, and §5.1.1 of the thesis:
/// "the latest configuration in the prefix").
#[test]
fn a_restart_remembers_the_configuration() {
    let small = plain().with_snapshot_every(4).with_keep_behind(0).with_lag_max(0);
    for (config, compacted) in [(plain(), false), (small, true)] {
        let mut cluster = led(config);
        cluster.change(1, Change::Replace { old: n(3), new: n(4) });
        cluster.settle(&[1, 2, 3, 4]);
        cluster.replicate(1, 1..=9, &[1, 2, 4]);
        for id in [1, 2, 4] {
            assert_eq!(cluster.node(id).base() > at(0, 0), compacted);
            let before = cluster.node(id).configured_at();
            cluster.reboot(id);
            cluster.assert_configuration(&[id], "voters=(1 2 4)");
            assert_eq!(cluster.node(id).configured_at(), before);
        }
    }
}

/// "The snapshot also includes the latest configuration as of lastIncludedIndex" (§7). A node that installs the
/// snapshot must adopt that configuration, which implementations often miss.
pub(crate) fn snapshots_carry_the_configuration(config: Config<Journal>) {
    let config = config.with_snapshot_every(4).with_keep_behind(0).with_lag_max(0);
    let mut cluster = led(config);
    cluster.change(1, Change::Replace { old: n(2), new: n(4) });
    cluster.settle(&[1, 2, 4]);
    cluster.assert_configuration(&[1, 4], "voters=(1 3 4)");
    cluster.replicate(1, 1..=9, &[1, 4]);
    cluster.assert_configuration(&[3], "voters=(1 2 3)");
    cluster.rounds(1, &[1, 3, 4], 5);
    assert_eq!(cluster.gauge(3, "snapshots installed"), 1);
    cluster.assert_configuration(&[1, 3, 4], "voters=(1 3 4)");
    cluster.reboot(3);
    cluster.assert_configuration(&[3], "voters=(1 3 4)");
}

#[test]
fn section_7_a_snapshot_carries_the_configuration() {
    snapshots_carry_the_configuration(plain());
}

#[test]
fn repeating_a_completed_membership_change_succeeds() {
    let mut cluster = led(plain());
    for _ in 0..2 {
        cluster.reconfigure(1, Change::AddVoter(n(4)), &[1, 2, 3, 4], "voters=(1 2 3 4)");
    }
    cluster.assert_change_refused(1, Change::AddVoter(n(9)), Error::NoSuchMember);
    let transfer = cluster.ask(1, Request::Transfer { to: Some(n(2)) });
    cluster.assert_change_refused(1, Change::AddVoter(n(5)), Error::Transferring { to: n(2) });
    cluster.settle(&[1, 2, 3, 4]);
    assert_matches!(cluster.answer(transfer), Some(Ok(Reply::Transferred { .. })));
}
