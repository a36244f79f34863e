//! The earlier names and interfaces of [`crate::call`].

pub use calls::Alarmed;

use crate::call::{
    Caller, ConnectionErrors, PreferredNode, RetryDecision, RetryState, RoutedReply, RoutedRequest,
    TimerThread,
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
