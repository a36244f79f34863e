//! A simulated client, which makes one call at a time in a session and retries until it has a result.

use std::collections::VecDeque;
use std::time::Duration;

use cluster::sim::Sim;
use cluster::{Cluster, Completion, Extended, Node, NodeId, RequestId, Rng, Timestamp};
use raft::{
    Error, ReadLevel, Reply, Request, Sequence, Service, SessionId, StateMachine, Submission,
};

use crate::failure::{FailureKind, Finding, Result};
use crate::run::{Call, Run};
use crate::script::{Op, StepOf};
use crate::text::Text;

const TIMEOUT: Duration = Duration::from_millis(300);
/// The maximum pause between two requests.
const PAUSE_MAX: Duration = Duration::from_millis(60);
/// The share of results that a client discards, so that it retries a command that was already applied.
const LOST_REPLIES_PPM: u32 = 150_000;

pub(super) struct Client {
    rng: Rng,
    session: Option<SessionId>,
    sequence: Sequence,
    call: Option<Pending>,
    /// The unanswered request, and its destination.
    request: Option<(RequestId, NodeId)>,
    leader: Option<NodeId>,
    /// When to send the next request.
    wake: Timestamp,
}

#[derive(Clone, Copy)]
struct Pending {
    step: usize,
    invoked: Timestamp,
    /// The node that must answer the query, if any.
    node: Option<NodeId>,
}

impl Client {
    pub(super) fn new(rng: Rng) -> Self {
        let (sequence, wake) = (Sequence::ZERO, Timestamp::ZERO);
        Self { rng, session: None, sequence, call: None, request: None, leader: None, wake }
    }

    pub(super) fn wake(&self) -> Timestamp {
        self.wake
    }

    pub(super) fn is_idle(&self) -> bool {
        self.session.is_some() && self.call.is_none()
    }

    /// Opens the session, retries the current call, or starts the next call in `queue`.
    pub(super) fn send_if_due<S: StateMachine>(
        &mut self,
        sim: &mut Sim<Service<S>>,
        steps: &[StepOf<S>],
        queue: &mut VecDeque<(usize, Option<NodeId>)>,
    ) {
        let now = sim.now();
        if now < self.wake {
            return;
        }
        if self.is_idle() {
            self.call = queue.pop_front().map(|(step, node)| Pending { step, invoked: now, node });
        }
        let any = sim.members()[self.rng.index(sim.members().len())];
        let (node, request) = match (self.session, self.call) {
            (None, _) => (self.leader.take(), Request::<S>::Open),
            (Some(_), None) => return self.pause(now),
            (Some(session), Some(call)) => match steps[call.step].op.clone() {
                Op::Command(command) => {
                    let sequence = self.sequence;
                    let submission =
                        Submission { session, sequence, unanswered: sequence, command };
                    (self.leader.take(), Request::Submit(submission))
                }
                Op::Query(query) => (call.node, Request::ReadAt(ReadLevel::Follower, query)),
            },
        };
        let node = node.unwrap_or(any);
        self.request = Some((sim.submit(node, request.into()), node));
        self.wake = now + TIMEOUT;
    }

    /// Handles `completion` if it belongs to this client's latest request.
    pub(super) fn receive<S: StateMachine>(
        &mut self,
        completion: &Completion<<Service<S> as Node>::Response>,
        steps: &[StepOf<S>],
        run: &mut Run,
    ) -> Result<()> {
        let Some((_, node)) = self.request.take_if(|(id, _)| *id == completion.request) else {
            return Ok(());
        };
        self.pause(completion.at);
        let Ok(Extended::Released(response)) = &completion.outcome else { return Ok(()) };
        match response {
            Ok(Reply::Opened(session)) => self.session = Some(*session),
            Ok(Reply::Written { .. }) => self.leader = Some(node),
            Err(Error::NotLeader { leader }) => self.leader = *leader,
            _ => {}
        }
        let Some(Pending { step, invoked, .. }) = self.call else { return Ok(()) };
        let (index, result) = match response {
            Ok(Reply::Written { .. }) if self.rng.chance(LOST_REPLIES_PPM) => {
                run.retries += 1;
                // The pause is long enough that a fault may come before the retry.
                self.wake = completion.at + TIMEOUT;
                return Ok(());
            }
            Ok(Reply::Written { index, output }) => (Some(*index), Text::of(output)),
            Ok(Reply::Answer(answer)) => (None, Text::of(answer)),
            Err(
                error @ (Error::QueryPanicked | Error::TooLarge { .. } | Error::SessionExpired),
            ) => {
                let detail = format!("{} failed on {node}: {error}", steps[step]);
                return Err(Finding::new(FailureKind::Error, detail));
            }
            _ => return Ok(()),
        };
        run.calls.push(Call { step, invoked, returned: completion.at, node, index, result });
        (self.call, self.sequence) = (None, self.sequence.next());
        Ok(())
    }

    /// Half of the pauses are so short that the calls of different clients overlap.
    fn pause(&mut self, now: Timestamp) {
        let longest = if self.rng.below(2) == 0 { PAUSE_MAX } else { PAUSE_MAX / 100 };
        self.wake = now + self.rng.span(Duration::from_micros(1)..=longest);
    }
}
