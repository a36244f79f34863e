//! A task in a client process, which acquires one lock and writes to the resource that the lock protects.

use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::{Completion, NodeId, RequestId, Rng, Timestamp};
use failures::checkers::history::{Access, Call, End, History, Hold};
use failures::operations::{Answer, Op, Outcome, Refusal};
use failures::system::SystemUnderTest;

/// The TTL of the leases that expire during a fault.
pub(crate) const TTL: Duration = Duration::from_secs(3);
/// A TTL that outlasts a run.
const LONG_TTL: Duration = Duration::from_secs(900);
/// The pause between two calls.
const THINK: RangeInclusive<Duration> = Duration::from_millis(20)..=Duration::from_millis(120);
const INSPECT_PPM: u32 = 300_000;
const RELEASE_PPM: u32 = 600_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Behavior {
    /// Inspects, acquires and releases the lock repeatedly.
    Contend,
    /// Keeps the lock until its lease is lost.
    Keep,
    /// Keeps the lock under a lease that outlasts the run, so the engine must never grant the lock again.
    Pin,
}

pub(crate) struct Worker {
    pub(crate) node: NodeId,
    pub(crate) behavior: Behavior,
    pub(crate) lock: u32,
    pub(crate) held: Option<Hold>,
    /// The number of acquisitions that were granted.
    pub(crate) grants: u64,
    /// The number of acquisitions that found the lock busy.
    pub(crate) refusals: u64,
    owner: u32,
    pending: Option<(RequestId, Call)>,
    next: Timestamp,
}

impl Worker {
    pub(crate) fn new(node: NodeId, owner: u32, lock: u32, behavior: Behavior) -> Self {
        let next = Timestamp::ZERO;
        Self {
            node,
            behavior,
            lock,
            held: None,
            grants: 0,
            refusals: 0,
            owner,
            pending: None,
            next,
        }
    }

    /// Sends the next call if it is due.
    pub(crate) fn act(
        &mut self,
        subject: &mut dyn SystemUnderTest,
        history: &mut History,
        rng: &mut Rng,
    ) {
        let Self { node, owner, lock, behavior, .. } = *self;
        let now = subject.now();
        if self.pending.is_some() || now < self.next {
            return;
        }
        let (ttl, wait) =
            if behavior == Behavior::Pin { (LONG_TTL, TTL / 3) } else { (TTL, 2 * TTL) };
        let mut chooses = |ppm| behavior == Behavior::Contend && rng.chance(ppm);
        let op = match self.held {
            Some(Hold { token, .. }) if chooses(RELEASE_PPM) => {
                self.end_hold(now, history);
                Op::Release { lock, owner, token }
            }
            Some(Hold { token, .. }) => Op::Renew { lock, owner, token, ttl },
            None if chooses(INSPECT_PPM) => Op::Inspect { lock },
            None => Op::Acquire { lock, owner, attempt: history.calls.len() as u64, ttl, wait },
        };
        let request = subject.submit(node, op.clone());
        let call =
            Call { process: owner, op, node, invoked: now, returned: now, end: End::Unknown };
        self.pending = Some((request, call));
    }

    /// Handles `completion` if it belongs to this worker's call.
    pub(crate) fn complete(
        &mut self,
        completion: &Completion<Answer>,
        now: Timestamp,
        history: &mut History,
        rng: &mut Rng,
    ) {
        let Some((_, call)) = self.pending.take_if(|(request, _)| *request == completion.request)
        else {
            return;
        };
        let end = match completion.outcome.clone() {
            Ok(Ok(outcome)) => End::Done(outcome),
            Ok(Err(Refusal::Unknown)) | Err(_) => End::Unknown,
            Ok(Err(refusal)) => End::Refused(refusal),
        };
        match (&end, &mut self.held) {
            (&End::Done(Outcome::Acquired { token, arrival, valid_for }), held) => {
                self.grants += 1;
                *held = Some(Hold {
                    lock: self.lock,
                    owner: self.owner,
                    token,
                    arrival,
                    asked: call.invoked,
                    granted: completion.at,
                    lease_until: call.invoked + valid_for,
                    believed_until: now,
                    waited: true,
                });
            }
            (&End::Done(Outcome::Renewed { valid_for }), Some(hold)) => {
                hold.lease_until = hold.lease_until.max(call.invoked + valid_for);
            }
            (End::Refused(Refusal::Busy), _) => self.refusals += 1,
            _ => {}
        }
        // The write precedes the reaction to a loss, as in a process that was paused after it had checked its guard.
        self.write(now, history);
        if end == End::Refused(Refusal::NotHolder) {
            self.end_hold(now, history);
        }
        history.calls.push(Call { returned: completion.at, end, ..call });
        self.next = now + rng.span(THINK);
    }

    /// Writes to the resource, which rejects a token that is lower than one it has seen.
    fn write(&self, at: Timestamp, history: &mut History) {
        let Some(Hold { lock, owner, token, lease_until, .. }) = self.held else { return };
        let last = history.accesses.iter().rfind(|it| it.lock == lock && it.accepted);
        let accepted = last.is_none_or(|last| last.token <= token);
        history.accesses.push(Access {
            at,
            lock,
            owner,
            token,
            accepted,
            lease_valid: at < lease_until,
        });
    }

    fn end_hold(&mut self, now: Timestamp, history: &mut History) {
        history.holds.extend(self.held.take().map(|hold| Hold { believed_until: now, ..hold }));
    }

    /// Records the pending call and the held lock, because the process or the run has ended.
    pub(crate) fn abandon(&mut self, now: Timestamp, history: &mut History) {
        history.calls.extend(self.pending.take().map(|(_, call)| Call { returned: now, ..call }));
        self.end_hold(now, history);
    }
}
