//! Tests that the cost of a request does not grow with the number of held locks. Work is counted, not timed.

use std::time::Duration;

use cluster::sim::{Options, Sim};
use cluster::{Cluster, Members, Node};
use dlock::{AttemptId, Config, LockNode, Request};

/// Returns the average number of locks written to snapshots per request, over 10,000 requests with `held` locks.
fn written_per_request(held: u64) -> u64 {
    const REQUESTS: u64 = 10_000;
    let config = Config::default().with_snapshot_every(100);
    let mut sim = Sim::<LockNode>::new(config, Members::first(1).unwrap(), Options::seeded(1));
    let sim = sim.as_mut().expect("the configuration is valid");
    let node = sim.members()[0];
    let until = sim.now() + Duration::from_secs(1);
    while sim.poll(until).is_some() {}
    let (mut taken, mut written) = (0, 0);
    for number in 1..=held + REQUESTS {
        let (resource, attempt) = (format!("lock {number}").into(), AttemptId::new(number));
        let ttl = Some(Duration::from_secs(3_600));
        let owner = "ann".into();
        sim.submit(node, Request::TryAcquire { resource, owner, attempt, ttl });
        // Keep 100 requests in flight, as many concurrent clients would.
        if number % 100 == 0 {
            for _ in 0..100 {
                let answer = sim.poll(sim.now() + Duration::from_secs(1)).expect("an answer");
                assert!(answer.outcome.unwrap().is_ok());
            }
        }
        let state = sim.node(node).expect("it is up");
        let gauges = state.gauges();
        let (_, now) = gauges.iter().find(|(name, _)| *name == "snapshots taken").unwrap();
        if number > held {
            written += (now - taken) * state.table().held_count() as u64;
        }
        taken = *now;
    }
    written / REQUESTS
}

#[test]
fn snapshot_cost_per_request_does_not_grow_with_the_lock_count() {
    let (few, many) = (written_per_request(1_000), written_per_request(100_000));
    // With few locks, snapshots are small and are taken at the configured interval.
    assert!(
        many <= few,
        "{many} locks written for each request, and {few} with a hundredth of them"
    );
}
