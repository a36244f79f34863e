//! The `Store` client API on real threads.

use std::assert_matches;
use std::time::{Duration, Instant};

use cluster::threads::{Options, Threads};
use cluster::{Cluster, Fault, Members};
use quorum::{
    Answer, Condition, Config, Context, Error, ErrorKind, Guarantee, Key, Keys, Level, Repair,
    Replica, Request, Store, StoreError,
};

use crate::rig::n;

const TIMEOUT: Duration = Duration::from_secs(5);

fn start(config: Config, nodes: usize) -> (Threads<Replica>, Store) {
    let members = Members::first(nodes).expect("a cluster");
    let threads = Threads::start(config, members, Options::default()).expect("valid");
    let store = Store::new(threads.caller(), TIMEOUT);
    (threads, store)
}

/// Waits until `is_true` returns `true`. Panics after `TIMEOUT`.
#[track_caller]
fn eventually(what: &str, mut is_true: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !is_true() {
        assert!(Instant::now() < deadline, "{what} did not happen");
        std::thread::yield_now();
    }
}

#[test]
fn get_observes_put_and_delete() {
    let (threads, store) = start(Config::default(), 5);
    let first = store.put("key", "value").wait().expect("all are up");
    let read = store.get("key").wait().expect("all are up");
    assert_eq!(read.value, Some("value".into()));
    assert_eq!((read.version, read.guarantee), (first, Guarantee::Linearizable));
    let deleted = store.delete("key").wait().expect("all are up");
    assert!(deleted > first);
    assert_eq!(store.get("key").wait().expect("all are up").value, None);
    assert!(store.get("never").wait().expect("all are up").version.is_zero());
    threads.shutdown();
}

#[test]
fn get_returns_the_version_of_a_deletion_until_its_tombstone_is_collected() {
    // Anti-entropy could collect the tombstone between the two calls.
    let (threads, store) = start(Config::default().with_repair(Repair::Off), 5);
    store.put("key", "value").wait().expect("all are up");
    let deleted = store.delete("key").wait().expect("all are up");
    let read = store.get("key").wait().expect("all are up");
    assert_eq!((read.value, read.version), (None, deleted));
    threads.shutdown();
}

#[test]
fn concurrent_clients_never_see_the_version_of_a_key_decrease() {
    let (threads, store) = start(Config::default(), 3);
    std::thread::scope(|scope| {
        for _ in 0..4 {
            let store = store.clone();
            scope.spawn(move || {
                let mut last = store.put("key", "start").wait().expect("all are up");
                for number in 0..100 {
                    let read = store.get("key").wait().expect("all are up").version;
                    assert!(read >= last, "a read went back");
                    last = store.put("key", format!("{number}")).wait().expect("all are up");
                    assert!(last > read, "a write fell behind");
                }
            });
        }
    });
    threads.shutdown();
}

#[test]
fn restarted_node_catches_up_from_hints() {
    let probe = Duration::from_millis(50);
    let config = Config::default().with_probe_interval(probe).with_suspect_after(probe * 3);
    let (mut threads, store) = start(config, 3);
    threads.inject(&Fault::Crash { node: n(3) }).expect("a valid fault");
    let live = |node| {
        let status = store.status(n(1)).wait().expect("n1 is up");
        status.live.iter().any(|&(id, live)| id == node && live)
    };
    eventually("suspicion", || !live(n(3)));
    for key in ["a", "b", "c"] {
        store.put(key, "value").wait().expect("two are up");
    }
    assert_matches!(store.status(n(3)).wait(), Err(StoreError::NoAnswer(_)));
    threads.inject(&Fault::Restart { node: n(3) }).expect("a valid fault");
    eventually("hints drain", || {
        let hints = |node| store.status(n(node)).wait().expect("up").hints;
        let drained = hints(1) == 0 && hints(2) == 0;
        drained && store.status(n(3)).wait().expect("up").keys == 3
    });
    threads.shutdown();
}

/// A client fails over from a partitioned node. If all nodes are partitioned, the error reports the missing quorum.
#[test]
fn client_fails_over_from_a_partitioned_node() {
    let probe = Duration::from_millis(50);
    let config = Config::default().with_probe_interval(probe).with_suspect_after(probe * 3);
    let (mut threads, store) = start(config, 3);
    // The client prefers the node that replied last.
    store.put("key", "before").wait().expect("all are up");
    let mut cut = |groups: &[&[u32]]| {
        let groups = groups.iter().map(|group| group.iter().map(|&id| n(id)).collect()).collect();
        threads.inject(&Fault::Partition { groups }).expect("a valid fault");
    };
    let live = |node| {
        let status = store.status(node).wait().expect("the node is up");
        status.live.iter().filter(|(_, live)| *live).count()
    };
    cut(&[&[1], &[2, 3]]);
    eventually("n1 is alone", || live(n(1)) == 1);
    for key in ["a", "b", "c"] {
        store.put(key, "value").wait().expect("two are connected");
    }
    cut(&[&[1], &[2], &[3]]);
    eventually("all are alone", || [1, 2, 3].into_iter().all(|id| live(n(id)) == 1));
    let refused = store.put("key", "after").wait().expect_err("no quorum");
    assert_eq!(refused, StoreError::Refused(Error::Unavailable { live: 1, needed: 2 }));
    threads.shutdown();
}

/// When the preferred node is paused, a read fails over to the next node, and a write fails with an unknown outcome at
/// its deadline. Both calls are awaited, and a dropped call blocks neither.
#[test]
fn reads_fail_over_from_a_paused_coordinator_but_writes_time_out() {
    let (mut threads, store) = start(Config::default(), 3);
    let store = store.with_timeout(Duration::from_secs(20));
    let hasty = store.with_timeout(Duration::from_millis(100));
    pollster::block_on(async {
        // The client prefers the node that replied last.
        let written = store.put("key", "value").await.expect("all are up");
        threads.inject(&Fault::Pause { node: n(1) }).expect("a valid fault");
        drop(hasty.put("key", "dropped"));
        let (read, write) = (store.get("key"), hasty.put("other", "value"));
        let begun = Instant::now();
        let unknown = write.await.expect_err("n1 is paused");
        assert!(!unknown.is_without_effect() && begun.elapsed() < TIMEOUT, "{unknown}");
        assert_eq!(read.await.expect("the read fails over").version, written);
        threads.inject(&Fault::Resume { node: n(1) }).expect("a valid fault");
    });
    threads.shutdown();
}

#[test]
fn every_kind_of_result_survives_the_wire_format() {
    let (threads, store) = start(Config::default(), 3);
    let call = |request| store.call(request).wait().expect("all are up");
    let put = || Request::put("key", "value");
    let Answer::Written(version, _) = call(put()) else { panic!("not written") };
    assert_matches!(call(Request::get("key")), Answer::Value(it) if it.version == version);
    assert_matches!(call(put().only_if(Condition::Present)), Answer::ConditionFailed(_));
    call(Request::replace("cart", "milk", Context::default()));
    let cart = call(Request::get(Key::siblings("cart")));
    assert_matches!(cart, Answer::Siblings(it, _) if it.values == ["milk".into()]);
    let list = Request::List { prefix: "".into(), after: None, max: 10 };
    let keys = Keys { keys: vec!["key".into()], next: None };
    assert_eq!(call(list.clone()), Answer::Keys(keys, Guarantee::Regular));
    assert_matches!(call(Request::Usage), Answer::Usage(it) if it.keyspaces.len() == 4);
    assert_matches!(call(Request::Status), Answer::Status(_));
    assert_matches!(call(Request::layout(None)), Answer::Layout(it) if it.number == 1);
    assert_matches!(call(Request::layout(Some(vec![n(9)]))), Answer::LayoutRefused(_));
    assert!(store.change_layout([n(9)]).wait().is_ok_and(|it| it.refused.is_some()));
    assert_eq!(Answer::decode(&list, store.ask(put()).wait().expect("all are up")), None);
    threads.shutdown();
}

#[test]
fn large_entry_is_not_reported_as_a_reserved_key() {
    let (threads, store) = start(Config::default().with_entry_bytes_max(0), 3);
    let kind = |key: Key| match store.put(key, "value").wait() {
        Err(StoreError::Refused(error)) => error.kind(),
        other => panic!("{other:?}"),
    };
    for key in ["key".into(), Key::cell("key"), Key::siblings("key")] {
        assert_eq!(kind(key), ErrorKind::TooLarge);
    }
    assert_eq!(kind("\u{10fffe}\u{10fffe}2".into()), ErrorKind::ReservedKey);
    threads.shutdown();
}

#[test]
fn calls_pass_on_their_levels_conditions_and_weights() {
    let (threads, store) =
        start(Config::default().with_timeout(TIMEOUT).with_suspect_after(TIMEOUT), 3);
    assert_eq!(store.members(), [1, 2, 3].map(n));
    let (four, invalid) = (Level::Replicas(4), Error::InvalidQuorum { asked: 4, replication: 3 });
    assert_eq!(store.get_at("key", four).wait(), Err(invalid.into()));
    assert_eq!(store.put_at("key", "value", four).wait(), Err(invalid.into()));
    assert_eq!(store.delete_at("key", four).wait(), Err(invalid.into()));
    let claim = || store.put_if("lock", "mine", Condition::Absent).wait().expect("all are up");
    assert_eq!(claim().expect("absent"), claim().expect_err("present").version);
    let status = store.change_weights([(n(1), 1_001)]).wait().expect("all are up");
    assert_eq!(status.refused.as_deref(), Some("n1 has weight 1001, expected 1 to 1000"));
    threads.shutdown();
}

#[test]
fn errors_state_their_cause_and_effect() {
    for (error, kind, text) in [
        (Error::Unavailable { live: 1, needed: 2 }, ErrorKind::Unavailable, "1 of the key's"),
        (Error::Unavailable { live: 2, needed: 2 }, ErrorKind::ClockDrift, "clock differs"),
        (Error::Unknown { acked: 1, needed: 2 }, ErrorKind::Unknown, "unknown"),
        (Error::TimedOut { replied: 1, needed: 2 }, ErrorKind::TimedOut, "1 of 2"),
        (Error::Overloaded { operations: 7 }, ErrorKind::Overloaded, "7 operations"),
        (Error::TooLarge { bytes: 9, limit: 0 }, ErrorKind::TooLarge, "9 bytes"),
        (Error::TooLarge { bytes: 0, limit: 0 }, ErrorKind::ReservedKey, "reserves"),
    ] {
        assert!(error.kind() == kind && error.to_string().contains(text), "{error}");
        assert_eq!(StoreError::from(error).is_without_effect(), kind != ErrorKind::Unknown);
    }
}
