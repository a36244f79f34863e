//! Tests of the read levels: lease reads (§6.4.1 of the thesis) and follower reads (§6.4).

use std::time::Duration;

use cluster::sim::Options;
use cluster::{ClockFault, Fault, InvalidConfig, Members, RequestId};
use raft::{
    Change, Config, Error, Identity, LogIndex, Message, ReadLevel, ReadTag, Reply, Request, Term,
};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::paper::{at, last_vote, request_vote, table};
use crate::sim_cluster::{SimCluster, config};

const MILLI: Duration = Duration::from_millis(1);

/// Returns a configuration that tolerates 50 % clock drift. A lease lasts 100 ms of the 150 ms election timeout.
pub(crate) fn leased() -> Config<Journal> {
    config().with_lease(500_000)
}

#[track_caller]
fn check_answer(table: &ManualCluster, request: RequestId, expected: Option<usize>) {
    match (table.answer(request), expected) {
        (None, None) => {}
        (Some(Ok(Reply::Answer(len))), Some(expected)) => assert_eq!(*len, expected),
        (answer, expected) => panic!("{answer:?}, not {expected:?}"),
    }
}

fn read(table: &mut ManualCluster, id: u32, level: ReadLevel) -> RequestId {
    table.ask(n(id), Request::ReadAt(level, ()))
}

/// Returns a cluster led by `n1`, in which every node knows that one value is committed.
fn led(nodes: usize, config: Config<Journal>) -> ManualCluster {
    let mut table = table(nodes, config);
    // With leases enabled, nodes do not vote immediately after booting.
    table.pass(200 * MILLI);
    let others: Vec<u32> = (2..=nodes as u32).collect();
    table.elect(1, &others);
    table.write(n(1), 10);
    table.beat(1, &others, 100 * MILLI);
    table
}

#[test]
fn each_read_level_returns_the_committed_state() {
    let mut table = led(3, leased());
    for level in [ReadLevel::Index, ReadLevel::Lease, ReadLevel::Follower, ReadLevel::Local] {
        for id in 1..=3 {
            let request = read(&mut table, id, level);
            table.settle(&[1, 2, 3]);
            let needs_leader = matches!(level, ReadLevel::Index | ReadLevel::Lease);
            match table.answer(request) {
                Some(Err(Error::NotLeader { leader })) if needs_leader && id != 1 => {
                    assert_eq!(*leader, Some(n(1)));
                }
                _ => check_answer(&table, request, Some(1)),
            }
        }
    }
}

/// The leader serves lease reads without sending messages until the lease expires. A lease lasts for the minimum
/// election timeout, reduced by the drift bound.
pub(crate) fn leases_end(config: Config<Journal>) {
    let mut table = led(3, config);
    let messages = table.wires.len();
    let now = read(&mut table, 1, ReadLevel::Lease);
    check_answer(&table, now, Some(1));
    assert_eq!(table.wires.len(), messages, "a lease read sent a message");
    // The lease runs from the last heartbeat, which started the last acknowledged round.
    table.pass(99 * MILLI);
    let late = read(&mut table, 1, ReadLevel::Lease);
    check_answer(&table, late, Some(1));
    table.pass(2 * MILLI);
    let too_late = read(&mut table, 1, ReadLevel::Lease);
    check_answer(&table, too_late, None);
    table.settle(&[1, 2, 3]);
    check_answer(&table, too_late, Some(1));
}

#[test]
fn thesis_6_4_1_lease_expires_before_the_election_timeout() {
    leases_end(leased());
}

/// Heartbeats renew the lease only if a majority acknowledges them.
#[test]
fn thesis_6_4_1_a_lease_needs_a_majority() {
    let mut table = led(5, leased());
    table.beat(1, &[2], 150 * MILLI);
    let request = read(&mut table, 1, ReadLevel::Lease);
    check_answer(&table, request, None);
}

#[test]
fn leases_are_disabled_without_a_drift_bound() {
    let mut table = led(3, config());
    let request = read(&mut table, 1, ReadLevel::Lease);
    check_answer(&table, request, None);
    table.settle(&[1, 2, 3]);
    check_answer(&table, request, Some(1));
    // Leases also require leader stickiness and CheckQuorum.
    for config in [leased().with_stickiness(false), leased().with_check_quorum(false)] {
        let InvalidConfig { field, .. } = config.validate(&Members::first(3).unwrap()).unwrap_err();
        assert_eq!(field, "lease");
    }
}

#[test]
fn etcd_raft_397_read_is_not_confirmed_by_an_earlier_round() {
    let mut table = led(3, leased());
    table.wires.clear();
    let first = read(&mut table, 1, ReadLevel::Index);
    let asked: Vec<_> = table.wires.drain(..).collect();
    // The replies to the first round confirm only the first read. The second read arrives after that round was sent, so
    // it needs a new round.
    let second = read(&mut table, 1, ReadLevel::Index);
    for wire in asked {
        table.inject(wire.from, wire.to, wire.message);
    }
    while let Some(place) = table.wires.iter().position(|wire| wire.to == n(1)) {
        table.deliver(place);
    }
    check_answer(&table, first, Some(1));
    check_answer(&table, second, None);
    table.settle(&[1, 2, 3]);
    check_answer(&table, second, Some(1));
}

/// A follower that has granted a lease may learn of a higher term before it receives the candidate's request. It must
/// still withhold its vote until the lease expires.
#[test]
fn thesis_6_4_1_follower_honors_a_lease_after_seeing_a_higher_term() {
    let mut table = led(3, leased());
    let (term, by) = (Term::new(9), Identity::default());
    table.inject(n(3), n(2), Message::Vote { term, granted: false, by });
    assert_eq!(table.node(n(2)).term(), term);
    table.wires.clear();
    table.inject(n(3), n(2), request_vote(9, at(9, 9)));
    assert!(table.wires.is_empty(), "n2 voted during the lease");
    let request = read(&mut table, 1, ReadLevel::Lease);
    check_answer(&table, request, Some(1));
    table.pass(150 * MILLI);
    table.inject(n(3), n(2), request_vote(9, at(9, 9)));
    assert_eq!(last_vote(&table), (9, true));
}

/// A node must honor a lease that it granted before a restart.
pub(crate) fn a_boot_forgets_no_lease(config: Config<Journal>) {
    let mut table = led(3, config);
    table.crash(n(2), 0);
    table.restart(n(2));
    table.inject(n(3), n(2), request_vote(9, at(9, 9)));
    assert!(table.wires.is_empty(), "n2 voted during the lease");
    table.pass(150 * MILLI);
    table.inject(n(3), n(2), request_vote(9, at(9, 9)));
    assert!(!table.wires.is_empty());
}

#[test]
fn thesis_6_4_1_follower_honors_a_lease_after_a_restart() {
    a_boot_forgets_no_lease(leased());
}

/// Clients write to the new leader and send lease reads to the old, isolated leader. The clocks drift by almost the
/// configured bound.
#[test]
fn lease_reads_are_not_stale_within_the_drift_bound() {
    let mut by_lease = 0;
    for seed in 0..60 {
        let mut cluster = SimCluster::with(5, leased(), Options::seeded(seed));
        let leader = cluster.await_leader();
        cluster.write(1);
        cluster.run(300 * MILLI);
        // The leader's clock is slow, and all other clocks are fast.
        for node in cluster.members() {
            let drift_ppm = if node == leader { -200_000 } else { 190_000 };
            let clock = ClockFault { drift_ppm, jump_nanos: 0 };
            cluster.inject(&Fault::Clock { node, clock });
        }
        cluster.run(300 * MILLI);
        let old = cluster.await_leader();
        cluster.cut_off(&[old]);
        let mut written = 1;
        for _ in 0..1_000 {
            let next = cluster.leader();
            if let Some(next) = next.filter(|&next| next != old) {
                let write = Request::Write(written as u64 + 1);
                if let Some(Ok(Ok(Reply::Written { output, .. }))) =
                    cluster.ask(next, write, MILLI * 5)
                {
                    written = written.max(output + 1);
                }
            }
            let lease = Request::ReadAt(ReadLevel::Lease, ());
            if let Some(Ok(Ok(Reply::Answer(len)))) = cluster.ask(old, lease, 3 * MILLI) {
                assert!(len >= written, "seed {seed}: {len} of {written}");
                by_lease += 1;
            }
            if written > 3 {
                break;
            }
        }
        assert!(written > 1, "seed {seed}: no other leader");
    }
    assert!(by_lease > 60, "{by_lease} reads by lease");
}

// Follower reads.

#[track_caller]
fn asked(table: &ManualCluster) -> ReadTag {
    let asked = table.wires.iter().rev().find_map(|wire| match wire.message {
        Message::AskIndex { tag, .. } => Some(tag),
        _ => None,
    });
    asked.expect("a read index request")
}

/// The leader confirms its leadership before it returns a read index to the follower.
pub(crate) fn a_follower_read_waits_for_a_majority(config: Config<Journal>) {
    let mut table = led(5, config);
    let request = read(&mut table, 2, ReadLevel::Follower);
    table.settle(&[1, 2]);
    check_answer(&table, request, None);
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    check_answer(&table, request, Some(1));
}

#[test]
fn thesis_6_4_a_follower_read_waits_for_a_majority() {
    a_follower_read_waits_for_a_majority(config());
}

/// "The follower then waits until its state machine has advanced at least as far."
pub(crate) fn a_follower_read_waits_until_it_has_applied(config: Config<Journal>) {
    let mut table = led(3, config);
    table.write(n(1), 11);
    table.wires.retain(|wire| wire.to == n(3));
    table.settle(&[1, 3]);
    assert_eq!(table.commit(1), 3);
    let request = read(&mut table, 2, ReadLevel::Follower);
    // The appends of the round reach only n3, while n2 receives only the read index.
    loop {
        table.wires.retain(|wire| !(wire.to == n(2) && matches!(wire.message, Message::Append(_))));
        if table.wires.is_empty() {
            break;
        }
        table.deliver(0);
    }
    check_answer(&table, request, None);
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    table.tick(n(1));
    table.settle(&[1, 2, 3]);
    check_answer(&table, request, Some(2));
}

#[test]
fn thesis_6_4_a_follower_read_waits_until_it_has_applied() {
    a_follower_read_waits_until_it_has_applied(config());
}

/// A late or duplicate read index must not satisfy a later read (etcd-io/raft#397).
pub(crate) fn an_old_answer_is_no_answer(config: Config<Journal>) {
    let mut table = led(3, config);
    let first = read(&mut table, 2, ReadLevel::Follower);
    let tag = asked(&table);
    table.settle(&[1, 2, 3]);
    check_answer(&table, first, Some(1));
    let second = read(&mut table, 2, ReadLevel::Follower);
    assert_ne!(asked(&table), tag);
    let said = |tag| Message::ReadFrom { term: Term::new(1), tag, index: Some(LogIndex::new(1)) };
    table.inject(n(1), n(2), said(tag));
    table.inject(n(1), n(2), said(ReadTag { life: !tag.life, ..asked(&table) }));
    check_answer(&table, second, None);
    table.settle(&[1, 2, 3]);
    check_answer(&table, second, Some(1));
}

#[test]
fn etcd_raft_397_stale_read_index_reply_is_ignored() {
    an_old_answer_is_no_answer(config());
}

#[test]
fn follower_reads_share_and_retry_read_index_requests() {
    let mut table = led(3, config());
    let requests: Vec<_> = (0..50).map(|_| read(&mut table, 2, ReadLevel::Follower)).collect();
    assert_eq!(table.wires.len(), 1, "the reads share one request");
    // The read index request is lost.
    table.wires.clear();
    table.tick(n(2));
    assert_eq!(table.wires.len(), 1);
    table.settle(&[1, 2, 3]);
    for request in requests {
        check_answer(&table, request, Some(1));
    }
}

#[test]
fn follower_reads_fail_when_the_leader_is_lost() {
    let mut table = led(3, config());
    let request = read(&mut table, 2, ReadLevel::Follower);
    table.wires.clear();
    table.crash(n(1), 0);
    while table.answer(request).is_none() {
        table.tick(n(2));
        table.wires.clear();
    }
    let answer = table.answer(request);
    assert!(matches!(answer, Some(Err(Error::NotLeader { leader: None }))), "{answer:?}");
    let refused = read(&mut table, 2, ReadLevel::Follower);
    assert!(matches!(table.answer(refused), Some(Err(Error::NotLeader { leader: None }))));
}

/// A node that is removed while waiting to apply the read index would otherwise wait forever.
#[test]
fn follower_reads_fail_when_the_node_is_removed() {
    let mut table = led(3, config());
    let request = read(&mut table, 3, ReadLevel::Follower);
    let tag = asked(&table);
    table.wires.clear();
    let (term, far) = (Term::new(1), Some(LogIndex::new(99)));
    table.inject(n(1), n(3), Message::ReadFrom { term, tag, index: far });
    table.ask(n(1), Request::Change(Change::Remove(n(3))));
    table.beat(1, &[2, 3], 100 * MILLI);
    check_answer(&table, request, None);
    table.tick(n(3));
    assert!(matches!(table.answer(request), Some(Err(Error::NoSuchMember))));
}

#[test]
fn a_follower_that_becomes_leader_serves_its_own_reads() {
    let mut table = led(3, config());
    let request = read(&mut table, 2, ReadLevel::Follower);
    table.wires.clear();
    // On `TimeoutNow`, n2 forgets its leader and fails the pending read.
    table.ask(n(1), Request::Transfer { to: Some(n(2)) });
    table.settle(&[1, 2, 3]);
    assert!(table.node(n(2)).is_leader());
    let answer = table.answer(request);
    assert!(matches!(answer, Some(Err(Error::NotLeader { .. }))), "{answer:?}");
    let again = read(&mut table, 2, ReadLevel::Follower);
    table.settle(&[1, 2, 3]);
    check_answer(&table, again, Some(1));
}
