//! Tests of the guards that depend on the member list of a running node.

use std::time::Duration;

use cluster::sim::{Options, Sim};
use cluster::{Cluster, Fault, Members, Node};
use quorum::{Config, Repair, Replica, Request};

use crate::rig::n;

fn run(sim: &mut Sim<Replica>) {
    let until = sim.now() + Duration::from_secs(3);
    while sim.poll(until).is_some() {}
}

fn three(config: Config) -> Sim<Replica> {
    let mut sim = Sim::new(config, Members::first(3).unwrap(), Options::seeded(1)).unwrap();
    run(&mut sim);
    sim
}

#[test]
fn joining_nodes_never_bootstrap_a_store() {
    let sim = three(Replica::joining(Config::default()));
    assert!((1..=3).all(|id| !sim.node(n(id)).unwrap().is_whole()));
}

#[test]
fn rebuild_waits_for_an_unlisted_replica_and_fetches_from_it_once_it_is_listed() {
    let mut sim = three(Config::default().with_hints_max(0).with_repair(Repair::Off));
    sim.inject(&Fault::Crash { node: n(2) }).unwrap();
    sim.submit(n(1), Request::put("key", "value"));
    run(&mut sim);
    sim.inject(&Fault::Wipe { node: n(1) }).unwrap();
    for node in [n(1), n(2)] {
        sim.inject(&Fault::Restart { node }).unwrap();
    }
    for (listed, expected) in [(2, (false, 0)), (3, (true, 1))] {
        sim.change_members(n(1), &Members::first(listed).unwrap());
        run(&mut sim);
        let node = sim.node(n(1)).unwrap();
        assert_eq!((node.is_whole(), node.entries().count()), expected);
    }
}
