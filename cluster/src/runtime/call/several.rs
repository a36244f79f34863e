//! Batches of requests to a single node.

use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use super::{Alarm, Call, CallError, Caller, ConnectionErrors, Running};
use crate::contract::time::after;
use crate::runtime::lock;
use crate::{NoAnswer, Node, NodeId, ReplyTo, Sink};

/// A batch in progress. Completes when every request has an outcome or the deadline passes.
struct Several<N: Node> {
    caller: Caller<N>,
    node: NodeId,
    begun: Instant,
    deadline: Instant,
    state: Mutex<State<N::Response>>,
}

struct State<P> {
    /// The outcomes, in request order.
    outcomes: Vec<Option<Result<P, NoAnswer>>>,
    /// The number of outstanding requests.
    left: usize,
    /// The caller's waker, set when the caller first polls the call.
    listener: Option<Waker>,
    alarm: Option<Alarm>,
}

impl<N: Node> Caller<N> {
    /// Sends a batch of requests to `node` and returns the results in request order. Each request succeeds or fails
    /// independently. A large batch is much cheaper than a separate [`call`](Caller::call) for each request.
    ///
    /// # Errors
    /// Each request can fail with the errors of [`call`](Caller::call).
    pub fn call_all(
        &self,
        node: NodeId,
        requests: Vec<N::Request>,
        timeout: Duration,
    ) -> Call<Vec<Result<N::Response, CallError>>> {
        let begun = platform::now();
        let left = requests.len();
        let outcomes = std::iter::repeat_with(|| None).take(left).collect();
        let state = Mutex::new(State { outcomes, left, listener: None, alarm: None });
        let (caller, deadline) = (self.clone(), after(begun, timeout));
        let call = Arc::new(Several { caller, node, begun, deadline, state });
        let sink = Arc::clone(&call) as Arc<dyn Sink<N::Response>>;
        let reply = |tag| ReplyTo::new(Arc::clone(&sink), tag);
        let requests = requests.into_iter().zip((0..).map(reply)).collect();
        self.port().submit_all(node, requests);
        Call::running(call)
    }
}

impl<N: Node> Several<N> {
    /// Takes the result of each request. An outstanding request counts as lost, because it may have taken effect.
    fn results(&self, state: &mut State<N::Response>) -> Vec<Result<N::Response, CallError>> {
        let read = |outcome: Option<Result<N::Response, NoAnswer>>| {
            outcome.unwrap_or(Err(NoAnswer::Lost)).map_err(|why| {
                let errors = ConnectionErrors::now(self.caller.port(), &[self.node]);
                CallError::of(why, platform::since(self.begun), errors)
            })
        };
        std::mem::take(&mut state.outcomes).into_iter().map(read).collect()
    }
}

impl<N: Node> Sink<N::Response> for Several<N> {
    fn complete(self: Arc<Self>, tag: u64, outcome: Result<N::Response, NoAnswer>) {
        let mut state = lock(&self.state);
        // `outcomes` is empty after the caller has taken the results.
        if let Some(place) = state.outcomes.get_mut(tag as usize) {
            *place = Some(outcome);
            state.left -= 1;
        }
        if state.left == 0 {
            let listener = state.listener.take();
            drop(state);
            listener.into_iter().for_each(Waker::wake);
        }
    }
}

impl<N: Node> Running<Vec<Result<N::Response, CallError>>> for Several<N> {
    fn poll(self: Arc<Self>, waker: &Waker) -> Poll<Vec<Result<N::Response, CallError>>> {
        let mut state = lock(&self.state);
        if state.left > 0 && platform::now() < self.deadline {
            state.listener = Some(waker.clone());
            state.alarm = self.caller.timer().wake_at(self.deadline, waker.clone());
            if state.alarm.is_some() {
                return Poll::Pending;
            }
        }
        state.alarm = None;
        Poll::Ready(self.results(&mut state))
    }

    fn cancel(&self) {
        let mut state = lock(&self.state);
        (state.listener, state.alarm) = (None, None);
    }
}
