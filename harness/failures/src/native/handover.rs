//! A native client that repeatedly requests leadership handovers.

use cluster::sim::Sim;
use cluster::{Node, Rng};

use super::{Ended, NativeClient, Question};
use crate::checkers::guarantee::Violation;

/// The probability of a request in each turn, in parts per million. This gives about four requests per second.
const HANDOVER_PPM: u32 = 100_000;

/// Sends the same request repeatedly. The other clients and the invariants check the effects.
pub(crate) struct HandoverClient<Q> {
    request: Q,
    number: u64,
    is_finished: bool,
}

impl<Q> HandoverClient<Q> {
    pub(crate) fn new(request: Q) -> Self {
        Self { request, number: 0, is_finished: false }
    }
}

impl<N: Node> NativeClient<N> for HandoverClient<N::Request> {
    fn next(&mut self, _: &Sim<N>, rng: &mut Rng) -> Option<Question<N::Request>> {
        self.number += 1;
        let asks = !self.is_finished && rng.chance(HANDOVER_PPM);
        asks.then(|| Question::new(self.number, self.request.clone()).once())
    }

    fn heard(&mut self, _: &Sim<N>, _: Ended<N::Response>) -> Result<(), Violation> {
        Ok(())
    }

    fn finish(&mut self) {
        self.is_finished = true;
    }

    fn finished(&self) -> bool {
        self.is_finished
    }
}
