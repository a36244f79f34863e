//! Executes a single call: sends it to a node, follows redirects, retries at other nodes, and gives up at a deadline.

use std::time::Duration;

use cluster::{Completion, NoAnswer, NodeId, RequestId, Rng, Timestamp, TooLong};

use crate::checkers::history::{Call, End, History};
use crate::checkers::wording::{self, PROCESS_STEP};
use crate::operations::{Answer, Op, ReadPath, Refusal};

use super::Context;

/// The timeout for a single attempt.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(300);
/// The timeout for a call, including retries. It is short enough that a failing call can end within an availability
/// window, where the checker detects it.
const DEADLINE: Duration = Duration::from_millis(600);
/// The additional timeout for a membership change, in which nodes must first catch up with the log.
const CATCH_UP: Duration = Duration::from_secs(1);
/// The delay before a retry.
const BACKOFF: std::ops::RangeInclusive<Duration> =
    Duration::from_millis(5)..=Duration::from_millis(40);

/// Makes calls, one at a time.
///
/// A call is retried only if the last reply proves that it had no effect, or if the operation is idempotent.
#[derive(Debug)]
pub(super) struct Caller {
    process: u32,
    /// The longest round trip between two nodes, if they are far apart. It extends the timeouts.
    farthest: Duration,
    /// Whether a retry goes to the next node, rather than to a random one.
    retries_in_turn: bool,
    /// The node that served the last call.
    preferred: Option<NodeId>,
    pending: Option<Pending>,
}

#[derive(Debug)]
struct Pending {
    op: Op,
    invoked: Timestamp,
    /// The time of the current attempt.
    asked: Timestamp,
    deadline: Timestamp,
    node: NodeId,
    /// The timeout for each attempt.
    timeout: Duration,
    /// The request of the current attempt, or `None` during a backoff.
    request: Option<RequestId>,
    /// The end of the attempt or the backoff.
    until: Timestamp,
    /// The last refusal, which is reported if the call reaches its deadline.
    refusal: Refusal,
    /// Whether an earlier attempt may still take effect.
    in_doubt: bool,
}

impl Caller {
    pub(super) fn new(process: u32, farthest: Duration, retries_in_turn: bool) -> Self {
        Self { process, farthest, retries_in_turn, preferred: None, pending: None }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.pending.is_none()
    }

    pub(super) fn awaits(&self, request: RequestId) -> bool {
        self.pending.as_ref().is_some_and(|pending| pending.request == Some(request))
    }

    pub(super) fn wake(&self) -> Option<Timestamp> {
        self.pending.as_ref().map(|pending| pending.until)
    }

    /// Returns a human-readable description of the pending call, or of the client's last call in `history`.
    pub(super) fn describe(&self, history: &History) -> String {
        let client = self.process % PROCESS_STEP;
        if let Some(Pending { op, invoked, node, refusal, request, .. }) = &self.pending {
            let told = match request {
                Some(_) => "has no answer yet".to_owned(),
                None => format!("was told \"{refusal}\""),
            };
            let client = wording::client(self.process, op);
            return format!("client {client} asks {node} to {op} since {invoked:?}, and {told}");
        }
        let mut calls = history.calls.iter().rev();
        match calls.find(|call| call.process % PROCESS_STEP == client) {
            Some(call) => call.to_string(),
            None => format!("client {client} has made no call"),
        }
    }

    /// Returns the pending call, recorded as ending at `now` with an unknown outcome.
    pub(super) fn unfinished(&self, now: Timestamp) -> Option<Call> {
        let Pending { op, invoked, node, .. } = self.pending.as_ref()?;
        let (op, process) = (op.clone(), self.process);
        Some(Call { process, op, node: *node, invoked: *invoked, returned: now, end: End::Unknown })
    }

    /// Abandons the pending call, if any, because the client crashed. The call may still take effect.
    pub(super) fn abandon(&mut self, now: Timestamp) -> Option<Call> {
        let pending = self.pending.take()?;
        Some(self.end(pending, now, End::Unknown))
    }

    /// Sends `op` to the node that served the last call, or to a random node.
    pub(super) fn call(&mut self, context: &mut Context<'_>, rng: &mut Rng, op: Op) {
        let any = *rng.pick(context.members).expect("a cluster has members");
        // Occasionally pick a random node, so that every node receives requests.
        let stays = |_: &NodeId| !anywhere(&op) && !rng.chance(100_000);
        let node = self.preferred.filter(stays).unwrap_or(any);
        self.call_node(context, node, op);
    }

    /// Sends `op` to `node`.
    pub(super) fn call_node(&mut self, context: &mut Context<'_>, node: NodeId, op: Op) {
        let now = context.now();
        // A write takes two round trips.
        let timeout = ATTEMPT_TIMEOUT + 3 * self.farthest + waits_for(&op);
        let deadline = now + DEADLINE + 6 * self.farthest + waits_for(&op);
        let mut pending = Pending {
            op,
            invoked: now,
            asked: now,
            deadline,
            node,
            timeout,
            request: None,
            until: now,
            refusal: Refusal::Unavailable,
            in_doubt: false,
        };
        pending.ask(context, node);
        self.pending = Some(pending);
    }

    /// Handles the end of an attempt's timeout or of a backoff. Returns the call if it has ended.
    pub(super) fn tick(&mut self, context: &mut Context<'_>, rng: &mut Rng) -> Option<Call> {
        let now = context.now();
        let mut pending = self.pending.take_if(|pending| now >= pending.until)?;
        if pending.request.is_some() {
            self.preferred = None;
            if !repeatable(&pending.op) {
                return Some(self.end(pending, now, End::Unknown));
            }
            pending.in_doubt = true;
        }
        if now >= pending.deadline {
            let end = pending.give_up();
            return Some(self.end(pending, now, end));
        }
        let skipped = if self.retries_in_turn {
            0
        } else {
            rng.index(context.members.len().saturating_sub(1))
        };
        let next = other(context.members, pending.node, skipped);
        pending.ask(context, next);
        self.pending = Some(pending);
        None
    }

    /// Handles a node's reply, or a failure reported by the runtime. Returns the call if it has ended.
    pub(super) fn answered(
        &mut self,
        context: &mut Context<'_>,
        rng: &mut Rng,
        completion: Completion<Answer>,
    ) -> Option<Call> {
        let mut pending = self.pending.take()?;
        // If the client was paused, the reply may have arrived long before `now`.
        let (now, at) = (context.now().max(completion.at), completion.at);
        let refusal = match completion.outcome {
            Ok(Ok(outcome)) => {
                if !anywhere(&pending.op) {
                    self.preferred = Some(pending.node);
                }
                if is_read(&pending.op) {
                    pending.invoked = pending.asked;
                }
                return Some(self.end(pending, at, End::Done(outcome)));
            }
            Ok(Err(refusal @ (Refusal::Busy | Refusal::NotHolder))) => {
                self.preferred = Some(pending.node);
                return Some(self.end(pending, at, End::Refused(refusal)));
            }
            Ok(Err(Refusal::Unknown))
            | Err(NoAnswer::Lost | NoAnswer::TooLong(TooLong::Answer { .. })) => {
                if !repeatable(&pending.op) {
                    self.preferred = None;
                    return Some(self.end(pending, now, End::Unknown));
                }
                pending.in_doubt = true;
                Refusal::Unavailable
            }
            Ok(Err(refusal @ (Refusal::NotLeader(_) | Refusal::Unavailable))) => refusal,
            Err(NoAnswer::Unreachable | NoAnswer::TooLong(TooLong::Request { .. })) => {
                Refusal::Unavailable
            }
        };
        self.preferred = None;
        pending.refusal = refusal;
        if now >= pending.deadline {
            let end = pending.give_up();
            return Some(self.end(pending, now, end));
        }
        match refusal {
            Refusal::NotLeader(Some(leader)) if leader != pending.node => {
                pending.ask(context, leader);
            }
            _ => (pending.request, pending.until) = (None, now + rng.span(BACKOFF)),
        }
        self.pending = Some(pending);
        None
    }

    fn end(&mut self, pending: Pending, returned: Timestamp, end: End) -> Call {
        let Pending { op, invoked, node, .. } = pending;
        let call = Call { process: self.process, op, node, invoked, returned, end };
        if call.end == End::Unknown {
            // The old process stays in its call forever, so continue as a new process.
            self.process += PROCESS_STEP;
        }
        call
    }
}

impl Pending {
    fn ask(&mut self, context: &mut Context<'_>, node: NodeId) {
        self.asked = context.now();
        self.until = self.asked + self.timeout;
        self.node = node;
        self.request = Some(context.subject.submit(node, self.op.clone()));
    }

    fn give_up(&self) -> End {
        // A read-only call has no effect, even if an attempt is still in flight.
        if self.in_doubt && !is_read(&self.op) { End::Unknown } else { End::Refused(self.refusal) }
    }
}

fn waits_for(op: &Op) -> Duration {
    match op {
        Op::Acquire { wait, .. } => *wait,
        Op::Change(_) => CATCH_UP,
        _ => Duration::ZERO,
    }
}

/// Returns `true` if every node can serve `op` equally.
fn anywhere(op: &Op) -> bool {
    matches!(op, Op::Read { path: ReadPath::Follower, .. })
}

/// Returns `true` if `op` is read-only. Its result then reflects some moment after the successful attempt began,
/// regardless of earlier attempts.
fn is_read(op: &Op) -> bool {
    matches!(op, Op::Lead | Op::Read { .. } | Op::Committed | Op::Inspect { .. })
}

/// Returns `true` if `op` is safe to retry after an unknown outcome. A repeated `Open` only leaves an unused session.
fn repeatable(op: &Op) -> bool {
    !matches!(op, Op::Write { ticket: None, .. } | Op::Renew { .. } | Op::Release { .. })
}

fn other(members: &[NodeId], than: NodeId, skipped: usize) -> NodeId {
    let place = members.iter().position(|&member| member == than).unwrap_or(0);
    members[(place + 1 + skipped) % members.len()]
}
