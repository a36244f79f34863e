//! Passes requests to a node until the node shuts down.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

#[cfg(feature = "process")]
use crate::net::process::requests::RequestMetrics;
use crate::runtime::threads::mailbox::{Mailbox, RequestIds};
use crate::{NoAnswer, Node, ReplyTo};

/// The node's index in its worker pool, which contains no other node.
pub(crate) const PLACE: usize = 0;

/// The entry point for a node's requests. Rejects all requests once it is shut.
pub(crate) struct RequestIntake<N: Node> {
    pub(crate) mailbox: Mailbox<N>,
    common: Arc<Common>,
}

#[derive(Default)]
struct Common {
    ids: RequestIds,
    shut: AtomicBool,
    open: AtomicUsize,
    #[cfg(feature = "process")]
    metrics: std::sync::OnceLock<Arc<RequestMetrics>>,
}

/// A guard that counts a request from another process as pending.
pub(crate) struct OpenRequest(Arc<Common>);

impl<N: Node> RequestIntake<N> {
    pub(crate) fn new(mailbox: Mailbox<N>) -> Self {
        Self { mailbox, common: Arc::default() }
    }

    /// Returns a clone that uses a [quiet](Mailbox::quiet) mailbox.
    pub(crate) fn quiet(&self) -> Self {
        Self { mailbox: self.mailbox.quiet(), common: Arc::clone(&self.common) }
    }

    /// Passes `request` on to the node, unless the intake is shut.
    pub(crate) fn submit(&self, request: N::Request, reply: ReplyTo<N::Response>) {
        let reply = self.measured(reply);
        if self.is_shut() {
            return reply.complete(Err(NoAnswer::Unreachable));
        }
        self.mailbox.submit(&self.common.ids, request, reply);
    }

    /// Passes several requests on, unless the intake is shut.
    pub(crate) fn submit_all(&self, requests: Vec<(N::Request, ReplyTo<N::Response>)>) {
        let measured = |(request, reply)| (request, self.measured(reply));
        let requests: Vec<_> = requests.into_iter().map(measured).collect();
        if self.is_shut() {
            let refuse = |(_, reply): (_, ReplyTo<_>)| reply.complete(Err(NoAnswer::Unreachable));
            return requests.into_iter().for_each(refuse);
        }
        self.mailbox.submit_all(&self.common.ids, requests);
    }

    /// Registers a request from another process. Returns `None` if the intake is shut.
    pub(crate) fn enter(&self) -> Option<OpenRequest> {
        self.common.open.fetch_add(1, Ordering::SeqCst);
        // Increment before checking `shut`, so that a thread that shuts the intake and then reads the count misses no
        // request.
        let request = OpenRequest(Arc::clone(&self.common));
        (!self.common.shut.load(Ordering::SeqCst)).then_some(request)
    }

    /// Rejects all further requests.
    pub(crate) fn shut(&self) {
        self.common.shut.store(true, Ordering::SeqCst);
    }

    /// Returns `true` if the intake rejects all requests.
    pub(crate) fn is_shut(&self) -> bool {
        self.common.shut.load(Ordering::SeqCst)
    }

    /// Records all further requests in `metrics`. Does nothing if metrics are already installed.
    #[cfg(feature = "process")]
    pub(crate) fn measure(&self, metrics: RequestMetrics) {
        self.common.metrics.get_or_init(|| Arc::new(metrics));
    }

    fn measured(&self, reply: ReplyTo<N::Response>) -> ReplyTo<N::Response> {
        #[cfg(feature = "process")]
        if let Some(metrics) = self.common.metrics.get() {
            return metrics.time::<N>(reply);
        }
        reply
    }

    /// Records a request that was refused without being submitted.
    pub(crate) fn count_refused(&self) {
        #[cfg(feature = "process")]
        self.common.metrics.get().inspect(|metrics| metrics.count_refused());
    }

    /// Returns `true` if a request from another process is pending.
    pub(crate) fn is_busy(&self) -> bool {
        self.common.open.load(Ordering::SeqCst) > 0
    }
}

impl<N: Node> Clone for RequestIntake<N> {
    fn clone(&self) -> Self {
        Self { mailbox: self.mailbox.clone(), common: Arc::clone(&self.common) }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}
