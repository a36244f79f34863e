//! The client of a service.

use std::io::Write;
use std::ops::Deref;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use cluster::call::{self, Attempt, Caller, ConnectionErrors, Operation, Prepared, RetryDecision};
use cluster::{Extended, Node, NodeId, Port, TooLong};

use super::timed_port::TimedPort;
use super::{Service, ServiceReply, ServiceRequest, Watch};
use crate::{Call, CallError, Error, Handle, LogIndex, StateMachine, backup};

/// A client of [`Service`] nodes. It dereferences to a [`Handle`], which writes, reads and changes the members.
///
/// Clones are cheap, and share one session.
pub struct Client<S: StateMachine> {
    handle: Handle<S>,
    caller: Caller<Service<S>>,
    pub(crate) nearest: NodeId,
    timeout: Duration,
}

impl<S: StateMachine> Client<S> {
    /// Creates a client that sends its requests through `port`, with the same settings as [`Handle::over`].
    ///
    /// # Panics
    /// Panics if the operating system cannot start a thread.
    pub fn over(port: Arc<dyn Port<Service<S>>>) -> Self {
        Self::over_group(port, "raft")
    }

    /// Like [`over`](Self::over), but uses `group` as the cluster's name in metrics and log events.
    pub(super) fn over_group(port: Arc<dyn Port<Service<S>>>, group: &str) -> Self {
        let port = if S::IS_DURABLE { TimedPort::wrap(port) } else { port };
        let handle = Handle::over_group(Service::core_port(Arc::clone(&port)), group);
        let (nearest, timeout) = (port.nearest(), Handle::<S>::TIMEOUT);
        Self { handle, caller: Caller::over(port), nearest, timeout }
    }

    /// Returns a clone whose calls have the given timeout.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let (handle, caller) = (self.handle.with_timeout(timeout), self.caller.clone());
        Self { handle, caller, nearest: self.nearest, timeout }
    }

    /// Returns the stream of the commands that are applied after the index `after`.
    ///
    /// The watch reads from the nearest node, and continues on another node if that node fails or is cut off. Start at
    /// the index of the last command that you have processed, or at the index that [`read_indexed`](Self::read_indexed)
    /// returns.
    pub fn watch(&self, after: LogIndex) -> Watch<S> {
        Watch::new(self.caller.starting_at(self.nearest), self.timeout, after)
    }

    /// Like [`Handle::read`], but also returns an index. The answer reflects exactly the commands up to that index.
    pub fn read_indexed(&self, query: S::Query) -> Call<(LogIndex, S::Answer)> {
        let call = send(&self.caller, ServiceRequest::ReadIndexed(query), self.timeout);
        Call::run(async move {
            match call.await? {
                ServiceReply::Answer(index, answer) => Ok((index, answer)),
                _ => Err(unsupported(Duration::ZERO)),
            }
        })
    }

    /// Writes a backup of the state machine to `to`, while the cluster keeps serving. This method blocks.
    ///
    /// # Errors
    /// Fails like [`backup::download_from`].
    pub fn backup(&self, to: impl Write) -> Result<backup::Summary, backup::Error> {
        backup::download_from(&self.caller, self.timeout, to)
    }
}

impl<S: StateMachine> Clone for Client<S> {
    fn clone(&self) -> Self {
        self.with_timeout(self.timeout)
    }
}

impl<S: StateMachine> Deref for Client<S> {
    type Target = Handle<S>;

    fn deref(&self) -> &Handle<S> {
        &self.handle
    }
}

/// Sends a request that has no effect, and retries it until a node serves it.
pub(super) fn send<S: StateMachine>(
    caller: &Caller<Service<S>>,
    request: ServiceRequest<S::Query>,
    timeout: Duration,
) -> Call<ServiceReply<S::Command, S::Answer>> {
    caller.start(None, timeout, Lookup::<S>(request))
}

struct Lookup<S: StateMachine>(ServiceRequest<S::Query>);

impl<S: StateMachine> Operation<Service<S>> for Lookup<S> {
    type Output = Result<ServiceReply<S::Command, S::Answer>, CallError>;

    fn prepare(
        &mut self,
        _: Attempt,
        _: &dyn Fn() -> Waker,
    ) -> Prepared<<Service<S> as Node>::Request, Self::Output> {
        Prepared::Send(Extended::Extension(self.0.clone()))
    }

    fn on_response(
        &mut self,
        response: <Service<S> as Node>::Response,
        _: Attempt,
    ) -> RetryDecision<Self::Output> {
        match response.into_released() {
            // Another node may still have the entries.
            Err(reply @ ServiceReply::Compacted(_)) => RetryDecision::Fallback(Ok(reply)),
            Err(reply) => RetryDecision::Done(Ok(reply)),
            Ok(Err(Error::QueryPanicked)) => RetryDecision::Done(Err(CallError::QueryPanicked)),
            Ok(Err(Error::Overloaded)) => RetryDecision::Fallback(Err(CallError::Overloaded)),
            Ok(Err(Error::NotLeader { leader })) => RetryDecision::Redirect(leader),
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
        Some(super::watch::POLL * (3 << silent.min(3)))
    }

    fn may_run_long(&self) -> bool {
        S::IS_DURABLE && matches!(self.0, ServiceRequest::ReadIndexed(_))
    }

    fn has_effect(&self) -> bool {
        false
    }
}

fn unsupported(waited: Duration) -> CallError {
    let why = "the node is not a `raft::Service`, or has another query type".to_owned();
    CallError::Unavailable { waited, obstacles: ConnectionErrors::in_request(why) }
}
