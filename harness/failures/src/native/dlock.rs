//! A native `dlock` client that uses reentrant holds, shorter renewals, long waits and cancellations.

pub(crate) mod records;
mod validity;

use std::collections::BTreeMap;
use std::time::Duration;

use ::dlock::{
    AttemptId, Error, FencingToken, Grant, LockInfo, LogTime, Owner, Reply, Request, Resource,
    Response, ServiceNode,
};
use cluster::{Cluster, Extended, Node, NodeId, Rng, Timestamp};

use super::{Ended, NativeClient, Question, broken};
use crate::checkers::guarantee::{Guarantee, Violation};

type Sim = cluster::sim::Sim<ServiceNode>;
type AnyResponse = <ServiceNode as Node>::Response;

/// The number of owners that contend for the lock.
const OWNERS: usize = 3;
/// Because clock rates differ, a duration may appear longer or shorter by up to `1 / SLACK`.
const SLACK: u32 = 10;

/// Several owners that contend for a single lock. Each has at most one pending request, plus its cancellation.
pub(crate) struct LockClient {
    number: u64,
    finishing: bool,
    owners: Vec<Holder>,
    asked: BTreeMap<u64, (usize, Doing)>,
    /// The log time at which each pending request was first sent.
    asked_at: BTreeMap<u64, LogTime>,
    /// The node that this client removed and has not yet readmitted.
    removed: Option<NodeId>,
}

/// An owner and its view of the lock.
struct Holder {
    owner: Owner,
    /// The attempts that acquired the lock and have not been released.
    attempts: Vec<AttemptId>,
    token: FencingToken,
    /// The most recently requested TTL, or `None` if it is unknown or the service's default.
    ttl: Option<Duration>,
    /// The longest TTL requested since the lock was acquired, or `None` if any request used the service's default.
    ttl_max: Option<Duration>,
    /// A lower bound on the end of the lease.
    lease_until: Timestamp,
    /// Whether the owner has a pending request.
    is_busy: bool,
    /// Whether the pending request is a release.
    is_releasing: bool,
    /// Whether the owner knows its hold count. A duplicate acquire may arrive after the hold was released.
    knows_holds: bool,
    /// Whether a duplicate request or a cancelled attempt may have set the current TTL.
    has_strays: bool,
    /// The attempt being cancelled, and whether the cancellation has completed.
    cancelled: Option<(AttemptId, bool)>,
}

/// The purpose of a pending request.
#[derive(Clone, Debug)]
enum Doing {
    Take {
        attempt: AttemptId,
        ttl: Option<Duration>,
        wait: Duration,
    },
    /// Tries to acquire the lock with a cancelled attempt.
    TakeCancelled,
    /// Repeats an attempt that holds the lock.
    Repeat {
        attempt: AttemptId,
    },
    GiveBack {
        attempt: AttemptId,
    },
    Renew {
        ttl: Option<Duration>,
    },
    Cancel,
    Look,
    /// An operator request, which concerns no owner.
    Operate,
    /// An operator request that readmits a node.
    Readmit,
}

impl Default for LockClient {
    fn default() -> Self {
        Self {
            number: 0,
            finishing: false,
            owners: (0..OWNERS).map(|place| Holder::new(place, 0)).collect(),
            asked: BTreeMap::new(),
            asked_at: BTreeMap::new(),
            removed: None,
        }
    }
}

impl Holder {
    /// Creates incarnation `life` of the owner with index `place`. An owner that loses track of its holds restarts as a
    /// new incarnation.
    fn new(place: usize, life: u64) -> Self {
        Self {
            owner: Owner::new(format!("native {place}, life {life}")),
            attempts: Vec::new(),
            token: FencingToken::ZERO,
            ttl: None,
            ttl_max: Some(Duration::ZERO),
            lease_until: Timestamp::ZERO,
            is_busy: false,
            is_releasing: false,
            knows_holds: true,
            has_strays: false,
            cancelled: None,
        }
    }

    /// Returns `true` if the owner certainly holds the lock at `now`.
    fn holds(&self, now: Timestamp) -> bool {
        !self.attempts.is_empty() && self.lease_until > now
    }

    /// Records a lease that was requested for `ttl` and is valid for `valid_for`, less an allowance for clock drift.
    fn extend(&mut self, end: &Ended<Response>, ttl: Option<Duration>, valid_for: Duration) {
        self.has_strays |= end.copies > 1;
        self.ttl = ttl.filter(|_| !self.has_strays);
        self.ttl_max = ttl.zip(self.ttl_max).map(|(ttl, max)| ttl.max(max));
        self.lease_until = self.lease_until.max(end.asked + valid_for * (SLACK - 1) / SLACK);
    }

    /// Checks the reply to a repeated `attempt`, which must change nothing while the owner holds the lock.
    fn check_repeat(
        &mut self,
        now: Timestamp,
        end: &Ended<Response>,
        attempt: AttemptId,
        grant: Grant,
    ) -> Result<(), Violation> {
        let is_unchanged = grant.token == self.token
            && self.attempts.get((grant.holds as usize).wrapping_sub(1)) == Some(&attempt)
            && now + grant.valid_for >= self.lease_until;
        if self.knows_holds && !is_unchanged {
            let Self { owner, token, attempts, lease_until, .. } = self;
            let what = format!(
                "{owner} holds {token:?} by {attempts:?} until {lease_until:?}, and repeating {attempt:?} returned {grant:?}"
            );
            return broken(Guarantee::ExactlyOnce, what);
        }
        // Another copy may arrive after the release and acquire the lock again.
        self.knows_holds &= end.copies == 1;
        Ok(())
    }

    /// Checks that a lease is at least as long as requested, provided that only one copy of the request was sent.
    fn check_ttl(
        &self,
        end: &Ended<Response>,
        ttl: Option<Duration>,
        valid_for: Duration,
    ) -> Result<(), Violation> {
        match ttl.filter(|ttl| end.copies == 1 && valid_for < *ttl) {
            Some(ttl) => {
                let owner = &self.owner;
                let what =
                    format!("{owner} asked for a lease of {ttl:?}, which lasts {valid_for:?}");
                broken(Guarantee::LeaseExclusion, what)
            }
            None => Ok(()),
        }
    }

    /// Checks that `info` matches the view of the owner, which held the lock throughout the request.
    fn check_info(&self, info: Option<&LockInfo>) -> Result<(), Violation> {
        let Self { owner, attempts, token, ttl, .. } = self;
        let is_it = info.is_some_and(|info| {
            (&info.owner, info.token, info.holds as usize) == (owner, *token, attempts.len())
                && ttl.is_none_or(|ttl| ttl == info.ttl)
        });
        if is_it {
            return Ok(());
        }
        let holds = attempts.len();
        broken(
            Guarantee::Linearizability,
            format!(
                "{owner} holds the lock {holds} times by {token:?} for {ttl:?}, and is shown {info:?}"
            ),
        )
    }

    fn on_error(
        &mut self,
        now: Timestamp,
        doing: &Doing,
        end: &Ended<Response>,
        error: &Error,
    ) -> Result<(), Violation> {
        let ttl = match doing {
            Doing::Take { ttl, .. } | Doing::Renew { ttl } => *ttl,
            _ => None,
        };
        match (doing, error) {
            (_, Error::InvalidTtl { min, max, .. })
                if ttl.is_some_and(|ttl| (*min..=*max).contains(&ttl)) =>
            {
                return broken(Guarantee::LeaseExclusion, format!("{doing:?}: {error}"));
            }
            (
                Doing::GiveBack { .. } | Doing::Renew { .. },
                Error::NotHolder | Error::StaleToken { .. },
            ) => {
                // Another copy of the request may have released the lock.
                let is_taken = end.copies == 1 && self.holds(now);
                let what = format!(
                    "{} holds the lock until {:?}, and was told at {now:?}: {error}",
                    self.owner, self.lease_until
                );
                self.knows_holds = false;
                self.lease_until = Timestamp::ZERO;
                if is_taken {
                    return broken(Guarantee::Linearizability, what);
                }
            }
            // A refusal concerns one copy of the request. Another copy may get the lock.
            (
                Doing::Take { .. },
                Error::Held { .. } | Error::QueueFull { .. } | Error::TooManyHolds { .. },
            ) => {
                self.knows_holds &= end.copies <= 1;
            }
            (Doing::Take { wait, .. }, Error::WaitTimedOut) => {
                let waited = now.since(end.first_asked);
                // The service may drop a waiter with a longer wait as silent.
                let is_short = *wait < Duration::from_secs(1);
                if is_short && waited < *wait * (SLACK - 1) / SLACK {
                    let what = format!("a wait of {wait:?} ended after {waited:?}");
                    return broken(Guarantee::FirstComeFirstServed, what);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn resource() -> Resource {
    Resource::new("native")
}

impl LockClient {
    /// Chooses the next request of the owner with index `place`.
    fn random_request(
        &mut self,
        place: usize,
        now: Timestamp,
        rng: &mut Rng,
    ) -> Option<(Doing, Request)> {
        let number = self.number;
        let holder = &mut self.owners[place];
        if !holder.is_busy && !holder.knows_holds {
            *holder = Holder::new(place, number);
        }
        let (resource, owner) = (resource(), holder.owner.clone());
        let ttl = match rng.below(20) {
            0 if rng.chance(200_000) => None,
            1 => Some(Duration::from_millis(1)),
            _ => Some(Duration::from_millis(rng.within(100..=1_200))),
        };
        if holder.is_busy {
            // Occasionally cancel the pending acquire.
            let waits = self.asked.values().find_map(|(other, doing)| match doing {
                Doing::Take { attempt, .. } if *other == place => Some(*attempt),
                _ => None,
            });
            let attempt = waits.filter(|_| holder.cancelled.is_none() && rng.chance(60_000))?;
            holder.cancelled = Some((attempt, false));
            (holder.has_strays, holder.ttl) = (true, None);
            return Some((Doing::Cancel, Request::Cancel { resource, owner, attempt }));
        }
        if let Some((attempt, is_done)) = holder.cancelled {
            if !is_done {
                return None;
            }
            (holder.is_busy, holder.cancelled) = (true, None);
            let request = Request::TryAcquire { resource, owner, attempt, ttl };
            return Some((Doing::TakeCancelled, request));
        }
        holder.is_busy = true;
        let takes = !holder.holds(now) || holder.attempts.len() < 4 && rng.chance(250_000);
        if takes {
            let attempt = AttemptId::new(number);
            let wait = match rng.below(4) {
                0 => Duration::ZERO,
                1 => Duration::from_secs(12),
                _ => Duration::from_millis(rng.within(50..=2_500)),
            };
            let request = match wait {
                Duration::ZERO => Request::TryAcquire { resource, owner, attempt, ttl },
                wait => Request::Acquire { resource, owner, attempt, ttl, wait },
            };
            return Some((Doing::Take { attempt, ttl, wait }, request));
        }
        let token = holder.token;
        let attempt = *rng.pick(&holder.attempts).expect("it holds the lock");
        Some(match rng.below(12) {
            0..3 => (Doing::Renew { ttl }, Request::Renew { resource, owner, token, ttl }),
            3..7 => {
                holder.is_releasing = true;
                let request = Request::Release { resource, owner, token, attempt: Some(attempt) };
                (Doing::GiveBack { attempt }, request)
            }
            7 => (Doing::Look, Request::IsLocked { resource }),
            8 => (Doing::Look, Request::Info { resource }),
            9 => (Doing::Look, Request::List),
            _ => (Doing::Repeat { attempt }, Request::TryAcquire { resource, owner, attempt, ttl }),
        })
    }

    /// Occasionally returns an operator request: a leadership handover, a removal or a readmission.
    fn operates(&mut self, sim: &Sim, rng: &mut Rng) -> Option<Request> {
        if let Some(node) = self.removed {
            let comes_back = self.finishing || rng.chance(20_000);
            return comes_back.then_some(Request::Readmit { node });
        }
        match rng.below(400) {
            _ if self.finishing => None,
            0..6 => Some(Request::HandOver),
            // Do not remove one of three nodes, because both remaining nodes would then have to stay up.
            6 if sim.members().len() > 3 => {
                self.removed = rng.pick(sim.members()).copied();
                self.removed.map(|node| Request::Remove { node })
            }
            _ => None,
        }
    }

    /// Records and checks a grant to the owner with index `place`.
    fn on_grant(
        &mut self,
        now: Timestamp,
        place: usize,
        end: &Ended<Response>,
        (attempt, ttl): (AttemptId, Option<Duration>),
        grant: Grant,
    ) -> Result<(), Violation> {
        let holder = &mut self.owners[place];
        if holder.cancelled.is_some_and(|(cancelled, _)| cancelled == attempt) {
            return Ok(());
        }
        let is_new = holder.attempts.is_empty();
        holder.knows_holds &= end.copies == 1 && (is_new || holder.token == grant.token);
        if is_new {
            (holder.lease_until, holder.ttl_max) = (Timestamp::ZERO, Some(Duration::ZERO));
        }
        holder.attempts.push(attempt);
        holder.token = grant.token;
        holder.extend(end, ttl, grant.valid_for);
        let (owner, until) = (holder.owner.clone(), holder.lease_until);
        let holds = holder.attempts.len() as u32;
        if holder.knows_holds && grant.holds != holds {
            let what = format!("{owner} holds the lock {holds} times, and was told: {grant:?}");
            return broken(Guarantee::ExactlyOnce, what);
        }
        let longest = holder.ttl_max.filter(|_| holder.knows_holds).map(|ttl| {
            let waited = now.since(end.first_asked);
            ttl + waited + waited / SLACK
        });
        if ttl.is_some_and(|ttl| ttl != grant.ttl)
            || longest.is_some_and(|longest| grant.valid_for > longest)
        {
            let what = format!("{owner} asked for a lease of {ttl:?}, and got {grant:?}");
            return broken(Guarantee::LeaseExclusion, what);
        }
        holder.check_ttl(end, ttl, grant.valid_for)?;
        let mut others = self.owners.iter().enumerate().filter(|(other, _)| *other != place);
        let holds = |other: &Holder| other.holds(now) && !other.is_releasing;
        match others.find(|(_, other)| until > now && holds(other)) {
            Some((_, other)) => {
                let (first, before) = (&other.owner, other.lease_until);
                let what = format!(
                    "{owner} got the lock at {now:?}, which {first} holds until {before:?}"
                );
                broken(Guarantee::LeaseExclusion, what)
            }
            None => Ok(()),
        }
    }
}

impl NativeClient<ServiceNode> for LockClient {
    fn next(
        &mut self,
        sim: &Sim,
        rng: &mut Rng,
    ) -> Option<Question<<ServiceNode as Node>::Request>> {
        self.number += 1;
        let number = self.number;
        let operates =
            self.asked.values().any(|(_, doing)| matches!(doing, Doing::Operate | Doing::Readmit));
        if !operates && let Some(request) = self.operates(sim, rng) {
            let readmits = matches!(request, Request::Readmit { .. });
            let doing = if readmits { Doing::Readmit } else { Doing::Operate };
            self.asked.insert(number, (0, doing));
            return Some(Question::new(number, request.into()));
        }
        if self.finishing {
            return None;
        }
        let place = rng.index(OWNERS);
        let (doing, request) = self.random_request(place, sim.now(), rng)?;
        let nags = matches!(request, Request::Acquire { .. });
        self.asked.insert(number, (place, doing));
        self.asked_at.insert(number, validity::log_time(sim));
        Some(Question { nags, ..Question::new(number, request.into()) })
    }

    fn heard(&mut self, sim: &Sim, end: Ended<AnyResponse>) -> Result<(), Violation> {
        let end = end.and_then(|response| response.into_released().ok());
        if let Some(asked_at) = self.asked_at.remove(&end.number) {
            validity::judge(sim, &end, asked_at)?;
        }
        let Some((place, doing)) = self.asked.remove(&end.number) else { return Ok(()) };
        let now = sim.now();
        if let Doing::Operate | Doing::Readmit = doing {
            let is_done = matches!(end.response, Some(Ok(Reply::MembersChanged)));
            if is_done && matches!(doing, Doing::Readmit) {
                self.removed = None;
            }
            return Ok(());
        }
        let holder = &mut self.owners[place];
        holder.knows_holds &= holder.attempts.is_empty() || holder.holds(now);
        if !matches!(doing, Doing::Cancel) {
            (holder.is_busy, holder.is_releasing) = (false, false);
        }
        let is_uncancelled = matches!(doing, Doing::Cancel) && !matches!(end.response, Some(Ok(_)));
        let Some(response) = end.response.clone().filter(|_| !is_uncancelled) else {
            // The owner has lost track of its holds, so start a new incarnation.
            self.owners[place] = Holder::new(place, self.number);
            self.asked.retain(|_, (other, _)| *other != place);
            return Ok(());
        };
        let reply = match response {
            Ok(reply) => reply,
            Err(error) => return holder.on_error(now, &doing, &end, &error),
        };
        match (doing, reply) {
            (Doing::Take { attempt, ttl, .. }, Reply::Acquired(grant)) => {
                self.on_grant(now, place, &end, (attempt, ttl), grant)
            }
            (Doing::Repeat { attempt }, Reply::Acquired(grant)) => {
                holder.check_repeat(now, &end, attempt, grant)
            }
            (Doing::TakeCancelled, Reply::Acquired(grant)) => {
                let owner = &holder.owner;
                let what = format!("{owner} got the lock with a cancelled attempt: {grant:?}");
                broken(Guarantee::ExactlyOnce, what)
            }
            (Doing::GiveBack { attempt }, Reply::Released { remaining_holds }) => {
                holder.attempts.retain(|held| *held != attempt);
                let left = holder.attempts.len();
                if holder.knows_holds && remaining_holds as usize != left {
                    let owner = &holder.owner;
                    let what =
                        format!("{owner} has {left} holds left, and was told {remaining_holds}");
                    return broken(Guarantee::ExactlyOnce, what);
                }
                Ok(())
            }
            (Doing::Renew { ttl }, Reply::Renewed { valid_for, .. }) => {
                let (before, until) = (holder.lease_until, end.asked + valid_for);
                holder.extend(&end, ttl, valid_for);
                if until < before {
                    let owner = &holder.owner;
                    let what = format!(
                        "{owner} held the lock until {before:?}, and renewed it for {ttl:?}: until {until:?}"
                    );
                    return broken(Guarantee::LeaseExclusion, what);
                }
                holder.check_ttl(&end, ttl, valid_for)
            }
            // The reply reflects a moment during the request, and the owner held the lock throughout.
            (Doing::Look, reply) if holder.knows_holds => match reply {
                Reply::Locked(true) => Ok(()),
                Reply::Locked(false) => holder.check_info(None),
                Reply::Info(info) => holder.check_info(info.as_ref()),
                Reply::Locks(locks) => {
                    let resource = resource();
                    holder.check_info(locks.iter().find(|info| info.resource == resource))
                }
                reply => broken(Guarantee::Linearizability, format!("a query returned {reply:?}")),
            },
            (Doing::Look, _) => Ok(()),
            (Doing::Cancel, Reply::Cancelled) => {
                if let Some((_, is_done)) = &mut holder.cancelled {
                    *is_done = true;
                }
                Ok(())
            }
            (doing, reply) => {
                broken(Guarantee::Linearizability, format!("{doing:?} was answered: {reply:?}"))
            }
        }
    }

    fn may_ask_again(&self, response: &AnyResponse) -> bool {
        matches!(
            response,
            Extended::Released(Err(Error::Unknown
                | Error::Overloaded
                | Error::NotHandedOver
                | Error::NotReadmitted
                | Error::NotRemoved))
        )
    }

    fn finish(&mut self) {
        self.finishing = true;
        self.asked.clear();
    }

    fn finished(&self) -> bool {
        self.finishing && self.removed.is_none()
    }
}
