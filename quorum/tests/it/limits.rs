//! The limits on concurrent operations, retained state and message sizes.

use std::assert_matches;
use std::time::Duration;

use cluster::Node;
use quorum::{
    Config, Entry, Error, Key, Keyspace, Level, Message, Repair, Replica, Request, Version,
};

use crate::replies::list;
use crate::rig::{OP, Rig, SETTLED, entry, n, version};
use crate::wire::{all, dropping, is_store, sent_to};

#[test]
fn operation_limit_covers_started_batched_and_queued_requests() {
    let (put, cell) = (Request::put("key", "value"), Request::put(Key::cell("key"), "value"));
    for (first, second, third) in [
        (&put, &put, &put),
        (&put, &put, &cell),
        (&cell, &cell, &put),
        (&put, &cell, &cell),
        (&put, &list("", 1), &list("", 1)),
    ] {
        for start in [Rig::new, Rig::unmet] {
            let mut rig = start(Config::default().with_operations_max(5), 3);
            let mut admitted = rig.requests(n(1), vec![first.clone(); 2]);
            admitted.extend(
                rig.requests(n(1), [second, second, second, third].map(Request::clone).into()),
            );
            let refused = admitted.pop().and_then(|id| rig.answer(id));
            assert_eq!(refused, Some(&Err(Error::Overloaded { operations: 5 })));
            rig.run(SETTLED, all);
            assert!(admitted.iter().all(|&id| rig.is_done(id)));
            assert_eq!(rig.gauge(n(1), "operations"), 0);
        }
    }
}

#[test]
fn starting_node_defers_writes_of_peers_up_to_the_operation_limit() {
    let mut rig = Rig::unmet(Config::default().with_operations_max(2), 3);
    let keys = ["a", "b", "c"];
    for key in keys {
        rig.store(key, entry(1, 1));
    }
    let stored = |rig: &Rig| keys.map(|key| rig.entry(n(1), key).value.is_some());
    assert_eq!(stored(&rig), [false; 3]);
    rig.run(SETTLED, all);
    assert_eq!(stored(&rig), [true, true, false]);
}

#[test]
fn replica_is_skipped_once_it_owes_more_than_half_the_operation_limit() {
    for (owed, is_skipped) in [(5, false), (6, true)] {
        let mut rig = Rig::new(Config::default().with_operations_max(10), 3);
        rig.requests(n(1), vec![Request::put("key", "value"); owed]);
        rig.deliver(dropping(sent_to(n(3))));
        rig.request(n(1), Request::get("unanswered"));
        rig.pass(Duration::from_millis(100));
        rig.wire.clear();
        rig.request(n(1), Request::get("key"));
        assert_eq!(!rig.wire.iter().any(sent_to(n(3))), is_skipped, "{owed}");
    }
}

#[test]
fn at_most_half_the_operation_limit_waits_for_a_suspected_replica() {
    for keyspace in Keyspace::ALL {
        let mut rig = Rig::new(Config::default().with_operations_max(10), 3);
        rig.crash(n(3));
        rig.run(SETTLED, all);
        for count in 1..10 {
            rig.done(n(1), Request::put(keyspace.key(count.to_string()), "value"));
            assert_eq!(rig.gauge(n(1), "operations"), count.min(5), "{keyspace}");
        }
    }
}

#[test]
fn entry_of_the_reported_size_limit_is_accepted_and_fits_into_a_message() {
    let mut rig = Rig::new(Config::default().with_entry_bytes_max(1_000), 3);
    for key in Keyspace::ALL.iter().map(|it| it.key("key")) {
        let put = |bytes| Request::put(key.clone(), vec![0; bytes - key.as_str().len()]);
        let id = rig.request(n(1), put(2_000));
        let Some(&Err(Error::TooLarge { bytes: 2_000, limit })) = rig.answer(id) else {
            panic!("{key}")
        };
        let ids = rig.requests(n(1), vec![put(limit), put(limit + 1)]);
        let letters = rig.deliver_recorded();
        let largest = letters.iter().map(|it| Replica::message_size(&it.message)).max();
        assert!((limit..=Replica::message_max(&rig.config)).contains(&largest.expect("messages")));
        assert!(rig.is_done(ids[0]) && !rig.is_done(ids[1]), "{key}");
    }
}

#[test]
fn a_key_may_fill_an_entry() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put("k".repeat(rig.config.entry_bytes_max()), ""));
}

/// A coordinator that forgets unconfirmed writes must continue as a new writer.
#[test]
fn only_unconfirmed_sibling_writes_are_retained_and_up_to_a_limit() {
    for (operations, bytes, retained) in [(2, 1, 4), (100, 7 << 20, 4)] {
        let config = Config::default().with_operations_max(operations).with_hints_max(0);
        let mut rig = Rig::new(config.with_repair(Repair::Off), 3);
        let first = rig.node(n(1)).incarnation();
        let put = |key: usize| Request::put(Key::siblings(key.to_string()), vec![0; bytes]);
        rig.done(n(1), put(0));
        for count in 1..=retained + 2 {
            rig.request(n(1), put(count));
            rig.run(SETTLED, dropping(is_store));
            assert_eq!(
                rig.node(n(1)).incarnation().get() - first.get(),
                u32::from(count > retained)
            );
        }
    }
}

#[test]
fn batches_and_pages_are_filled_up_to_the_entry_size_limit() {
    let mut rig = Rig::new(Config::default().with_entry_bytes_max(10_000), 3);
    let keys = Vec::from_iter((0..8).map(|key| Key::from(key.to_string())));
    rig.requests(n(1), keys.iter().map(|key| Request::put(key.clone(), vec![0; 2_490])).collect());
    let sizes = rig.deliver_recorded().into_iter().filter_map(|it| match it.message {
        Message::StoreMany { entries, .. } if it.to == n(2) => Some(entries.len()),
        _ => None,
    });
    assert_eq!(Vec::from_iter(sizes), [3, 3, 2]);
    assert_eq!(rig.tell(2, Message::ReadMany { op: OP, keys }).len(), 1 + 5);
    let page = rig.tell(2, Message::Fetch { op: OP, after: None, layout: None });
    assert!(
        matches!(&page[0], Message::Page { entries, is_last: false, .. } if entries.len() == 3)
    );
}

#[test]
fn page_merges_entries_and_promises_in_key_order() {
    let (mut rig, ballot) = (Rig::new(Config::default(), 3), version(5, 2));
    let expected = [
        ("a", Entry::NEVER, ballot),
        ("b", entry(1, 1), ballot),
        ("c", entry(1, 1), Version::ZERO),
        ("d", Entry::NEVER, ballot),
    ];
    let expected = expected.map(|(name, entry, ballot)| (Key::cell(name), entry, ballot));
    for (key, entry, ballot) in expected.clone() {
        rig.store(key.clone(), entry);
        rig.tell(2, Message::Prepare { op: OP, key, ballot, tries: 0 });
    }
    let page = rig.tell(2, Message::Fetch { op: OP, after: None, layout: None });
    assert!(matches!(&page[0], Message::Page { entries, .. } if *entries == expected), "{page:?}");
}

#[test]
fn listings_and_comparisons_name_about_a_mebibyte_of_keys() {
    for (length, expected) in [(256 << 10, 4), (1_100_000, 1)] {
        let mut rig = Rig::new(Config::default(), 3);
        (1..=5).for_each(|key| _ = rig.store(key.to_string().repeat(length), entry(1, 1)));
        let page = rig.tell(2, Message::List { op: OP, prefix: "".into(), after: None, max: 9 });
        assert_matches!(&page[0], Message::Listed { keys, .. } if keys.len() == expected);
        let reply =
            rig.tell(2, Message::Compare { op: OP, after: None, parts: vec![("9".into(), 0)] });
        let Message::Compared { parts, .. } = &reply[0] else { panic!("not compared") };
        assert_eq!(parts[0].as_ref().map(Vec::len), Some(expected));
        rig.pass(Duration::from_millis(100));
        assert!(rig.wire.iter().any(|it| match &it.message {
            Message::Compare { parts, .. } =>
                parts[0].0.as_str().starts_with(&expected.to_string()),
            _ => false,
        }));
    }
}

#[test]
fn one_request_scans_a_bounded_number_of_keys() {
    let (mut rig, key) = (Rig::new(Config::default(), 3), |key| Key::from(format!("{key:04}")));
    let entries = (1..=8_193).map(|it| (key(it), entry(1, 1))).collect();
    rig.tell(2, Message::StoreMany { op: OP, entries });
    let parts = vec![(key(8_192), 0), (key(8_193), 0)];
    let reply = rig.tell(2, Message::Compare { op: OP, after: None, parts });
    assert_matches!(&reply[0], Message::Compared { parts, .. } if parts.len() == 1);
    let page = rig.tell(2, Message::Fetch { op: OP, after: None, layout: None });
    assert_matches!(&page[0], Message::Page { entries, .. } if entries.len() == 4_096);
}

#[test]
fn requests_share_a_batch_exactly_if_their_keys_have_the_same_replicas() {
    let mut rig = Rig::new(Config::default(), 4);
    rig.requests(n(1), (0..100).map(|key| Request::get(key.to_string())).collect());
    // Each of the three peers is in three of the four sets of replicas.
    assert_eq!(rig.wire.len(), 3 * 3);
}

#[test]
fn huge_quorum_is_refused_with_datacentres() {
    let config = Config::default().with_datacentres(crate::datacentres::east_and_west());
    let mut rig = Rig::new(config.with_levels(Level::LocalQuorum, Level::LocalQuorum), 6);
    let id = rig.request(n(1), Request::get("key").at(Level::Replicas(usize::MAX)));
    assert_matches!(rig.answer(id), Some(Err(Error::InvalidQuorum { .. })));
}

#[test]
fn listings_count_towards_the_operation_limit() {
    let mut rig = Rig::new(Config::default().with_operations_max(1), 3);
    rig.request(n(1), list("", 1));
    let id = rig.request(n(1), Request::get("key"));
    assert_eq!(rig.answer(id), Some(&Err(Error::Overloaded { operations: 1 })));
}
