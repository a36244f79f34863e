//! Shared steps of the tests that use the simulator.

use std::time::Duration;

use cluster::sim::{Options, Sim};
use cluster::{Cluster, Fault, Members, NodeId};
use quorum::{Config, Replica, Request, Response};

pub(crate) fn simulate(config: Config, nodes: usize, seed: u64) -> Sim<Replica> {
    let members = Members::first(nodes).expect("a cluster");
    Sim::new(config, members, Options::seeded(seed)).expect("valid")
}

/// Sends a request, and returns the response and its latency.
#[track_caller]
pub(crate) fn call(sim: &mut Sim<Replica>, node: NodeId, request: Request) -> (Response, Duration) {
    let start = sim.now();
    let id = sim.submit(node, request);
    let completion = sim.poll(start + Duration::from_secs(5)).expect("an answer");
    assert_eq!(completion.request, id);
    (completion.outcome.expect("up"), completion.at.since(start))
}

/// Advances time by `span`, during which no request may complete.
#[track_caller]
pub(crate) fn idle(sim: &mut Sim<Replica>, span: Duration) {
    let until = sim.now() + span;
    assert!(sim.poll(until).is_none(), "no request is pending");
}

pub(crate) fn crash(sim: &mut Sim<Replica>, node: NodeId) {
    sim.inject(&Fault::Crash { node }).expect("a valid fault");
}

pub(crate) fn restart(sim: &mut Sim<Replica>, node: NodeId) {
    sim.inject(&Fault::Restart { node }).expect("a valid fault");
}

/// Returns `node`, which must be up.
#[track_caller]
pub(crate) fn up(sim: &Sim<Replica>, node: NodeId) -> &Replica {
    sim.node(node).expect("up")
}
