//! Followers that the leader does not need for a majority.

use std::assert_matches;
use std::time::Duration;

use cluster::sim::{Options, Sim};
use cluster::{Cluster, Fault, Members, NodeId};
use raft::{Config, Raft, Request};

use crate::counter::{Command, Counter};

const INTERVAL: Duration = Duration::from_millis(200);

/// Writes `count` commands one after another, and returns the latency of each.
fn write(sim: &mut Sim<Raft<Counter>>, leader: NodeId, count: usize) -> Vec<Duration> {
    let mut write = || {
        let begun = sim.now();
        sim.submit(leader, Request::Write(Command::Increment));
        assert_matches!(sim.poll(begun + 10 * INTERVAL).unwrap().outcome, Ok(Ok(_)));
        sim.now().since(begun)
    };
    (0..count).map(|_| write()).collect()
}

#[test]
fn spare_receives_batches_and_replaces_a_failed_follower() {
    let config = Config::new(Counter::default())
        .with_election_timeout(30 * INTERVAL..=60 * INTERVAL)
        .with_heartbeat(10 * INTERVAL)
        .with_spare_interval(INTERVAL);
    let mut sim =
        Sim::<Raft<Counter>>::new(config, Members::first(3).unwrap(), Options::seeded(1)).unwrap();
    sim.poll(sim.now() + 300 * INTERVAL);
    let leader = *sim.members().iter().find(|&&id| sim.node(id).unwrap().is_leader()).unwrap();
    let followers = |sim: &Sim<Raft<Counter>>| {
        let mut followers = sim.node(leader).unwrap().followers();
        followers.sort_by_key(|follower| follower.matched);
        (followers[1].node, followers[1].matched.get() - followers[0].matched.get())
    };

    let mut lag_max = 0;
    for _ in 0..50 {
        assert!(write(&mut sim, leader, 1)[0] < INTERVAL / 4);
        lag_max = lag_max.max(followers(&sim).1);
    }
    assert!(lag_max >= 5, "the spare lagged by at most {lag_max} entries");

    sim.inject(&Fault::Pause { node: followers(&sim).0 }).unwrap();
    let latencies = write(&mut sim, leader, 50);
    assert!(latencies.iter().all(|&it| it < INTERVAL * 5 / 4), "{latencies:?}");
    assert!(latencies[3..].iter().all(|&it| it < INTERVAL / 4), "{latencies:?}");
}
