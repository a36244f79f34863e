//! Tests that shutting down the threaded runtime joins all threads and completes all pending calls.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use cluster::{Cluster, Fault, NoAnswer, NodeState};

use crate::scribe::{Answer, Ask, Config, n};
use crate::support::{inject, unavailable, unknown};
use crate::threads_calls::{LONG, outcome_of, start};

/// Returns a configuration, and an `Arc` whose reference count includes all live hosts and nodes.
fn witnessed() -> (Config, Arc<()>) {
    let config = Config::default();
    let witness = Arc::clone(&config.witness);
    (config, witness)
}

#[track_caller]
fn nobody_left(witness: &Arc<()>) {
    assert_eq!(Arc::strong_count(witness), 1);
}

#[test]
fn shutdown_joins_every_thread() {
    for _ in 0..20 {
        let (config, witness) = witnessed();
        let cluster = start(5, config);
        assert!(Arc::strong_count(&witness) > 5);
        let client = cluster.caller();
        assert_eq!(client.call(n(1), Ask::Append(1), LONG).wait(), Ok(Answer::Done));
        cluster.shutdown();
        nobody_left(&witness);
        unavailable(client.call(n(1), Ask::Count, LONG).wait());
    }
}

#[test]
fn drop_joins_every_thread() {
    for _ in 0..20 {
        let (config, witness) = witnessed();
        let cluster = start(5, config);
        let client = cluster.caller();
        drop(cluster);
        nobody_left(&witness);
        drop(client);
    }
}

#[test]
fn shutdown_stops_paused_crashed_and_busy_nodes() {
    let (config, witness) = witnessed();
    let mut cluster = start(4, config);
    inject(&mut cluster, Fault::Pause { node: n(1) });
    inject(&mut cluster, Fault::Crash { node: n(2) });
    inject(&mut cluster, Fault::Partition { groups: vec![vec![n(3)], vec![n(4)]] });
    let client = cluster.caller();
    assert_eq!(client.call(n(3), Ask::RingAtOnce(u32::MAX), LONG).wait(), Ok(Answer::Done));
    cluster.shutdown();
    nobody_left(&witness);
}

#[test]
fn shutdown_completes_pending_calls() {
    let cluster = start(2, Config::default());
    let client = cluster.caller();
    let start = Instant::now();
    std::thread::scope(|scope| {
        let waits = scope.spawn(move || client.call(n(1), Ask::Ignore, LONG).wait());
        // Wait until the node has received the request. A request that finds the inbox closed fails differently.
        while cluster.gauges(n(1)).expect("up").iter().all(|&gauge| gauge != ("inputs", 1)) {
            std::thread::yield_now();
        }
        cluster.shutdown();
        unknown(waits.join().expect("no panic"));
    });
    assert!(start.elapsed() < LONG, "the call ended before its timeout");
}

#[test]
fn shutdown_succeeds_under_load() {
    for _ in 0..10 {
        let (config, witness) = witnessed();
        let cluster = start(3, config);
        let stop = AtomicBool::new(false);
        let one = cluster.caller();
        std::thread::scope(|scope| {
            for thread in 0..4 {
                let (client, stop) = (one.clone(), &stop);
                scope.spawn(move || {
                    while !stop.load(Ordering::Relaxed) {
                        // Use a short timeout, because a request that races with the shutdown may never complete.
                        let short = std::time::Duration::from_millis(50);
                        let _ = client.call(n(1 + thread % 3), Ask::Append(1), short).wait();
                    }
                });
            }
            cluster.caller().call(n(1), Ask::Count, LONG).wait().expect("an answer");
            cluster.shutdown();
            nobody_left(&witness);
            stop.store(true, Ordering::Relaxed);
        });
    }
}

#[test]
fn shutdown_closes_subscriptions() {
    let cluster = start(2, Config::default());
    let events = cluster.subscribe();
    cluster.shutdown();
    assert!(events.iter().count() <= 2, "it ends");
}

#[test]
fn panicked_node_stays_down_and_shutdown_propagates_the_panic() {
    let (config, witness) = witnessed();
    let mut cluster = start(3, config);
    let client = cluster.caller();
    let start = Instant::now();
    let ignored = cluster.submit(n(2), Ask::Ignore);
    unknown(client.call(n(2), Ask::Panic, LONG).wait());
    assert_eq!(outcome_of(&mut cluster, ignored), Err(NoAnswer::Lost));
    // The node stays down, and the other nodes continue.
    assert_eq!(cluster.state(n(2)), NodeState::Down);
    assert!(cluster.gauges(n(2)).is_none());
    inject(&mut cluster, Fault::Restart { node: n(2) });
    assert_eq!(cluster.state(n(2)), NodeState::Down);
    unavailable(client.call(n(2), Ask::Count, LONG).wait());
    assert_eq!(client.call(n(1), Ask::Append(1), LONG).wait(), Ok(Answer::Done));
    assert!(start.elapsed() < LONG, "no call waited for its timeout");
    let panic = catch_unwind(AssertUnwindSafe(|| cluster.shutdown())).expect_err("shutdown panics");
    assert_eq!(panic.downcast_ref::<&str>(), Some(&"the scribe was told to"));
    nobody_left(&witness);
}

#[test]
fn drop_does_not_propagate_a_node_panic() {
    let (config, witness) = witnessed();
    let cluster = start(2, config);
    unknown(cluster.caller().call(n(1), Ask::Panic, LONG).wait());
    drop(cluster);
    nobody_left(&witness);
}
