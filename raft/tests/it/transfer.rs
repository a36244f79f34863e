//! Tests of leadership transfer (§3.10 of the thesis).

use std::assert_matches;

use cluster::{Cluster as _, Node, RequestId};
use raft::{Config, Error, Message, Raft, ReadLevel, Reply, Request, Response, Term};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::sim_cluster::{MILLI, SECOND, SimCluster, config};

fn hand_over(cluster: &mut ManualCluster, to: u32) -> RequestId {
    cluster.ask(1, Request::Transfer { to: Some(n(to)) })
}

fn is_timeout_now(message: &Message<u64>) -> bool {
    matches!(message, Message::TimeoutNow { .. })
}

#[track_caller]
fn check_redirect(response: Option<&Response<Journal>>, to: u32) {
    let response = response.expect("an answer");
    assert_matches!(response, Err(Error::Transferring { to: said }) if *said == n(to));
    let redirect = <Raft<Journal> as Node>::redirect(response).expect("nothing was done");
    assert_eq!(redirect.to, Some(n(to)));
}

/// "The leader's TimeoutNow makes the target start an election at once", and voters "do not stay with the leader" in
/// that election. A common mistake is to apply leader stickiness to it.
pub(crate) fn transfer_bypasses_stickiness(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(5, config);
    cluster.replicate(1, [10], &[1, 2, 3, 4, 5]);
    let request = hand_over(&mut cluster, 3);
    // Every follower has had recent contact with n1.
    cluster.settle(&[1, 2, 3, 4, 5]);
    assert!(cluster.is_leader(3), "it was not elected");
    assert_eq!(cluster.term(3), 2);
    assert_matches!(cluster.answer(request), Some(Ok(Reply::Transferred { to })) if *to == n(3));
    cluster.replicate(3, [11], &[1, 2, 3, 4, 5]);
    assert_eq!(cluster.log(1), [(1, 0), (1, 10), (2, 0), (2, 11)]);
    cluster.assert_safe();
}

#[test]
fn thesis_3_10_transfer_bypasses_leader_stickiness() {
    transfer_bypasses_stickiness(config());
}

/// "The target's log is brought up to date first". Otherwise the target could not win, and would only depose the
/// leader.
pub(crate) fn transfer_waits_for_the_whole_log(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(3, config);
    cluster.write_all(1, 0..5);
    // n3 receives none of the entries yet.
    cluster.settle(&[1, 2]);
    hand_over(&mut cluster, 3);
    assert!(!cluster.wires.iter().any(|wire| is_timeout_now(&wire.message)), "too early");
    cluster.round(1, &[1, 2, 3]);
    assert!(cluster.is_leader(3));
    assert_eq!(cluster.log(3).len(), 7);
    cluster.assert_safe();
}

#[test]
fn thesis_3_10_a_transfer_waits_until_the_target_has_the_whole_log() {
    transfer_waits_for_the_whole_log(config());
}

/// "The prior leader stops accepting new client requests". The error guarantees that the request had no effect, and
/// redirects to the target.
pub(crate) fn transfer_blocks_writes(config: Config<Journal>) {
    let mut cluster = ManualCluster::led(3, config);
    hand_over(&mut cluster, 3);
    assert_eq!(cluster.node(1).transferring(), Some(n(3)));
    let write = cluster.write(1, 10);
    check_redirect(cluster.answer(write), 3);
    let again = cluster.ask(1, Request::Transfer { to: Some(n(2)) });
    check_redirect(cluster.answer(again), 3);
    // Reads are still served until the target is elected.
    let read = cluster.read(1);
    cluster.wires.retain(|wire| !is_timeout_now(&wire.message));
    cluster.settle(&[1, 2, 3]);
    cluster.assert_read(read, 0);
}

#[test]
fn thesis_3_10_leader_rejects_writes_during_a_transfer() {
    transfer_blocks_writes(config());
}

/// "If leadership transfer does not complete after about an election timeout, the prior leader aborts
/// the transfer and resumes accepting client requests."
#[test]
fn thesis_3_10_transfer_is_aborted_after_an_election_timeout() {
    let mut cluster = ManualCluster::led(3, config());
    let request = hand_over(&mut cluster, 3);
    cluster.beat(1, &[2], 250 * MILLI);
    cluster.assert_pending(request);
    cluster.beat(1, &[2], 100 * MILLI);
    cluster.assert_failed(request, Error::NotTransferred);
    assert_eq!(cluster.node(1).transferring(), None);
    cluster.assert_commits(1, 10, &[1, 2]);
}

#[test]
fn thesis_3_10_lost_timeout_now_is_resent() {
    let mut cluster = ManualCluster::led(3, config());
    hand_over(&mut cluster, 2);
    assert!(cluster.wires.iter().any(|wire| is_timeout_now(&wire.message)));
    cluster.wires.clear();
    cluster.round(1, &[1, 2, 3]);
    assert!(cluster.is_leader(2));
}

#[test]
fn thesis_3_10_transfer_fails_if_another_node_is_elected() {
    let mut cluster = ManualCluster::led(3, config().with_stickiness(false));
    let request = hand_over(&mut cluster, 3);
    cluster.wires.clear();
    cluster.elect(2, &[1]);
    cluster.assert_failed(request, Error::NotTransferred);
}

#[test]
fn timeout_now_is_accepted_only_from_the_current_leader() {
    let mut cluster = ManualCluster::led(3, config());
    let order = |term| Message::TimeoutNow { term: Term::new(term) };
    cluster.inject(3, 2, order(1));
    cluster.inject(1, 2, order(0));
    cluster.inject(2, 1, order(1));
    assert_eq!(cluster.term(2), 1);
    assert!(cluster.is_leader(1) && cluster.wires.is_empty());
}

#[test]
fn leadership_transfer_validates_its_target_or_picks_the_most_up_to_date_follower() {
    let mut cluster = ManualCluster::new(3, config());
    let refused = cluster.ask(1, Request::Transfer { to: None });
    assert_matches!(cluster.answer(refused), Some(Err(Error::NotLeader { .. })));
    cluster.elect(1, &[2, 3]);
    cluster.replicate(1, [10], &[1, 3]);
    let own = hand_over(&mut cluster, 1);
    assert_matches!(cluster.answer(own), Some(Ok(Reply::Transferred { to })) if *to == n(1));
    let strange = hand_over(&mut cluster, 9);
    cluster.assert_failed(strange, Error::NoSuchMember);
    // Without a target, the leader chooses the most up-to-date follower.
    cluster.ask(1, Request::Transfer { to: None });
    assert_eq!(cluster.node(1).transferring(), Some(n(3)));
    let mut alone = ManualCluster::led(1, config());
    let nobody = alone.ask(1, Request::Transfer { to: None });
    alone.assert_failed(nobody, Error::NoSuchMember);
}

/// etcd-io/raft#99: `TimeoutNow` may arrive arbitrarily late. The leader must not use a lease for the rest of its term,
/// even if the transfer is aborted.
pub(crate) fn the_lease_ends_with_a_transfer(config: Config<Journal>) {
    let mut cluster = ManualCluster::new(3, config);
    // With leases enabled, nodes do not vote immediately after booting.
    cluster.pass(200 * MILLI);
    cluster.elect(1, &[2, 3]);
    cluster.beat(1, &[2, 3], 100 * MILLI);
    let read = cluster.read_at(1, ReadLevel::Lease);
    assert!(cluster.answer(read).is_some(), "it holds a lease");
    hand_over(&mut cluster, 2);
    cluster.wires.retain(|wire| is_timeout_now(&wire.message));
    let late = cluster.wires.remove(0);
    cluster.beat(1, &[3], 400 * MILLI);
    assert_eq!(cluster.node(1).transferring(), None);
    cluster.beat(1, &[2, 3], 100 * MILLI);
    // The delayed `TimeoutNow` arrives, and n2 is elected without n1 noticing.
    cluster.inject(late.from, late.to, late.message);
    cluster.wires.retain(|wire| wire.to == 3);
    cluster.deliver_all(|wire| wire.to != 1);
    assert!(cluster.is_leader(2) && cluster.is_leader(1));
    let read = cluster.read_at(1, ReadLevel::Lease);
    assert!(cluster.answer(read).is_none(), "n1 served a read with an invalid lease");
}

#[test]
fn etcd_raft_99_transfer_disables_the_lease_for_the_term() {
    the_lease_ends_with_a_transfer(config().with_lease(100_000));
}

/// A transfer before shutting down the leader interrupts service for a few messages instead of an election timeout.
#[test]
fn transfer_before_shutdown_avoids_an_election_timeout() {
    for seed in 0..40 {
        let mut cluster = SimCluster::new(5, config(), seed);
        cluster.write(1);
        let leader = cluster.await_leader();
        let before = cluster.sim.now();
        let answer = cluster.ask(leader, Request::Transfer { to: None }, SECOND);
        let Some(Ok(Ok(Reply::Transferred { to }))) = answer else { panic!("{answer:?}") };
        cluster.crash(leader);
        let written = cluster.ask(to, Request::Write(2), SECOND);
        assert_matches!(written, Some(Ok(Ok(Reply::Written { .. }))));
        let took = cluster.sim.now().since(before);
        assert!(took < 50 * MILLI, "seed {seed}: {took:?}");
        cluster.restart(leader);
        assert_eq!(cluster.await_convergence(), [1, 2]);
    }
}

/// Every acknowledged write is applied exactly once, and no rejected write is applied.
#[test]
fn transfers_under_load_lose_nothing() {
    for seed in 0..20 {
        let mut cluster = SimCluster::new(3, config(), seed);
        let (mut written, mut refused, mut moved) = (0, 0, 0);
        for round in 0..30 {
            let leader = cluster.await_leader();
            cluster.submit_all(leader, (round * 100..).take(20));
            cluster.sim.submit(leader, Request::Transfer { to: None });
            let until = cluster.sim.now() + 100 * MILLI;
            while let Some(completion) = cluster.poll(until) {
                match completion.outcome {
                    Ok(Ok(Reply::Written { .. })) => written += 1,
                    Ok(Ok(Reply::Transferred { .. })) => moved += 1,
                    Ok(Err(Error::Transferring { .. } | Error::NotLeader { .. })) => refused += 1,
                    other => panic!("{other:?}"),
                }
            }
        }
        assert_eq!(moved, 30, "seed {seed}");
        assert!(written > 100 && refused > 100, "{written} written, {refused} refused");
        cluster.run(SECOND);
        let journal = cluster.await_convergence();
        let mut once = journal.clone();
        once.sort_unstable();
        once.dedup();
        assert_eq!(once.len(), journal.len(), "seed {seed}: duplicate value");
        assert_eq!(journal.len(), written, "seed {seed}: applied and acknowledged writes differ");
    }
}
