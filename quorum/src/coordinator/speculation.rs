//! Speculative reads: ask the fastest replicas that are enough, and the rest only when one of them is slower than usual.
//!
//! "Slower than usual" is beyond that replica's own 99th percentile. So about one read in a hundred costs what it would if
//! all replicas were asked, and a replica that stalls or dies delays a read by little more than a round trip (Dean and
//! Barroso, "The Tail at Scale", 2013).

use std::time::Duration;

use cluster::{NodeId, Now, Timestamp};

use crate::coordinator::operation::{Operation, Phase, Replies, Tally};
use crate::mutants::Mutant;
use crate::node::{Out, Replica};

/// The least that a read waits for its first replicas: timers are not much finer.
const WAIT_MIN: Duration = Duration::from_millis(1);

/// How long a replica takes to answer reads.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Latency {
    /// A moving average, which follows a change within some reads. Zero at first, so each replica is tried.
    mean: Duration,
    /// An estimate of the 99th percentile; none before the first answer.
    p99: Option<Duration>,
}

impl Latency {
    /// An answer took so long. The estimate rises a hundred times as fast as it falls, so it rests where one answer in a
    /// hundred is slower.
    fn add(&mut self, took: Duration) {
        self.mean = self.mean - self.mean / 8 + took / 8;
        self.p99 = Some(match self.p99 {
            None => took.saturating_mul(2),
            Some(p99) if took > p99 => p99.max(WAIT_MIN / 100).saturating_mul(11) / 10,
            Some(p99) => p99 - p99 / 1000,
        });
    }
}

/// Which replicas a read has left out, and when it asked the others.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speculation {
    pub(crate) spare: Tally,
    pub(crate) asked: Timestamp,
    /// When it asked the spare ones after all.
    pub(crate) spare_asked: Option<Timestamp>,
}

impl Operation {
    /// Whether it is a read that has not asked replica number `slot`, and may never.
    #[inline]
    pub(crate) fn spares(&self, slot: usize) -> bool {
        self.speculation.is_some_and(|it| it.spare_asked.is_none() && it.spare.has(slot))
    }
}

impl Replica {
    /// Chooses the replicas that a read asks first, if reads are speculative.
    pub(super) fn speculate(&self, now: Now, operation: &mut Operation) {
        if !self.config.has_speculative_reads() {
            return;
        }
        let (needed, mut chosen) = match &operation.phase {
            Phase::Read { needed, replies, .. } => (*needed, replies.replied),
            Phase::ReadMany { needed, replied, .. } => (*needed, *replied),
            _ => return,
        };
        let replicas = self.placement.at(operation.place).iter().copied().enumerate();
        let rank = |&(_, node): &(usize, NodeId)| {
            (self.peers.is_far(node), node != self.id, self.peers.latency(node).mean)
        };
        let mut wait = WAIT_MIN;
        while !self.is_met(operation.place, chosen, needed) {
            let left =
                replicas.clone().filter(|&(slot, it)| !chosen.has(slot) && self.counts_on(it));
            let Some((slot, node)) = left.min_by_key(rank) else { return };
            chosen.add(slot);
            if node != self.id {
                wait = wait.max(self.peers.latency(node).p99.unwrap_or(WAIT_MIN));
            }
        }
        let mut spare = Tally::default();
        replicas.filter(|&(slot, _)| !chosen.has(slot)).for_each(|(slot, _)| spare.add(slot));
        // The spare replicas need time, too.
        operation.wake = now.monotonic + wait.min(self.config.timeout() / 3);
        operation.speculation =
            Some(Speculation { spare, asked: now.monotonic, spare_asked: None });
    }

    /// Asks the spare replicas of a read that is overdue. True if it was waiting for that moment.
    pub(super) fn ask_spare(
        &mut self,
        now: Now,
        count: u64,
        operation: &mut Operation,
        out: &mut Out,
    ) -> bool {
        let (Phase::Read { replies: Replies { replied, .. }, .. }
        | Phase::ReadMany { replied, .. }) = operation.phase
        else {
            return false;
        };
        let speculation = operation.speculation.as_mut().filter(|it| it.spare_asked.is_none());
        let Some(speculation) = speculation.filter(|_| operation.request.is_some()) else {
            return false;
        };
        if self.config.planted.is(Mutant::NeverAsksSpare) {
            return false;
        }
        speculation.spare_asked = Some(now.monotonic);
        let Speculation { spare, asked, .. } = *speculation;
        self.counts.speculations += u64::from(spare.count() > 0);
        for slot in 0..self.placement.at(operation.place).len() {
            let node = self.placement.at(operation.place)[slot];
            if spare.has(slot) {
                self.ask(count, operation, slot, out);
            } else if let Some(latency) =
                self.peers.latency_mut(node).filter(|_| !replied.has(slot))
            {
                // It may never answer, and the next reads shall not wait for it.
                latency.mean = latency.mean.max(now.monotonic.since(asked));
            }
        }
        operation.wait(now, self.config.resend_interval());
        true
    }

    /// Replica number `slot`, which is `node`, has answered a read.
    pub(super) fn note_latency(
        &mut self,
        now: Now,
        operation: &Operation,
        slot: usize,
        node: NodeId,
    ) {
        if let Some(speculation) = operation.speculation
            && let Some(latency) = self.peers.latency_mut(node)
        {
            let spare_asked = speculation.spare_asked.filter(|_| speculation.spare.has(slot));
            latency.add(now.monotonic.since(spare_asked.unwrap_or(speculation.asked)));
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster::Rng;

    use super::*;

    #[test]
    fn about_one_answer_in_a_hundred_is_slower_than_the_estimate() {
        let (mut latency, mut rng) = (Latency::default(), Rng::from_seed(1));
        let is_slower = |_: &u32| {
            let took = rng.span(Duration::from_micros(100)..=Duration::from_millis(3));
            let is_slower = latency.p99.is_some_and(|p99| took > p99);
            latency.add(took);
            is_slower
        };
        let slower = (0..100_000).filter(is_slower).count();
        assert!((800..1_300).contains(&slower), "{slower} of 100,000");
    }
}
