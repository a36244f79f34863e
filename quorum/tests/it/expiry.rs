//! Keys that expire.

use std::time::Duration;

use cluster::encoding;
use quorum::{Config, Entry, Guarantee, Message, OpId, Repair, Reply, Request, Value, Version};

use crate::replies::{list, listed};
use crate::rig::{Rig, n};
use crate::wire::{Letter, all, among};

const SECOND: Duration = Duration::from_secs(1);

fn lease(value: &str) -> Request {
    Request::put("key", value).expiring(SECOND)
}

fn read(rig: &mut Rig) -> (Option<Value>, Guarantee) {
    match rig.done(n(2), Request::get("key")) {
        Reply::Value { value, guarantee, .. } => (value, guarantee),
        other => panic!("{other:?}"),
    }
}

#[test]
fn key_expires_after_its_time_to_live() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), lease("mine"));
    rig.run(SECOND / 2, all);
    let (value, guarantee) = read(&mut rig);
    let value = value.expect("the key has not expired yet");
    assert_eq!((value.as_bytes(), guarantee), (&b"mine"[..], Guarantee::Regular));
    let until = value.until().expect("the value has an expiry");
    let since_1970 = until.duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    assert_eq!(since_1970, 2 * SECOND, "one second after the write");

    rig.run(SECOND / 2, all);
    assert_eq!(read(&mut rig), (None, Guarantee::Regular));
    assert_eq!(listed(&rig.done(n(3), list("", 10))), []);
}

#[test]
fn overwriting_a_key_replaces_its_time_to_live() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), lease("old"));
    let (value, _) = read(&mut rig);
    rig.done(n(1), Request::put("key", value.expect("a value")));
    rig.run(2 * SECOND, all);
    assert_eq!(read(&mut rig), (Some("old".into()), Guarantee::Linearizable));
    rig.done(n(1), lease("new"));
    rig.run(2 * SECOND, all);
    assert_eq!(read(&mut rig).0, None);
}

/// The expired value is dropped, and older values do not come back. Without anti-entropy, the version remains as a
/// tombstone.
#[test]
fn expired_value_is_dropped_from_storage() {
    let never = Entry::NEVER.version;
    dropped(Config::default().with_repair(Repair::Off), |version| version);
    dropped(Config::default(), |_| never);
}

#[track_caller]
fn dropped(config: Config, left: impl Fn(Version) -> Version) {
    let mut rig = Rig::new(config, 3);
    rig.done(n(1), Request::put("key", "first"));
    let first = rig.entry(n(1), "key");
    rig.done(n(1), lease("second"));
    let version = left(rig.entry(n(1), "key").version);
    rig.run(70 * SECOND, all);
    for node in [1, 2, 3].map(n) {
        assert_eq!(rig.entry(node, "key"), Entry { version, value: None });
        rig.reboot(node);
        rig.deliver(all);
        assert_eq!(rig.entry(node, "key"), Entry { version, value: None }, "after a restart");
        let message = Message::Hint { key: "key".into(), entry: first.clone() };
        let from = if node == n(1) { n(2) } else { n(1) };
        rig.hand_over(Letter { from, to: node, message });
    }
    assert_eq!((read(&mut rig).0, rig.violation), (None, None));
}

/// The replica receives both the value and its expiry time from the other nodes.
#[test]
fn replica_that_missed_a_write_receives_the_value_with_its_expiry_time() {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done_with(n(1), lease("mine"), among(&[n(1), n(2)]));
    rig.run(SECOND / 2, all);
    assert_eq!(rig.entry(n(3), "key"), rig.entry(n(1), "key"));
    assert!(rig.entry(n(3), "key").value.expect("a value").until().is_some());
}

/// Earlier releases store and send values without an expiry, so that encoding must not change.
#[test]
fn value_without_expiry_keeps_its_old_encoding() {
    let version = Version::new(7, n(1), OpId { incarnation: Default::default(), count: 3 });
    for value in [None, Some("sky")] {
        let (mut ever, mut now) = (Vec::new(), Vec::new());
        encoding::encode(&(version, value.map(str::as_bytes).map(<[u8]>::to_vec)), &mut ever)
            .expect("encoding succeeds");
        let entry = Entry { version, value: value.map(Value::from) };
        encoding::encode(&entry, &mut now).expect("encoding succeeds");
        assert_eq!(now, ever);
        assert_eq!(encoding::read(&ever), Ok(entry));
    }
}

const HOUR: Duration = Duration::from_secs(3_600);

/// Returns three nodes that hold one key with a time to live of half an hour.
fn with_long_lease() -> Rig {
    let mut rig = Rig::new(Config::default(), 3);
    rig.done(n(1), Request::put("key", "mine").expiring(HOUR / 2));
    rig
}

#[test]
fn replica_whose_clock_is_ahead_does_not_delete_an_unexpired_value() {
    let mut rig = with_long_lease();
    rig.set_ahead(n(3), HOUR);
    for _ in 0..150 {
        rig.run(SECOND, all);
        assert_eq!(rig.gauge(n(3), "keys"), 1);
    }
}

#[test]
fn unexpired_value_survives_brief_forward_jumps_of_all_clocks() {
    let mut rig = with_long_lease();
    for ahead in [HOUR, Duration::ZERO, HOUR, Duration::ZERO] {
        [1, 2, 3].into_iter().for_each(|node| rig.set_ahead(n(node), ahead));
        rig.run(45 * SECOND, all);
    }
    assert_eq!(read(&mut rig).0.as_ref().map(Value::as_bytes), Some(&b"mine"[..]));
}

#[test]
fn value_expired_early_by_a_fast_clock_is_restored_from_other_replicas() {
    let mut rig = with_long_lease();
    rig.set_ahead(n(3), HOUR);
    rig.run(70 * SECOND, among(&[n(1), n(2)]));
    assert_eq!(rig.entry(n(3), "key").value, None);
    rig.set_ahead(n(3), Duration::ZERO);
    rig.run(5 * SECOND, all);
    assert_eq!(rig.entry(n(3), "key"), rig.entry(n(1), "key"));
    assert_eq!(rig.violation, None);
}

/// The digest of a range does not show which value is missing, and the earlier values exceed a step.
#[test]
fn value_expired_early_is_restored_behind_many_large_values() {
    let mut rig = with_long_lease();
    for number in 0..40 {
        let write = Request::put(format!("a{number}"), vec![7; 40 << 10].as_slice());
        rig.done(n(1), write.expiring(2 * HOUR));
    }
    rig.set_ahead(n(3), HOUR);
    rig.run(70 * SECOND, among(&[n(1), n(2)]));
    assert_eq!(rig.entry(n(3), "key").value, None);
    rig.set_ahead(n(3), Duration::ZERO);
    rig.run(5 * SECOND, all);
    assert_eq!(rig.entry(n(3), "key"), rig.entry(n(1), "key"));
}
