//! The suite's clients: small state machines that make calls, wait, retry and record the results.
//!
//! Each client is a [`Worker`] with a [`Generator`] that chooses its next operation.

mod caller;
mod elector;
mod locker;
mod operator;
mod reader;

use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::{Completion, NodeId, RequestId, Rng, Timestamp};

use crate::checkers::history::{Call, History, Hold};
use crate::operations::{Answer, Op};
use crate::scenario::manual::ManualOp;
use crate::system::SystemUnderTest;

use caller::Caller;

pub(crate) use elector::Elector;
pub(crate) use locker::{Locker, Resources};
pub(crate) use operator::Operator;
pub(crate) use reader::Reader;

/// The think time between calls. It limits a run to hundreds of calls rather than thousands, which keeps checking fast
/// and still hits the start and end of each fault.
const THINK: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_millis(60);
/// The delay after which a crashed client restarts with a new id.
const RESTART_DELAY: Duration = Duration::from_millis(200);

/// The call for a manual request, if the request needs a call, or the reason why the request is impossible.
type Requested = Result<Option<Op>, &'static str>;
const NO_SUCH_OPERATION: Requested = Err("the pattern has no such operation");

/// The state that a client can access during a step.
pub(crate) struct Context<'a> {
    pub(crate) subject: &'a mut dyn SystemUnderTest,
    pub(crate) history: &'a mut History,
    pub(crate) resources: &'a mut Resources,
    /// A counter for unique write values and attempt numbers.
    pub(crate) numbers: &'a mut u64,
    pub(crate) members: &'a [NodeId],
}

impl Context<'_> {
    /// Returns a number that is unique across all clients.
    fn number(&mut self) -> u64 {
        *self.numbers += 1;
        *self.numbers
    }

    /// Returns the true time.
    fn now(&self) -> Timestamp {
        self.subject.now()
    }
}

/// Generates the operations of one kind of client.
pub(crate) trait Generator {
    /// Returns the client's next action.
    fn next(&mut self, context: &mut Context<'_>, rng: &mut Rng) -> Next;

    /// Begins an operation that a script requests.
    fn request(&mut self, _context: &mut Context<'_>, _op: ManualOp) -> Requested {
        NO_SUCH_OPERATION
    }

    /// Handles a finished call. Returns the time of the next action.
    fn ended(&mut self, context: &mut Context<'_>, rng: &mut Rng, _call: &Call) -> Timestamp {
        context.now() + rng.span(THINK)
    }

    /// Switches to the final phase, in which the client performs only its closing operations, once each.
    fn finish(&mut self);

    /// Returns `true` if the client has no operations left.
    fn finished(&self) -> bool;

    /// Returns `true` if the client holds a lock, so that its crash or pause would block other clients.
    fn holds(&self) -> bool {
        false
    }

    /// Returns the lock that the client holds, recorded as if the hold ended at `now`.
    fn hold(&self, _now: Timestamp) -> Option<Hold> {
        None
    }

    /// Returns `true` if retries visit the nodes in order. Without hints, a random search may miss the leader.
    fn retries_in_turn(&self) -> bool {
        false
    }

    /// Handles a crash of the client, which loses its state.
    fn die(&mut self, _context: &mut Context<'_>) {}
}

/// A client's next action.
pub(crate) enum Next {
    Call(Op),
    /// Wait until the given time.
    Wait(Timestamp),
}

/// A client that executes the operations of a generator.
pub(crate) struct Worker {
    generator: Box<dyn Generator>,
    caller: Caller,
    rng: Rng,
    next: Timestamp,
    /// While paused: the end of the pause, and any completion that arrived during the pause.
    paused: Option<(Timestamp, Option<Completion<Answer>>)>,
    resting: bool,
    /// Whether the client makes only the calls that a script requests.
    stopped: bool,
    recovered: bool,
}

impl Worker {
    /// Creates client number `index`, for a cluster whose longest round trip between two nodes is `farthest`.
    pub(crate) fn new(
        index: u32,
        generator: Box<dyn Generator>,
        farthest: Duration,
        rng: Rng,
    ) -> Self {
        let caller = Caller::new(index, farthest, generator.retries_in_turn());
        let next = Timestamp::ZERO;
        Self {
            generator,
            caller,
            rng,
            next,
            paused: None,
            resting: false,
            stopped: false,
            recovered: false,
        }
    }

    fn ended(&mut self, context: &mut Context<'_>, call: Option<Call>) {
        let Some(call) = call else { return };
        let since_repair = context.history.healed.is_some_and(|healed| call.invoked >= healed);
        self.recovered |= since_repair && call.served();
        self.next = self.generator.ended(context, &mut self.rng, &call);
        context.history.calls.push(call);
    }

    /// Returns the time at which to call [`Self::act`] next, or `None` if the client has nothing to do.
    pub(crate) fn wake(&self) -> Option<Timestamp> {
        if let Some((until, _)) = self.paused {
            return Some(until);
        }
        let idle = self.resting || self.stopped || self.finished();
        self.caller.wake().or_else(|| (!idle).then_some(self.next))
    }

    /// Performs the client's next step. Called at the time that `wake` returned.
    pub(crate) fn act(&mut self, context: &mut Context<'_>) {
        if let Some((until, answer)) = self.paused.take() {
            if context.now() < until {
                self.paused = Some((until, answer));
                return;
            }
            if let Some(completion) = answer {
                self.answered(context, completion);
                return;
            }
        }
        if !self.caller.is_idle() {
            let call = self.caller.tick(context, &mut self.rng);
            self.ended(context, call);
            return;
        }
        if self.stopped {
            return;
        }
        match self.generator.next(context, &mut self.rng) {
            Next::Call(op) => self.caller.call(context, &mut self.rng, op),
            Next::Wait(until) => self.next = until,
        }
    }

    /// Sets whether the client makes only the calls that [`Self::request`] starts.
    pub(crate) fn set_stopped(&mut self, stopped: bool) {
        self.stopped = stopped;
    }

    /// Performs `op` through `node`, or returns the reason why the client cannot.
    pub(crate) fn request(
        &mut self,
        context: &mut Context<'_>,
        node: NodeId,
        op: ManualOp,
    ) -> Result<(), &'static str> {
        if self.is_paused() || !self.caller.is_idle() {
            return Err("the client is paused or awaits a reply");
        }
        if let Some(op) = self.generator.request(context, op)? {
            self.caller.call_node(context, node, op);
        }
        Ok(())
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// Returns `true` if the client is waiting for the completion of `request`.
    pub(crate) fn awaits(&self, request: RequestId) -> bool {
        self.caller.awaits(request)
    }

    /// Handles the completion of the client's request.
    pub(crate) fn answered(&mut self, context: &mut Context<'_>, completion: Completion<Answer>) {
        if let Some((_, answer)) = &mut self.paused {
            *answer = Some(completion);
            return;
        }
        let call = self.caller.answered(context, &mut self.rng, completion);
        self.ended(context, call);
    }

    /// Returns `true` if a call that the client made after healing has been served.
    pub(crate) fn recovered(&self) -> bool {
        self.recovered
    }

    /// Stops the client from starting new calls until `finish` is called.
    pub(crate) fn rest(&mut self) {
        self.resting = true;
    }

    /// Makes the client perform its closing operations and then stop.
    pub(crate) fn finish(&mut self, now: Timestamp) {
        self.resting = false;
        self.generator.finish();
        if !self.generator.holds() {
            self.next = self.next.min(now);
        }
    }

    /// Returns `true` if the client has nothing left to do.
    pub(crate) fn finished(&self) -> bool {
        self.paused.is_none() && self.caller.is_idle() && self.generator.finished()
    }

    /// Records the client's pending call and held lock, if any, as of `now`.
    pub(crate) fn note_unfinished(&self, now: Timestamp, history: &mut History) {
        history.calls.extend(self.caller.unfinished(now));
        history.holds.extend(self.generator.hold(now));
    }

    /// Returns a human-readable description of the pending call, or of the client's last call in `history`.
    pub(crate) fn describe(&self, history: &History) -> String {
        self.caller.describe(history)
    }

    /// Returns `true` if the client is not paused and has a pending call.
    pub(crate) fn calls(&self) -> bool {
        self.paused.is_none() && !self.caller.is_idle()
    }

    /// Returns `true` if the client holds a lock, is not paused and has no pending call.
    pub(crate) fn holds(&self) -> bool {
        self.paused.is_none() && self.caller.is_idle() && self.generator.holds()
    }

    /// Crashes the client without notifying the cluster. The client restarts later with a new id.
    pub(crate) fn crash(&mut self, context: &mut Context<'_>) {
        self.paused = None;
        context.history.calls.extend(self.caller.abandon(context.subject.now()));
        self.generator.die(context);
        self.next = context.now() + RESTART_DELAY;
    }

    /// Pauses the client until `until`. It then resumes without noticing the pause.
    pub(crate) fn pause(&mut self, until: Timestamp) {
        self.paused.get_or_insert((until, None));
    }
}
