//! The client of a service.

use std::io::Write;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use cluster::call::Caller;
use cluster::{NodeId, Port};

use super::lookup::{send, unsupported};
use super::timed_port::TimedPort;
use super::{Service, ServiceReply, ServiceRequest, Watch};
use crate::{Call, Handle, LogIndex, StateMachine, backup};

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
    /// Creates a client that sends its requests through `port`, in any runtime.
    ///
    /// The client releases `port` once it, its clones and their calls have been dropped and the session is closed.
    ///
    /// # Panics
    /// Panics if [`Port::timer`] panics.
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
