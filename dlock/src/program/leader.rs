//! Finds the leader before sending a request that must not be sent twice.
//!
//! Such a request cannot be retried elsewhere if a node hangs, because that node may still execute it. The search
//! therefore uses a read, which is safe to retry.

use std::task::Waker;
use std::time::Duration;

use cluster::call::{Attempt, CallError, Caller, Operation, Prepared, RetryDecision};
use cluster::{Node, NodeId};
use dlock::protocol::{Request, Response};
use dlock::reentrant::LockNode;

/// The initial time to wait for a reply before trying another node. It doubles on each timeout, for slow networks.
const SILENCE_MIN: Duration = Duration::from_millis(100);
const DOUBLINGS_MAX: u32 = 6;

/// Returns the node that serves a read as the leader.
pub(crate) fn find(caller: &Caller<LockNode>, timeout: Duration) -> Result<NodeId, CallError> {
    caller.start(None, timeout, Search).wait()
}

struct Search;

impl Operation<LockNode> for Search {
    type Output = Result<NodeId, CallError>;

    fn prepare(&mut self, _: Attempt, _: &dyn Fn() -> Waker) -> Prepared<Request, Self::Output> {
        Prepared::Send(Request::IsLocked { resource: "status".into() })
    }

    fn on_response(&mut self, response: Response, attempt: Attempt) -> RetryDecision<Self::Output> {
        match LockNode::redirect(&response) {
            // A late response belongs to an earlier attempt, not to `attempt.node`.
            _ if attempt.is_late => RetryDecision::Unknown,
            Some(redirect) => RetryDecision::Redirect(redirect.to),
            None => RetryDecision::Done(Ok(attempt.node)),
        }
    }

    fn on_error(&mut self, error: CallError, _: Attempt) -> Self::Output {
        Err(error)
    }

    fn silence_max(&self, silent: u32) -> Option<Duration> {
        Some(SILENCE_MIN * (1 << silent.min(DOUBLINGS_MAX)))
    }

    fn has_effect(&self) -> bool {
        false
    }
}
