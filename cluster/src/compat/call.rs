//! The earlier names and interfaces of [`crate::call`].

use std::any::Any;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Instant;

use crate::call::{
    AlarmKey, Call, Caller, ConnectionErrors, PreferredNode, RetryDecision, RetryState,
    RoutedReply, RoutedRequest, Running, TimerThread,
};
use crate::{Node, NodeId};

#[deprecated(note = "renamed to `TimerThread`")]
pub type Courier = TimerThread;
#[deprecated(note = "renamed to `PreferredNode`")]
pub type Favourite = PreferredNode;
#[deprecated(note = "renamed to `RoutedReply`")]
pub type Found<P> = RoutedReply<P>;
#[deprecated(note = "renamed to `ConnectionErrors`")]
pub type Obstacles = ConnectionErrors;
#[deprecated(note = "renamed to `RoutedRequest`")]
pub type Question<N, D = Heard> = RoutedRequest<N, D>;
#[deprecated(note = "renamed to `RetryState`")]
pub type Search = RetryState;

/// A separate enum, because a type alias cannot rename variants in patterns.
#[deprecated(note = "use `RetryDecision`")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Heard {
    Answer,
    Elsewhere(Option<NodeId>),
    Unable,
    Doubt,
}

impl Heard {
    pub fn by_redirection<N: Node>(response: &N::Response) -> Self {
        N::redirect(response).map_or(Self::Answer, |redirect| Self::Elsewhere(redirect.to))
    }
}

impl From<Heard> for RetryDecision {
    fn from(heard: Heard) -> Self {
        match heard {
            Heard::Answer => Self::Done(()),
            Heard::Elsewhere(to) => Self::Redirect(to),
            Heard::Unable => Self::Fallback(()),
            Heard::Doubt => Self::Unknown,
        }
    }
}

#[deprecated(note = "implement `std::task::Wake`")]
pub trait Alarmed: Send + Sync {
    fn alarm(self: Arc<Self>);
}

struct AlarmedWaker(Arc<dyn Alarmed>);

impl Wake for AlarmedWaker {
    fn wake(self: Arc<Self>) {
        Arc::clone(&self.0).alarm();
    }
}

impl TimerThread {
    #[deprecated(note = "use `wake_at`")]
    pub fn arm(&self, at: Instant, whom: Arc<dyn Alarmed>) -> Option<AlarmKey> {
        self.alarms.insert(at, Waker::from(Arc::new(AlarmedWaker(whom))))
    }

    #[deprecated(note = "drop the `Alarm`")]
    pub fn disarm(&self, key: AlarmKey) {
        self.alarms.remove(key);
    }
}

#[allow(non_upper_case_globals, non_snake_case, reason = "they were variants")]
impl RetryDecision {
    #[deprecated(note = "renamed to `Done`")]
    pub const Answer: Self = Self::Done(());
    #[deprecated(note = "renamed to `Unknown`")]
    pub const Doubt: Self = Self::Unknown;
    #[deprecated(note = "renamed to `Fallback`")]
    pub const Unable: Self = Self::Fallback(());

    #[deprecated(note = "renamed to `Redirect`")]
    pub fn Elsewhere(to: Option<NodeId>) -> Self {
        Self::Redirect(to)
    }
}

impl<N: Node> Caller<N> {
    #[deprecated(note = "renamed to `send`")]
    pub async fn find(
        &self,
        question: RoutedRequest<N, impl Into<RetryDecision> + 'static>,
    ) -> RoutedReply<N::Response> {
        self.send(question).await
    }
}

impl<R: Send + 'static> Call<R> {
    #[deprecated(note = "use `Caller::start`, or `run`")]
    pub fn new(running: Arc<dyn Running<R>>, keeps: Arc<dyn Any + Send + Sync>) -> Self {
        let call = Self::running(running);
        Self::run(async move {
            let _keeps = keeps;
            call.await
        })
    }
}
