//! Scripted message schedules that random load is unlikely to produce.

use std::assert_matches;
use std::time::Duration;

use quorum::{Config, Error, Guarantee, Level, Repair, Reply, Request, Version};

use crate::replies::written;
use crate::rig::{Rig, Seen, n};
use crate::wire::{Fate, Letter, all, among, delaying, dropping, is_store, stores_to};

const TIMEOUT: Duration = Duration::from_millis(500);

/// Returns a cluster in which a write has reached only its coordinator: n1 has "new", and n2 and n3 have "old".
fn stuck_write(config: Config) -> Rig {
    // Disable hints, because they would complete the write.
    let mut rig = Rig::new(config.with_hints_max(0), 3);
    rig.done(n(1), Request::put("key", "old"));
    let stuck = rig.request(n(1), Request::put("key", "new"));
    rig.run(TIMEOUT, dropping(is_store));
    assert_eq!(rig.answer(stuck), Some(&Err(Error::Unknown { acked: 1, needed: 2 })));
    rig
}

/// Reads from a quorum that has the partial write, and then from a quorum without n1.
pub(crate) fn two_reads(config: Config) -> (Seen, Seen) {
    let mut rig = stuck_write(config);
    let first = rig.read(n(2), "key", among(&[n(1), n(2)]));
    let second = rig.read(n(3), "key", among(&[n(2), n(3)]));
    assert_eq!(rig.violation, None);
    (first, second)
}

/// Attiya, Bar-Noy and Dolev 1995: the reader's second phase makes a register atomic.
#[test]
fn write_back_keeps_reads_monotonic() {
    let (first, second) = two_reads(Config::default().with_repair(Repair::WriteBack));
    assert_eq!(first, "new");
    assert_eq!(second, "new");
}

#[test]
fn reads_are_not_monotonic_without_write_back() {
    for repair in [Repair::Background, Repair::Off] {
        let (first, second) = two_reads(Config::default().with_repair(repair));
        assert_eq!(first, "new", "{repair:?}");
        assert_eq!(second, "old", "{repair:?}: expected a stale second read");
        assert_eq!(Config::default().with_repair(repair).guarantee(), Guarantee::Regular);
    }
}

/// A read waits for its write-back, and fails if the write-back fails. Returning the value would break linearizability.
#[test]
fn read_times_out_if_its_write_back_cannot_complete() {
    let mut rig = stuck_write(Config::default());
    // Disable syncs, because the disk of n2 would otherwise hold the second copy.
    rig.set_sync(crate::rig::Sync::Never);
    let read = rig.send(n(2), Request::get("key"), among(&[n(1), n(2)]));
    assert_eq!(rig.answer(read), None);
    rig.pass(TIMEOUT);
    assert_eq!(rig.answer(read), Some(&Err(Error::TimedOut { replied: 1, needed: 2 })));
}

#[test]
fn read_skips_the_write_back_when_a_write_quorum_has_the_value() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put("key", "value"));
    assert_eq!(rig.read(n(2), "key", all), "value");
    assert_eq!(rig.gauge(n(2), "write-backs"), 0);
}

#[test]
fn write_completes_at_a_quorum_and_still_reaches_the_straggler() {
    let mut rig = Rig::new(Config::default(), 3);
    let write = rig.request(n(1), Request::put("key", "value"));
    let slow = delaying(stores_to(n(3)));
    rig.deliver(slow);
    assert_matches!(rig.answer(write), Some(Ok(Reply::Written { .. })));
    assert_eq!(rig.entry(n(3), "key").version, Version::ZERO);
    rig.deliver(all);
    assert_eq!(rig.entry(n(3), "key"), rig.entry(n(1), "key"));
    assert_eq!(rig.gauge(n(1), "operations"), 0);
}

/// A write with an unknown outcome may take effect at any time, even after a later write that did not see it.
#[test]
fn write_with_unknown_outcome_may_take_effect_after_a_later_write() {
    let mut rig = Rig::new(Config::default(), 3);
    let unknown = rig.request(n(3), Request::put("key", "first"));
    rig.run(TIMEOUT, dropping(is_store));
    assert_eq!(rig.answer(unknown), Some(&Err(Error::Unknown { acked: 1, needed: 2 })));
    let between = |letter: &Letter| among(&[n(1), n(2)])(letter);
    let later = rig.request(n(1), Request::put("key", "second"));
    rig.run(TIMEOUT, between);
    assert!(rig.is_done(later));
    assert_eq!(rig.read(n(2), "key", between), "second");
    rig.run(TIMEOUT, all);
    assert_eq!(rig.read(n(2), "key", all), "first");
    // A new write sees the first write, and supersedes it.
    rig.done(n(1), Request::put("key", "third"));
    rig.run(TIMEOUT, all);
    assert_eq!(rig.read(n(3), "key", all), "third");
    assert_eq!(rig.violation, None);
}

#[test]
fn duplicated_reply_counts_once_towards_the_quorum() {
    let mut rig = Rig::new(Config::default().with_quorums(3, 3, 3), 3);
    let not_n3 = |letter: &Letter| if letter.to == n(3) { Fate::Drop } else { Fate::Twice };
    for request in [Request::put("key", "value"), Request::get("key")] {
        let id = rig.send(n(1), request, not_n3);
        assert_eq!(rig.answer(id), None);
        rig.run(TIMEOUT / 2, all);
        assert!(rig.is_done(id));
    }
}

#[test]
fn lost_messages_are_resent() {
    let mut rig = Rig::new(Config::default().with_quorums(3, 3, 3), 3);
    for request in [Request::put("key", "value"), Request::get("key")] {
        let id = rig.request(n(1), request);
        for _ in 0..2 {
            // Each round drops the messages in flight, and the next round resends them.
            rig.deliver(|_| Fate::Drop);
            rig.pass(Config::default().resend_interval());
        }
        rig.run(TIMEOUT / 2, all);
        assert!(rig.is_done(id));
        assert!(rig.gauge(n(1), "resends") > 0);
    }
}

/// A large value takes time to transmit, and each extra copy would delay all later messages.
#[test]
fn unanswered_messages_are_resent_with_exponential_backoff() {
    let mut rig = Rig::new(Config::default().with_timeout(Duration::from_secs(2)), 3);
    let slow = delaying(stores_to(n(3)));
    rig.request(n(1), Request::put("key", "value"));
    let mut copies = Vec::new();
    for tenth in 0..20 {
        rig.deliver(slow);
        copies.resize(rig.wire.len(), tenth);
        rig.pass(Config::default().resend_interval());
    }
    assert_eq!(copies, [0, 1, 3, 7, 15]);
}

#[test]
fn reply_that_arrives_after_the_quorum_still_triggers_read_repair() {
    for repair in [Repair::WriteBack, Repair::Background, Repair::Off] {
        let mut rig = Rig::new(Config::default().with_repair(repair).with_hints_max(0), 3);
        rig.request(n(1), Request::put("key", "value"));
        let not_n3 = dropping(stores_to(n(3)));
        rig.run(TIMEOUT, not_n3);
        assert_eq!(rig.entry(n(3), "key").version, Version::ZERO);
        // n1 and n2 form the quorum. n3 reports only later that it has no entry.
        let late = delaying(|it| it.from == n(3));
        assert_eq!(rig.read(n(1), "key", late), "value", "{repair:?}");
        rig.deliver(all);
        let repaired = rig.entry(n(3), "key") == rig.entry(n(1), "key");
        assert_eq!(repaired, repair != Repair::Off, "{repair:?}");
        assert_eq!(rig.gauge(n(1), "repairs"), u64::from(repair != Repair::Off));
    }
}

/// R + W ≤ N is accepted with a weaker guarantee, because it allows stale reads.
#[test]
fn non_overlapping_quorums_allow_stale_reads() {
    let config = Config::default().with_quorums(3, 1, 1);
    assert_eq!(config.guarantee(), Guarantee::Convergent);
    let mut rig = Rig::new(config, 3);
    let written = rig.send(n(1), Request::put("key", "value"), |_| Fate::Drop);
    let Some(Ok(Reply::Written { guarantee, .. })) = rig.answer(written) else {
        panic!("the coordinator's own disk satisfies W = 1")
    };
    assert_eq!(*guarantee, Guarantee::Convergent);
    assert_eq!(rig.read(n(2), "key", |_| Fate::Drop), Seen(None));
}

/// Lynch and Shvartsman 1997: the writer's first phase orders the write after every completed write.
#[test]
fn write_gets_a_greater_version_than_every_completed_write() {
    let mut rig = Rig::new(Config::default(), 3);
    for value in ["1", "2", "3"] {
        rig.done(n(1), Request::put("key", value));
    }
    let version = written(&rig.done(n(2), Request::put("key", "last")));
    assert_eq!((version.counter(), version.writer()), (4, n(2)));
    assert_eq!(rig.read(n(3), "key", all), "last");
}

/// Concurrent writers get the same counter, but never the same version.
#[test]
fn concurrent_writes_have_the_same_order_on_all_replicas() {
    let mut rig = Rig::new(Config::default(), 3);
    let requests = [
        rig.request(n(1), Request::put("key", "one")),
        rig.request(n(2), Request::put("key", "two")),
        rig.request(n(2), Request::put("key", "two again")),
    ];
    rig.deliver(all);
    let versions = requests.map(|request| written(&rig.reply(request)));
    assert!(versions.iter().all(|version| version.counter() == 1), "{versions:?}");
    assert!(versions[0] < versions[1] && versions[1] < versions[2]);
    quorum::invariants::converged(rig.nodes()).expect("equal replicas");
    assert_eq!(rig.read(n(3), "key", all), "two again");
}

/// A deleted key stays deleted, regardless of the messages still in flight.
#[test]
fn an_old_write_that_arrives_late_does_not_undo_a_deletion() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.request(n(1), Request::put("key", "value"));
    let slow = delaying(stores_to(n(3)));
    rig.deliver(slow);
    rig.request(n(2), Request::delete("key"));
    let old = rig.wire.pop_front().expect("the straggler");
    rig.deliver(all);
    rig.hand_over(old);
    assert_eq!(rig.read(n(3), "key", all), Seen(None));
    assert!(rig.entry(n(3), "key").is_tombstone());
    assert_eq!((rig.gauge(n(3), "keys"), rig.gauge(n(3), "tombstones")), (0, 1));
    assert_eq!(rig.violation, None);
}

/// A replica without the key replies with version zero. That counts as one reply, and does not prove that the key is
/// absent.
#[test]
fn read_returns_the_value_although_one_replica_in_its_quorum_lacks_the_key() {
    let mut rig = stuck_write(Config::default());
    rig.crash(n(3));
    assert_eq!(rig.read(n(2), "key", all), "new");
}

#[test]
fn per_request_quorum_determines_the_reported_guarantee() {
    let mut rig = Rig::new(Config::default(), 3);
    let put = |quorum| Request::put("key", "value").at(Level::Replicas(quorum));
    let get = |quorum| Request::get("key").at(Level::Replicas(quorum));
    let expected =
        [(1, Guarantee::Convergent), (2, Guarantee::Linearizable), (3, Guarantee::Linearizable)];
    for (quorum, promised) in expected {
        let Reply::Written { guarantee, .. } = rig.done(n(1), put(quorum)) else { panic!() };
        assert_eq!(guarantee, promised, "W = {quorum}");
        let Reply::Value { guarantee, .. } = rig.done(n(1), get(quorum)) else { panic!() };
        assert_eq!(guarantee, promised, "R = {quorum}");
    }
    for asked in [0, 4, usize::MAX] {
        for request in [put(asked), get(asked)] {
            let id = rig.request(n(1), request);
            let refused = Err(Error::InvalidQuorum { asked, replication: 3 });
            assert_eq!(rig.answer(id), Some(&refused));
        }
    }
    assert!(rig.wire.is_empty(), "nothing was done");
}

#[test]
fn requests_beyond_the_operation_limit_are_refused() {
    let mut rig = Rig::new(Config::default().with_operations_max(2), 3);
    let requests = [1, 2, 3].map(|_| rig.request(n(1), Request::get("key")));
    assert_eq!(rig.answer(requests[1]), None);
    assert_eq!(rig.answer(requests[2]), Some(&Err(Error::Overloaded { operations: 2 })));
    rig.deliver(all);
    assert!(rig.answer(requests[1]).is_some_and(Result::is_ok));
    rig.done(n(1), Request::get("key"));
}
