//! Last-write-wins keys: a write takes one round trip, and clock skew loses no write.

use std::time::Duration;

use cluster::NodeId;
use quorum::{Config, Error, Guarantee, Key, Level, Message, Reply, Request, Value};

use crate::rig::{Rig, n};
use crate::wire::{Letter, all, among, collection_at, delaying, dropping, is_store};

fn key() -> Key {
    Key::latest("key")
}

fn put(value: &str) -> Request {
    Request::put(key(), value)
}

#[track_caller]
fn read(rig: &mut Rig, node: NodeId) -> Option<Value> {
    rig.read(node, key().as_str(), all).0
}

#[test]
fn last_write_wins_put_takes_one_round_trip_after_the_first_clock_check() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), put("first"));
    let write = rig.request(n(1), put("second"));
    let messages = rig.deliver_recorded();
    let is_write =
        |it: &Letter| matches!(it.message, Message::Store { .. } | Message::Stored { .. });
    assert!(messages.len() == 4 && messages.iter().all(is_write), "{messages:?}");
    let Some(Ok(Reply::Written { guarantee, .. })) = rig.answer(write) else { panic!("no answer") };
    assert_eq!(*guarantee, Guarantee::Regular);
    assert_eq!(read(&mut rig, n(3)), Some("second".into()));
    assert_eq!(rig.read(n(3), "key", all).0, None, "the register of that name is another key");
}

#[test]
fn simultaneous_last_write_wins_puts_are_batched_and_keep_their_order() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), put("first"));
    rig.requests(n(1), ["a", "b", "c"].map(put).into());
    assert_eq!(rig.deliver_recorded().len(), 4);
    assert_eq!(read(&mut rig, n(2)), Some("c".into()));
}

/// n1 writes with a clock that is ahead, but within the drift bound. n3 misses that write and writes next. Returns the
/// value read afterwards.
pub(crate) fn after_a_clock_that_is_behind(config: Config) -> Option<Value> {
    let mut rig = Rig::new(config, 3);
    rig.set_ahead(n(1), Duration::from_millis(400));
    rig.send(n(1), put("earlier"), among(&[n(1), n(2)]));
    rig.done_with(n(3), put("later"), among(&[n(2), n(3)]));
    read(&mut rig, n(2))
}

#[test]
fn write_from_a_slow_clock_is_not_lost() {
    assert_eq!(after_a_clock_that_is_behind(Config::default()), Some("later".into()));
}

#[test]
fn node_that_has_stored_a_later_timestamp_writes_in_one_round_trip() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.set_ahead(n(1), Duration::from_millis(400));
    rig.done(n(1), put("earlier"));
    rig.done(n(3), put("later"));
    assert_eq!(rig.gauge(n(3), "restamps"), 0);
    assert_eq!(read(&mut rig, n(2)), Some("later".into()));
}

#[test]
fn write_after_a_partly_collected_tombstone_is_not_lost() {
    let mut rig = Rig::new(Config::default().with_clock_drift_max(Duration::from_secs(60)), 3);
    rig.set_ahead(n(3), Duration::from_secs(30));
    rig.done(n(3), Request::delete(key()));
    rig.run(Duration::from_secs(3), dropping(collection_at(n(3))));
    assert_eq!([1, 2, 3].map(|node| rig.gauge(n(node), "tombstones")), [0, 0, 1]);
    // The restart makes n1 forget the timestamps it has seen.
    rig.restart(n(1));
    rig.send(n(1), put("again"), among(&[n(1), n(2)]));
    assert_eq!(rig.gauge(n(1), "restamps"), 1);
    assert_eq!(rig.read(n(3), key().as_str(), among(&[n(2), n(3)])), "again");
    assert_eq!(rig.violation, None);
}

/// Makes the clock of n1 jump ahead after its first write, and returns the result of its second write.
pub(crate) fn after_a_jump(config: Config) -> (Rig, Result<(), Error>) {
    let mut rig = Rig::new(config, 3);
    rig.done(n(1), put("before"));
    rig.set_ahead(n(1), Duration::from_secs(1));
    let write = rig.send(n(1), put("from the future"), all);
    let end = rig.answer(write).expect("an answer").clone().map(drop);
    (rig, end)
}

#[test]
fn node_refuses_last_write_wins_puts_while_its_clock_skew_exceeds_the_limit() {
    let (mut rig, end) = after_a_jump(Config::default());
    let error = end.unwrap_err();
    assert!(error.is_clock_drift() && error.is_without_effect(), "{error:?}");
    assert!(error.to_string().contains("clock differs too much"), "{error}");
    assert_eq!(rig.gauge(n(1), "clock-refusals"), 1);
    assert_eq!(read(&mut rig, n(1)), Some("before".into()));
    rig.done(n(1), Request::put("a register", "needs no clock"));
    rig.done(n(2), put("by a right clock"));

    rig.set_ahead(n(1), Duration::ZERO);
    rig.done(n(1), put("set right"));
    assert_eq!(read(&mut rig, n(3)), Some("set right".into()));
}

#[test]
fn node_that_starts_with_a_slow_clock_refuses_writes() {
    let mut rig = Rig::new(Config::default(), 3);
    [2, 3].into_iter().for_each(|node| rig.set_ahead(n(node), Duration::from_secs(3_600)));
    let write = rig.request(n(1), put("from the past"));
    let messages = rig.deliver_recorded();
    assert!(rig.answer(write).is_some_and(|it| it.as_ref().is_err_and(|it| it.is_clock_drift())));
    assert!(!messages.iter().any(is_store), "{messages:?}");
}

#[test]
fn slow_reply_is_not_mistaken_for_clock_drift() {
    let mut rig = Rig::new(Config::default().with_clock_drift_max(Duration::from_millis(10)), 3);
    let write = rig.request(n(1), put("value"));
    let is_time = |letter: &Letter| matches!(letter.message, Message::Time { .. });
    rig.deliver(delaying(is_time));
    rig.pass(Duration::from_millis(90));
    rig.deliver(all);
    assert!(rig.is_done(write), "{:?}", rig.answer(write));
}

#[test]
fn dead_replicas_are_not_mistaken_for_clock_drift() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.run(Duration::from_secs(1), among(&[n(1)]));
    let write = rig.request(n(1), put("value"));
    assert_eq!(rig.answer(write), Some(&Err(Error::Unavailable { live: 1, needed: 2 })));
    assert!(!Error::Unavailable { live: 1, needed: 2 }.is_clock_drift());
}

#[test]
fn guarantee_is_convergent_when_write_quorums_need_not_overlap() {
    let mut rig = Rig::new(Config::default().with_quorums(3, 3, 1), 3);
    let replies = [put("value"), Request::get(key())].map(|request| rig.done(n(1), request));
    for reply in replies {
        let (Reply::Written { guarantee, .. } | Reply::Value { guarantee, .. }) = reply else {
            panic!("{reply:?}")
        };
        assert_eq!(guarantee, Guarantee::Convergent);
    }
}

/// At level `One`, n3 does not compare its clock with any other node.
#[test]
fn future_timestamp_does_not_affect_other_keys() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.set_ahead(n(3), Duration::from_secs(3_600));
    rig.done(n(3), Request::delete(key()).at(Level::One));
    rig.set_ahead(n(3), Duration::ZERO);
    rig.run(Duration::from_secs(5), all);
    let writes =
        rig.requests(n(1), vec![Request::put(Key::latest("other"), "value"), put("again")]);
    rig.deliver(all);
    assert!(writes.iter().all(|&write| rig.is_done(write)));
    assert_eq!(read(&mut rig, n(2)), Some("again".into()));
    let stamp = rig.node(n(2)).entry(&Key::latest("other")).version.counter();
    assert!(Duration::from_nanos(stamp) < Duration::from_secs(10), "{stamp}");
    assert_eq!((rig.gauge(n(1), "operations"), rig.violation), (0, None));
}
