//! The client call for watch requests and indexed reads.

use std::task::Waker;
use std::time::Duration;

use cluster::call::{self, Attempt, Caller, ConnectionErrors, Operation, Prepared, RetryDecision};
use cluster::{Extended, Node, TooLong};

use super::watchers::POLL;
use super::{Service, ServiceReply, ServiceRequest};
use crate::{Call, CallError, Error, StateMachine};

/// Sends a request that has no effect, and retries it until a node serves it.
pub(super) fn send<S: StateMachine>(
    caller: &Caller<Service<S>>,
    request: ServiceRequest<S::Query>,
    timeout: Duration,
) -> Call<ServiceReply<S::Command, S::Answer>> {
    caller.start(None, timeout, Lookup::<S> { request, was_compacted: false })
}

struct Lookup<S: StateMachine> {
    request: ServiceRequest<S::Query>,
    /// Whether a node has lacked the entries. The call then tries the nodes in turn, because the leader may be that node.
    was_compacted: bool,
}

impl<S: StateMachine> Operation<Service<S>> for Lookup<S> {
    type Output = Result<ServiceReply<S::Command, S::Answer>, CallError>;

    fn prepare(
        &mut self,
        _: Attempt,
        _: &dyn Fn() -> Waker,
    ) -> Prepared<<Service<S> as Node>::Request, Self::Output> {
        Prepared::Send(Extended::Extension(self.request.clone()))
    }

    fn on_response(
        &mut self,
        response: <Service<S> as Node>::Response,
        _: Attempt,
    ) -> RetryDecision<Self::Output> {
        match response.into_released() {
            // Another node may still have the entries.
            Err(reply @ ServiceReply::Compacted(_)) => {
                self.was_compacted = true;
                RetryDecision::Fallback(Ok(reply))
            }
            Err(reply) => RetryDecision::Done(Ok(reply)),
            Ok(Err(Error::QueryPanicked)) => RetryDecision::Done(Err(CallError::QueryPanicked)),
            Ok(Err(Error::Overloaded)) => RetryDecision::Fallback(Err(CallError::Overloaded)),
            Ok(Err(Error::NotLeader { leader })) if !self.was_compacted => {
                RetryDecision::Redirect(leader)
            }
            Ok(_) => RetryDecision::Redirect(None),
        }
    }

    fn on_error(&mut self, error: call::CallError, last: Attempt) -> Self::Output {
        use call::CallError::{TooLong as Unsent, Unavailable, Unknown};
        Err(match error {
            Unavailable { waited, obstacles } | Unknown { waited, obstacles } => {
                CallError::Unavailable { waited, obstacles }
            }
            Unsent(TooLong::UNREADABLE_REQUEST) => unsupported(platform::since(last.begun)),
            Unsent(TooLong::Request { bytes, limit }) => CallError::TooLarge { bytes, limit },
            Unsent(TooLong::Answer { bytes, limit }) => CallError::AnswerTooLarge { bytes, limit },
        })
    }

    fn silence_max(&self, silent: u32) -> Option<Duration> {
        Some(POLL * (3 << silent.min(3)))
    }

    fn may_run_long(&self) -> bool {
        S::IS_DURABLE && matches!(self.request, ServiceRequest::ReadIndexed(_))
    }

    fn has_effect(&self) -> bool {
        false
    }
}

pub(super) fn unsupported(waited: Duration) -> CallError {
    let why = "the node is not a `raft::Service`, or has another query type".to_owned();
    CallError::Unavailable { waited, obstacles: ConnectionErrors::in_request(why) }
}
