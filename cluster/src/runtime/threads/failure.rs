//! Records why a node has failed, and wakes the tasks that wait for the failure.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use super::{Refusal, queue};
use crate::runtime::lock;
use crate::{InvalidConfig, NodeId};

/// The failure of a node. The node serves no requests until its owner or an operator intervenes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{node} has failed: {cause}")]
#[non_exhaustive]
pub struct NodeFailure {
    /// The node that has failed.
    pub node: NodeId,
    /// The cause of the failure.
    pub cause: FailureCause,
}

/// The cause of a [`NodeFailure`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FailureCause {
    /// The node could not boot, its storage has failed, or its directory is an old copy.
    #[error(transparent)]
    Storage(Refusal),
    /// The node panicked with this message.
    #[error("it panicked: {0}")]
    Panic(String),
    /// A majority of the members refuse the node because of this setting.
    #[error("its settings differ from those of its peers: {0}")]
    Mismatch(InvalidConfig),
}

/// A future that completes when a node fails, or immediately if the node is already in a failed state.
///
/// A shutdown or an injected crash is not a failure, and leaves the future pending. Dropping the future has no effect
/// on the node or on other futures. Polling it again after completion returns the same failure.
#[derive(Debug)]
#[must_use = "futures do nothing unless awaited"]
pub struct Failed {
    failures: queue::Receiver<NodeFailure>,
    first: Option<NodeFailure>,
}

impl Failed {
    /// Returns a future for the first failure among `nodes`.
    pub(crate) fn any_of(nodes: &[(NodeId, &FailureNotice)]) -> Self {
        let (sender, failures) = queue::bounded(nodes.len());
        let sender = Arc::new(sender);
        for &(node, notice) in nodes {
            notice.update(|state| {
                state.waiters.retain(|(_, waiter)| waiter.has_receiver());
                state.waiters.push((node, Arc::clone(&sender)));
            });
        }
        Self { failures, first: None }
    }
}

impl Future for Failed {
    type Output = NodeFailure;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NodeFailure> {
        if self.first.is_none() {
            self.first = ready!(self.failures.poll_item(cx));
        }
        self.first.clone().map_or(Poll::Pending, Poll::Ready)
    }
}

/// The failure of a node, if any. Can be read without waiting for the thread that runs the node.
#[derive(Clone, Default)]
pub(crate) struct FailureNotice(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    refusal: Option<Refusal>,
    panic: Option<String>,
    mismatch: Option<InvalidConfig>,
    /// Invariant: empty while the node is in a failed state.
    waiters: Vec<(NodeId, Arc<queue::Sender<NodeFailure>>)>,
}

impl FailureNotice {
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        lock(&self.0).refusal.clone()
    }

    pub(super) fn set_refusal(&self, refusal: Option<Refusal>) {
        self.update(|state| state.refusal = refusal);
    }

    pub(crate) fn set_panic(&self, message: &str) {
        self.update(|state| state.panic = Some(message.to_owned()));
    }

    #[cfg(feature = "net")]
    pub(crate) fn set_mismatch(&self, mismatch: Option<InvalidConfig>) {
        self.update(|state| state.mismatch = mismatch);
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = lock(&self.0);
        change(&mut state);
        let Some(cause) = state.cause() else { return };
        let waiters = std::mem::take(&mut state.waiters);
        drop(state);
        for (node, waiter) in waiters {
            waiter.send(NodeFailure { node, cause: cause.clone() });
        }
    }
}

impl State {
    fn cause(&self) -> Option<FailureCause> {
        (self.panic.clone().map(FailureCause::Panic))
            .or_else(|| self.refusal.clone().map(FailureCause::Storage))
            .or_else(|| self.mismatch.clone().map(FailureCause::Mismatch))
    }
}
