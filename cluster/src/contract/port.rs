//! A runtime-independent transport for clients that keep many requests in flight.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Instant;

use calls::TimerThread;

use crate::{NoAnswer, Node, NodeId};

/// A client transport to the nodes of a cluster. Any number of threads can use it concurrently.
pub trait Port<N: Node>: Send + Sync {
    /// Returns the addressable nodes in ascending order. The list is never empty, and may differ between calls.
    fn members(&self) -> &[NodeId];

    /// Returns the member to contact first when any member can serve the request.
    ///
    /// This is the local node if there is a local node. Otherwise each port should pick a different member, to spread
    /// the load. The default implementation returns the first member.
    fn nearest(&self) -> NodeId {
        self.members()[0]
    }

    /// Sends `request` to `node` without blocking.
    ///
    /// `reply` is completed exactly once, as soon as the outcome is known, which may be before this method returns.
    fn submit(&self, node: NodeId, request: N::Request, reply: ReplyTo<N::Response>);

    /// Sends `requests` to `node` in order.
    ///
    /// A local node receives them as a single batch. The default implementation submits them individually.
    fn submit_all(&self, node: NodeId, requests: Vec<(N::Request, ReplyTo<N::Response>)>) {
        for (request, reply) in requests {
            self.submit(node, request, reply);
        }
    }

    /// Returns a human-readable reason why the member `node` is currently unreachable.
    ///
    /// Returns `None` if the node is reachable or the reason is unknown.
    fn obstacle(&self, node: NodeId) -> Option<String> {
        let _ = node;
        None
    }

    /// Returns `true` if the member `node` refuses this client until either side is reconfigured, for example because
    /// the node belongs to another cluster. Retrying does not help in that case.
    fn is_refused(&self, node: NodeId) -> bool {
        let _ = node;
        false
    }

    /// Returns the thread for the timeouts of a new client. Other clients may share it, so do not stop it.
    ///
    /// # Panics
    /// The default implementation spawns a thread, and panics if that fails. The network's ports never panic.
    fn timer(&self) -> Arc<TimerThread> {
        Arc::new(TimerThread::start())
    }
}

/// A receiver for the outcomes of requests.
pub trait Sink<P>: Send + Sync {
    /// Receives the outcome of the request that was sent with `tag`.
    ///
    /// This method usually runs on the node's thread, so it must not block. Store the outcome, wake another thread and
    /// return.
    fn complete(self: Arc<Self>, tag: u64, outcome: Result<P, NoAnswer>);

    /// Returns the deadline of the request, if it has one.
    fn deadline(&self) -> Option<Instant> {
        None
    }
}

/// Lets a thread wait on a channel for a single outcome, or for several outcomes in any order.
impl<P: Send> Sink<P> for Sender<Result<P, NoAnswer>> {
    fn complete(self: Arc<Self>, _tag: u64, outcome: Result<P, NoAnswer>) {
        // The receiver may have stopped waiting.
        let _ = self.send(outcome);
    }
}

/// The completion handle for a single request.
///
/// The sink receives exactly one outcome. Dropping the handle completes the request with [`NoAnswer::Lost`].
pub struct ReplyTo<P> {
    sink: Option<Arc<dyn Sink<P>>>,
    tag: u64,
    /// Whether the sender retries on another node after [`NoAnswer::Unreachable`].
    pub(crate) has_alternative: bool,
}

impl<P> ReplyTo<P> {
    /// Creates a handle that delivers the outcome to `sink`. The sink identifies the request by `tag`.
    pub fn new(sink: Arc<dyn Sink<P>>, tag: u64) -> Self {
        Self { sink: Some(sink), tag, has_alternative: false }
    }

    /// Returns the [deadline](Sink::deadline) of the sink.
    pub fn deadline(&self) -> Option<Instant> {
        self.sink.as_ref()?.deadline()
    }

    /// Delivers `outcome` to the sink.
    pub fn complete(mut self, outcome: Result<P, NoAnswer>) {
        self.tell(outcome);
    }

    /// Returns a handle for responses of another type, which `convert` turns into the outcome of this handle.
    pub fn adapt<Q: 'static>(self, convert: fn(Q) -> Result<P, NoAnswer>) -> ReplyTo<Q>
    where
        P: 'static,
    {
        self.through(|sink| Arc::new(Adapter { sink, convert }))
    }

    /// Converts this handle to another response type by wrapping the sink with `adapt`.
    pub fn through<Q>(
        mut self,
        adapt: impl FnOnce(Arc<dyn Sink<P>>) -> Arc<dyn Sink<Q>>,
    ) -> ReplyTo<Q> {
        ReplyTo {
            sink: self.sink.take().map(adapt),
            tag: self.tag,
            has_alternative: self.has_alternative,
        }
    }

    fn tell(&mut self, outcome: Result<P, NoAnswer>) {
        if let Some(sink) = self.sink.take() {
            // This usually runs on a node's thread, which must survive a panic in a client's waker.
            let _ = catch_unwind(AssertUnwindSafe(|| sink.complete(self.tag, outcome)));
        }
    }
}

struct Adapter<Q, P> {
    sink: Arc<dyn Sink<P>>,
    convert: fn(Q) -> Result<P, NoAnswer>,
}

impl<Q, P> Sink<Q> for Adapter<Q, P> {
    fn complete(self: Arc<Self>, tag: u64, outcome: Result<Q, NoAnswer>) {
        Arc::clone(&self.sink).complete(tag, outcome.and_then(self.convert));
    }

    fn deadline(&self) -> Option<Instant> {
        self.sink.deadline()
    }
}

impl<P> Drop for ReplyTo<P> {
    fn drop(&mut self) {
        self.tell(Err(NoAnswer::Lost));
    }
}

impl<P> fmt::Debug for ReplyTo<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReplyTo").field("tag", &self.tag).finish_non_exhaustive()
    }
}
