//! A client's stream of applied commands.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use cluster::call::{Call, Caller};
use futures_core::Stream;

use super::lookup::send;
use super::watchers::POLL;
use super::{Applied, Service, ServiceReply, ServiceRequest};
use crate::{CallError, LogIndex, StateMachine};

/// The commands that the state machine applies, in order, without gaps or duplicates. See
/// [`Client::watch`](super::Client::watch).
///
/// A watch requests the next batch only after the previous batch has been consumed. The stream never ends, and an error
/// does not change its position.
#[must_use = "a watch does nothing unless it is polled"]
pub struct Watch<S: StateMachine> {
    caller: Caller<Service<S>>,
    timeout: Duration,
    /// The index up to which commands have been received.
    received: LogIndex,
    batch: VecDeque<Applied<S::Command>>,
    pending: Option<Call<Reply<S>>>,
}

type Reply<S> =
    Result<ServiceReply<<S as StateMachine>::Command, <S as StateMachine>::Answer>, CallError>;

/// The error of a [`Watch`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WatchError {
    /// The next commands have been compacted on all reachable nodes. Read the current state with
    /// [`read_indexed`](super::Client::read_indexed), and start a new watch at the returned index.
    #[error(
        "the watch has fallen behind: it is at {position}, but the log continues after {oldest}"
    )]
    #[non_exhaustive]
    Lagged {
        /// The position of the watch.
        position: LogIndex,
        /// The lowest index at which a watch could start on the node that replied.
        oldest: LogIndex,
    },
    /// No node replied within the client's timeout. Poll the watch again to continue.
    #[error(transparent)]
    Call(#[from] CallError),
}

impl<S: StateMachine> Watch<S> {
    pub(super) fn new(caller: Caller<Service<S>>, timeout: Duration, after: LogIndex) -> Self {
        Self { caller, timeout, received: after, batch: VecDeque::new(), pending: None }
    }

    /// Returns the index at which a new watch continues this one.
    pub fn position(&self) -> LogIndex {
        self.batch.front().map_or(self.received, |next| next.index.prev())
    }

    /// Waits for the next command. Cancelling the future loses no command.
    ///
    /// # Errors
    /// Fails if the watch has fallen behind, or if the cluster is unavailable.
    pub async fn next(&mut self) -> Result<Applied<S::Command>, WatchError> {
        poll_fn(|context| self.poll_applied(context)).await
    }

    fn poll_applied(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Applied<S::Command>, WatchError>> {
        loop {
            if let Some(applied) = self.batch.pop_front() {
                return Poll::Ready(Ok(applied));
            }
            let (position, timeout) = (self.received, self.timeout.saturating_add(POLL));
            let request = || send(&self.caller, ServiceRequest::Watch(position), timeout);
            let reply = ready!(Pin::new(self.pending.get_or_insert_with(request)).poll(context));
            self.pending = None;
            match reply? {
                ServiceReply::Applied(batch, upto) => {
                    (self.batch, self.received) = (batch.into(), upto);
                }
                ServiceReply::Compacted(oldest) => {
                    return Poll::Ready(Err(WatchError::Lagged { position, oldest }));
                }
                ServiceReply::Answer(..) | ServiceReply::Backup(_) => {}
            }
        }
    }
}

impl<S: StateMachine> Unpin for Watch<S> {}

impl<S: StateMachine> Stream for Watch<S> {
    type Item = Result<Applied<S::Command>, WatchError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_applied(context).map(Some)
    }
}
