//! The counters and events that a node reports.

use std::time::Duration;

use quorum::{
    Collected, Config, Error, Event, Incarnation, Key, Keyspace, Level, Message, Repair, Reply,
    Request, Version,
};

use crate::replies::list;
use crate::rig::{OP, Rig, SETTLED, entry, n, version};
use crate::wire::{all, among, delaying, dropping, is_store, sent_to};

fn gauges<const N: usize>(rig: &Rig, names: [&str; N]) -> [u64; N] {
    names.map(|name| rig.gauge(n(1), name))
}

#[test]
fn reply_without_an_operation_is_late_unless_its_version_is_invalid() {
    for (counter, expected) in [(Version::COUNTER_MAX, [5, 0]), (Version::COUNTER_MAX + 1, [0, 5])]
    {
        let mut rig = Rig::new(Config::default().trusting_disks(), 3);
        let (op, ballot, entry) = (OP, version(counter, 2), entry(counter, 1));
        rig.tell(2, Message::Tag { op, version: ballot });
        rig.tell(2, Message::Refused { op, ballot, promised: ballot });
        rig.tell(2, Message::Held { op, entry: entry.clone() });
        rig.tell(2, Message::HeldMany { op, entries: vec![Some(entry.clone())] });
        rig.tell(2, Message::Promised { op, ballot, entry, is_copy: false });
        assert_eq!(gauges(&rig, ["late", "dropped"]), expected);
    }
}

#[test]
fn stray_message_is_counted_once_and_not_answered() {
    let (op, ballot, cell) = (OP, version(1, 2), || Key::cell("key"));
    let (incarnation, collected) = (op.incarnation, Collected::default());
    let late = [
        Message::Listed { op, keys: vec![], is_last: true },
        Message::HintStored { key: cell(), version: ballot },
        Message::Compared { op, parts: vec![] },
        Message::UnderWay { op, next: op, oldest: op },
        Message::Page { op, entries: vec![], is_last: true, collected },
        Message::Noted { incarnation, is_whole: true, heard: incarnation, layouts: None },
    ];
    let dropped = [
        Message::Superseded { op, version: ballot, counter: Version::COUNTER_MAX },
        Message::Prepare { op, key: "key".into(), ballot, tries: 0 },
        Message::Prepare { op, key: cell(), ballot: version(u64::MAX, 2), tries: 0 },
        Message::Store { op, key: cell(), entry: entry(u64::MAX, 1) },
        Message::StoreMany { op, entries: vec![] },
        Message::StoreMany { op, entries: vec![(cell(), entry(1, 1))] },
        Message::Outlived { incarnation: Incarnation::new(u32::MAX) },
    ];
    let mut rig = Rig::new(Config::default().trusting_disks(), 3);
    for (name, messages) in [("late", &late[..]), ("dropped", &dropped)] {
        for (count, message) in (1..).zip(messages) {
            assert_eq!(rig.tell(2, message.clone()), []);
            assert_eq!(rig.gauge(n(1), name), count, "{message:?}");
        }
    }
}

/// Each reply belongs to another phase or another version of the operation.
#[test]
fn mismatched_reply_is_late_and_does_not_advance_a_request() {
    let put = |key: Key| Request::put(key, "value");
    for (request, has_promises) in [
        (put("key".into()), true),
        (Request::get("stale"), true),
        (put(Key::cell("key")), true),
        (put(Key::cell("key")), false),
    ] {
        let mut rig = Rig::new(Config::default(), 3);
        rig.store("stale", entry(1, 1));
        let id = rig.request(n(1), request.clone());
        if has_promises {
            rig.deliver(delaying(is_store));
        }
        let (Message::Store { op, .. } | Message::Prepare { op, .. }) = rig.wire[0].message else {
            panic!("{:?}", rig.wire)
        };
        let (version, late) = (version(9, 2), rig.gauge(n(1), "late"));
        for (count, message) in (late + 1..).zip([
            Message::Stored { op, version },
            Message::Kept { op, version },
            Message::Tag { op, version },
            Message::Time { op, nanos: 0 },
            Message::HeldMany { op, entries: vec![] },
            Message::Refused { op, ballot: version, promised: version },
            Message::Promised { op, ballot: version, entry: entry(1, 1), is_copy: false },
        ]) {
            assert_eq!(rig.tell(2, message.clone()), []);
            assert_eq!(rig.gauge(n(1), "late"), count, "{request:?} {message:?}");
        }
        assert_eq!(rig.answer(id), None);
        rig.run(SETTLED, all);
        assert!(rig.is_done(id));
    }
}

#[test]
fn failed_requests_are_counted_by_cause() {
    let puts = Keyspace::ALL.iter().map(|it| Request::put(it.key("key"), "value"));
    for request in puts.chain([Request::get("key"), list("", 1)]) {
        let mut rig = Rig::new(Config::default(), 3);
        let id = rig.request(n(1), request.clone());
        rig.pass(SETTLED);
        assert_eq!(rig.answer(id), Some(&Err(Error::TimedOut { replied: 1, needed: 2 })));
        assert_eq!(gauges(&rig, ["timeouts", "unavailable", "suspected"]), [1, 0, 2]);
        assert!(rig.gauge(n(1), "resends") > 0 || matches!(request, Request::List { .. }));
        rig.request(n(1), request);
        assert_eq!(gauges(&rig, ["timeouts", "unavailable", "operations"]), [1, 1, 0]);
    }
}

#[test]
fn healthy_requests_leave_nothing_to_resend_or_repair() {
    let mut rig = Rig::new(Config::default(), 3);
    for key in Keyspace::ALL.iter().map(|it| it.key("key")) {
        let get = Request::get(key.clone());
        for request in [get.clone(), Request::put(key.clone(), "value"), get, Request::delete(key)]
        {
            rig.done(n(1), request);
            assert_eq!(rig.gauge(n(1), "operations"), 0);
        }
    }
    rig.run(5 * SETTLED, all);
    assert_eq!(gauges(&rig, ["resends", "repairs", "write-backs", "restamps", "dropped"]), [0; 5]);
    assert_eq!(rig.gauge(n(1), "collected"), 2);
    assert_eq!(rig.events, []);
}

/// The reply of n2 completes the quorum, and n3 is the straggler.
#[test]
fn read_repairs_a_stale_replica_once() {
    for (keyspace, stale, repair, expected) in [
        (Keyspace::Register, 2, Repair::WriteBack, [1, 0]),
        (Keyspace::Register, 3, Repair::WriteBack, [0, 1]),
        (Keyspace::Register, 2, Repair::Background, [0, 1]),
        (Keyspace::Siblings, 2, Repair::WriteBack, [1, 0]),
        (Keyspace::Latest, 2, Repair::WriteBack, [0, 1]),
        (Keyspace::Cell, 2, Repair::WriteBack, [0, 1]),
        (Keyspace::Cell, 3, Repair::WriteBack, [0, 1]),
        (Keyspace::Cell, 3, Repair::Off, [0, 0]),
    ] {
        let (mut rig, key) =
            (Rig::new(Config::default().with_repair(repair), 3), keyspace.key("key"));
        rig.done_with(n(1), Request::put(key.clone(), "value"), dropping(sent_to(n(stale))));
        rig.send(n(1), Request::get(key.clone()), delaying(sent_to(n(3))));
        rig.deliver(all);
        assert_eq!(gauges(&rig, ["write-backs", "repairs"]), expected, "{key} on n{stale}");
        assert_eq!(rig.node(n(stale)).entry(&key).value.is_some(), repair != Repair::Off);
    }
}

#[test]
fn clock_problems_are_counted() {
    let (mut rig, key) = (Rig::new(Config::default(), 3), Key::latest("key"));
    rig.store(key.clone(), entry(1 << 60, 1));
    rig.done(n(1), Request::put(key.clone(), "value"));
    rig.set_ahead(n(1), Duration::from_millis(501));
    rig.send(n(1), Request::put(key, "value").at(Level::All), all);
    assert_eq!(gauges(&rig, ["restamps", "clock-refusals", "unavailable"]), [1; 3]);
}

#[test]
fn outage_emits_each_event_once() {
    for keyspace in Keyspace::ALL {
        let (mut rig, node) = (Rig::new(Config::default().with_hints_max(2), 3), n(3));
        for name in ["a", "b", "c"] {
            rig.request(n(1), Request::put(keyspace.key(name), "value"));
            rig.run(SETTLED, among(&[n(1), n(2)]));
        }
        assert!(
            matches!(rig.done(n(1), Request::Status), Reply::Status(it) if it.hints_dropped == 1)
        );
        rig.run(SETTLED, all);
        let events = rig.events.iter().filter(|it| it.0 == n(1)).map(|it| it.1.clone());
        let expected = [
            Event::Suspected { node },
            Event::HintDropped { node, key: keyspace.key("c") },
            Event::Recovered { node },
            Event::HintsDrained { node },
        ];
        assert_eq!(Vec::from_iter(events), expected);
        assert_eq!(gauges(&rig, ["hints-replayed", "timeouts"]), [2, 0]);
    }
}

#[test]
fn each_batched_timeout_is_counted() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.requests(n(1), vec![Request::put("key", "value"); 5]);
    rig.pass(SETTLED);
    assert_eq!(rig.gauge(n(1), "timeouts"), 5);
}

#[test]
fn batch_of_two_reads_counts_as_two_operations() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.requests(n(1), vec![Request::get("key"); 2]);
    assert_eq!(rig.gauge(n(1), "operations"), 2);
}
