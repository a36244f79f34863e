//! Anti-entropy: replicas receive missed writes without any client request.

use std::time::Duration;

use quorum::invariants::converged;
use quorum::{Config, Key, Message, Repair, Request};

use crate::rig::{OP, Rig, entry, n};
use crate::wire::{Fate, Letter, all, dropping, sent_to, stores_to};

const A_WHILE: Duration = Duration::from_secs(3);

/// Returns a cluster without hints whose third node has missed all writes.
fn rig(config: Config, keys: usize) -> Rig {
    let mut rig = Rig::new(config.with_hints_max(0), 3);
    let no_stores = dropping(stores_to(n(3)));
    for key in 0..keys {
        rig.request(n(1), Request::put(format!("key {key:05}"), format!("value {key}")));
        rig.send(n(1), Request::put(Key::cell(format!("cell {key}")), "value"), no_stores);
    }
    // Run until the coordinator stops resending the writes.
    rig.run(Duration::from_millis(600), no_stores);
    assert!(rig.node(n(3)).entries().count() < keys);
    rig
}

#[test]
fn replica_receives_missed_writes_without_hints_or_reads() {
    let mut rig = rig(Config::default(), 300);
    rig.run(A_WHILE, all);
    assert_eq!(converged(rig.nodes()), Ok(()));
    assert_eq!(rig.node(n(3)).entries().count(), 600);
    assert_eq!(rig.violation, None);
}

/// The data exceeds both the number of keys compared per round and the number of bytes sent per round.
#[test]
fn large_backlog_is_repaired_in_bounded_messages() {
    let mut rig = Rig::new(Config::default().with_hints_max(0), 3);
    for key in 0..5_000 {
        let value = vec![b'v'; if key % 10 == 0 { 5_000 } else { 10 }];
        rig.send(n(2), Request::put(format!("key {key}"), value), dropping(sent_to(n(3))));
    }
    let largest = std::cell::Cell::new(0);
    rig.run(Duration::from_secs(10), |letter| {
        if let Message::Compared { parts, .. } = &letter.message {
            let named = parts.iter().flatten().map(Vec::len).sum();
            largest.set(largest.get().max(named));
        }
        Fate::Deliver
    });
    assert_eq!(converged(rig.nodes()), Ok(()));
    assert_eq!(rig.node(n(3)).entries().count(), 5_000);
    assert!(largest.get() <= 2_048, "{} keys are listed in one message", largest.get());
}

/// A node with a low weight has a fraction of its peer's keys, and the peer scans only a limited number per comparison.
#[test]
fn keys_reach_a_peer_that_has_many_more() {
    for ratio in [10, 200] {
        let (mut rig, numbers) = (Rig::new(Config::default(), 3), 0..20_000);
        let entries = numbers.clone().map(|it| (Key::from(format!("{it:05}")), entry(1, 1)));
        let message = Message::StoreMany { op: OP, entries: entries.collect() };
        rig.hand_over(Letter { from: n(3), to: n(2), message });
        let own = Vec::from_iter(numbers.step_by(ratio).map(|it| format!("{it:05} of n1")));
        own.iter().for_each(|key| _ = rig.store(&**key, entry(1, 1)));
        let is_others =
            |it: &Letter| it.from != n(1) && matches!(it.message, Message::Compare { .. });
        rig.run(10 * A_WHILE, dropping(is_others));
        let missing = own.iter().filter(|key| rig.entry(n(2), key).value.is_none());
        assert_eq!(missing.count(), 0, "with {ratio} times the keys");
    }
}

/// The limit keeps the comparison messages small enough for any link.
#[test]
fn anti_entropy_messages_stay_small_when_keys_are_long() {
    let mut rig = Rig::new(Config::default().with_hints_max(0), 3);
    for key in 0..40 {
        rig.request(n(2), Request::put(format!("key {key:02}{}", "k".repeat(200_000)), "value"));
        rig.deliver(dropping(sent_to(n(3))));
    }
    rig.run(Duration::from_secs(20), |letter| {
        let named: usize = match &letter.message {
            Message::Compare { parts, .. } => parts.iter().map(|(key, _)| key.as_str().len()).sum(),
            Message::Compared { parts, .. } => {
                parts.iter().flatten().flatten().map(|(key, _)| key.as_str().len()).sum()
            }
            _ => 0,
        };
        assert!(named < 3 << 20, "{named} bytes of keys");
        Fate::Deliver
    });
    assert_eq!(converged(rig.nodes()), Ok(()));
    assert_eq!(rig.node(n(3)).entries().count(), 40);
}

#[test]
fn anti_entropy_does_not_run_when_repair_is_off() {
    let mut rig = rig(Config::default().with_repair(Repair::Off), 3);
    rig.run(A_WHILE, all);
    assert!(converged(rig.nodes()).is_err());
}

/// Identical ranges cost one digest per group of keys, and no values are sent.
#[test]
fn identical_replicas_exchange_no_entries() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.fill(100, "value", all);
    rig.run(A_WHILE, |letter| {
        match &letter.message {
            Message::Compared { parts, .. } => assert_eq!(parts, &[None, None]),
            Message::Ping | Message::Pong | Message::Compare { .. } => {}
            other => panic!("{other:?}"),
        }
        Fate::Deliver
    });
}

#[test]
fn node_down_for_longer_than_the_hint_window_still_catches_up() {
    let mut rig = Rig::new(Config::default().with_hint_window(Duration::from_secs(2)), 3);
    rig.crash(n(3));
    rig.done(n(1), Request::put("early", "value"));
    rig.run(Duration::from_secs(1), all);
    assert_eq!(rig.node(n(1)).hint_count(), 1);
    rig.run(Duration::from_secs(2), all);
    rig.done(n(1), Request::put("late", "value"));
    rig.run(Duration::from_secs(1), all);
    assert_eq!((rig.node(n(1)).hint_count(), rig.gauge(n(1), "hints-dropped")), (0, 2));

    rig.restart(n(3));
    rig.run(Duration::from_secs(5), all);
    assert!(["early", "late"].iter().all(|key| rig.entry(n(3), key).value.is_some()));
}
