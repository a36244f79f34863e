//! The protocol-specific decisions in a call. `PendingCall` implements routing, retries and timeouts.

use std::task::Waker;
use std::time::{Duration, Instant};

use super::CallError;
use crate::{Node, NodeId};

/// The protocol-specific part of a call, which prepares requests and interprets responses.
///
/// The call is locked while a method runs, so methods must not block, wake a task or send a request.
pub trait Operation<N: Node>: Send + 'static {
    /// The result of the call.
    type Output: Send + 'static;

    /// Prepares the request for `attempt`. `waker` creates a waker for the call.
    fn prepare(
        &mut self,
        attempt: Attempt,
        waker: &dyn Fn() -> Waker,
    ) -> Prepared<N::Request, Self::Output>;

    /// Decides how to proceed after the response to `attempt`.
    fn on_response(
        &mut self,
        response: N::Response,
        attempt: Attempt,
    ) -> RetryDecision<Self::Output>;

    /// Decides how to proceed when a node received the request but the response was lost.
    fn on_lost(&mut self, _attempt: Attempt) -> RetryDecision<Self::Output> {
        RetryDecision::Unknown
    }

    /// Returns the result of a call that failed with `error`. `last` is the final attempt.
    fn on_error(&mut self, error: CallError, last: Attempt) -> Self::Output;

    /// Called when the call ends. The output is `None` if the caller dropped the call before completion.
    fn on_end(&mut self, _output: Option<&Self::Output>, _last: Attempt) {}

    /// Returns the time to wait for a response before trying another node, given that `silent` attempts have already
    /// timed out.
    ///
    /// Return `None` if the request is not idempotent. The request is then retried only if the previous attempt is
    /// known to have had no effect.
    fn silence_max(&self, silent: u32) -> Option<Duration>;

    /// Returns `true` if an unanswered request may have changed any state.
    fn has_effect(&self) -> bool {
        true
    }

    /// Returns `true` if a node may work on the request for long. The call still tries other nodes, but if it returns to
    /// a node that has not responded yet, it keeps waiting instead of sending the request again.
    fn may_run_long(&self) -> bool {
        false
    }
}

/// The next step of a call.
pub enum Prepared<Q, T> {
    /// Send this request.
    Send(Q),
    /// Run the closure, if any, and wait until the call's waker is woken.
    Wait(Option<Box<dyn FnOnce() + Send>>),
    /// Complete the call with this output.
    Done(T),
}

/// A single transmission of a request, with the timing of the whole call.
#[derive(Clone, Copy, Debug)]
pub struct Attempt {
    /// The node that the request was sent to.
    pub node: NodeId,
    /// The time at which the request was sent.
    pub sent: Instant,
    /// The time at which the call started.
    pub begun: Instant,
    /// The time at which the call times out.
    pub deadline: Instant,
    /// Whether an earlier attempt may have taken effect.
    pub doubtful: bool,
    /// Whether the call has moved on from this attempt. If so, every decision except [`RetryDecision::Done`] is
    /// ignored.
    pub is_late: bool,
}

/// The action that a call takes after a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RetryDecision<T = ()> {
    /// The response is final, whether it reports success or failure.
    Done(T),
    /// The request had no effect. Retry at the given node, or at the next node if `None`.
    Redirect(Option<NodeId>),
    /// The request had no effect because this node cannot serve it at the moment. The call makes as many further
    /// attempts as there are other nodes, and returns this output if none succeeds.
    Fallback(T),
    /// The request had no effect, and every other node would also reject it. The call returns this output, unless an
    /// earlier attempt may have taken effect.
    Refused(T),
    /// The request had no effect. Prepare and send the request again, unless an earlier attempt may have taken effect.
    Again,
    /// The request may have taken effect, or may still take effect.
    Unknown,
}

impl RetryDecision {
    /// Returns `Redirect` if the response is a [redirect](Node::redirect), and `Done` otherwise.
    pub fn by_redirection<N: Node>(response: &N::Response) -> Self {
        N::redirect(response).map_or(Self::Done(()), |redirect| Self::Redirect(redirect.to))
    }

    /// Attaches an output to the variants that carry a value.
    pub(super) fn map<T>(self, output: impl FnOnce(()) -> T) -> RetryDecision<T> {
        match self {
            Self::Done(()) => RetryDecision::Done(output(())),
            Self::Fallback(()) => RetryDecision::Fallback(output(())),
            Self::Refused(()) => RetryDecision::Refused(output(())),
            Self::Redirect(to) => RetryDecision::Redirect(to),
            Self::Again => RetryDecision::Again,
            Self::Unknown => RetryDecision::Unknown,
        }
    }
}
