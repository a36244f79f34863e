//! Failure detection, failing fast, and hinted handoff.

use std::assert_matches;
use std::cell::Cell;
use std::time::Duration;

use cluster::sim::Sim;
use cluster::{ClockFault, Cluster, DiskFault, Fault};
use quorum::{Config, Error, Guarantee, Key, Message, Repair, Replica, Reply, Request, Versioning};

use crate::rig::{Rig, SETTLED, gauge, n};
use crate::simulation::{call, crash, idle, restart, simulate, up};
use crate::wire::{Fate, Letter, all, among, dropping, is_store, sent_to};

#[test]
fn request_fails_fast_when_too_few_replicas_are_live() {
    for seed in 0..50 {
        let mut sim = simulate(Config::default(), 3, seed);
        let (put, _) = call(&mut sim, n(1), Request::put("key", "value"));
        put.expect("all are up");
        crash(&mut sim, n(2));
        crash(&mut sim, n(3));
        // n1 has not detected the crashes yet, so the read runs until its timeout.
        let (read, took) = call(&mut sim, n(1), Request::get("key"));
        assert!(matches!(read, Err(Error::TimedOut { .. })), "seed {seed}: {read:?}");
        assert!(took >= Config::default().timeout(), "seed {seed}: {took:?}");
        idle(&mut sim, SETTLED);
        for request in [Request::get("key"), Request::put("key", "other"), Request::delete("key")] {
            let (response, took) = call(&mut sim, n(1), request);
            assert_eq!(response, Err(Error::Unavailable { live: 1, needed: 2 }), "seed {seed}");
            assert!(took < Duration::from_millis(5), "seed {seed}: too slow, {took:?}");
        }
        let held = up(&sim, n(1)).entry(&Key::from("key"));
        assert_eq!(held.version.counter(), 1, "seed {seed}: nothing was written");
        restart(&mut sim, n(2));
        idle(&mut sim, SETTLED);
        let (read, _) = call(&mut sim, n(1), Request::get("key"));
        assert!(matches!(read, Ok(Reply::Value { value: Some(_), .. })), "seed {seed}: {read:?}");
    }
}

/// Operations that have replied must not wait for a suspected node. Otherwise one dead node would exhaust the operation
/// limit of the other nodes.
#[test]
fn operations_do_not_wait_for_a_suspected_node() {
    let mut rig = Rig::new(Config::default().with_operations_max(1), 3);
    let between = |letter: &Letter| among(&[n(1), n(2)])(letter);
    rig.run(SETTLED, between);
    assert!(!rig.node(n(1)).believes_live(n(3)));
    for nth in 0..100 {
        let key = format!("key {nth}");
        for request in [Request::put(key.as_str(), "value"), Request::get(key.as_str())] {
            rig.done_with(n(1), request, between);
        }
    }
    // The writes that n3 missed were stored as hints.
    rig.run(2 * SETTLED, all);
    for nth in 0..100 {
        assert_eq!(rig.entry(n(3), &format!("key {nth}")).value, Some("value".into()));
    }
}

/// The third replica replies to probes and queries, but its disk is stalled.
#[test]
fn lagging_replica_is_skipped_and_does_not_block_clients() {
    const MAX: usize = 20;
    let config = Config::default().with_operations_max(MAX).with_timeout(Duration::from_secs(60));
    let mut sim = simulate(config, 3, 1);
    idle(&mut sim, SETTLED);
    let disk =
        |stalled| Fault::Disk { node: n(3), disk: DiskFault { stalled, ..DiskFault::default() } };
    sim.inject(&disk(true)).expect("a valid fault");
    for nth in 0..10 * MAX {
        let (put, _) = call(&mut sim, n(1), Request::put(format!("key {nth}"), "value"));
        assert!(put.is_ok(), "key {nth}: {put:?}");
        idle(&mut sim, Duration::from_millis(20));
    }
    assert!(up(&sim, n(1)).believes_live(n(3)));
    let (put, _) = call(&mut sim, n(1), Request::put("other", "value"));
    assert!(put.is_ok() && gauge(up(&sim, n(1)), "operations") < MAX as u64, "{put:?}");
    assert_eq!(up(&sim, n(3)).entry(&"other".into()).value, None);
    // The lagging replica still receives a write if the quorum needs it.
    crash(&mut sim, n(2));
    let put = sim.submit(n(1), Request::put("needed", "value"));
    idle(&mut sim, SETTLED);
    assert_eq!(up(&sim, n(3)).entry(&"needed".into()).value, Some("value".into()));
    sim.inject(&disk(false)).expect("a valid fault");
    let answer = sim.poll(sim.now() + SETTLED).expect("an answer");
    assert!(answer.request == put && matches!(answer.outcome, Ok(Ok(_))), "{answer:?}");
    idle(&mut sim, 10 * SETTLED);
    assert_eq!(gauge(up(&sim, n(3)), "keys"), 10 * MAX as u64 + 2);
    assert_eq!(gauge(up(&sim, n(1)), "hints"), 0);
}

#[test]
fn silent_replica_does_not_make_cas_writes_exhaust_the_operation_limit() {
    let mut rig = Rig::new(Config::default().with_operations_max(4), 3);
    let between = |letter: &Letter| among(&[n(1), n(2)])(letter);
    let keys = || (0..100).map(|nth| Key::cell(format!("key {nth}")));
    for key in keys() {
        rig.done_with(n(1), Request::put(key.clone(), "value"), between);
    }
    rig.run(3 * SETTLED, all);
    for key in keys() {
        assert_eq!(rig.node(n(3)).entry(&key).value, Some("value".into()), "{key}");
    }
}

/// With R = 1 and W = 3, one replica could serve a read. But write-back guarantees that three replicas have the
/// returned value, so the read needs all three.
#[test]
fn a_read_that_must_write_back_needs_a_write_quorum() {
    let mut sim = simulate(Config::default().with_quorums(3, 1, 3), 3, 1);
    crash(&mut sim, n(3));
    idle(&mut sim, SETTLED);
    let (read, _) = call(&mut sim, n(1), Request::get("key"));
    assert_eq!(read, Err(Error::Unavailable { live: 2, needed: 3 }));
}

/// A write also queries R replicas for their versions. Only a read without write-back can succeed with fewer replicas.
#[test]
fn read_or_write_quorum_of_all_makes_requests_fail_while_a_replica_is_down() {
    let asked = |config: Config| {
        let mut sim = simulate(config, 3, 1);
        idle(&mut sim, SETTLED);
        crash(&mut sim, n(3));
        idle(&mut sim, SETTLED);
        let (write, _) = call(&mut sim, n(1), Request::put("key", "value"));
        let (read, _) = call(&mut sim, n(1), Request::get("key"));
        (write, read)
    };
    let refusal = || Err(Error::Unavailable { live: 2, needed: 3 });
    let [one, all] = [(1, 3), (3, 1)].map(|(r, w)| Config::default().with_quorums(3, r, w));
    assert_eq!(asked(one.clone()), (refusal(), refusal()));
    assert_eq!(asked(all), (refusal(), refusal()));
    let (write, read) = asked(one.with_repair(Repair::Background));
    assert_eq!(write, refusal());
    assert_matches!(read, Ok(Reply::Value { guarantee: Guarantee::Regular, .. }));
}

/// Suspicion starts exactly after `suspect_after`. It must not start sooner, because a few lost messages prove nothing.
#[test]
fn node_is_suspected_exactly_after_the_suspicion_timeout() {
    let mut rig = Rig::new(Config::default().with_quorums(2, 1, 2), 2);
    let mut silent = Duration::ZERO;
    let mut was_probed = false;
    while rig.node(n(1)).believes_live(n(2)) {
        rig.pass(Duration::from_millis(1));
        was_probed |= rig.wire.iter().any(|letter| letter.to == n(2));
        rig.deliver(|_| Fate::Drop);
        silent += Duration::from_millis(u64::from(was_probed));
    }
    let after = Config::default().suspect_after();
    assert!((after..=after + Duration::from_millis(2)).contains(&silent), "{silent:?}");
    // A single reply marks the node as live again.
    rig.run(Config::default().probe_interval(), all);
    assert!(rig.node(n(1)).believes_live(n(2)));
}

#[test]
fn a_node_that_was_paused_does_not_suspect_the_others() {
    for seed in 0..20 {
        let mut sim = simulate(Config::default(), 3, seed);
        idle(&mut sim, SETTLED);
        sim.inject(&Fault::Pause { node: n(1) }).expect("a valid fault");
        idle(&mut sim, Duration::from_secs(10));
        let others = |sim: &Sim<Replica>| up(sim, n(2)).believes_live(n(1));
        assert!(!others(&sim), "seed {seed}");
        sim.inject(&Fault::Resume { node: n(1) }).expect("a valid fault");
        let (read, _) = call(&mut sim, n(1), Request::get("key"));
        assert!(read.is_ok(), "seed {seed}: {read:?}");
        idle(&mut sim, SETTLED);
        assert!(others(&sim), "seed {seed}: n1 is live again");
    }
}

/// Receiving messages from a node is not enough. The node must reply to probes.
#[test]
fn unreachable_node_is_suspected_although_it_sends_messages() {
    let mut sim = simulate(Config::default(), 3, 1);
    sim.inject(&Fault::Cut { from: vec![n(1)], to: vec![n(2)] }).expect("a valid fault");
    idle(&mut sim, SETTLED);
    let believes =
        |sim: &Sim<Replica>, of, about| sim.node(of).is_some_and(|node| node.believes_live(about));
    assert!(!believes(&sim, n(1), n(2)), "n2 receives no probe from n1");
    assert!(!believes(&sim, n(2), n(1)), "n2 receives no reply from n1");
    assert!(believes(&sim, n(3), n(1)) && believes(&sim, n(3), n(2)));
}

#[test]
fn hints_survive_a_coordinator_crash_and_are_delivered_when_the_replica_returns() {
    for seed in 0..30 {
        let mut sim = simulate(Config::default(), 3, seed);
        crash(&mut sim, n(3));
        idle(&mut sim, SETTLED);
        for number in 0..200 {
            let (put, _) = call(&mut sim, n(1), Request::put(format!("key{number}"), "value"));
            put.expect("two are up");
        }
        let (delete, _) = call(&mut sim, n(1), Request::delete("key7"));
        delete.expect("two are up");
        assert_eq!(gauge(up(&sim, n(1)), "hints"), 200, "seed {seed}: one hint per key");
        // The hints are on disk, so they survive a crash of the coordinator.
        idle(&mut sim, SETTLED);
        crash(&mut sim, n(1));
        restart(&mut sim, n(1));
        assert_eq!(gauge(up(&sim, n(1)), "hints"), 200, "seed {seed}");
        restart(&mut sim, n(3));
        // Hints are replayed at 64 per 100 ms, so 200 hints take four rounds.
        idle(&mut sim, Duration::from_millis(150));
        let after_one = gauge(up(&sim, n(1)), "hints");
        assert!(after_one > 0 && after_one < 200, "seed {seed}: throttled, {after_one} left");
        idle(&mut sim, SETTLED);
        assert_eq!(gauge(up(&sim, n(1)), "hints"), 0, "seed {seed}");
        let nodes = [1, 2, 3].map(|number| up(&sim, n(number)));
        quorum::invariants::converged(nodes).unwrap_or_else(|what| panic!("seed {seed}: {what}"));
        assert_eq!(gauge(up(&sim, n(3)), "keys"), 199, "seed {seed}: one was deleted");
    }
}

#[test]
fn hints_do_not_count_toward_the_quorum() {
    let mut rig = Rig::new(Config::default(), 3);
    let write = rig.send(n(1), Request::put("key", "value"), dropping(is_store));
    rig.pass(Config::default().timeout());
    assert_eq!(rig.answer(write), Some(&Err(Error::Unknown { acked: 1, needed: 2 })));
    assert_eq!(rig.gauge(n(1), "hints"), 2, "the write may still take effect");
    rig.run(SETTLED, all);
    assert_eq!(rig.gauge(n(1), "hints"), 0);
    assert_eq!(rig.read(n(3), "key", all), "value");
}

#[test]
fn hints_are_bounded_and_dropped_hints_are_counted() {
    let mut rig = Rig::new(Config::default().with_hints_max(2), 3);
    let not_n3 = dropping(sent_to(n(3)));
    for key in ["a", "b", "c", "d"] {
        rig.send(n(1), Request::put(key, "value"), not_n3);
    }
    rig.run(SETTLED, not_n3);
    assert_eq!((rig.gauge(n(1), "hints"), rig.gauge(n(1), "hints-dropped")), (2, 2));
    // A dropped hint is counted once, although storing it fails twice: when the write is sent to n3, and when it is
    // abandoned.
    assert!(!rig.node(n(1)).believes_live(n(3)));
    rig.request(n(1), Request::put("e", "value"));
    rig.run(SETTLED, not_n3);
    assert_eq!((rig.gauge(n(1), "hints"), rig.gauge(n(1), "hints-dropped")), (2, 3));
    // A newer hint replaces an older hint for the same key.
    rig.request(n(1), Request::put("a", "newer"));
    rig.run(SETTLED, not_n3);
    assert_eq!((rig.gauge(n(1), "hints"), rig.gauge(n(1), "hints-dropped")), (2, 3));
    rig.run(SETTLED, all);
    assert_eq!(rig.gauge(n(1), "hints"), 0);
    assert_eq!(rig.entry(n(3), "a"), rig.entry(n(1), "a"));
    // The next read repairs the key whose hint was dropped.
    assert_ne!(rig.entry(n(3), "d"), rig.entry(n(1), "d"));
    assert_eq!(rig.read(n(2), "d", all), "value");
    assert_eq!(rig.entry(n(3), "d"), rig.entry(n(1), "d"));
    assert_eq!(rig.violation, None);
}

/// Hints are limited by total size as well as by count, so a few large hints cannot exceed the memory budget.
#[test]
fn hints_are_bounded_in_bytes_and_sent_a_few_at_a_time() {
    let value = "v".repeat((1 << 19) - 1);
    let mut rig = Rig::new(Config::default().with_hint_bytes_max(5 << 19), 3);
    let not_n3 = dropping(sent_to(n(3)));
    for key in ["a", "b", "c", "d", "e", "f"] {
        rig.send(n(1), Request::put(key, value.as_str()), not_n3);
    }
    rig.run(SETTLED, not_n3);
    assert_eq!((rig.gauge(n(1), "hints"), rig.gauge(n(1), "hints-dropped")), (5, 1));
    let sent = Cell::new(0);
    let counted = |letter: &Letter| {
        sent.set(sent.get() + u32::from(matches!(letter.message, Message::Hint { .. })));
        Fate::Deliver
    };
    while sent.get() == 0 {
        rig.run(Config::default().probe_interval(), counted);
    }
    assert_eq!(sent.get(), 1, "the first batch is small");
    rig.run(SETTLED, counted);
    assert_eq!((sent.get(), rig.gauge(n(1), "hints")), (5, 0));
}

#[test]
fn batches_of_hints_grow_while_they_arrive_in_time() {
    let (mut rig, not_n3) = (Rig::new(Config::default(), 3), dropping(sent_to(n(3))));
    for key in 0..200 {
        rig.send(n(1), Request::put(format!("{key:03}"), vec![0; (32 << 10) - 3]), not_n3);
    }
    rig.run(SETTLED, not_n3);
    let mut next_batch = |fate: Fate| {
        let count = Cell::new(0);
        while count.get() == 0 {
            rig.run(Config::default().probe_interval(), |letter| match letter.message {
                Message::Hint { .. } => {
                    count.set(count.get() + 1);
                    fate
                }
                // Anti-entropy would deliver the values too.
                Message::Compare { .. } => Fate::Drop,
                _ => Fate::Deliver,
            });
        }
        count.get()
    };
    assert_eq!([Fate::Deliver; 7].map(&mut next_batch), [1, 2, 4, 8, 16, 32, 32]);
    assert_eq!([Fate::Drop; 3].map(&mut next_batch), [32, 16, 8]);
    assert_eq!([Fate::Deliver; 3].map(&mut next_batch), [4, 4, 8]);
}

/// Checks that hints are resent with exponential backoff. Unacknowledged hints may still be in flight, and resending
/// them every 100 ms could saturate a slow link forever.
#[track_caller]
fn check_waits_for_hints(first_arrives: bool) {
    let mut rig = Rig::new(Config::default(), 3);
    let is_lost = |letter: &Letter, arrives: bool| match &letter.message {
        Message::Store { .. } => letter.to == n(3),
        Message::Hint { key, .. } => !(arrives && *key == Key::from("a")),
        _ => false,
    };
    for key in ["a", "b"] {
        rig.request(n(1), Request::put(key, "value"));
    }
    rig.run(Config::default().timeout(), dropping(|letter| is_lost(letter, false)));
    let sent = Cell::new(0);
    let slow = |letter: &Letter| {
        let is_second =
            matches!(&letter.message, Message::Hint { key, .. } if *key == Key::from("b"));
        sent.set(sent.get() + usize::from(is_second));
        is_lost(letter, first_arrives)
    };
    let mut after = Vec::new();
    for tenth in 0..64 {
        rig.run(Config::default().probe_interval(), dropping(slow));
        after.resize(sent.get(), tenth);
    }
    let waits: Vec<i32> = after.array_windows().map(|&[first, next]| next - first).collect();
    assert_eq!(waits, [1, 2, 4, 8, 16, 16, 16]);
    assert!(rig.node(n(1)).believes_live(n(3)));
    rig.run(16 * Config::default().probe_interval(), all);
    assert_eq!(rig.gauge(n(1), "hints"), 0);
}

#[test]
fn unacknowledged_hints_are_resent_with_exponential_backoff() {
    check_waits_for_hints(false);
    check_waits_for_hints(true);
}

/// A value that does not fit in a message would be stored only on its coordinator.
#[test]
fn a_value_that_is_too_large_is_refused() {
    let mut rig = Rig::new(Config::default().with_entry_bytes_max(10), 3);
    let refused = rig.send(n(1), Request::put("key", "12345678"), all);
    assert_eq!(rig.answer(refused), Some(&Err(Error::TooLarge { bytes: 11, limit: 10 })));
    rig.done(n(1), Request::put("key", "1234567"));
}

#[test]
fn a_late_hint_does_not_undo_a_newer_write() {
    let mut rig = Rig::new(Config::default(), 3);
    let not_n3 = dropping(sent_to(n(3)));
    rig.request(n(1), Request::put("key", "old"));
    rig.run(SETTLED, not_n3);
    assert_eq!(rig.gauge(n(1), "hints"), 1);
    rig.done(n(2), Request::put("key", "new"));
    assert_eq!(rig.entry(n(3), "key"), rig.entry(n(2), "key"));
    rig.run(SETTLED, all);
    assert_eq!(rig.gauge(n(1), "hints"), 0);
    assert_eq!(rig.read(n(3), "key", all), "new");
    assert_eq!(rig.violation, None);
}

/// With wall-clock versions, a later write from a slow clock is lost although it was acknowledged.
#[test]
fn wall_clock_versioning_loses_an_acknowledged_write_from_a_slow_clock() {
    let values = |versioning| {
        let config = Config::default().with_versioning(versioning);
        let promised = config.guarantee();
        let mut sim = simulate(config, 3, 7);
        let clock = ClockFault { drift_ppm: 0, jump_nanos: -10_000_000_000 };
        sim.inject(&Fault::Clock { node: n(2), clock }).expect("a valid fault");
        for (node, value) in [(n(1), "first"), (n(2), "second")] {
            let (put, _) = call(&mut sim, node, Request::put("key", value));
            let Ok(Reply::Written { guarantee, .. }) = put else { panic!("{put:?}") };
            assert_eq!(guarantee, promised);
        }
        let (read, _) = call(&mut sim, n(3), Request::get("key"));
        let Ok(Reply::Value { value: Some(value), guarantee, .. }) = read else { panic!() };
        assert_eq!(guarantee, promised);
        (value, promised)
    };
    assert_eq!(values(Versioning::WallClock), ("first".into(), Guarantee::Convergent));
    assert_eq!(values(Versioning::Tagged), ("second".into(), Guarantee::Linearizable));
}

#[test]
fn status_reports_keys_hints_and_liveness() {
    let mut sim = simulate(Config::default(), 4, 3);
    crash(&mut sim, n(4));
    idle(&mut sim, SETTLED);
    for number in 0..20 {
        call(&mut sim, n(1), Request::put(format!("key{number}"), "value")).0.expect("two are up");
    }
    let (status, _) = call(&mut sim, n(1), Request::Status);
    let Ok(Reply::Status(status)) = status else { panic!("{status:?}") };
    assert_eq!(status.live, [(n(1), true), (n(2), true), (n(3), true), (n(4), false)]);
    let incarnation = up(&sim, n(1)).incarnation();
    assert_eq!((status.node, status.incarnation), (n(1), incarnation));
    let of_n4 = |number: &u32| {
        let key = Key::from(format!("key{number}"));
        up(&sim, n(1)).ring().replicas(&key).contains(&n(4))
    };
    assert_eq!(status.hints, (0..20).filter(of_n4).count());
    assert_eq!(status.guarantee, Guarantee::Linearizable);
    assert!(status.keys > 0 && status.keys < 20, "it holds {} of 20", status.keys);
}
