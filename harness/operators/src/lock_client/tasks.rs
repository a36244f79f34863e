//! An application whose tasks share one client, and make every kind of request.

use std::sync::Arc;
use std::time::Duration;

use cluster::Rng;
use dlock::client::{Call, Error, ErrorKind, Guard, Mode};
use dlock::{Client, LockRequest};
use platform::thread::{JoinHandle, sleep};

use super::engine::Port;
use super::holds::{Force, Holds, Terms};
use super::link::Link;
use crate::site::SECOND;

const TASKS: usize = 3;
const NAMES: [&str; 4] = ["a", "b", "leader", "permits"];
/// The interval at which a holder checks its guard.
const STEP: Duration = Duration::from_millis(200);

/// Runs a process whose tasks start requests until the time `busy`.
pub(super) fn main(port: Port, holds: &Arc<Holds>, busy: Duration) -> u8 {
    let (process, link) = (port.process, Arc::new(Link::new(port)));
    let mut rng = Rng::from_seed(platform::random());
    let ttl = rng.span(SECOND..=5 * SECOND);
    let client = Client::new(link.clone())
        .with_ttl(ttl)
        .with_history(rng.below(3) as u8)
        .with_timeout(rng.span(SECOND / 2..=4 * SECOND));
    let receiver = spawn(move || link.receive());
    let tasks = Vec::from_iter((0..TASKS).map(|index| {
        let (owner, holds) = (format!("p{process}.{index}"), Arc::clone(holds));
        let task = Task { client: client.with_owner(&owner), owner, ttl, holds, rng: rng.fork(0) };
        spawn(move || task.run(busy))
    }));
    // This leadership keeps a session open, with any entries that the tasks leave behind.
    let _own =
        Call::run(client.election(format!("p{process}")).run(|_| std::future::pending::<()>()));
    let _observer = Call::run(observe(client, Arc::clone(holds)));
    tasks.into_iter().for_each(|task| drop(task.join()));
    holds.set_done(process);
    u8::from(receiver.join().is_err())
}

fn spawn(task: impl FnOnce() + Send + 'static) -> JoinHandle {
    platform::thread::spawn("task", Box::new(task)).expect("a thread can be started")
}

/// Checks that an observer sees the leaders in order, each with its own value.
async fn observe(client: Client, holds: Arc<Holds>) -> Result<(), Error> {
    let (mut watch, mut latest) = (client.election("leader").observe(), 0);
    loop {
        for leader in watch.changed().await?.holders {
            if leader.token.get() < latest || !leader.value.starts_with(&leader.owner) {
                holds
                    .fail("an observer is misled", format_args!("{leader:?} after token {latest}"));
            }
            latest = leader.token.get();
        }
    }
}

struct Task {
    client: Client,
    owner: String,
    ttl: Duration,
    holds: Arc<Holds>,
    rng: Rng,
}

impl Task {
    fn run(mut self, busy: Duration) {
        while self.holds.now() < busy {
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
        let last = self.client.acquire(LockRequest::all(NAMES).with_value(&self.owner));
        self.expect_transient(last.wait().map(drop));
    }

    fn expect_transient(&self, result: Result<(), Error>) {
        let Err(error) = result else { return };
        self.holds.note(format_args!("{}: {error}", self.owner));
        if !matches!(error.kind(), ErrorKind::Busy | ErrorKind::Lost | ErrorKind::Unavailable) {
            self.holds.fail("a call fails", error);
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
            7..9 => (vec!["a", "b"], Mode::Exclusive, LockRequest::all(["b", "a"])),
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
        let (asked, call) = (self.holds.now(), acquire(self));
        let Some(guard) = self.finish_or_cancel(call).transpose()? else { return Ok(()) };
        guard.check()?;
        let index = self.holds.grant(&self.owner, terms, asked, guard.token().get());
        let mut lost = guard.lost();
        if let Err(loss) = self.work(&guard, index) {
            self.holds.edit(|history| {
                let hold = &mut history.holds[index];
                hold.is_lost = true;
                // After the eviction from one lock, dropping the guard releases the others.
                hold.released = Some(self.holds.now()).filter(|&now| now < hold.valid_until);
            });
            // A pause can use up one wait.
            if (0..5).find_map(|_| lost.wait_for(STEP)).is_none() {
                self.holds.fail("a holder misses its loss", format_args!("{}: {loss}", self.owner));
            }
            return Err(loss);
        }
        self.holds.edit(|history| history.holds[index].released = Some(self.holds.now()));
        self.holds.note(format_args!("{} releases token {}", self.owner, guard.token().get()));
        match self.rng.below(2) {
            0 => self.finish_or_cancel(guard.release()).unwrap_or(Ok(())),
            _ => Ok(()),
        }
    }

    /// Keeps the lock for a while, and records each validity that the guard reports.
    fn work(&mut self, guard: &Guard, index: usize) -> Result<(), Error> {
        let longest = if self.rng.below(6) == 0 { 3 * self.ttl } else { STEP };
        let end = self.holds.now() + self.rng.span(Duration::ZERO..=longest);
        let _publication =
            (self.rng.below(4) == 0).then(|| guard.publish(format!("{} is ready", self.owner)));
        loop {
            let valid_until =
                self.holds.now() + guard.check()?.saturating_duration_since(platform::now());
            self.holds.edit(|history| history.holds[index].valid_until = valid_until);
            match end.saturating_sub(self.holds.now()) {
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
        let (holds, owner) = (Arc::clone(&self.holds), self.owner.clone());
        let (terms, asked) = (self.exclusive(&["leader"]), holds.now());
        let run = self.election().run(move |leadership| {
            holds.grant(&owner, terms.clone(), asked, leadership.token().get());
            leadership.publish(format!("{owner} leads"))
        });
        Call::run(run).wait()?
    }

    fn force(&mut self) -> Result<(), Error> {
        let (name, started) = (NAMES[self.rng.index(NAMES.len())], self.holds.now());
        self.holds.note(format_args!("{} releases {name} by force", self.owner));
        let index = self.holds.edit(|history| {
            history.forces.push(Force {
                name: name.to_owned(),
                started,
                returned: Duration::MAX,
                victims: None,
            });
            history.forces.len() - 1
        });
        let result = self.client.force_release(name).wait();
        self.holds.edit(|history| {
            let force = &mut history.forces[index];
            force.returned = self.holds.now();
            force.victims = Some(result?.iter().map(|holder| holder.token.get()).collect());
            Ok(())
        })
    }
}
