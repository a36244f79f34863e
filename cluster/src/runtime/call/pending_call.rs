//! The retry loop of a call, which tries nodes in turn until a response arrives or the deadline passes.

use std::sync::{Arc, Mutex};
use std::task::{Poll, Wake, Waker};
use std::time::{Duration, Instant};

use super::connection_errors::all_refuse;
use super::operation::{Attempt, Operation, Prepared, RetryDecision};
use super::retry_state::following;
use super::{Alarm, Call, CallError, Caller, ConnectionErrors, PreferredNode, RetryState, Running};
use crate::contract::time::after;
use crate::runtime::lock;
use crate::{NoAnswer, Node, NodeId, ReplyTo, Sink, TooLong};

/// The state of a call in progress.
///
/// The lock is held only briefly. It is never held while submitting a request or waking a task, because both can
/// re-enter the call. Lock order: this lock first, then the timer thread's lock.
struct PendingCall<N: Node, O: Operation<N>> {
    caller: Caller<N>,
    /// The target node, if the call is restricted to a single node.
    only: Option<NodeId>,
    begun: Instant,
    deadline: Instant,
    state: Mutex<State<N, O>>,
}

struct State<N: Node, O: Operation<N>> {
    operation: O,
    stage: Stage,
    retry: RetryState,
    /// The number of attempts so far. `sent` is the time of the last attempt.
    attempts: u64,
    sent: Instant,
    /// The attempt that the call waits for.
    current: u64,
    /// The attempts of a long-running request that have timed out, and have no outcome yet.
    running: Vec<Overdue>,
    /// The number of attempts that timed out.
    silent: u32,
    /// Whether an attempt may have taken effect, or may still take effect.
    doubtful: bool,
    /// Whether the last node that responded knows no leader.
    lacks_leader: bool,
    /// The output of the last `Fallback` decision, and the number of attempts left before the call returns that output.
    fallback: Option<(O::Output, usize)>,
    result: Option<O::Output>,
    /// The caller's waker, set when the caller first polls the call.
    listener: Option<Waker>,
    alarm: Option<Alarm>,
}

/// An attempt whose node may still respond.
struct Overdue {
    attempt: u64,
    node: NodeId,
    sent: Instant,
}

#[derive(Clone, Copy)]
enum Stage {
    /// The operation is not ready to send.
    Waiting,
    /// A request is in flight.
    Asked,
    /// The call is backing off after a rejection, and retries at `until`.
    Resting {
        until: Instant,
    },
    Over,
}

/// The action to perform after the lock is released.
enum Next<N: Node> {
    Nothing,
    Send(NodeId, N::Request, u64),
    Run(Box<dyn FnOnce() + Send>),
    Wake(Waker),
}

impl<N: Node> Caller<N> {
    /// Starts `operation` with the given `timeout`. If `only` is set, all attempts go to that node.
    pub fn start<O: Operation<N>>(
        &self,
        only: Option<NodeId>,
        timeout: Duration,
        operation: O,
    ) -> Call<O::Output> {
        let begun = platform::now();
        let deadline = after(begun, timeout);
        let first = only.unwrap_or_else(|| self.preferred().node());
        let state = State {
            operation,
            stage: Stage::Waiting,
            retry: RetryState::new(self.members(), first, deadline),
            attempts: 0,
            sent: begun,
            current: 0,
            running: Vec::new(),
            silent: 0,
            doubtful: false,
            lacks_leader: false,
            fallback: None,
            result: None,
            listener: None,
            alarm: None,
        };
        let (caller, state) = (self.clone(), Mutex::new(state));
        let call = Arc::new(PendingCall { caller, only, begun, deadline, state });
        call.advance(|call, state| call.ask(state, begun));
        Call::running(call)
    }
}

impl<N: Node, O: Operation<N>> PendingCall<N, O> {
    /// Runs `step` under the lock, then releases the lock and performs the resulting action.
    fn advance(self: &Arc<Self>, step: impl FnOnce(&Arc<Self>, &mut State<N, O>) -> Next<N>) {
        let next = step(self, &mut lock(&self.state));
        match next {
            Next::Nothing => {}
            Next::Send(node, request, attempt) => {
                let sink = Arc::clone(self) as Arc<dyn Sink<N::Response>>;
                let mut reply = ReplyTo::new(sink, attempt);
                reply.has_alternative = self.only.is_none();
                self.caller.port().submit(node, request, reply);
            }
            Next::Run(run) => run(),
            Next::Wake(listener) => listener.wake(),
        }
    }

    fn last_attempt(&self, state: &State<N, O>) -> Attempt {
        Attempt {
            node: state.retry.node(),
            sent: state.sent,
            begun: self.begun,
            deadline: self.deadline,
            doubtful: state.doubtful,
            is_late: false,
        }
    }

    /// Returns the nodes that may serve the request.
    fn members(&self) -> &[NodeId] {
        self.only.as_ref().map_or_else(|| self.caller.members(), std::slice::from_ref)
    }

    /// Sends the request if the operation is ready.
    fn ask(self: &Arc<Self>, state: &mut State<N, O>, now: Instant) -> Next<N> {
        state.sent = now;
        if let Some(overdue) = state.running.iter().find(|it| it.node == state.retry.node()) {
            (state.stage, state.current) = (Stage::Asked, overdue.attempt);
            return self.set_alarm(state, Next::Nothing);
        }
        let attempt = self.last_attempt(state);
        match state.operation.prepare(attempt, &|| Waker::from(Arc::clone(self))) {
            Prepared::Send(request) => {
                state.stage = Stage::Asked;
                state.attempts += 1;
                state.current = state.attempts;
                let next = Next::Send(state.retry.node(), request, state.attempts);
                self.set_alarm(state, next)
            }
            Prepared::Wait(run) => {
                state.stage = Stage::Waiting;
                self.set_alarm(state, run.map_or(Next::Nothing, Next::Run))
            }
            Prepared::Done(output) => self.finish(state, output),
        }
    }

    /// Sets the timer that the current stage needs, if any, and returns `next`. Fails the call instead if the timer
    /// thread has stopped.
    fn set_alarm(self: &Arc<Self>, state: &mut State<N, O>, next: Next<N>) -> Next<N> {
        let at = match state.stage {
            Stage::Over => return next,
            Stage::Resting { until } => until,
            // No timer is needed until the caller polls the call, which sets the timer.
            Stage::Waiting | Stage::Asked if state.listener.is_none() => return next,
            Stage::Waiting => self.deadline,
            Stage::Asked => state.silence_ends().map_or(self.deadline, |at| at.min(self.deadline)),
        };
        if state.alarm.as_ref().is_some_and(|alarm| alarm.at() <= at) {
            return next;
        }
        state.alarm = self.caller.timer().wake_at(at, Waker::from(Arc::clone(self)));
        if state.alarm.is_some() { next } else { self.give_up(state) }
    }

    fn on_outcome(
        self: &Arc<Self>,
        state: &mut State<N, O>,
        attempt: u64,
        outcome: Result<N::Response, NoAnswer>,
    ) -> Next<N> {
        let place = state.running.iter().position(|it| it.attempt == attempt);
        let overdue = place.map(|place| state.running.swap_remove(place));
        let is_late = match state.stage {
            Stage::Asked => attempt != state.current,
            Stage::Waiting | Stage::Resting { .. } => true,
            Stage::Over => return Next::Nothing,
        };
        let last = self.last_attempt(state);
        let (node, sent) = overdue.map_or((last.node, last.sent), |it| (it.node, it.sent));
        let attempt = Attempt { node, sent, is_late, ..last };
        let operation = &mut state.operation;
        let decision = match outcome {
            Ok(response) => {
                let redirect = N::redirect(&response);
                let decision = operation.on_response(response, attempt);
                if is_late && !matches!(decision, RetryDecision::Done(_)) {
                    return Next::Nothing;
                }
                state.lacks_leader = redirect.is_some_and(|redirect| redirect.to.is_none());
                decision
            }
            // The call has already moved on from this attempt.
            Err(_) if is_late => return Next::Nothing,
            Err(NoAnswer::Lost) => operation.on_lost(attempt),
            Err(NoAnswer::Unreachable)
                if self.only.is_some() || all_refuse(self.caller.port(), self.members()) =>
            {
                return self.fail(state);
            }
            Err(NoAnswer::Unreachable) => RetryDecision::Redirect(None),
            Err(why @ NoAnswer::TooLong(what)) => {
                if let Some(role) = why.missing_role() {
                    let errors = ConnectionErrors::denied(role);
                    let error = CallError::new(state.doubtful, platform::since(self.begun), errors);
                    let output = operation.on_error(error, attempt);
                    return self.finish(state, output);
                }
                let output = operation.on_error(what.into(), attempt);
                match what {
                    TooLong::Request { .. } => RetryDecision::Refused(output),
                    TooLong::Answer { .. } => RetryDecision::Done(output),
                }
            }
        };
        match decision {
            RetryDecision::Done(output) => {
                if self.only.is_none() && !is_late {
                    self.caller.preferred().answered(attempt.node);
                }
                self.finish(state, output)
            }
            RetryDecision::Refused(output) if !state.doubtful => self.finish(state, output),
            RetryDecision::Again if !state.doubtful && platform::now() < self.deadline => {
                self.ask(state, platform::now())
            }
            RetryDecision::Refused(_) | RetryDecision::Again => self.fail(state),
            RetryDecision::Redirect(hint) => self.ask_next(state, hint),
            RetryDecision::Fallback(output) => {
                let left = state.fallback.take().map_or(self.members().len(), |(_, left)| left);
                state.fallback = Some((output, left));
                self.ask_next(state, None)
            }
            RetryDecision::Unknown => {
                state.doubtful |= operation.has_effect();
                if operation.silence_max(state.silent).is_some() {
                    self.ask_next(state, None)
                } else {
                    self.fail(state)
                }
            }
        }
    }

    /// Retries after a rejection. Follows `hint` if there is a hint, and otherwise backs off and tries the next node.
    fn ask_next(self: &Arc<Self>, state: &mut State<N, O>, hint: Option<NodeId>) -> Next<N> {
        let now = platform::now();
        if let Some((_, left)) = &mut state.fallback {
            *left -= 1;
            if *left == 0 {
                return self.fail(state);
            }
        }
        let hint = hint.filter(|_| self.only.is_none());
        match state.retry.turned_away(self.members(), hint, now) {
            None => self.fail(state),
            Some(at) if at <= now => self.ask(state, now),
            Some(until) => {
                state.stage = Stage::Resting { until };
                self.set_alarm(state, Next::Nothing)
            }
        }
    }

    /// Handles a wakeup from the timer or from an operation that has become ready.
    fn on_wake(self: &Arc<Self>, state: &mut State<N, O>) -> Next<N> {
        let now = platform::now();
        state.alarm = state.alarm.take().filter(|alarm| alarm.at() > now);
        match state.stage {
            Stage::Over => Next::Nothing,
            _ if now >= self.deadline || self.caller.timer().is_stopped() => self.give_up(state),
            Stage::Waiting => self.ask(state, now),
            Stage::Resting { until } if now >= until => self.ask(state, now),
            Stage::Asked if state.silence_ends().is_some_and(|at| now >= at) => {
                state.silent += 1;
                let (attempt, node, sent) = (state.current, state.retry.node(), state.sent);
                let is_listed = state.running.iter().any(|it| it.attempt == attempt);
                if state.operation.may_run_long() && !is_listed {
                    state.running.push(Overdue { attempt, node, sent });
                }
                state.doubtful |= state.operation.has_effect();
                state.retry.pass_over(self.members());
                self.ask(state, now)
            }
            Stage::Asked | Stage::Resting { .. } => self.set_alarm(state, Next::Nothing),
        }
    }

    /// Fails the call because of a timeout.
    fn give_up(&self, state: &mut State<N, O>) -> Next<N> {
        if matches!(state.stage, Stage::Asked) {
            state.doubtful |= state.operation.has_effect();
        }
        self.leave_silent(state, Duration::ZERO);
        self.fail(state)
    }

    /// Makes later calls start at the next node if the current node has not responded to this call or earlier calls for
    /// `patience`.
    fn leave_silent(&self, state: &State<N, O>, patience: Duration) {
        if matches!(state.stage, Stage::Asked) && self.only.is_none() {
            let node = state.retry.node();
            let next = following(self.members(), node);
            self.caller.preferred().given_up(node, next, state.sent, patience);
        }
    }

    /// Ends the call without further attempts.
    fn fail(&self, state: &mut State<N, O>) -> Next<N> {
        let last = self.last_attempt(state);
        let may_repeat = !state.doubtful || state.operation.silence_max(state.silent).is_some();
        let output = match state.fallback.take() {
            Some((output, _)) if may_repeat => output,
            _ => {
                let errors = ConnectionErrors::now(self.caller.port(), self.members());
                let errors = if state.lacks_leader { errors.without_leader() } else { errors };
                let waited = platform::since(self.begun);
                state.operation.on_error(CallError::new(state.doubtful, waited, errors), last)
            }
        };
        self.finish(state, output)
    }

    fn finish(&self, state: &mut State<N, O>, output: O::Output) -> Next<N> {
        state.stage = Stage::Over;
        state.operation.on_end(Some(&output), self.last_attempt(state));
        state.result = Some(output);
        state.listener.take().map_or(Next::Nothing, Next::Wake)
    }
}

impl<N: Node, O: Operation<N>> State<N, O> {
    /// Returns the time at which the current attempt times out and another node is tried.
    fn silence_ends(&self) -> Option<Instant> {
        let silence_max = self.operation.silence_max(self.silent)?;
        Some(after(self.sent, silence_max))
    }
}

impl<N: Node, O: Operation<N>> Sink<N::Response> for PendingCall<N, O> {
    fn complete(self: Arc<Self>, attempt: u64, outcome: Result<N::Response, NoAnswer>) {
        self.advance(|call, state| call.on_outcome(state, attempt, outcome));
    }

    fn deadline(&self) -> Option<Instant> {
        Some(self.deadline)
    }
}

impl<N: Node, O: Operation<N>> Wake for PendingCall<N, O> {
    fn wake(self: Arc<Self>) {
        self.advance(Self::on_wake);
    }
}

impl<N: Node, O: Operation<N>> Running<O::Output> for PendingCall<N, O> {
    fn poll(self: Arc<Self>, waker: &Waker) -> Poll<O::Output> {
        let mut state = lock(&self.state);
        if state.result.is_none() {
            match &mut state.listener {
                Some(known) => known.clone_from(waker),
                none => *none = Some(waker.clone()),
            }
            // If this ends the call, the only remaining action is to wake the caller, which receives the result below.
            let _ = self.set_alarm(&mut state, Next::Nothing);
        }
        let Some(output) = state.result.take() else { return Poll::Pending };
        state.alarm = None;
        Poll::Ready(output)
    }

    fn cancel(&self) {
        let mut state = lock(&self.state);
        state.alarm = None;
        if !matches!(state.stage, Stage::Over) {
            self.leave_silent(&state, PreferredNode::HANGS);
            state.stage = Stage::Over;
            let last = self.last_attempt(&state);
            state.operation.on_end(None, last);
        }
    }
}
