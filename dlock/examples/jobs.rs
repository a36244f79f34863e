//! Runs a thousand jobs of 1 to 60 minutes on ten schedulers that crash and pause. Each job takes effect exactly once.
//!
//! `cargo run -p dlock --example jobs` simulates a night in virtual time for each of several TTLs, and fails if a job
//! takes effect twice. Add the argument `unfenced` to see that happen with a store that ignores fencing tokens.
//!
//! ```text
//!  begin:   acquire the job's lock ─▶ present its token to the store, and check whether the job is done ─▶ work
//!  work:    renew the lock after each third of its TTL; stop the job if a renewal is rejected
//!  end:     deliver the result with the token; the store rejects a stale token
//! ```
//!
//! A scheduler that is paused during delivery does not know that another scheduler has restarted the job, but the store
//! does. The last column of the output counts the duplicates that a store without tokens would have accepted in the
//! same run.

#![allow(clippy::print_stdout)]

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap};
use std::time::Duration;

use anyhow::{bail, ensure};
use cluster::sim::{Options, Sim};
use cluster::{Cluster, Completion, Fault, Members, NodeId, RequestId, Rng, Timestamp};
use dlock::protocol::{AttemptId, Error, Reply, Request, Response};
use dlock::reentrant::{LockNode, Owner, Resource};
use dlock::{Config, FencedResource, FencingToken};

const JOBS: usize = 1_000;
const SCHEDULERS: usize = 10;
/// The number of jobs that a scheduler runs concurrently.
const WORKERS: usize = 20;
const MINUTE: Duration = Duration::from_secs(60);
/// The time needed to deliver a result, such as an upload or an invoice.
const DELIVERY: Duration = Duration::from_secs(120);
/// The delay before retrying a failed request.
const REST: Duration = Duration::from_secs(1);
/// The polling interval of a worker that found no job.
const IDLE: Duration = Duration::from_secs(10);

fn main() -> anyhow::Result<()> {
    let is_fenced = match std::env::args().nth(1).as_deref() {
        None => true,
        Some("unfenced") => false,
        Some(other) => bail!("expected no argument or `unfenced`, got {other:?}"),
    };
    println!(
        "{JOBS} jobs, {SCHEDULERS} schedulers; each of them is paused or dies every two hours or so.\n"
    );
    println!("        renewals  a dead one's   jobs begun  took effect  twice, if the store");
    println!("   TTL  a second  jobs wait for  again       once         did not look at tokens");
    for ttl in [10, 30, 120].map(Duration::from_secs) {
        let Outcome { elapsed, renewals, begun, waited, once, twice } =
            Run::new(ttl, is_fenced)?.finish()?;
        let rate = renewals as f64 / elapsed.as_secs_f64();
        let (again, ttl) = (begun - JOBS, ttl.as_secs());
        println!("{ttl:>4} s  {rate:<8.1}  {waited:<13.0?}  {again:<10}  {once:<11}  {twice}");
        ensure!(once == JOBS, "{} jobs took effect more than once", JOBS - once);
    }
    Ok(())
}

/// The statistics of a completed run.
struct Outcome {
    elapsed: Duration,
    renewals: u64,
    /// The number of job starts, including restarts.
    begun: usize,
    /// The average time until another scheduler restarted a dead scheduler's job.
    waited: Duration,
    /// The number of jobs that took effect exactly once.
    once: usize,
    /// The number of jobs that would have taken effect more than once without fencing.
    twice: usize,
}

/// A job, and the fencing token under which a scheduler holds its lock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Hold {
    job: usize,
    token: FencingToken,
}

impl Hold {
    /// Returns the placeholder for a job whose lock has not been acquired yet.
    fn of(job: usize) -> Self {
        Self { job, token: FencingToken::ZERO }
    }
}

/// A scheduler's next action. Actions scheduled before the scheduler crashed are discarded.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Deed {
    Look,
    Renew(Hold),
    Finish(Hold),
    Deliver(Hold),
    Send(Hold, Ask),
}

/// A request to the lock service.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Ask {
    /// Lists the jobs that are locked.
    List,
    Acquire(u64),
    Renew,
    Release,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Event {
    /// An action of the given incarnation (`life`) of a scheduler.
    Scheduler {
        scheduler: usize,
        life: u32,
        deed: Deed,
    },
    /// A scheduler is paused or crashes.
    Trouble {
        scheduler: usize,
    },
    LeaderDies,
}

#[derive(Default)]
struct Scheduler {
    life: u32,
    paused_until: Timestamp,
    /// The jobs that the scheduler has locked. The token is zero while the acquire request is pending.
    holds: BTreeMap<usize, FencingToken>,
}

/// A job and its state in the result store.
struct Job {
    length: Duration,
    fence: FencedResource<()>,
    /// The number of times that the store accepted the job's result.
    effects: usize,
    /// The number of times that a store without fencing would have accepted the result.
    deliveries: usize,
}

/// The schedulers, the lock service and the result store.
struct Run {
    ttl: Duration,
    /// Whether the store checks fencing tokens.
    is_fenced: bool,
    sim: Sim<LockNode>,
    rng: Rng,
    events: BinaryHeap<Reverse<(Timestamp, Event)>>,
    asked: HashMap<RequestId, (usize, u32, Hold, Ask)>,
    leader: NodeId,
    schedulers: Vec<Scheduler>,
    jobs: Vec<Job>,
    open: BTreeSet<usize>,
    /// The jobs whose scheduler has crashed, with the time of the crash.
    orphans: HashMap<usize, Timestamp>,
    waited: Duration,
    succeeded: usize,
    attempts: u64,
    renewals: u64,
    begun: usize,
}

impl Run {
    fn new(ttl: Duration, is_fenced: bool) -> anyhow::Result<Self> {
        // Jobs that take minutes tolerate a failover of seconds, so use a slower heartbeat than the default.
        let config = Config::default()
            .with_heartbeat(Duration::from_millis(500))
            .with_election_timeout(Duration::from_millis(1_500)..=Duration::from_millis(3_000));
        let sim = Sim::new(config, Members::first(3)?, Options::seeded(1))?;
        let mut rng = Rng::from_seed(1);
        let job = |_| Job {
            length: rng.span(MINUTE..=60 * MINUTE),
            fence: FencedResource::new(()),
            effects: 0,
            deliveries: 0,
        };
        let jobs = (0..JOBS).map(job).collect();
        let mut run = Self {
            ttl,
            is_fenced,
            sim,
            rng,
            events: BinaryHeap::new(),
            asked: HashMap::new(),
            leader: NodeId::new(1),
            schedulers: (0..SCHEDULERS).map(|_| Scheduler::default()).collect(),
            jobs,
            open: (0..JOBS).collect(),
            orphans: HashMap::new(),
            waited: Duration::ZERO,
            succeeded: 0,
            attempts: 0,
            renewals: 0,
            begun: 0,
        };
        run.after(30 * MINUTE, Event::LeaderDies);
        for scheduler in 0..SCHEDULERS {
            run.trouble_later(scheduler);
            (0..WORKERS).for_each(|_| run.later(REST, scheduler, Deed::Look));
        }
        Ok(run)
    }

    fn after(&mut self, span: Duration, event: Event) {
        self.events.push(Reverse((self.sim.now() + span, event)));
    }

    fn later(&mut self, span: Duration, scheduler: usize, deed: Deed) {
        let life = self.schedulers[scheduler].life;
        self.after(span, Event::Scheduler { scheduler, life, deed });
    }

    fn trouble_later(&mut self, scheduler: usize) {
        let span = self.rng.span(MINUTE..=240 * MINUTE);
        self.after(span, Event::Trouble { scheduler });
    }

    /// Runs until every job is done.
    fn finish(mut self) -> anyhow::Result<Outcome> {
        while !self.open.is_empty() {
            let Some(&Reverse((at, event))) = self.events.peek() else {
                bail!("no scheduler is running")
            };
            if let Some(completion) = self.sim.poll(at) {
                self.answered(completion);
                continue;
            }
            self.events.pop();
            self.happen(event)?;
        }
        Ok(Outcome {
            elapsed: self.sim.now().since(Timestamp::ZERO),
            renewals: self.renewals,
            begun: self.begun,
            waited: self.waited / u32::try_from(self.succeeded.max(1))?,
            once: self.jobs.iter().filter(|job| job.effects == 1).count(),
            twice: self.jobs.iter().filter(|job| job.deliveries > 1).count(),
        })
    }

    fn happen(&mut self, event: Event) -> anyhow::Result<()> {
        match event {
            Event::Scheduler { scheduler, life, deed } => {
                let Scheduler { life: now, paused_until, .. } = self.schedulers[scheduler];
                if paused_until > self.sim.now() {
                    // Defer the event until the scheduler resumes.
                    self.events.push(Reverse((paused_until, event)));
                } else if life == now {
                    self.act(scheduler, deed);
                }
            }
            Event::Trouble { scheduler } => {
                let pause = match self.rng.below(4) {
                    0 => self.rng.span(MINUTE..=15 * MINUTE), // for example, a VM migration
                    _ => self.rng.span(REST..=MINUTE),
                };
                let now = self.sim.now();
                let dies = self.rng.chance(300_000);
                let it = &mut self.schedulers[scheduler];
                it.paused_until = now + pause;
                if dies {
                    it.life += 1;
                    let holds = std::mem::take(&mut it.holds);
                    let begun = holds.into_iter().filter(|(_, token)| *token > FencingToken::ZERO);
                    self.orphans.extend(begun.map(|(job, _)| (job, now)));
                    (0..WORKERS).for_each(|_| self.later(pause, scheduler, Deed::Look));
                }
                self.trouble_later(scheduler);
            }
            Event::LeaderDies => {
                let nodes = self.sim.members().to_vec();
                for node in nodes {
                    self.sim.inject(&Fault::Restart { node })?;
                }
                self.sim.inject(&Fault::Crash { node: self.leader })?;
                self.after(30 * MINUTE, Event::LeaderDies);
            }
        }
        Ok(())
    }

    /// Returns `true` if the scheduler still believes that it holds this lock.
    fn has(&self, scheduler: usize, hold: Hold) -> bool {
        self.schedulers[scheduler].holds.get(&hold.job) == Some(&hold.token)
    }

    fn act(&mut self, scheduler: usize, deed: Deed) {
        match deed {
            Deed::Look => self.send(scheduler, Hold::of(0), Ask::List),
            Deed::Renew(hold) if self.has(scheduler, hold) => {
                self.renewals += 1;
                self.send(scheduler, hold, Ask::Renew);
            }
            Deed::Finish(hold) if self.has(scheduler, hold) => {
                self.later(DELIVERY, scheduler, Deed::Deliver(hold));
            }
            Deed::Deliver(hold) if self.has(scheduler, hold) => self.deliver(scheduler, hold),
            // The lock was lost, and the worker is already looking for another job.
            Deed::Renew(_) | Deed::Finish(_) | Deed::Deliver(_) => {}
            Deed::Send(hold, ask) => self.send(scheduler, hold, ask),
        }
    }

    /// Tries to lock the first job that is neither done nor locked. This puts abandoned jobs before new jobs.
    fn choose(&mut self, scheduler: usize, taken: &BTreeSet<usize>) {
        // Locks are reentrant, so the scheduler must skip the jobs that it already holds.
        let holds = &self.schedulers[scheduler].holds;
        let free =
            self.open.iter().copied().find(|job| !taken.contains(job) && !holds.contains_key(job));
        match free {
            None => self.later(IDLE, scheduler, Deed::Look),
            Some(job) => {
                self.schedulers[scheduler].holds.insert(job, FencingToken::ZERO);
                self.attempts += 1;
                self.send(scheduler, Hold::of(job), Ask::Acquire(self.attempts));
            }
        }
    }

    fn send(&mut self, scheduler: usize, hold: Hold, ask: Ask) {
        let life = self.schedulers[scheduler].life;
        let resource = Resource::new(hold.job.to_string());
        // Each incarnation is a separate owner, because it does not know which locks its predecessor held.
        let owner = Owner::new(format!("scheduler {scheduler}.{life}"));
        let (token, ttl) = (hold.token, Some(self.ttl));
        let request = match ask {
            Ask::List => Request::List,
            Ask::Acquire(attempt) => {
                Request::TryAcquire { resource, owner, attempt: AttemptId::new(attempt), ttl }
            }
            Ask::Renew => Request::Renew { resource, owner, token, ttl },
            Ask::Release => Request::Release { resource, owner, token, attempt: None },
        };
        let request = self.sim.submit(self.leader, request);
        self.asked.insert(request, (scheduler, life, hold, ask));
    }

    fn answered(&mut self, completion: Completion<Response>) {
        let Some((scheduler, life, hold, ask)) = self.asked.remove(&completion.request) else {
            return;
        };
        if self.schedulers[scheduler].life != life {
            return;
        }
        match (ask, completion.outcome) {
            (Ask::List, Ok(Ok(Reply::Locks(locks)))) => {
                let taken = locks.iter().filter_map(|lock| lock.resource.to_string().parse().ok());
                self.choose(scheduler, &taken.collect());
            }
            (Ask::Acquire(_), Ok(Ok(Reply::Acquired(grant)))) => {
                self.begin(scheduler, Hold { token: grant.token, ..hold });
            }
            (Ask::Renew, Ok(Ok(_))) => self.later(self.ttl / 3, scheduler, Deed::Renew(hold)),
            (Ask::Release, Ok(Ok(_) | Err(Error::NotHolder | Error::StaleToken { .. }))) => {}
            (Ask::Acquire(_), Ok(Err(Error::Held { .. }))) => {
                // Another scheduler acquired the lock first.
                self.schedulers[scheduler].holds.remove(&hold.job);
                self.later(REST, scheduler, Deed::Look);
            }
            (Ask::Renew, Ok(Err(Error::NotHolder | Error::StaleToken { .. }))) => {
                // The lock is lost, so stop the job and free its worker.
                if self.has(scheduler, hold) {
                    self.schedulers[scheduler].holds.remove(&hold.job);
                    self.later(REST, scheduler, Deed::Look);
                }
            }
            // The leader has changed or is unavailable. Retrying the same request is safe.
            (_, outcome) => {
                let next = NodeId::new(self.leader.get() % 3 + 1);
                self.leader = match outcome {
                    Ok(Err(Error::NotLeader { leader })) => leader.unwrap_or(next),
                    _ => next,
                };
                self.later(REST, scheduler, Deed::Send(hold, ask));
            }
        }
    }

    /// Returns `true` if the store accepts this token. A fenced store rejects any token below the highest seen.
    fn is_let_in(&mut self, hold: Hold) -> bool {
        !self.is_fenced || self.jobs[hold.job].fence.access(hold.token).is_ok()
    }

    /// Presents the token to the store, which fences out earlier holders, and starts the job unless it is done.
    fn begin(&mut self, scheduler: usize, hold: Hold) {
        let is_let_in = self.is_let_in(hold);
        let Job { length, effects, .. } = self.jobs[hold.job];
        if !is_let_in || effects > 0 {
            self.make_way(scheduler, hold);
            return;
        }
        self.begun += 1;
        if let Some(died) = self.orphans.remove(&hold.job) {
            self.waited += self.sim.now().since(died);
            self.succeeded += 1;
        }
        self.schedulers[scheduler].holds.insert(hold.job, hold.token);
        self.later(self.ttl / 3, scheduler, Deed::Renew(hold));
        self.later(length, scheduler, Deed::Finish(hold));
    }

    /// Delivers a job's result to the store.
    fn deliver(&mut self, scheduler: usize, hold: Hold) {
        self.jobs[hold.job].deliveries += 1;
        if self.is_let_in(hold) {
            self.jobs[hold.job].effects += 1;
            self.open.remove(&hold.job);
        }
        self.make_way(scheduler, hold);
    }

    /// Releases a job's lock and lets its worker look for another job.
    fn make_way(&mut self, scheduler: usize, hold: Hold) {
        self.schedulers[scheduler].holds.remove(&hold.job);
        self.send(scheduler, hold, Ask::Release);
        self.later(REST, scheduler, Deed::Look);
    }
}
