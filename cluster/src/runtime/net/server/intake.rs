//! Passes requests to a node until the node shuts down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

#[cfg(feature = "process")]
use super::request_metrics::RequestMetrics;
use crate::runtime::threads::mailbox::{Mailbox, RequestIds};
use crate::runtime::threads::workers::WorkerPool;
use crate::{Access, NoAnswer, Node, NodeId, Port, ReplyTo};

/// The node's index in its worker pool, which contains no other node.
pub(crate) const PLACE: usize = 0;

/// Counts the pending requests from other processes, and rejects all requests once it is shut.
#[derive(Default)]
pub(crate) struct RequestGate {
    ids: RequestIds,
    shut: AtomicBool,
    is_forgotten: AtomicBool,
    open: AtomicUsize,
    #[cfg(feature = "process")]
    metrics: std::sync::OnceLock<Arc<RequestMetrics>>,
}

/// A guard that counts a request from another process as pending.
pub(crate) struct OpenRequest(Arc<RequestGate>);

impl RequestGate {
    /// Registers a request from another process. Returns `None` if the gate is shut.
    pub(crate) fn enter(self: &Arc<Self>) -> Option<OpenRequest> {
        self.open.fetch_add(1, Ordering::SeqCst);
        // Increment before checking `shut`, so that a thread that shuts the gate and then reads the count misses no
        // request.
        let request = OpenRequest(Arc::clone(self));
        (!self.is_shut()).then_some(request)
    }

    /// Rejects all further requests.
    pub(crate) fn shut(&self) {
        self.shut.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_shut(&self) -> bool {
        self.shut.load(Ordering::SeqCst)
    }

    /// Rejects writes while the node is forgotten. No member would ever receive them.
    pub(crate) fn set_forgotten(&self, is_forgotten: bool) {
        self.is_forgotten.store(is_forgotten, Ordering::Relaxed);
    }

    fn rejects<N: Node>(&self, request: &N::Request) -> bool {
        self.is_shut()
            || self.is_forgotten.load(Ordering::Relaxed) && N::access(request) == Access::Write
    }

    /// Records all further requests in `metrics`. Does nothing if metrics are already installed.
    #[cfg(feature = "process")]
    pub(crate) fn measure(&self, metrics: RequestMetrics) {
        self.metrics.get_or_init(|| Arc::new(metrics));
    }

    /// Records a request that was refused without being submitted.
    pub(crate) fn count_refused(&self) {
        #[cfg(feature = "process")]
        self.metrics.get().inspect(|metrics| metrics.count_refused());
    }

    /// Returns `true` if a request from another process is pending.
    pub(crate) fn is_busy(&self) -> bool {
        self.open.load(Ordering::SeqCst) > 0
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The entry point for a node's requests.
pub(crate) struct RequestIntake<N: Node> {
    pub(crate) mailbox: Mailbox<N>,
    pub(crate) gate: Arc<RequestGate>,
}

impl<N: Node> RequestIntake<N> {
    /// Returns a clone that uses a [quiet](Mailbox::quiet) mailbox.
    pub(crate) fn quiet(&self) -> Self {
        Self { mailbox: self.mailbox.quiet(), gate: Arc::clone(&self.gate) }
    }

    /// Passes `request` on to the node, unless the gate rejects it.
    pub(crate) fn submit(&self, request: N::Request, reply: ReplyTo<N::Response>) {
        let reply = self.measured(reply);
        if self.gate.rejects::<N>(&request) {
            return reply.complete(Err(NoAnswer::Unreachable));
        }
        self.mailbox.submit(&self.gate.ids, request, reply);
    }

    /// Like [`submit`](Self::submit), for several requests.
    fn submit_all(&self, requests: Vec<(N::Request, ReplyTo<N::Response>)>) {
        let measured = |(request, reply)| (request, self.measured(reply));
        let mut requests: Vec<_> = requests.into_iter().map(measured).collect();
        for (_, reply) in requests.extract_if(.., |(request, _)| self.gate.rejects::<N>(request)) {
            reply.complete(Err(NoAnswer::Unreachable));
        }
        if !requests.is_empty() {
            self.mailbox.submit_all(&self.gate.ids, requests);
        }
    }

    fn measured(&self, reply: ReplyTo<N::Response>) -> ReplyTo<N::Response> {
        #[cfg(feature = "process")]
        if let Some(metrics) = self.gate.metrics.get() {
            return metrics.time::<N>(reply);
        }
        reply
    }
}

impl<N: Node> Clone for RequestIntake<N> {
    fn clone(&self) -> Self {
        Self { mailbox: self.mailbox.clone(), gate: Arc::clone(&self.gate) }
    }
}

/// A port whose only member is the node of a server in this process.
pub(crate) struct LocalPort<N: Node> {
    pub(crate) id: NodeId,
    pub(crate) intake: RequestIntake<N>,
    /// The node's worker pool, if submitting threads should run the node inline.
    pub(crate) helped: Option<Arc<WorkerPool<N>>>,
}

impl<N: Node> LocalPort<N> {
    fn help(&self) {
        if let Some(workers) = &self.helped {
            workers.serve_now(PLACE);
        }
    }
}

impl<N: Node> Port<N> for LocalPort<N> {
    fn members(&self) -> &[NodeId] {
        std::slice::from_ref(&self.id)
    }

    fn submit(&self, _: NodeId, request: N::Request, reply: ReplyTo<N::Response>) {
        self.intake.submit(request, reply);
        self.help();
    }

    fn submit_all(&self, _: NodeId, requests: Vec<(N::Request, ReplyTo<N::Response>)>) {
        self.intake.submit_all(requests);
        self.help();
    }

    fn obstacle(&self, _: NodeId) -> Option<String> {
        self.intake.mailbox.obstacle()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shut_gate_refuses_new_requests_and_waits_for_pending_ones() {
        let gate = Arc::new(RequestGate::default());
        let pending = gate.enter().expect("the gate is open");
        gate.shut();
        assert!(gate.enter().is_none() && gate.is_busy());
        drop(pending);
        assert!(!gate.is_busy());
    }
}
