//! Replicas get what they missed, though no client asks for it.

use std::time::Duration;

use quorum::invariants::converged;
use quorum::{Config, Key, Message, Repair, Request};

use crate::rig::{Fate, Letter, Rig, all, n};

const A_WHILE: Duration = Duration::from_secs(3);

/// A store without hints, whose third node misses all writes.
fn rig(config: Config, keys: usize) -> Rig {
    let mut rig = Rig::new(config.with_hints_max(0), 3);
    let no_stores = |letter: &Letter| match letter.message {
        Message::Store { .. } if letter.to == n(3) => Fate::Drop,
        _ => Fate::Deliver,
    };
    for key in 0..keys {
        rig.request(n(1), Request::put(format!("key {key:05}"), format!("value {key}")));
        rig.request(n(1), Request::put(Key::cell(format!("cell {key}")), "value"));
        rig.deliver(no_stores);
    }
    // Until the writes are given up.
    rig.run(Duration::from_millis(600), no_stores);
    assert!(rig.node(n(3)).entries().count() < keys);
    rig
}

#[test]
fn a_replica_gets_what_it_missed_without_hints_or_reads() {
    let mut rig = rig(Config::default(), 300);
    rig.run(A_WHILE, all);
    assert_eq!(converged(rig.nodes()), Ok(()));
    assert_eq!(rig.node(n(3)).entries().count(), 600);
    assert_eq!(rig.violation, None);
}

/// More keys than are compared at a time, and more bytes than are sent.
#[test]
fn much_that_a_replica_missed_comes_piece_by_piece() {
    let mut rig = Rig::new(Config::default().with_hints_max(0), 3);
    for key in 0..5_000 {
        let value = vec![b'v'; if key % 10 == 0 { 5_000 } else { 10 }];
        rig.request(n(2), Request::put(format!("key {key}"), value));
        rig.deliver(|letter| if letter.to == n(3) { Fate::Drop } else { Fate::Deliver });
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
    assert!(largest.get() <= 2_048, "{} keys are named in one message", largest.get());
}

/// So that the messages that name them fit on any link.
#[test]
fn long_keys_are_compared_few_at_a_time() {
    let mut rig = Rig::new(Config::default().with_hints_max(0), 3);
    for key in 0..40 {
        rig.request(n(2), Request::put(format!("key {key:02}{}", "k".repeat(200_000)), "value"));
        rig.deliver(|letter| if letter.to == n(3) { Fate::Drop } else { Fate::Deliver });
    }
    rig.run(Duration::from_secs(20), |letter| {
        let named: usize = match &letter.message {
            Message::Compare { parts, .. } => parts.iter().map(|(key, _)| key.as_str().len()).sum(),
            Message::Compared { parts, .. } => {
                parts.iter().flatten().flatten().map(|(key, _)| key.as_str().len()).sum()
            }
            _ => 0,
        };
        assert!(named < 3 << 20, "{named} bytes of names");
        Fate::Deliver
    });
    assert_eq!(converged(rig.nodes()), Ok(()));
    assert_eq!(rig.node(n(3)).entries().count(), 40);
}

#[test]
fn without_repair_nothing_is_compared() {
    let mut rig = rig(Config::default().with_repair(Repair::Off), 3);
    rig.run(A_WHILE, all);
    assert!(converged(rig.nodes()).is_err());
}

/// What is alike costs a digest for each few keys, and no values.
#[test]
fn replicas_that_are_alike_send_no_entries() {
    let mut rig = Rig::new(Config::default(), 3);
    for key in 0..100 {
        rig.done(n(1), Request::put(format!("key {key}"), "value"));
    }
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
fn a_node_that_is_away_for_longer_than_hints_last_gets_its_keys_all_the_same() {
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
