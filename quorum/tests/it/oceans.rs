//! A simulated cluster of three distant datacentres with three nodes each.

use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::sim::{Options, Sim};
use cluster::{Members, NodeId};
use quorum::{Config, Datacentre, Replica};

use crate::rig::n;

fn nodes(place: u32) -> impl Iterator<Item = NodeId> {
    (1..=3).map(move |node| n(3 * place + node))
}

pub(crate) fn datacentres() -> impl Iterator<Item = Datacentre> {
    (0..3).map(|place| Datacentre::new(place.to_string(), nodes(place)))
}

/// Starts the nodes of [`datacentres`]. A message between two datacentres takes `millis`.
pub(crate) fn start(config: &Config, seed: u64, millis: RangeInclusive<u64>) -> Sim<Replica> {
    let members = Members::first(9).expect("a cluster");
    let mut sim = Sim::new(config.clone(), members, Options::seeded(seed)).expect("valid");
    let far = Duration::from_millis(*millis.start())..=Duration::from_millis(*millis.end());
    for (place, other) in [(0, 1), (0, 2), (1, 2)] {
        for one in nodes(place) {
            nodes(other).for_each(|other| sim.set_latency(one, other, far.clone()));
        }
    }
    sim
}
