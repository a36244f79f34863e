//! A client that acquires locks and writes to the resources that they protect.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{Rng, Timestamp};

use crate::checkers::history::{Access, Call, End, Hold};
use crate::operations::{Op, Outcome, Refusal};
use crate::scenario::manual::ManualOp;

use super::{Context, Generator, NO_SUCH_OPERATION, Next, Requested, THINK};

/// The number of locks in a run. It is small so that clients contend.
const LOCKS: u32 = 2;
/// The longest lease that a client requests.
const TTL_MAX: Duration = Duration::from_millis(600);
const TTL_MIN: Duration = Duration::from_millis(300);
const WAIT_MIN: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_millis(800);
const HOLD_MAX: Duration = Duration::from_millis(120);
const HOLD_MIN: Duration = Duration::from_millis(5);
/// The probability, in parts per million, that a client sends an invalid release or an inspection.
const INTRUSIONS_PPM: u32 = 100_000;
/// The increment for a client's owner id after a crash. It exceeds the number of clients, so ids never collide.
const OWNER_STEP: u32 = 1_000;

/// The resources that the locks protect. Each accepts a write only if its token is at least the greatest token that the
/// resource has seen.
#[derive(Debug, Default)]
pub(crate) struct Resources {
    greatest: BTreeMap<u32, u64>,
}

impl Resources {
    /// Returns a call for a client that does not hold `lock`: an inspection, or a release with the last holder's token.
    fn intrude(&self, lock: u32, owner: u32, rng: &mut Rng) -> Next {
        match self.greatest.get(&lock) {
            Some(&token) if rng.chance(300_000) => Next::Call(Op::Release { lock, owner, token }),
            Some(_) | None => Next::Call(Op::Inspect { lock }),
        }
    }

    /// Returns `true` if the resource of `lock` accepts a write with `token`, and records the token.
    fn admit(&mut self, lock: u32, token: u64) -> bool {
        let greatest = self.greatest.entry(lock).or_insert(token);
        let admitted = token >= *greatest;
        *greatest = (*greatest).max(token);
        admitted
    }
}

/// Acquires a lock, writes to its resource, renews the lease and releases the lock. The nemesis may crash or pause the
/// client while it holds the lock.
#[derive(Debug)]
pub(crate) struct Locker {
    owner: u32,
    held: Option<Held>,
    /// In the final phase, the locks that the client must still acquire.
    last_locks: Option<Vec<u32>>,
}

/// A lock that the client believes it holds.
#[derive(Clone, Copy, Debug)]
struct Held {
    hold: Hold,
    ttl: Duration,
    /// The time at which the client intends to release the lock.
    release_at: Timestamp,
}

impl Locker {
    pub(crate) fn new(owner: u32) -> Self {
        Self { owner, held: None, last_locks: None }
    }

    fn acquired(&mut self, now: Timestamp, rng: &mut Rng, call: &Call) -> Timestamp {
        let (
            Op::Acquire { lock, ttl, wait, .. },
            &End::Done(Outcome::Acquired { token, arrival, valid_for }),
        ) = (&call.op, &call.end)
        else {
            return now + rng.span(THINK);
        };
        if let Some(locks) = &mut self.last_locks {
            locks.retain(|left| left != lock);
        }
        let hold = Hold {
            lock: *lock,
            owner: self.owner,
            token,
            arrival,
            asked: call.invoked,
            granted: now,
            lease_until: lease(call.invoked, valid_for),
            believed_until: now,
            waited: !wait.is_zero(),
        };
        let release_at = now + rng.span(HOLD_MIN..=HOLD_MAX);
        self.held = Some(Held { hold, ttl: *ttl, release_at });
        now + rng.span(Duration::ZERO..=HOLD_MIN)
    }

    fn renewed(&mut self, context: &mut Context<'_>, call: &Call) {
        match (&call.end, &mut self.held) {
            (End::Done(Outcome::Renewed { valid_for }), Some(held)) => {
                let until = lease(call.invoked, *valid_for);
                held.hold.lease_until = held.hold.lease_until.max(until);
            }
            (End::Refused(Refusal::NotHolder), _) => self.end_hold(context),
            (End::Done(_) | End::Refused(_) | End::Unknown, _) => {}
        }
    }

    fn end_hold(&mut self, context: &mut Context<'_>) {
        context.history.holds.extend(self.hold(context.now()));
        self.held = None;
    }

    /// Writes to the resource of the held lock, and then chooses whether to release, renew or wait.
    fn use_lock(&mut self, context: &mut Context<'_>, rng: &mut Rng, held: &Held) -> Next {
        let now = context.now();
        let Hold { lock, owner, token, lease_until, .. } = held.hold;
        let accepted = write_to_resource(context, &held.hold);
        if accepted && token > 1 && rng.chance(INTRUSIONS_PPM) {
            // Release with an older token, to imitate a release that was delayed for a long time.
            Next::Call(Op::Release { lock, owner, token: token - 1 })
        } else if !accepted || now >= held.release_at {
            self.end_hold(context);
            Next::Call(Op::Release { lock, owner, token })
        } else if lease_until.since(now) < held.ttl / 2 {
            Next::Call(Op::Renew { lock, owner, token, ttl: held.ttl })
        } else {
            Next::Wait(held.release_at.min(now + rng.span(HOLD_MIN..=HOLD_MAX)))
        }
    }
}

/// Writes to the resource with the token of `hold`, and records the access. Returns `true` if the resource accepts it.
fn write_to_resource(context: &mut Context<'_>, hold: &Hold) -> bool {
    let Hold { lock, owner, token, lease_until, .. } = *hold;
    let at = context.now();
    let accepted = context.resources.admit(lock, token);
    let lease_valid = at < lease_until;
    context.history.accesses.push(Access { at, lock, owner, token, accepted, lease_valid });
    accepted
}

/// Returns the end of a lease that was requested at `asked`. The client uses only 90 % of the granted duration, so that
/// clocks whose rates differ by 10 % agree that the lease is still valid.
fn lease(asked: Timestamp, valid_for: Duration) -> Timestamp {
    asked + valid_for * 9 / 10
}

impl Generator for Locker {
    fn next(&mut self, context: &mut Context<'_>, rng: &mut Rng) -> Next {
        if let Some(held) = self.held {
            return self.use_lock(context, rng, &held);
        }
        let any = rng.below(u64::from(LOCKS)) as u32;
        if self.last_locks.is_none() && rng.chance(INTRUSIONS_PPM) {
            return context.resources.intrude(any, self.owner, rng);
        }
        let last = self.last_locks.as_ref().and_then(|locks| locks.first());
        let (lock, wait) = match last {
            Some(&lock) => (lock, WAIT_MAX),
            None if rng.chance(300_000) => (any, Duration::ZERO),
            None => (any, rng.span(WAIT_MIN..=WAIT_MAX)),
        };
        let ttl = rng.span(TTL_MIN..=TTL_MAX);
        Next::Call(Op::Acquire { lock, owner: self.owner, attempt: context.number(), ttl, wait })
    }

    fn ended(&mut self, context: &mut Context<'_>, rng: &mut Rng, call: &Call) -> Timestamp {
        let now = context.now();
        match &call.op {
            Op::Acquire { .. } => self.acquired(now, rng, call),
            Op::Renew { .. } => {
                self.renewed(context, call);
                now + rng.span(Duration::ZERO..=HOLD_MIN)
            }
            Op::Inspect { .. } => now + rng.span(HOLD_MIN..=HOLD_MAX),
            _ => now + rng.span(THINK),
        }
    }

    fn request(&mut self, context: &mut Context<'_>, op: ManualOp) -> Requested {
        let (owner, ttl) = (self.owner, TTL_MAX);
        match (op, self.held.map(|held| held.hold)) {
            (ManualOp::Lead | ManualOp::Read, _) => NO_SUCH_OPERATION,
            (ManualOp::Acquire, None) => {
                let attempt = context.number();
                Ok(Some(Op::Acquire { lock: 0, owner, attempt, ttl, wait: WAIT_MAX }))
            }
            (ManualOp::Acquire, Some(_)) => Err("the client already holds a lock"),
            (_, None) => Err("the client holds no lock"),
            (ManualOp::Write, Some(hold)) => {
                write_to_resource(context, &hold);
                Ok(None)
            }
            (ManualOp::Renew, Some(Hold { lock, token, .. })) => {
                Ok(Some(Op::Renew { lock, owner, token, ttl }))
            }
            (ManualOp::Release, Some(Hold { lock, token, .. })) => {
                self.end_hold(context);
                Ok(Some(Op::Release { lock, owner, token }))
            }
        }
    }

    fn finish(&mut self) {
        self.last_locks.get_or_insert_with(|| (0..LOCKS).collect());
    }

    fn finished(&self) -> bool {
        self.last_locks.as_ref().is_some_and(Vec::is_empty) && self.held.is_none()
    }

    fn holds(&self) -> bool {
        self.held.is_some()
    }

    fn hold(&self, now: Timestamp) -> Option<Hold> {
        self.held.map(|held| Hold { believed_until: now, ..held.hold })
    }

    fn die(&mut self, context: &mut Context<'_>) {
        self.end_hold(context);
        self.owner += OWNER_STEP;
    }
}
