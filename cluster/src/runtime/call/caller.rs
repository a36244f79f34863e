//! The protocol-independent client of a cluster.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use super::operation::{Attempt, Operation, Prepared, RetryDecision};
use super::{Call, CallError, PreferredNode, TimerThread};
use crate::{Access, Node, NodeId, Port};

/// A client that sends requests to the nodes of a cluster, in any runtime.
///
/// Any number of threads can use a `Caller`, with any number of concurrent calls. Clones share the preferred node and
/// the timer thread. The timer thread exits when the last clone and the last call have been dropped.
pub struct Caller<N: Node> {
    shared: Arc<Shared<N>>,
}

struct Shared<N: Node> {
    port: Arc<dyn Port<N>>,
    timer: Arc<TimerThread>,
    /// The node that calls try first.
    preferred: PreferredNode,
}

/// A request that is routed to any node that can serve it.
///
/// `D` is the return type of [`heard`](Self::heard): a [`RetryDecision`], or a type that converts into `RetryDecision`.
#[derive(Clone, Debug)]
pub struct RoutedRequest<N: Node, D = RetryDecision> {
    /// The request to send.
    pub request: N::Request,
    /// The timeout for the whole call, including retries.
    pub timeout: Duration,
    /// The time to wait for a node's response before resending the request to another node. Use `None` if the request
    /// is not idempotent: it is then retried only if the previous attempt is known to have had no effect.
    ///
    /// A request with [`Access::Read`] also accepts a response that arrives after this time.
    pub silence_max: Option<Duration>,
    /// Decides from a response whether to complete the call or to retry.
    pub heard: fn(&N::Response) -> D,
}

/// The result of a [`RoutedRequest`].
#[derive(Clone, Debug)]
pub struct RoutedReply<P> {
    /// The response, or the error if there was no response.
    pub outcome: Result<P, CallError>,
    /// The node that sent the response, or else the node that the last attempt was sent to.
    pub node: NodeId,
    /// The time at which the request was sent to that node.
    pub sent: Instant,
    /// Whether an earlier attempt may have taken effect.
    pub doubtful: bool,
}

impl<N: Node> Caller<N> {
    /// Creates a caller for the nodes behind `port`. The first call starts at the [nearest](Port::nearest) node. Later
    /// calls start at the node that responded last.
    ///
    /// # Panics
    /// Panics if [`Port::timer`] panics.
    pub fn over(port: Arc<dyn Port<N>>) -> Self {
        let timer = port.timer();
        Self::with_timer(port, timer)
    }

    /// Like [`over`](Caller::over), but shares a timer thread with other callers. After the thread is
    /// [stopped](TimerThread::stop), calls that have to wait fail.
    pub fn with_timer(port: Arc<dyn Port<N>>, timer: Arc<TimerThread>) -> Self {
        let preferred = PreferredNode::new(port.nearest());
        Self { shared: Arc::new(Shared { port, timer, preferred }) }
    }

    /// Returns a caller for the same cluster that starts at `node` and tracks its preferred node independently.
    #[must_use]
    pub fn starting_at(&self, node: NodeId) -> Self {
        let (port, timer) = (Arc::clone(&self.shared.port), Arc::clone(&self.shared.timer));
        Self { shared: Arc::new(Shared { port, timer, preferred: PreferredNode::new(node) }) }
    }

    /// Returns the members of the cluster.
    pub fn members(&self) -> &[NodeId] {
        self.shared.port.members()
    }

    pub(super) fn port(&self) -> &dyn Port<N> {
        &*self.shared.port
    }

    pub(super) fn timer(&self) -> &TimerThread {
        &self.shared.timer
    }

    pub(super) fn preferred(&self) -> &PreferredNode {
        &self.shared.preferred
    }

    /// Sends `request` to `node` once, without retries or redirects.
    ///
    /// # Errors
    /// Returns [`CallError::Unavailable`] if the node was down, [`CallError::Unknown`] if the node did not respond
    /// within `timeout`, and [`CallError::TooLong`] if the request or the response exceeds the size limit.
    pub fn call(
        &self,
        node: NodeId,
        request: N::Request,
        timeout: Duration,
    ) -> Call<Result<N::Response, CallError>> {
        self.call_with(node, request, timeout, |outcome| outcome)
    }

    /// Like [`call`](Caller::call), but maps the result with `read`, which must not block or panic.
    pub fn call_with<R: Send + 'static>(
        &self,
        node: NodeId,
        request: N::Request,
        timeout: Duration,
        read: impl FnOnce(Result<N::Response, CallError>) -> R + Send + 'static,
    ) -> Call<R> {
        let heard = |_: &N::Response| RetryDecision::Done(());
        let request = RoutedRequest { request, timeout, silence_max: None, heard };
        let call = self.start(Some(node), timeout, request);
        Call::run(async move { read(call.await.outcome) })
    }

    /// Sends `request` to any node that can serve it, following [redirects](Node::redirect) for at most `timeout`. The
    /// request is retried only if the previous attempt is known to have had no effect.
    ///
    /// # Errors
    /// Returns [`CallError::Unavailable`] if no node accepted the request, [`CallError::Unknown`] if a node accepted
    /// the request but did not respond, and [`CallError::TooLong`] if the request or the response exceeds the size
    /// limit.
    pub fn ask(
        &self,
        request: N::Request,
        timeout: Duration,
    ) -> Call<Result<N::Response, CallError>> {
        let heard = RetryDecision::by_redirection::<N>;
        let call = self.send(RoutedRequest { request, timeout, silence_max: None, heard });
        Call::run(async move { call.await.outcome })
    }

    /// Tries the nodes in turn until a node serves `request`, the timeout expires, or all nodes refuse this client. If
    /// a node rejects the request without naming another node, the call backs off before the next attempt.
    pub fn send(
        &self,
        request: RoutedRequest<N, impl Into<RetryDecision> + 'static>,
    ) -> Call<RoutedReply<N::Response>> {
        self.start(None, request.timeout, request)
    }

    /// Sleeps until `until`, using the shared timer thread instead of an async runtime.
    pub async fn rest(&self, until: Instant) {
        let mut _alarm = None;
        poll_fn(|context| {
            if until > platform::now() {
                _alarm = self.timer().wake_at(until, context.waker().clone());
                if _alarm.is_some() {
                    return Poll::Pending;
                }
            }
            Poll::Ready(())
        })
        .await;
    }
}

impl<N: Node, D: Into<RetryDecision> + 'static> Operation<N> for RoutedRequest<N, D> {
    type Output = RoutedReply<N::Response>;

    fn prepare(&mut self, _: Attempt, _: &dyn Fn() -> Waker) -> Prepared<N::Request, Self::Output> {
        Prepared::Send(self.request.clone())
    }

    fn on_response(
        &mut self,
        response: N::Response,
        attempt: Attempt,
    ) -> RetryDecision<Self::Output> {
        if attempt.is_late && !self.may_run_long() {
            return RetryDecision::Unknown;
        }
        (self.heard)(&response).into().map(|()| RoutedReply::new(Ok(response), attempt))
    }

    fn on_error(&mut self, error: CallError, last: Attempt) -> Self::Output {
        RoutedReply::new(Err(error), last)
    }

    fn silence_max(&self, _: u32) -> Option<Duration> {
        self.silence_max
    }

    /// A large response may take longer than `silence_max` from every node. Any response to a read is valid.
    fn may_run_long(&self) -> bool {
        N::access(&self.request) == Access::Read
    }
}

impl<P> RoutedReply<P> {
    fn new(outcome: Result<P, CallError>, attempt: Attempt) -> Self {
        let Attempt { node, sent, doubtful, .. } = attempt;
        Self { outcome, node, sent, doubtful }
    }
}

impl<N: Node> Clone for Caller<N> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<N: Node> fmt::Debug for Caller<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Caller").field("members", &self.members()).finish_non_exhaustive()
    }
}
