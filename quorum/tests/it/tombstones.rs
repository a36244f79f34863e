//! Tombstones are collected, and deleted keys do not come back.

use std::assert_matches;
use std::time::Duration;

use quorum::{Config, Entry, Incarnation, Message, OpId, Request};

use crate::replies::written;
use crate::rig::{OP, Rig, Sync, entry, n, version};
use crate::wire::{all, collection_at, dropping, is_store};

const A_WHILE: Duration = Duration::from_secs(3);

fn tombstones(rig: &Rig) -> Vec<u64> {
    [1, 2, 3].map(|node| rig.gauge(n(node), "tombstones")).to_vec()
}

#[test]
fn tombstones_of_deleted_keys_are_collected_on_all_replicas() {
    let mut rig = Rig::new(Config::default(), 3);
    for key in 0..3_000 {
        rig.done(n(1), Request::put(format!("key {key}"), "value"));
        rig.done(n(2), Request::delete(format!("key {key}")));
    }
    rig.done(n(3), Request::put("other", "value"));
    assert_eq!(tombstones(&rig), [3_000; 3]);
    rig.run(2 * A_WHILE, all);
    assert_eq!(tombstones(&rig), [0; 3]);
    assert_eq!(rig.read(n(2), "other", all), "value");
    rig.power_cycle();
    assert_eq!(tombstones(&rig), [0; 3], "after a restart");
    assert_eq!(rig.violation, None);
}

/// Otherwise a replica that still has the tombstone would discard the new write as outdated.
#[test]
fn write_after_a_collected_deletion_has_a_greater_version() {
    let mut rig = Rig::new(Config::default().with_quorums(3, 1, 3), 3);
    rig.done(n(1), Request::put("key", "old"));
    let deleted = written(&rig.done(n(1), Request::delete("key")));
    // The third node misses the message to collect the tombstone.
    rig.run(A_WHILE, dropping(collection_at(n(3))));
    assert_eq!(tombstones(&rig), [0, 0, 1]);
    let rewritten = written(&rig.done(n(1), Request::put("key", "new")));
    assert!(rewritten > deleted, "{rewritten} after {deleted}");
    for node in [1, 2, 3] {
        assert_eq!(rig.read(n(node), "key", all), "new");
    }
}

#[test]
fn delayed_write_does_not_resurrect_a_key_after_its_tombstone_is_collected() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.request(n(1), Request::put("key", "old"));
    let strays: Vec<_> = rig.deliver_recorded().into_iter().filter(is_store).collect();
    assert!(!strays.is_empty());
    rig.done(n(2), Request::delete("key"));
    rig.run(A_WHILE, all);
    assert_eq!(tombstones(&rig), [0; 3]);
    strays.into_iter().for_each(|letter| rig.hand_over(letter));
    rig.deliver(all);
    assert_eq!(rig.read(n(3), "key", all).0, None);
    assert_eq!(rig.violation, None);
}

/// An older operation that is still pending may yet write, or write back a value that it has read.
#[test]
fn tombstones_stay_while_an_older_operation_is_under_way() {
    let mut rig = Rig::new(Config::default().with_timeout(Duration::from_secs(10)), 3);
    rig.done(n(2), Request::put("other", "value"));
    // The first node receives no replies to its version query, so its write stays pending.
    let no_answers = dropping(|it| matches!(it.message, Message::Tag { .. }) && it.to == n(1));
    rig.request(n(1), Request::put("key", "old"));
    rig.run(Duration::from_millis(50), no_answers);
    rig.request(n(2), Request::delete("other"));
    rig.run(2 * A_WHILE, no_answers);
    assert_eq!(tombstones(&rig), [1; 3]);
    rig.run(3 * A_WHILE, all);
    assert_eq!(tombstones(&rig), [0; 3]);
}

/// One of three replicas is down and may still hold the value.
#[test]
fn tombstones_stay_until_every_replica_has_the_deletion() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put("key", "value"));
    rig.crash(n(3));
    rig.request(n(1), Request::delete("key"));
    rig.run(2 * A_WHILE, all);
    assert_eq!([1, 2].map(|node| rig.gauge(n(node), "tombstones")), [1, 1]);
    rig.restart(n(3));
    rig.run(2 * A_WHILE, all);
    assert_eq!(tombstones(&rig), [0; 3]);
    assert_eq!(rig.read(n(3), "key", all).0, None);
}

/// A wiped node picks a random incarnation, which may be lower than its previous incarnation.
#[test]
fn wiped_node_with_a_new_incarnation_can_write_new_keys() {
    for emptied in 1..20 {
        let mut rig = Rig::new(Config::default().with_quorums(3, 1, 3), 3);
        for _ in 0..emptied {
            rig.restart(n(1));
        }
        rig.done(n(1), Request::put("key", "value"));
        rig.done(n(1), Request::delete("key"));
        rig.run(A_WHILE, all);
        rig.wipe(n(1));
        rig.run(A_WHILE, all);
        let write = rig.request(n(1), Request::put("new", "value"));
        rig.run(Duration::from_millis(300), all);
        assert!(rig.is_done(write), "{:?}", rig.answer(write));
    }
}

#[test]
fn collection_drops_only_the_named_tombstones_and_fences_off_earlier_operations() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.store("value", entry(1, 1));
    for (key, counter) in [("deleted", 1), ("deleted again", 2)] {
        rig.store(key, Entry { version: version(counter, 2), value: None });
    }
    let incarnation = Incarnation::new(5);
    let op = |count| OpId { incarnation, count };
    // A collection needs a fence for each of the three nodes.
    for (nodes, left) in [(2, 3), (3, 2)] {
        let tombstones = ["value", "deleted", "deleted again"].map(|it| (it.into(), version(1, 2)));
        let fences = (1..=nodes).map(|node| (n(node), op(7))).collect();
        rig.tell(2, Message::Collect { tombstones: tombstones.into(), fences });
        assert_eq!(rig.node(n(1)).entries().count(), left);
    }
    let mut store =
        |op, key: &str| rig.tell(2, Message::Store { op, key: key.into(), entry: entry(3, 1) });
    assert_eq!(store(OP, "deleted"), [Message::Outlived { incarnation }]);
    assert_eq!(store(op(6), "deleted"), []);
    for (op, key) in [(op(6), "value"), (op(7), "deleted")] {
        assert_eq!(store(op, key), [Message::Stored { op, version: version(3, 2) }]);
    }
    let noted = rig.tell(3, Message::Emptied { incarnation: OP.incarnation });
    assert_matches!(noted[..], [Message::Noted { heard, .. }] if heard == incarnation);
}

#[test]
fn outlived_node_skips_past_the_fence_and_ignores_older_fences() {
    let mut rig = Rig::new(Config::default(), 3);
    let first = rig.node(n(1)).incarnation().get();
    for (fence, expected) in [(0, 1), (5, 6), (2, 6)] {
        rig.tell(2, Message::Outlived { incarnation: Incarnation::new(first + fence) });
        assert_eq!(rig.node(n(1)).incarnation().get(), first + expected);
    }
}

/// A crash would bring back the value on such a replica.
#[test]
fn tombstones_stay_until_every_replica_has_synced_the_deletion() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put("key", "value"));
    rig.send(n(2), Request::delete("key"), dropping(|it| is_store(it) && it.to == n(1)));
    rig.set_sync(Sync::Never);
    rig.store("key", rig.entry(n(2), "key"));
    let no_collection = dropping(|it| {
        assert!(!matches!(it.message, Message::Pending { .. }), "{} begins to collect", it.from);
        false
    });
    rig.run(2 * A_WHILE, no_collection);
    assert_eq!(tombstones(&rig), [1; 3]);
}

/// Its incarnation may be below that of its lost disk, whose late writes the fence must reject.
#[test]
fn rebuilding_node_reports_no_fence() {
    let mut rig = Rig::new(Config::default(), 3);
    assert_matches!(rig.tell(2, Message::Pending { op: OP })[..], [Message::UnderWay { .. }]);
    rig.wipe(n(1));
    assert_eq!(rig.tell(2, Message::Pending { op: OP }), []);
}

/// After a power loss, the node would use that incarnation again, with operation numbers below the fence.
#[test]
fn node_reports_no_fence_in_an_incarnation_that_is_not_durable() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.set_sync(Sync::Never);
    rig.tell(2, Message::Outlived { incarnation: rig.node(n(1)).incarnation() });
    assert_eq!(rig.tell(2, Message::Pending { op: OP }), []);
}
