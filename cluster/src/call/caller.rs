//! The client side of a cluster, of whatever pattern.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use super::operation::{Attempt, Operation, Prepared, RetryDecision};
use super::{Call, CallError, PreferredNode, TimerThread};
use crate::{Node, NodeId, Port};

/// Asks the nodes of a cluster, of whatever world: from any number of threads, with any number of calls
/// under way. A clone shares what it has learnt of who serves, and its thread for what takes time, which
/// ends when the last clone and the last call are gone.
pub struct Caller<N: Node> {
    shared: Arc<Shared<N>>,
}

struct Shared<N: Node> {
    port: Arc<dyn Port<N>>,
    timer: Arc<TimerThread>,
    /// The node that is asked first.
    preferred: PreferredNode,
}

/// A request to whichever node serves it.
///
/// `D` is what [`heard`](Self::heard) returns: a [`RetryDecision`], or anything that converts into one.
#[derive(Clone, Debug)]
pub struct RoutedRequest<N: Node, D = RetryDecision> {
    /// What to send.
    pub request: N::Request,
    /// How long it is tried in all.
    pub timeout: Duration,
    /// How long one node may be silent before the same is asked of another. None: it is asked again only
    /// where nothing was done, because to do it twice would be another thing.
    pub silence_max: Option<Duration>,
    /// What an answer means.
    pub heard: fn(&N::Response) -> D,
}

/// What came of a [`RoutedRequest`].
#[derive(Clone, Debug)]
pub struct RoutedReply<P> {
    /// The answer, or why there is none.
    pub outcome: Result<P, CallError>,
    /// The node that was asked last: the one that has answered, if any has.
    pub node: NodeId,
    /// When that node was asked.
    pub sent: Instant,
    /// Whether an earlier sending of the same may have had an effect.
    pub doubtful: bool,
}

impl<N: Node> Caller<N> {
    /// Of the nodes behind `port`. The first call begins with the [nearest](Port::nearest), each later one with the
    /// node that answered last.
    ///
    /// # Panics
    /// When the system can start no more threads.
    pub fn over(port: Arc<dyn Port<N>>) -> Self {
        Self::with_timer(port, Arc::new(TimerThread::start()))
    }

    /// As [`over`](Caller::over), with a thread that other callers use, too. Once that is
    /// [stopped](TimerThread::stop), calls that take time end.
    pub fn with_timer(port: Arc<dyn Port<N>>, timer: Arc<TimerThread>) -> Self {
        let preferred = PreferredNode::new(port.nearest());
        Self { shared: Arc::new(Shared { port, timer, preferred }) }
    }

    /// A caller of the same nodes that begins with `node`, and learns by itself which one answers.
    #[must_use]
    pub fn starting_at(&self, node: NodeId) -> Self {
        let (port, timer) = (Arc::clone(&self.shared.port), Arc::clone(&self.shared.timer));
        Self { shared: Arc::new(Shared { port, timer, preferred: PreferredNode::new(node) }) }
    }

    /// The nodes of the cluster.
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

    /// Asks `node` and no other, once.
    ///
    /// # Errors
    /// [`CallError::Unavailable`] if the node was down, [`CallError::Unknown`] if it gave no answer in
    /// `timeout`, [`CallError::TooLong`] if no connection takes the request or the answer.
    pub fn call(
        &self,
        node: NodeId,
        request: N::Request,
        timeout: Duration,
    ) -> Call<Result<N::Response, CallError>> {
        self.call_with(node, request, timeout, |outcome| outcome)
    }

    /// As [`call`](Caller::call), of which `read` makes what the call returns. It must neither wait nor
    /// panic.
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

    /// Asks whichever node serves, following [redirections](Node::redirect), for at most `timeout` in all;
    /// again only where nothing was done.
    ///
    /// # Errors
    /// [`CallError::Unavailable`] if no node took it, [`CallError::Unknown`] if one did and gave no answer,
    /// [`CallError::TooLong`] if no connection takes the request or the answer.
    pub fn ask(
        &self,
        request: N::Request,
        timeout: Duration,
    ) -> Call<Result<N::Response, CallError>> {
        let heard = RetryDecision::by_redirection::<N>;
        let call = self.send(RoutedRequest { request, timeout, silence_max: None, heard });
        Call::run(async move { call.await.outcome })
    }

    /// Asks one node after the other until one answers, there is no time left, or all refuse whatever is asked: what is
    /// neither served nor done is asked of the next, after a rest if no node knows who serves.
    pub fn send(
        &self,
        request: RoutedRequest<N, impl Into<RetryDecision> + 'static>,
    ) -> Call<RoutedReply<N::Response>> {
        self.start(None, request.timeout, request)
    }

    /// Returns at `until`, without a runtime or a thread of its own.
    pub async fn rest(&self, until: Instant) {
        let mut _alarm = None;
        poll_fn(|context| {
            if until > Instant::now() {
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
        if attempt.is_late {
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
