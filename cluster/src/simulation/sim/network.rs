//! The links between nodes.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::contract::fault::Cuts;
use crate::contract::time::nanos;
use crate::{LinkFault, Rng, Timestamp};

/// The simulated network, which decides whether and when each message arrives.
pub(super) struct Network {
    nodes: usize,
    rng: Rng,
    /// The default latency. Stored in nanoseconds because it is sampled for every message.
    latency: RangeInclusive<u64>,
    /// The latency of each directed link. Empty until the latency of some link is overridden.
    latencies: Vec<RangeInclusive<u64>>,
    /// The arrival time of the last in-order message on each directed link.
    last_arrival: Vec<Timestamp>,
    pub(super) cuts: Cuts,
    pub(super) fault: LinkFault,
    pub(super) sent: u64,
    pub(super) lost: u64,
}

/// The arrival times of a message and of its duplicate.
#[derive(Default)]
pub(super) struct Deliveries {
    pub(super) first: Option<Timestamp>,
    pub(super) duplicate: Option<Timestamp>,
}

impl Network {
    pub(super) fn new(nodes: usize, rng: Rng, latency: RangeInclusive<Duration>) -> Self {
        Self {
            nodes,
            rng,
            latency: in_nanos(latency),
            latencies: Vec::new(),
            last_arrival: vec![Timestamp::ZERO; nodes * nodes],
            cuts: Cuts::none(nodes),
            fault: LinkFault::default(),
            sent: 0,
            lost: 0,
        }
    }

    /// Sets the latency of future messages from host `from` to host `to`.
    pub(super) fn set_latency(
        &mut self,
        from: usize,
        to: usize,
        latency: RangeInclusive<Duration>,
    ) {
        if self.latencies.is_empty() {
            self.latencies = vec![self.latency.clone(); self.nodes * self.nodes];
        }
        self.latencies[from * self.nodes + to] = in_nanos(latency);
    }

    /// Returns the arrival times of a message that host `from` sends to host `to` at `now`.
    #[inline]
    pub(super) fn route(&mut self, now: Timestamp, from: usize, to: usize) -> Deliveries {
        self.sent += 1;
        if from == to {
            return Deliveries { first: Some(self.in_order(now, from, to)), duplicate: None };
        }
        let Some(first) = self.carry(now, from, to) else {
            self.lost += 1;
            return Deliveries::default();
        };
        let duplicate = self.rng.chance(self.fault.duplicate_ppm).then(|| {
            self.arrival(first, from, to) + self.rng.span(Duration::ZERO..=self.fault.delay_max)
        });
        Deliveries { first: Some(first), duplicate }
    }

    /// Returns the arrival time of a single transmission from host `from` to host `to`, or `None` if it is lost.
    #[inline]
    pub(super) fn carry(&mut self, now: Timestamp, from: usize, to: usize) -> Option<Timestamp> {
        if self.cuts.is_cut(from, to) || self.rng.chance(self.fault.loss_ppm) {
            return None;
        }
        Some(if self.rng.chance(self.fault.delay_ppm) {
            self.arrival(now, from, to) + self.rng.span(Duration::ZERO..=self.fault.delay_max)
        } else {
            self.in_order(now, from, to)
        })
    }

    /// Returns an arrival time that preserves the order of the in-order messages on the link.
    fn in_order(&mut self, now: Timestamp, from: usize, to: usize) -> Timestamp {
        let arrival = self.arrival(now, from, to);
        let last = &mut self.last_arrival[from * self.nodes + to];
        *last = (*last).max(arrival);
        *last
    }

    /// Returns the arrival time of a message sent at `now`, considering only the link latency.
    fn arrival(&mut self, now: Timestamp, from: usize, to: usize) -> Timestamp {
        let latency = self.latencies.get(from * self.nodes + to).unwrap_or(&self.latency);
        let latency = self.rng.within(latency.clone());
        Timestamp::from_nanos(now.as_nanos().saturating_add(latency))
    }
}

fn in_nanos(latency: RangeInclusive<Duration>) -> RangeInclusive<u64> {
    nanos(*latency.start())..=nanos(*latency.end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directed_link_has_its_own_latency() {
        let mut network = Network::new(3, Rng::from_seed(0), Duration::ZERO..=Duration::ZERO);
        let links = (0..9).map(|it| (it / 3, it % 3, Duration::from_millis(it as u64 + 1)));
        for (from, to, latency) in links.clone() {
            network.set_latency(from, to, latency..=latency);
        }
        for (from, to, latency) in links {
            assert_eq!(network.arrival(Timestamp::ZERO, from, to), Timestamp::ZERO + latency);
        }
    }
}
