//! Counts and times the requests that a node receives, using the `metrics` crate.

use std::sync::Arc;
use std::time::Instant;

use platform::metrics::{Counter, Gauge, Histogram, counter, describe, gauge, histogram};

use crate::{NoAnswer, Node, NodeId, ReplyTo, Sink};

pub(crate) struct RequestMetrics {
    answered: Counter,
    redirected: Counter,
    unavailable: Counter,
    unknown: Counter,
    in_flight: Gauge,
    seconds: Histogram,
}

/// A sink that records the outcome and latency of a pending request.
struct Timed<N: Node> {
    sink: Arc<dyn Sink<N::Response>>,
    metrics: Arc<RequestMetrics>,
    received: Instant,
}

impl RequestMetrics {
    pub(crate) fn register(node: NodeId) -> Self {
        describe! {
            describe_counter!("cluster_requests_total", "Requests that have ended, by outcome");
            describe_gauge!("cluster_requests_in_flight", "Requests that wait for a response");
            describe_histogram!("cluster_request_seconds", "Time from a request to its answer");
        }
        let node = || node.to_string();
        let of =
            |outcome| counter!("cluster_requests_total", "node" => node(), "outcome" => outcome);
        Self {
            answered: of("answered"),
            redirected: of("redirected"),
            unavailable: of("unavailable"),
            unknown: of("unknown"),
            in_flight: gauge!("cluster_requests_in_flight", "node" => node()),
            seconds: histogram!("cluster_request_seconds", "node" => node()),
        }
    }

    /// Returns a reply that records its outcome and then completes `reply`.
    pub(crate) fn time<N: Node>(
        self: &Arc<Self>,
        reply: ReplyTo<N::Response>,
    ) -> ReplyTo<N::Response> {
        self.in_flight.increment(1.0);
        let (metrics, received) = (Arc::clone(self), platform::now());
        reply.through(|sink| Arc::new(Timed::<N> { sink, metrics, received }))
    }

    /// Counts a request that was refused before it reached the node.
    pub(crate) fn count_refused(&self) {
        self.unavailable.increment(1);
    }
}

impl<N: Node> Sink<N::Response> for Timed<N> {
    fn complete(self: Arc<Self>, tag: u64, outcome: Result<N::Response, NoAnswer>) {
        let metrics = &self.metrics;
        metrics.in_flight.decrement(1.0);
        match &outcome {
            Ok(response) if N::redirect(response).is_some() => metrics.redirected.increment(1),
            Ok(_) => {
                metrics.answered.increment(1);
                metrics.seconds.record(platform::since(self.received));
            }
            Err(NoAnswer::Unreachable) => metrics.unavailable.increment(1),
            Err(_) => metrics.unknown.increment(1),
        }
        Arc::clone(&self.sink).complete(tag, outcome);
    }
}
