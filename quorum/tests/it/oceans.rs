//! A simulated cluster of three distant datacentres with three nodes each.

use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::NodeId;
use cluster::sim::Sim;
use quorum::{Config, Datacentre, Replica};

use crate::rig::n;
use crate::simulation::simulate;

fn nodes(place: u32) -> impl Iterator<Item = NodeId> {
    (1..=3).map(move |node| n(3 * place + node))
}

pub(crate) fn datacentres() -> impl Iterator<Item = Datacentre> {
    (0..3).map(|place| Datacentre::new(place.to_string(), nodes(place)))
}

/// Starts the nodes of [`datacentres`]. A message between two datacentres takes `millis`.
pub(crate) fn start(config: &Config, seed: u64, millis: RangeInclusive<u64>) -> Sim<Replica> {
    let mut sim = simulate(config.clone(), 9, seed);
    let far = Duration::from_millis(*millis.start())..=Duration::from_millis(*millis.end());
    for (place, other) in [(0, 1), (0, 2), (1, 2)] {
        for one in nodes(place) {
            nodes(other).for_each(|other| sim.set_latency(one, other, far.clone()));
        }
    }
    sim
}
