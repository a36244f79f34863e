//! Tests of leadership transfer (§3.10 of the thesis).

use std::time::Duration;

use cluster::sim::Options;
use cluster::{Node, RequestId};
use raft::{Config, Error, Message, Raft, ReadLevel, Reply, Request, Response, Term};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::paper::table;
use crate::sim_cluster::{SECOND, SimCluster, config};

const MILLI: Duration = Duration::from_millis(1);

fn hand_over(table: &mut ManualCluster, to: u32) -> RequestId {
    table.ask(n(1), Request::Transfer { to: Some(n(to)) })
}

fn is_timeout_now(message: &Message<u64>) -> bool {
    matches!(message, Message::TimeoutNow { .. })
}

#[track_caller]
fn check_redirect(response: Option<&Response<Journal>>, to: u32) {
    let response = response.expect("an answer");
    assert!(matches!(response, Err(Error::Transferring { to: said }) if *said == n(to)));
    let redirect = <Raft<Journal> as Node>::redirect(response).expect("nothing was done");
    assert_eq!(redirect.to, Some(n(to)));
}

/// "The leader's TimeoutNow makes the target start an election at once", and voters "do not stay with the leader" in
/// that election. A common mistake is to apply leader stickiness to it.
pub(crate) fn transfer_bypasses_loyalty(config: Config<Journal>) {
    let mut table = table(5, config);
    table.elect(1, &[2, 3, 4, 5]);
    table.write(n(1), 10);
    table.settle(&[1, 2, 3, 4, 5]);
    let request = hand_over(&mut table, 3);
    // Every follower has had recent contact with n1.
    table.settle(&[1, 2, 3, 4, 5]);
    assert!(table.node(n(3)).is_leader(), "it was not elected");
    assert_eq!(table.node(n(3)).term(), Term::new(2));
    assert!(matches!(table.answer(request), Some(Ok(Reply::Transferred { to })) if *to == n(3)));
    table.write(n(3), 11);
    table.settle(&[1, 2, 3, 4, 5]);
    assert_eq!(table.log(1), [(1, 0), (1, 10), (2, 0), (2, 11)]);
    table.assert_safe();
}

#[test]
fn thesis_3_10_transfer_bypasses_leader_stickiness() {
    transfer_bypasses_loyalty(config());
}

/// "The target's log is brought up to date first". Otherwise the target could not win, and would only depose the
/// leader.
pub(crate) fn transfer_waits_for_the_whole_log(config: Config<Journal>) {
    let mut table = table(3, config);
    table.elect(1, &[2, 3]);
    for value in 0..5 {
        table.write(n(1), value);
    }
    // n3 receives none of the entries yet.
    table.settle(&[1, 2]);
    hand_over(&mut table, 3);
    assert!(!table.wires.iter().any(|wire| is_timeout_now(&wire.message)), "too early");
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    assert!(table.node(n(3)).is_leader());
    assert_eq!(table.log(3).len(), 7);
    table.assert_safe();
}

#[test]
fn thesis_3_10_a_transfer_waits_until_the_target_has_the_whole_log() {
    transfer_waits_for_the_whole_log(config());
}

/// "The prior leader stops accepting new client requests". The error guarantees that the request had no effect, and
/// redirects to the target.
pub(crate) fn a_leader_that_hands_over_takes_no_commands(config: Config<Journal>) {
    let mut table = table(3, config);
    table.elect(1, &[2, 3]);
    hand_over(&mut table, 3);
    assert_eq!(table.node(n(1)).transferring(), Some(n(3)));
    let write = table.write(n(1), 10);
    check_redirect(table.answer(write), 3);
    let again = table.ask(n(1), Request::Transfer { to: Some(n(2)) });
    check_redirect(table.answer(again), 3);
    // Reads are still served until the target is elected.
    let read = table.ask(n(1), Request::Read(()));
    table.wires.retain(|wire| !is_timeout_now(&wire.message));
    table.settle(&[1, 2, 3]);
    assert!(matches!(table.answer(read), Some(Ok(Reply::Answer(0)))));
}

#[test]
fn thesis_3_10_leader_rejects_writes_during_a_transfer() {
    a_leader_that_hands_over_takes_no_commands(config());
}

/// "If leadership transfer does not complete after about an election timeout, the prior leader aborts
/// the transfer and resumes accepting client requests."
#[test]
fn thesis_3_10_transfer_is_aborted_after_an_election_timeout() {
    let mut table = table(3, config());
    table.elect(1, &[2, 3]);
    let request = hand_over(&mut table, 3);
    table.beat(1, &[2], 250 * MILLI);
    assert!(table.answer(request).is_none());
    table.beat(1, &[2], 100 * MILLI);
    assert!(matches!(table.answer(request), Some(Err(Error::NotTransferred))));
    assert_eq!(table.node(n(1)).transferring(), None);
    let write = table.write(n(1), 10);
    table.settle(&[1, 2]);
    assert!(matches!(table.answer(write), Some(Ok(Reply::Written { .. }))));
}

#[test]
fn thesis_3_10_lost_timeout_now_is_resent() {
    let mut table = table(3, config());
    table.elect(1, &[2, 3]);
    hand_over(&mut table, 2);
    assert!(table.wires.iter().any(|wire| is_timeout_now(&wire.message)));
    table.wires.clear();
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    assert!(table.node(n(2)).is_leader());
}

#[test]
fn thesis_3_10_transfer_fails_if_another_node_is_elected() {
    let mut table = table(3, config().with_stickiness(false));
    table.elect(1, &[2, 3]);
    let request = hand_over(&mut table, 3);
    table.wires.clear();
    table.elect(2, &[1]);
    assert!(matches!(table.answer(request), Some(Err(Error::NotTransferred))));
}

#[test]
fn timeout_now_is_accepted_only_from_the_current_leader() {
    let mut table = table(3, config());
    table.elect(1, &[2, 3]);
    let order = |term| Message::TimeoutNow { term: Term::new(term) };
    table.inject(n(3), n(2), order(1));
    table.inject(n(1), n(2), order(0));
    table.inject(n(2), n(1), order(1));
    assert_eq!(table.node(n(2)).term(), Term::new(1));
    assert!(table.node(n(1)).is_leader() && table.wires.is_empty());
}

#[test]
fn transfer_validates_or_chooses_its_target() {
    let mut table = table(3, config());
    let refused = table.ask(n(1), Request::Transfer { to: None });
    assert!(matches!(table.answer(refused), Some(Err(Error::NotLeader { .. }))));
    table.elect(1, &[2, 3]);
    table.write(n(1), 10);
    table.settle(&[1, 3]);
    let own = hand_over(&mut table, 1);
    assert!(matches!(table.answer(own), Some(Ok(Reply::Transferred { to })) if *to == n(1)));
    let strange = hand_over(&mut table, 9);
    assert!(matches!(table.answer(strange), Some(Err(Error::NoSuchMember))));
    // Without a target, the leader chooses the most up-to-date follower.
    table.ask(n(1), Request::Transfer { to: None });
    assert_eq!(table.node(n(1)).transferring(), Some(n(3)));
    let mut alone = crate::paper::table(1, config());
    alone.elect(1, &[]);
    let nobody = alone.ask(n(1), Request::Transfer { to: None });
    assert!(matches!(alone.answer(nobody), Some(Err(Error::NoSuchMember))));
}

/// etcd-io/raft#99: `TimeoutNow` may arrive arbitrarily late. The leader must not use a lease for the rest of its term,
/// even if the transfer is aborted.
pub(crate) fn the_lease_ends_with_a_transfer(config: Config<Journal>) {
    let mut table = table(3, config);
    // With leases enabled, nodes do not vote immediately after booting.
    table.pass(200 * MILLI);
    table.elect(1, &[2, 3]);
    table.beat(1, &[2, 3], 100 * MILLI);
    let read = table.ask(n(1), Request::ReadAt(ReadLevel::Lease, ()));
    assert!(table.answer(read).is_some(), "it holds a lease");
    hand_over(&mut table, 2);
    table.wires.retain(|wire| is_timeout_now(&wire.message));
    let late = table.wires.remove(0);
    table.beat(1, &[3], 400 * MILLI);
    assert_eq!(table.node(n(1)).transferring(), None);
    table.beat(1, &[2, 3], 100 * MILLI);
    // The delayed `TimeoutNow` arrives, and n2 is elected without n1 noticing.
    table.inject(late.from, late.to, late.message);
    table.wires.retain(|wire| wire.to == n(3));
    while let Some(place) = table.wires.iter().position(|wire| wire.to != n(1)) {
        table.deliver(place);
    }
    assert!(table.node(n(2)).is_leader() && table.node(n(1)).is_leader());
    let read = table.ask(n(1), Request::ReadAt(ReadLevel::Lease, ()));
    assert!(table.answer(read).is_none(), "n1 served a read with an invalid lease");
}

#[test]
fn etcd_raft_99_transfer_disables_the_lease_for_the_term() {
    the_lease_ends_with_a_transfer(config().with_lease(100_000));
}

/// A transfer before shutting down the leader interrupts service for a few messages instead of an election timeout.
#[test]
fn transfer_before_shutdown_avoids_an_election_timeout() {
    for seed in 0..40 {
        let mut cluster = SimCluster::with(5, config(), Options::seeded(seed));
        cluster.write(1);
        let leader = cluster.await_leader();
        let before = cluster.sim_now();
        let answer = cluster.ask(leader, Request::Transfer { to: None }, SECOND);
        let Some(Ok(Ok(Reply::Transferred { to }))) = answer else { panic!("{answer:?}") };
        cluster.crash(leader);
        let written = cluster.ask(to, Request::Write(2), SECOND);
        assert!(matches!(written, Some(Ok(Ok(Reply::Written { .. })))), "{written:?}");
        let took = cluster.sim_now().since(before);
        assert!(took < 50 * MILLI, "seed {seed}: {took:?}");
        cluster.restart(leader);
        assert_eq!(cluster.await_convergence(), [1, 2]);
    }
}

/// Every acknowledged write is applied exactly once, and no rejected write is applied.
#[test]
fn transfers_under_load_lose_nothing() {
    for seed in 0..20 {
        let mut cluster = SimCluster::new(3, seed);
        let (mut written, mut refused, mut moved) = (0, 0, 0);
        for round in 0..30 {
            let leader = cluster.await_leader();
            for value in 0..20 {
                cluster.submit(leader, round * 100 + value);
            }
            cluster::Cluster::submit(&mut cluster.sim, leader, Request::Transfer { to: None });
            let until = cluster.sim_now() + 100 * MILLI;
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
