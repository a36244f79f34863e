//! An application whose tasks share one client, and make every kind of request.

use std::sync::Arc;
use std::time::Duration;

use cluster::Rng;
use dlock::backend::Backend;
use dlock::client::{Call, Error, ErrorKind, Guard, Mode};
use dlock::{Client, FencingToken, LockRequest};
use platform::thread::{sleep, spawn};

use crate::calls::{Force, Hold, Terms};
use crate::history::{Event, Fact, Recorder};
use crate::rules::{Breach, Rule};

const NAMES: [&str; 4] = ["a", "b", "leader", "permits"];
const SECOND: Duration = Duration::from_secs(1);
/// The interval at which a holder checks its guard.
const STEP: Duration = Duration::from_millis(200);

/// One process of the workload. While it exists, it observes an election and keeps a session open, with any entries
/// that its tasks leave behind.
pub struct Application {
    /// The settings of all tasks.
    template: Task,
    _background: [Call<()>; 2],
}

impl Application {
    /// Creates a client with random settings. The name `process` must be unique in the run, and contain no dot.
    pub fn start(process: &str, backend: Arc<dyn Backend>, recorder: Arc<dyn Recorder>) -> Self {
        let (mut rng, has_transactions) =
            (Rng::from_seed(platform::random()), backend.supports_transactions());
        let ttl = rng.span(SECOND..=5 * SECOND);
        let client = Client::new(backend)
            .with_ttl(ttl)
            .with_history(rng.below(3) as u8)
            .with_timeout(rng.span(SECOND / 2..=4 * SECOND));
        let keeper = Call::run(client.election(process).run(|_| std::future::pending()));
        let template =
            Task { client, owner: process.to_owned(), ttl, has_transactions, recorder, rng };
        Self { _background: [keeper, Call::run(template.clone().observe())], template }
    }

    /// Runs `tasks` threads that start requests until the recorder's time `busy`, and waits until they have ended.
    ///
    /// # Panics
    /// Panics if a thread cannot be started.
    pub fn run(&mut self, tasks: usize, busy: Duration) {
        let threads = Vec::from_iter((0..tasks).map(|index| {
            let (owner, rng) =
                (format!("{}.{index}", self.template.owner), self.template.rng.fork(0));
            let task = Task {
                client: self.template.client.with_owner(&owner),
                owner,
                rng,
                ..self.template.clone()
            };
            spawn("task", Box::new(move || task.run(busy))).expect("a thread can be started")
        }));
        if !threads.into_iter().all(|thread| thread.join().is_ok()) {
            self.template.fail(Rule::Errors, "a task panicked");
        }
    }
}

#[derive(Clone)]
struct Task {
    client: Client,
    owner: String,
    ttl: Duration,
    has_transactions: bool,
    recorder: Arc<dyn Recorder>,
    rng: Rng,
}

impl Task {
    async fn observe(self) -> Result<(), Error> {
        let (mut watch, mut latest) = (self.election().observe(), 0);
        loop {
            for leader in
                watch.changed().await.inspect_err(|it| self.fail(Rule::Errors, it))?.holders
            {
                if leader.token.get() < latest || !leader.value.starts_with(&leader.owner) {
                    self.fail(Rule::Observation, format_args!("{leader:?} after token {latest}"));
                }
                latest = leader.token.get();
            }
        }
    }

    fn run(mut self, busy: Duration) {
        while self.recorder.now() < busy {
            let result = match self.rng.below(24) {
                0 => self.force(),
                1 => self.client.list().wait().map(drop),
                2 => self.lead_once(),
                3..6 => self.hold(self.exclusive(&["leader"]), |it| it.election().campaign()),
                _ => self.request(),
            };
            self.expect_transient(result);
            sleep(self.rng.span(Duration::ZERO..=SECOND));
        }
        for name in NAMES {
            let last = self.client.acquire(LockRequest::exclusive(name).with_value(&self.owner));
            self.expect_transient(last.wait().map(drop));
        }
    }

    fn fail(&self, rule: Rule, detail: impl std::fmt::Display) {
        self.recorder
            .record(Event(Fact::Breach(Breach::new(rule, format!("{}: {detail}", self.owner)))));
    }

    fn expect_transient(&self, result: Result<(), Error>) {
        let Err(error) = result else { return };
        self.recorder.note(format_args!("{}: {error}", self.owner));
        if !matches!(error.kind(), ErrorKind::Busy | ErrorKind::Lost | ErrorKind::Unavailable) {
            self.fail(Rule::Errors, error);
        }
    }

    fn exclusive(&self, names: &[&str]) -> Terms {
        let (min_hold, lock_delay) = Default::default();
        let names = names.iter().map(ToString::to_string).collect();
        Terms { names, mode: Mode::Exclusive, ttl: self.ttl, min_hold, lock_delay }
    }

    fn election(&self) -> dlock::client::Election {
        self.client.election("leader").with_value(&self.owner)
    }

    fn request(&mut self) -> Result<(), Error> {
        let (name, permits) = (NAMES[self.rng.index(2)], 2 + self.rng.below(4) as u32 / 3);
        let generated = format!("job-{}", self.rng.below(1_000));
        let (names, mode, request) = match self.rng.below(10) {
            0..2 => (vec![name], Mode::Exclusive, LockRequest::exclusive(name)),
            2..4 => (vec![name], Mode::Shared, LockRequest::shared(name)),
            4..7 => {
                (vec!["permits"], Mode::Permit(permits), LockRequest::semaphore("permits", permits))
            }
            7..9 if self.has_transactions => {
                (vec!["a", "b"], Mode::Exclusive, LockRequest::all(["b", "a"]))
            }
            _ => (vec![&*generated], Mode::Exclusive, LockRequest::exclusive(&generated)),
        };
        let [min_hold, lock_delay] =
            [(); 2].map(|()| 2 * SECOND * u32::from(self.rng.below(5) == 0));
        let wait = [Duration::ZERO, SECOND, 4 * SECOND, Duration::MAX][self.rng.index(4)];
        let request = request.with_wait(wait).with_min_hold(min_hold).with_lock_delay(lock_delay);
        self.hold(Terms { mode, min_hold, lock_delay, ..self.exclusive(&names) }, |it| {
            it.client.acquire(request)
        })
    }

    fn hold(
        &mut self,
        terms: Terms,
        acquire: impl FnOnce(&Self) -> Call<Guard>,
    ) -> Result<(), Error> {
        let (asked, call) = (self.recorder.now(), acquire(self));
        let Some(guard) = self.finish_or_cancel(call).transpose()? else { return Ok(()) };
        let (mut hold, mut lost) = (self.granted(terms, asked, guard.token()), guard.lost());
        // A pause may have ended the lease before the time of the grant was read.
        guard.check()?;
        let worked = self.work(&guard, &mut hold);
        // After an eviction from one lock, dropping the guard still releases the others.
        hold.released = Some(self.recorder.now())
            .filter(|&now| now < hold.valid_until)
            .or(worked.is_ok().then_some(hold.valid_until));
        hold.is_lost = worked.is_err();
        self.recorder.record(Event(Fact::Hold(hold)));
        // A pause can use up one wait.
        if let Err(loss) = &worked
            && (0..5).find_map(|_| lost.wait_for(SECOND)).is_none()
        {
            self.fail(Rule::Notice, loss);
        }
        worked?;
        self.recorder.note(format_args!("{} releases token {}", self.owner, guard.token().get()));
        match self.rng.below(2) {
            0 => self.finish_or_cancel(guard.release()).unwrap_or(Ok(())),
            _ => Ok(()),
        }
    }

    fn granted(&self, terms: Terms, asked: Duration, token: FencingToken) -> Hold {
        let (granted, owner, token) = (self.recorder.now(), self.owner.clone(), token.get());
        self.recorder.note(format_args!("{owner} gets token {token} for {terms:.1?}"));
        Hold {
            owner,
            terms,
            token,
            asked,
            granted,
            valid_until: granted,
            released: None,
            is_lost: false,
        }
    }

    /// Keeps the lock for a while, and records each validity that the guard reports.
    fn work(&mut self, guard: &Guard, hold: &mut Hold) -> Result<(), Error> {
        let longest = if self.rng.below(6) == 0 { 3 * self.ttl } else { STEP };
        let end = self.recorder.now() + self.rng.span(Duration::ZERO..=longest);
        let _publication =
            (self.rng.below(4) == 0).then(|| guard.publish(format!("{} is ready", self.owner)));
        loop {
            hold.valid_until =
                self.recorder.now() + guard.check()?.saturating_duration_since(platform::now());
            self.recorder.record(Event(Fact::Hold(hold.clone())));
            match end.saturating_sub(self.recorder.now()) {
                Duration::ZERO => return Ok(()),
                left => sleep(left.min(STEP)),
            }
        }
    }

    /// Waits for `call`, or sometimes drops it after a few round trips.
    fn finish_or_cancel<T>(&mut self, mut call: Call<T>) -> Option<Result<T, Error>> {
        match self.rng.below(8) {
            0 => call.wait_for(self.rng.span(Duration::ZERO..=SECOND / 50)),
            _ => Some(call.wait()),
        }
    }

    fn lead_once(&self) -> Result<(), Error> {
        let (task, asked) = (self.clone(), self.recorder.now());
        let run = self.election().run(move |leadership| {
            let hold = task.granted(task.exclusive(&["leader"]), asked, leadership.token());
            let (recorder, value) = (Arc::clone(&task.recorder), format!("{} leads", task.owner));
            // `run` polls this future only while the leadership is valid.
            async move {
                recorder.record(Event(Fact::Hold(hold)));
                leadership.publish(value).await
            }
        });
        Call::run(run).wait()?
    }

    fn force(&mut self) -> Result<(), Error> {
        let (name, started) = (NAMES[self.rng.index(NAMES.len())], self.recorder.now());
        self.recorder.note(format_args!("{} releases {name} by force", self.owner));
        let force =
            Force { name: name.to_owned(), started, returned: Duration::MAX, victims: None };
        self.recorder.record(Event(Fact::Force(force.clone())));
        let result = self.client.force_release(name).wait();
        let victims =
            result.as_ref().ok().map(|holders| holders.iter().map(|it| it.token.get()).collect());
        self.recorder.record(Event(Fact::Force(Force {
            returned: self.recorder.now(),
            victims,
            ..force
        })));
        result.map(drop)
    }
}
