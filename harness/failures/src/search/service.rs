//! Model checking of the lock service: acquiring a lock, querying it, and passing it to a waiter.

use std::hash::{Hash, Hasher};
use std::time::Duration;

use cluster::explore::{
    Ask, Bounds, Broken, Clocks, Disk, Ended, Fingerprint, Frame, Happened, Limits, Model,
    OpeningStep, Property, Report, Step, View,
};
use dlock::{AttemptId, Config, Error, LockNode, Owner, Reply, Request, Resource, Response};

use super::Run;
use super::atomic::{Atomic, Does, Says};
use super::locks::{DEADLOCK_FREEDOM, MUTUAL_EXCLUSION};
use super::model::{N1, explore, free, members, model};

fn acquire(owner: &str, ttl: Duration, wait: Option<Duration>) -> Request {
    let (resource, owner) = (Resource::new("x"), Owner::new(owner));
    let (attempt, ttl) = (AttemptId::new(1), Some(ttl));
    match wait {
        None => Request::TryAcquire { resource, owner, attempt, ttl },
        Some(wait) => Request::Acquire { resource, owner, attempt, ttl, wait },
    }
}

fn is_locked() -> Request {
    Request::IsLocked { resource: Resource::new("x") }
}

/// Models the lock as a write-once register, which is valid as long as the lock is never released and never expires.
fn does(request: &Request) -> Does {
    match request {
        Request::TryAcquire { .. } | Request::Acquire { .. } => Does::Write(1),
        Request::IsLocked { .. } => Does::Read,
        _ => Does::Nothing,
    }
}

fn says(response: &Response) -> Says {
    match response {
        Ok(Reply::Acquired(_)) => Says::Written,
        Ok(Reply::Locked(locked)) => Says::Saw(locked.then_some(1)),
        Ok(_) | Err(Error::Unknown) => Says::Unknown,
        Err(_) => Says::Refused,
    }
}

/// Checks that at most one client is granted the lock. Assumes that the lock is never released and never expires.
#[derive(Clone, Copy, Default)]
struct OneHolder {
    holder: Option<usize>,
}

impl Property<LockNode> for OneHolder {
    fn observe(
        &mut self,
        _view: &View<'_, LockNode>,
        happened: &Happened<'_, LockNode>,
    ) -> Result<(), Broken> {
        for (request, ended) in happened.ended {
            if !matches!(ended, Ended::Answered(Ok(Reply::Acquired(_)))) {
                continue;
            }
            let holder = *self.holder.get_or_insert(*request);
            if holder != *request {
                let what = format!("r{holder} and r{request} were told that they hold the lock");
                return Err(Broken { guarantee: MUTUAL_EXCLUSION, what });
            }
        }
        Ok(())
    }

    fn fingerprint(&self, _frame: &Frame<'_>, into: &mut Fingerprint) {
        self.holder.hash(into);
    }
}

/// Checks that every submitted request has completed in the final state.
#[derive(Clone, Copy, Default)]
struct Served {
    /// A bit set of the pending requests.
    open: u32,
}

impl Property<LockNode> for Served {
    fn observe(
        &mut self,
        _view: &View<'_, LockNode>,
        happened: &Happened<'_, LockNode>,
    ) -> Result<(), Broken> {
        if let Step::Asked { request, .. } = happened.step {
            self.open |= 1 << request;
        }
        for (request, _) in happened.ended {
            self.open &= !(1 << request);
        }
        Ok(())
    }

    fn end(&self, _view: &View<'_, LockNode>) -> Result<(), Broken> {
        if self.open == 0 {
            return Ok(());
        }
        let request = self.open.trailing_zeros();
        let what = format!("r{request} still waits in the end");
        Err(Broken { guarantee: DEADLOCK_FREEDOM, what })
    }

    fn fingerprint(&self, _frame: &Frame<'_>, into: &mut Fingerprint) {
        into.write_u32(self.open);
    }
}

const HOUR: Duration = Duration::from_secs(3600);

/// An opening that elects `n1` and runs one heartbeat, which starts the log's clock.
const LED: [OpeningStep; 4] =
    [OpeningStep::Fire(N1), OpeningStep::Settle, OpeningStep::Fire(N1), OpeningStep::Settle];

fn one_election() -> Bounds {
    Bounds { disk: Disk::Instant, ..free(1, 1) }
}

/// Explores two successive attempts to acquire the same lock during an election.
pub(super) fn failover(config: Config, limits: &Limits) -> Report {
    let script = vec![
        Ask::anyone(acquire("ann", HOUR, None)),
        Ask::anyone(acquire("bob", HOUR, None)).after(0),
    ];
    explore(&model(config, script, &LED, one_election()), OneHolder::default(), limits)
}

/// Explores acquiring and then querying a lock during an election.
pub(super) fn reads(config: Config, limits: &Limits) -> Report {
    let script = vec![Ask::anyone(acquire("ann", HOUR, None)), Ask::anyone(is_locked()).after(0)];
    let register = Atomic::<LockNode>::new(script.iter().map(|ask| does(&ask.request)), says);
    explore(&model(config, script, &LED, one_election()), register, limits)
}

/// Checks on a single node that an expired lease passes to the next waiter without any further client request.
pub(super) fn alone(config: Config, limits: &Limits) -> Report {
    let millis = Duration::from_millis;
    let script = vec![
        Ask::anyone(acquire("ann", millis(60), None)),
        Ask::anyone(acquire("bob", millis(60), Some(HOUR))),
    ];
    let opening = vec![
        OpeningStep::Fire(N1),
        OpeningStep::Settle,
        OpeningStep::Ask(0, N1),
        OpeningStep::Ask(1, N1),
        OpeningStep::Settle,
    ];
    let clocks = Clocks::Alike { ticks: 6, delay_max: 0, faults_before: 0 };
    let bounds = Bounds { clocks, ..Bounds::default() };
    let model = Model { config, members: members(1), script, opening, bounds };
    explore(&model, Served::default(), limits)
}

pub(super) const RUNS: &[Run] = &[
    Run::new("dlock", "service, failover", |limits| failover(super::locks::config(), limits))
        .about("3 nodes with a leader: two owners request the same lock; an election"),
    Run::new("dlock", "service, reads", |limits| reads(super::locks::config(), limits))
        .about("3 nodes with a leader: a lock is acquired, then queried; an election"),
    Run::new("dlock", "service, alone", |limits| alone(super::locks::config(), limits))
        .about("1 node, clocks in sync: a lease expires, and the next waiter is served"),
];
