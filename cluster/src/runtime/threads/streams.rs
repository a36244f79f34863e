//! Subscriptions to the events and the state of a node.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_core::Stream;

use super::queue::{self, Lagged};
use crate::{Emitted, NodeState};

/// The number of unread events that a stream keeps.
const EVENTS_MAX: usize = 1024;

/// A stream of the events that nodes emit, in the order of each node.
///
/// The stream keeps the latest 1024 unread events, and never delays a node. It yields one [`Lagged`] error in place of
/// older events, and then continues. The stream ends when all of its nodes have shut down or panicked.
#[derive(Debug)]
#[must_use = "streams do nothing unless polled"]
pub struct Events<E>(queue::Receiver<Emitted<E>>);

impl<E> Events<E> {
    /// Returns a stream, and a function that creates its subscription for each node.
    pub(crate) fn new() -> (Self, impl Fn() -> Subscription<E>) {
        let (sender, receiver) =
            queue::bounded(platform::limit("unread events", EVENTS_MAX, 1..=8));
        let sender = Arc::new(sender);
        (Self(receiver), move || Subscription::Events(Arc::clone(&sender)))
    }

    /// Waits for the next event. Returns `None` at the end of the stream. Cancelling the call loses no event.
    pub async fn next(&mut self) -> Option<Result<Emitted<E>, Lagged>> {
        poll_fn(|cx| self.0.poll(cx)).await
    }
}

impl<E> Stream for Events<E> {
    type Item = Result<Emitted<E>, Lagged>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll(cx)
    }
}

/// A stream of the states of one node: first the current state, and then each change of role, epoch or known leader.
///
/// A slow consumer receives only the latest state. Two equal items in a row therefore mean that the node was in another
/// state in between. The stream ends with [`NodeState::Down`] when the node shuts down or panics.
///
/// An item may be out of date when it arrives, so it does not provide mutual exclusion.
#[derive(Debug)]
#[must_use = "streams do nothing unless polled"]
pub struct LeadershipChanges {
    states: queue::Receiver<NodeState>,
    /// Whether the last item was `NodeState::Down`.
    is_down: bool,
}

impl LeadershipChanges {
    pub(crate) fn new<E>() -> (Self, Subscription<E>) {
        let (sender, states) = queue::bounded(1);
        (Self { states, is_down: false }, Subscription::States(sender))
    }

    /// Waits for the next state. Returns `None` at the end of the stream. Cancelling the call loses no state.
    pub async fn next(&mut self) -> Option<NodeState> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await
    }
}

impl Stream for LeadershipChanges {
    type Item = NodeState;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<NodeState>> {
        let state = match ready!(self.states.poll_item(cx)) {
            Some(state) => state,
            None if self.is_down => return Poll::Ready(None),
            // The host stopped before it received the subscription.
            None => NodeState::Down,
        };
        self.is_down = state == NodeState::Down;
        Poll::Ready(Some(state))
    }
}

/// Sends an event to a channel, and returns `false` if the channel is closed. The closure keeps the channel's code out of
/// programs that never subscribe.
type SendEvent<E> = Box<dyn Fn(Emitted<E>) -> bool + Send>;

/// The sending end of a channel or a stream.
pub(crate) enum Subscription<E> {
    Channel(SendEvent<E>),
    Events(Arc<queue::Sender<Emitted<E>>>),
    States(queue::Sender<NodeState>),
}

impl<E: Send + 'static> Subscription<E> {
    pub(crate) fn channel(sender: crossbeam_channel::Sender<Emitted<E>>) -> Self {
        Self::Channel(Box::new(move |event| sender.send(event).is_ok()))
    }
}

/// The channels and streams that one host feeds.
pub(super) struct Subscribers<E> {
    channels: Vec<SendEvent<E>>,
    events: Vec<Arc<queue::Sender<Emitted<E>>>>,
    /// Each stream of states, with the state that was last sent to it.
    states: Vec<(queue::Sender<NodeState>, Option<NodeState>)>,
}

impl<E: Clone> Subscribers<E> {
    pub(super) fn new() -> Self {
        Self { channels: Vec::new(), events: Vec::new(), states: Vec::new() }
    }

    pub(super) fn add(&mut self, subscription: Subscription<E>) {
        // A node that emits no events must not accumulate dropped streams.
        self.events.retain(|stream| stream.has_receiver());
        match subscription {
            Subscription::Channel(send) => self.channels.push(send),
            Subscription::Events(stream) => self.events.push(stream),
            Subscription::States(stream) => self.states.push((stream, None)),
        }
    }

    pub(super) fn want_events(&self) -> bool {
        !self.channels.is_empty() || !self.events.is_empty()
    }

    pub(super) fn want_states(&self) -> bool {
        !self.states.is_empty()
    }

    pub(super) fn send_event(&mut self, event: &Emitted<E>) {
        self.channels.retain(|send| send(event.clone()));
        self.events.retain(|stream| stream.has_receiver());
        self.events.iter().for_each(|stream| stream.send(event.clone()));
    }

    /// Sends `state` to the streams for which it is a change.
    pub(super) fn send_state(&mut self, state: NodeState) {
        self.states.retain(|(stream, _)| stream.has_receiver());
        for (stream, last) in &mut self.states {
            if last.replace(state) != Some(state) {
                stream.send(state);
            }
        }
    }
}
