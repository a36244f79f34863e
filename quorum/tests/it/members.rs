//! Tests of the guards that depend on the member list of a running node.

use std::time::Duration;

use cluster::sim::{Options, Sim};
use cluster::{Cluster, Fault, Members, Node};
use quorum::{Config, Repair, Replica, Request};

use crate::rig::{Rig, gauge, n};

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

#[test]
fn hint_of_a_node_that_a_collection_did_not_wait_for_resurrects_no_key() {
    for has_fence in [false, true] {
        let mut sim =
            Sim::new(Config::default(), Members::first(4).unwrap(), Options::seeded(1)).unwrap();
        let step = |sim: &mut Sim<Replica>, node, requests: Vec<Request>| {
            requests.into_iter().for_each(|it| _ = sim.submit(n(node), it));
            (0..3).for_each(|_| run(sim));
        };
        let keys = || (0..20).map(|it| format!("key {it}"));
        let entries = |sim: &Sim<Replica>| {
            (1..=3).map(|id| sim.node(n(id)).unwrap().entries().count()).sum::<usize>()
        };
        let list = |sim: &mut Sim<Replica>, count| {
            (1..=3).for_each(|id| sim.change_members(n(id), &Members::first(count).unwrap()));
        };
        run(&mut sim);
        step(&mut sim, 1, keys().filter(|_| has_fence).map(Request::delete).collect());
        // The hints are from an incarnation that the first node has never seen.
        sim.inject(&Fault::Crash { node: n(1) }).unwrap();
        (0..2).for_each(|_| {
            sim.inject(&Fault::Crash { node: n(4) }).unwrap();
            sim.inject(&Fault::Restart { node: n(4) }).unwrap();
            run(&mut sim);
        });
        step(&mut sim, 4, keys().map(|it| Request::put(it, "old")).collect());
        assert!(gauge(sim.node(n(4)).unwrap(), "hints") > 0);
        sim.inject(&Fault::Crash { node: n(4) }).unwrap();
        sim.inject(&Fault::Restart { node: n(1) }).unwrap();
        run(&mut sim);
        let change = Some([1, 2, 3].map(n).into());
        step(
            &mut sim,
            1,
            vec![Request::Layout { change, weights: <_>::default(), is_preview: false }],
        );
        list(&mut sim, 3);
        step(&mut sim, 1, keys().map(Request::delete).collect());
        assert_eq!(entries(&sim), 0, "the tombstones are collected");

        list(&mut sim, 4);
        sim.inject(&Fault::Restart { node: n(4) }).unwrap();
        run(&mut sim);
        assert_eq!((entries(&sim), gauge(sim.node(n(4)).unwrap(), "hints")), (0, 0), "{has_fence}");
        step(&mut sim, 4, vec![Request::put("key 0", "new")]);
        assert_eq!(entries(&sim), 3, "the node can write again");
    }
}

#[test]
fn node_that_its_peers_refuse_serves_no_reads() {
    let mut rig = Rig::new(Config::default().with_quorums(3, 1, 3), 3);
    rig.done(n(1), Request::put("key", "value"));
    [1, 2].into_iter().for_each(|peer| rig.exclude(n(3), n(peer)));
    for request in [Request::get("key"), crate::replies::list("", 10)] {
        let request = rig.send(n(3), request, crate::wire::among(&[]));
        let kind = rig.answer(request).and_then(|it| it.as_ref().err()).map(|it| it.kind());
        assert_eq!(kind, Some(quorum::ErrorKind::Excluded));
    }
}
