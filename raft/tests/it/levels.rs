//! Tests of the read levels: lease reads (§6.4.1 of the thesis) and follower reads (§6.4).

use std::assert_matches;

use cluster::{ClockFault, Fault, InvalidConfig, Members};
use raft::{Change, Config, Error, LogIndex, Message, ReadLevel, ReadTag, Reply, Request, Term};

use crate::journal::Journal;
use crate::manual_cluster::{ManualCluster, n};
use crate::messages::{at, request_vote, vote_denied};
use crate::sim_cluster::{MILLI, SimCluster, config};

/// Returns a configuration that tolerates 50 % clock drift. A lease lasts 100 ms of the 150 ms election timeout.
pub(crate) fn leased() -> Config<Journal> {
    config().with_lease(500_000)
}

/// Returns a cluster led by `n1`, in which every node knows that one value is committed.
fn led(nodes: usize, config: Config<Journal>) -> ManualCluster {
    let mut cluster = ManualCluster::new(nodes, config);
    // With leases enabled, nodes do not vote immediately after booting.
    cluster.pass(200 * MILLI);
    let others: Vec<u32> = (2..=nodes as u32).collect();
    cluster.elect(1, &others);
    cluster.write(1, 10);
    cluster.beat(1, &others, 100 * MILLI);
    cluster
}

#[test]
fn each_read_level_returns_the_committed_state() {
    let mut cluster = led(3, leased());
    for level in [ReadLevel::Index, ReadLevel::Lease, ReadLevel::Follower, ReadLevel::Local] {
        for id in 1..=3 {
            let request = cluster.read_at(id, level);
            cluster.settle(&[1, 2, 3]);
            let needs_leader = matches!(level, ReadLevel::Index | ReadLevel::Lease);
            match cluster.answer(request) {
                Some(Err(Error::NotLeader { leader })) if needs_leader && id != 1 => {
                    assert_eq!(*leader, Some(n(1)));
                }
                _ => cluster.assert_read(request, 1),
            }
        }
    }
}

/// The leader serves lease reads without sending messages until the lease expires. A lease lasts for the minimum
/// election timeout, reduced by the drift bound.
pub(crate) fn leases_end(config: Config<Journal>) {
    let mut cluster = led(3, config);
    let messages = cluster.wires.len();
    let now = cluster.read_at(1, ReadLevel::Lease);
    cluster.assert_read(now, 1);
    assert_eq!(cluster.wires.len(), messages, "a lease read sent a message");
    // The lease runs from the last heartbeat, which started the last acknowledged round.
    cluster.pass(99 * MILLI);
    let late = cluster.read_at(1, ReadLevel::Lease);
    cluster.assert_read(late, 1);
    cluster.pass(2 * MILLI);
    let too_late = cluster.read_at(1, ReadLevel::Lease);
    cluster.assert_pending(too_late);
    cluster.settle(&[1, 2, 3]);
    cluster.assert_read(too_late, 1);
}

#[test]
fn thesis_6_4_1_lease_expires_before_the_election_timeout() {
    leases_end(leased());
}

/// Heartbeats renew the lease only if a majority acknowledges them.
#[test]
fn thesis_6_4_1_a_lease_needs_a_majority() {
    let mut cluster = led(5, leased());
    cluster.beat(1, &[2], 150 * MILLI);
    let request = cluster.read_at(1, ReadLevel::Lease);
    cluster.assert_pending(request);
}

#[test]
fn leases_are_disabled_without_a_drift_bound() {
    let mut cluster = led(3, config());
    let request = cluster.read_at(1, ReadLevel::Lease);
    cluster.assert_pending(request);
    cluster.settle(&[1, 2, 3]);
    cluster.assert_read(request, 1);
    // Leases also require leader stickiness and CheckQuorum.
    for config in [leased().with_stickiness(false), leased().with_check_quorum(false)] {
        let InvalidConfig { field, .. } = config.validate(&Members::first(3).unwrap()).unwrap_err();
        assert_eq!(field, "lease");
    }
}

#[test]
fn etcd_raft_397_read_is_not_confirmed_by_an_earlier_round() {
    let mut cluster = led(3, leased());
    cluster.wires.clear();
    let first = cluster.read_at(1, ReadLevel::Index);
    let asked = std::mem::take(&mut cluster.wires);
    // The replies to the first round confirm only the first read. The second read arrives after that round was sent, so
    // it needs a new round.
    let second = cluster.read_at(1, ReadLevel::Index);
    for wire in asked {
        cluster.inject(wire.from, wire.to, wire.message);
    }
    cluster.deliver_all(|wire| wire.to == 1);
    cluster.assert_read(first, 1);
    cluster.assert_pending(second);
    cluster.settle(&[1, 2, 3]);
    cluster.assert_read(second, 1);
}

/// A follower that has granted a lease may learn of a higher term before it receives the candidate's request. It must
/// still withhold its vote until the lease expires.
#[test]
fn thesis_6_4_1_follower_honors_a_lease_after_seeing_a_higher_term() {
    let mut cluster = led(3, leased());
    cluster.inject(3, 2, vote_denied(9));
    assert_eq!(cluster.term(2), 9);
    cluster.wires.clear();
    cluster.inject(3, 2, request_vote(9, at(9, 9)));
    assert!(cluster.wires.is_empty(), "n2 voted during the lease");
    let request = cluster.read_at(1, ReadLevel::Lease);
    cluster.assert_read(request, 1);
    cluster.pass(150 * MILLI);
    cluster.inject(3, 2, request_vote(9, at(9, 9)));
    assert_eq!(cluster.last_vote(), (9, true));
}

/// A node must honor a lease that it granted before a restart.
pub(crate) fn lease_survives_a_restart(config: Config<Journal>) {
    let mut cluster = led(3, config);
    cluster.reboot(2);
    cluster.inject(3, 2, request_vote(9, at(9, 9)));
    assert!(cluster.wires.is_empty(), "n2 voted during the lease");
    cluster.pass(150 * MILLI);
    cluster.inject(3, 2, request_vote(9, at(9, 9)));
    assert!(!cluster.wires.is_empty());
}

#[test]
fn thesis_6_4_1_follower_honors_a_lease_after_a_restart() {
    lease_survives_a_restart(leased());
}

/// Clients write to the new leader and send lease reads to the old, isolated leader. The clocks drift by almost the
/// configured bound.
#[test]
fn lease_reads_are_not_stale_within_the_drift_bound() {
    let mut by_lease = 0;
    for seed in 0..60 {
        let mut cluster = SimCluster::new(5, leased(), seed);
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
            if let Some(Ok(Ok(Reply::Answer(values)))) = cluster.ask(old, lease, 3 * MILLI) {
                assert!(values.len() >= written, "seed {seed}: {values:?} of {written}");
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
fn asked(cluster: &ManualCluster) -> ReadTag {
    let asked = cluster.wires.iter().rev().find_map(|wire| match wire.message {
        Message::AskIndex { tag, .. } => Some(tag),
        _ => None,
    });
    asked.expect("a read index request")
}

/// The leader confirms its leadership before it returns a read index to the follower.
pub(crate) fn a_follower_read_waits_for_a_majority(config: Config<Journal>) {
    let mut cluster = led(5, config);
    let request = cluster.read_at(2, ReadLevel::Follower);
    cluster.settle(&[1, 2]);
    cluster.assert_pending(request);
    cluster.round(1, &[1, 2, 3]);
    cluster.assert_read(request, 1);
}

#[test]
fn thesis_6_4_a_follower_read_waits_for_a_majority() {
    a_follower_read_waits_for_a_majority(config());
}

/// "The follower then waits until its state machine has advanced at least as far."
pub(crate) fn a_follower_read_waits_until_it_has_applied(config: Config<Journal>) {
    let mut cluster = led(3, config);
    cluster.write(1, 11);
    cluster.wires.retain(|wire| wire.to == 3);
    cluster.settle(&[1, 3]);
    assert_eq!(cluster.commit(1), 3);
    let request = cluster.read_at(2, ReadLevel::Follower);
    // The appends of the round reach only n3, while n2 receives only the read index.
    loop {
        cluster.wires.retain(|wire| !(wire.to == 2 && matches!(wire.message, Message::Append(_))));
        if cluster.wires.is_empty() {
            break;
        }
        cluster.deliver(0);
    }
    cluster.assert_pending(request);
    cluster.rounds(1, &[1, 2, 3], 2);
    cluster.assert_read(request, 2);
}

#[test]
fn thesis_6_4_a_follower_read_waits_until_it_has_applied() {
    a_follower_read_waits_until_it_has_applied(config());
}

/// A late or duplicate read index must not satisfy a later read (etcd-io/raft#397).
pub(crate) fn stale_read_index_is_ignored(config: Config<Journal>) {
    let mut cluster = led(3, config);
    let first = cluster.read_at(2, ReadLevel::Follower);
    let tag = asked(&cluster);
    cluster.settle(&[1, 2, 3]);
    cluster.assert_read(first, 1);
    let second = cluster.read_at(2, ReadLevel::Follower);
    assert_ne!(asked(&cluster), tag);
    let said = |tag| Message::ReadFrom { term: Term::new(1), tag, index: Some(LogIndex::new(1)) };
    cluster.inject(1, 2, said(tag));
    cluster.inject(1, 2, said(ReadTag { life: !tag.life, ..asked(&cluster) }));
    cluster.assert_pending(second);
    cluster.settle(&[1, 2, 3]);
    cluster.assert_read(second, 1);
}

#[test]
fn etcd_raft_397_stale_read_index_reply_is_ignored() {
    stale_read_index_is_ignored(config());
}

#[test]
fn follower_reads_share_and_retry_read_index_requests() {
    let mut cluster = led(3, config());
    let requests: Vec<_> = (0..50).map(|_| cluster.read_at(2, ReadLevel::Follower)).collect();
    assert_eq!(cluster.wires.len(), 1, "the reads share one request");
    // The read index request is lost.
    cluster.wires.clear();
    cluster.tick(2);
    assert_eq!(cluster.wires.len(), 1);
    cluster.settle(&[1, 2, 3]);
    for request in requests {
        cluster.assert_read(request, 1);
    }
}

#[test]
fn follower_reads_fail_when_the_leader_is_lost() {
    let mut cluster = led(3, config());
    let request = cluster.read_at(2, ReadLevel::Follower);
    cluster.wires.clear();
    cluster.crash(1, 0);
    while cluster.answer(request).is_none() {
        cluster.tick(2);
        cluster.wires.clear();
    }
    cluster.assert_failed(request, Error::NotLeader { leader: None });
    let refused = cluster.read_at(2, ReadLevel::Follower);
    cluster.assert_failed(refused, Error::NotLeader { leader: None });
}

/// A node that is removed while waiting to apply the read index would otherwise wait forever.
#[test]
fn follower_reads_fail_when_the_node_is_removed() {
    let mut cluster = led(3, config());
    let request = cluster.read_at(3, ReadLevel::Follower);
    let tag = asked(&cluster);
    cluster.wires.clear();
    let (term, far) = (Term::new(1), Some(LogIndex::new(99)));
    cluster.inject(1, 3, Message::ReadFrom { term, tag, index: far });
    cluster.change(1, Change::Remove(n(3)));
    cluster.beat(1, &[2, 3], 100 * MILLI);
    cluster.assert_pending(request);
    cluster.tick(3);
    cluster.assert_failed(request, Error::NoSuchMember);
}

#[test]
fn a_follower_that_becomes_leader_serves_its_own_reads() {
    let mut cluster = led(3, config());
    let request = cluster.read_at(2, ReadLevel::Follower);
    cluster.wires.clear();
    // On `TimeoutNow`, n2 forgets its leader and fails the pending read.
    cluster.ask(1, Request::Transfer { to: Some(n(2)) });
    cluster.settle(&[1, 2, 3]);
    assert!(cluster.is_leader(2));
    assert_matches!(cluster.answer(request), Some(Err(Error::NotLeader { .. })));
    let again = cluster.read_at(2, ReadLevel::Follower);
    cluster.settle(&[1, 2, 3]);
    cluster.assert_read(again, 1);
}
