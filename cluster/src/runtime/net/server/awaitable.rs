//! The methods of a server that return futures and streams.

use std::time::Duration;

use super::handle::Server;
use super::intake::PLACE;
use crate::net::node::NetNode;
use crate::runtime::threads::mailbox::Mail;
use crate::runtime::threads::streams::Subscription;
use crate::{Events, Failed, LeadershipChanges, Shutdown};

/// These methods do not block. Their results work in any async runtime, and do not borrow the server.
impl<N: NetNode> Server<N> {
    /// Returns a stream of the events that the node emits after this call. Unlike [`subscribe`](Self::subscribe), it
    /// uses bounded memory.
    pub fn events(&self) -> Events<N::Event> {
        let (events, subscription) = Events::new();
        self.add_stream(subscription());
        events
    }

    /// Returns a stream of the node's role, epoch and known leader, starting with the current state.
    pub fn leadership(&self) -> LeadershipChanges {
        let (changes, subscription) = LeadershipChanges::new();
        self.add_stream(subscription);
        changes
    }

    /// Returns a future that completes when the node fails, for any [cause](crate::FailureCause). The process should
    /// then exit.
    pub fn failed(&self) -> Failed {
        Failed::any_of(&[(self.id(), self.workers.notice(PLACE))])
    }

    /// Starts to [`retire`](Self::retire) the server on another thread, and returns a future for the completion.
    /// `hand_over` runs on that thread, and may block.
    ///
    /// # Panics
    /// Panics if a thread cannot be spawned. The future resumes a panic of the node or of `hand_over`.
    pub fn retire_async(
        self,
        timeout: Duration,
        hand_over: impl FnOnce(&Self) + Send + 'static,
    ) -> Shutdown {
        Shutdown::spawn(move || self.retire(timeout, hand_over))
    }

    fn add_stream(&self, subscription: Subscription<N::Event>) {
        // If the host has stopped, the subscription is dropped, which ends the stream.
        let _ = self.intake.mailbox.send(Mail::Subscribe(subscription));
    }
}
