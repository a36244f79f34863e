//! The engine and its network, which run in the controlling process.

use std::collections::BTreeMap;
use std::num::NonZeroU8;
use std::sync::Arc;
use std::time::Duration;

use cluster::Rng;
use crossbeam_channel::{Receiver, Sender, unbounded};
use dlock::backend::{Backend, Error, ErrorKind, Notifier};
use lock_tasks::Recorder;
use machines::{Process, World};

use super::recorder::SharedRecorder;
use crate::site::SECOND;

/// The time after which a request without a reply fails, as on the real backends.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The longest delay, pause or outage. It exceeds every TTL.
const FAULT_MAX: Duration = Duration::from_secs(8);

/// A step of the engine.
pub(super) type Job = Box<dyn FnOnce(&mut Engine) + Send>;
/// A reply or a notification, which the client's process executes.
pub(super) type Delivery = Box<dyn FnOnce(&Notifier) + Send>;

/// The probabilities of the faults in parts per million. Every request is a chance for each fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Faults {
    delay: u32,
    loss: u32,
    outage: u32,
    pause: u32,
    kill: u32,
}

impl Faults {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        let only_kills = rng.below(4) == 0;
        let [delay, loss, outage, pause, kill] =
            [20_000, 20_000, 4_000, 4_000, 1_500].map(|unit| unit * rng.below(3) as u32);
        if only_kills {
            Self { kill, ..Self::default() }
        } else {
            Self { delay, loss, outage, pause, kill }
        }
    }

    /// Returns `true` if every running process receives every message promptly.
    pub(super) fn is_reliable(self) -> bool {
        Self { kill: 0, ..self } == Self::default()
    }
}

/// A client's end of the network.
#[derive(Clone)]
pub(super) struct Port {
    pub(super) process: usize,
    pub(super) requests: Sender<Job>,
    pub(super) deliveries: Receiver<Delivery>,
    pub(super) is_reliable: bool,
}

struct Peer {
    process: Process,
    deliveries: Sender<Delivery>,
    is_cut: bool,
}

pub(super) struct Engine {
    pub(super) store: Arc<dyn Backend>,
    /// The process that opened each session.
    pub(super) owners: BTreeMap<u64, usize>,
    world: World,
    recorder: Arc<SharedRecorder>,
    faults: Faults,
    is_faulty: bool,
    rng: Rng,
    peers: Vec<Peer>,
    requests: (Sender<Job>, Receiver<Job>),
    /// Keyed by the time and a random number.
    agenda: BTreeMap<(Duration, u64), Job>,
}

impl Engine {
    pub(super) fn new(
        world: &World,
        recorder: &Arc<SharedRecorder>,
        faults: Faults,
        rng: Rng,
    ) -> Self {
        let store = dlock::backend::open("memory:").wait().expect("the URL is valid");
        let (world, recorder, requests) = (world.clone(), Arc::clone(recorder), unbounded());
        let (owners, peers, agenda) = Default::default();
        Self {
            store,
            owners,
            world,
            recorder,
            faults,
            is_faulty: true,
            rng,
            peers,
            requests,
            agenda,
        }
    }

    pub(super) fn spawn(&mut self, main: impl FnOnce(Port) -> u8 + Send + 'static) {
        let ((sender, deliveries), requests) = (unbounded(), self.requests.0.clone());
        let port = Port {
            process: self.peers.len(),
            requests,
            deliveries,
            is_reliable: self.faults.is_reliable(),
        };
        let process = self.world.add_machine().spawn(&["application"], || main(port));
        self.peers.push(Peer { process, deliveries: sender, is_cut: false });
    }

    pub(super) fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.peers.len()).filter(|&it| self.peers[it].process.exit().is_none())
    }

    pub(super) fn is_connected(&self, process: usize) -> bool {
        !self.peers[process].is_cut && self.peers[process].process.exit().is_none()
    }

    pub(super) fn stop_faults(&mut self) {
        self.is_faulty = false;
    }

    /// Lists the awaited locks. The client needs a process of its own, because it can start a timer thread.
    pub(super) fn describe_locks(&self) -> String {
        let client = dlock::Client::new(Arc::clone(&self.store));
        let process = self.world.add_machine().spawn(&["list"], move || {
            for lock in client.list().wait().iter().flatten().filter(|it| !it.waiters.is_empty()) {
                cluster::complain!(
                    "{:?} await {} behind {:?}",
                    lock.waiters,
                    lock.name,
                    lock.holders
                );
            }
            0
        });
        process.wait(SECOND);
        process.output().trim().replace('\n', "; ")
    }

    /// Executes the steps that are due within `span`.
    pub(super) fn serve(&mut self, span: Duration) {
        let end = self.world.elapsed() + span;
        while let Some(now) = Some(self.world.elapsed()).filter(|&now| now < end) {
            let next = self.agenda.keys().next().map_or(end, |&(at, _)| at.min(end));
            let job = match next <= now {
                true => self.agenda.pop_first().map(|(_, job)| job),
                false => platform::sync::receive(&self.requests.1, next - now).ok(),
            };
            job.into_iter().for_each(|job| job(self));
        }
    }

    /// Carries a request to the engine, and its result back. A request can take effect after it has timed out.
    pub(super) fn exchange<T: Send + 'static>(
        &mut self,
        process: usize,
        execute: impl FnOnce(&mut Self) -> Result<T, Error> + Send + 'static,
        complete: impl FnOnce(Result<T, Error>) + Send + 'static,
    ) {
        let there = self.transit(process);
        self.disturb(process);
        if let Some((there, back)) =
            there.zip(self.transit(process)).filter(|it| it.0 + it.1 < TIMEOUT)
        {
            return self.schedule(there, move |engine| {
                let result = execute(engine);
                engine.deliver(process, back, Box::new(|_| complete(result)));
            });
        }
        there.inspect(|&there| self.schedule(there, |engine| drop(execute(engine))));
        let error = Error::new(ErrorKind::Unavailable, "the connection was lost");
        let wait = if self.rng.below(4) == 0 { TIMEOUT } else { SECOND / 50 };
        self.deliver(process, wait, Box::new(|_| complete(Err(error))));
    }

    /// Sends `topic` to the processes that own `session` and listen on `channel`, as far as those are given.
    pub(super) fn notify(&mut self, topic: u64, session: Option<u64>, channel: Option<NonZeroU8>) {
        let is_meant = |process: &usize| {
            session.is_none_or(|id| self.owners[&id] == *process)
                && channel.is_none_or(|it| channel_of(*process) == Some(it))
        };
        for process in Vec::from_iter(self.running().filter(is_meant)) {
            if let Some(delay) = self.transit(process) {
                self.deliver(process, delay, Box::new(move |notifier| notifier.notify(topic)));
            }
        }
    }

    /// Returns the time that a message takes, or `None` if it is lost.
    fn transit(&mut self, process: usize) -> Option<Duration> {
        let longest = match self.strikes(self.faults.delay) {
            true => FAULT_MAX / (1 << self.rng.below(4)),
            false => SECOND / 200,
        };
        let arrives = self.is_connected(process) && !self.strikes(self.faults.loss);
        arrives.then(|| self.rng.span(Duration::ZERO..=longest))
    }

    /// Sometimes kills, pauses or cuts off a process that has just sent a request.
    fn disturb(&mut self, index: usize) {
        let (process, span) =
            (self.peers[index].process.clone(), self.rng.span(Duration::ZERO..=FAULT_MAX));
        if self.strikes(self.faults.kill) {
            self.recorder.note(format_args!("p{index} is killed"));
            process.kill();
        } else if self.strikes(self.faults.pause) {
            self.recorder.note(format_args!("p{index} is paused for {span:.1?}"));
            process.set_frozen(true);
            self.schedule(span, move |_| process.set_frozen(false));
        } else if self.strikes(self.faults.outage) && self.is_connected(index) {
            self.recorder.note(format_args!("p{index} is cut off for {span:.1?}"));
            self.peers[index].is_cut = true;
            self.schedule(span, move |engine| {
                engine.peers[index].is_cut = false;
                engine.deliver(index, Duration::ZERO, Box::new(Notifier::reconnected));
            });
        }
    }

    fn strikes(&mut self, ppm: u32) -> bool {
        self.is_faulty && self.rng.chance(ppm)
    }

    fn deliver(&mut self, process: usize, delay: Duration, delivery: Delivery) {
        self.schedule(delay, move |engine| {
            let peer = &engine.peers[process];
            // This fails if the process has been killed.
            let _ = peer.deliveries.send(delivery);
            peer.process.wake();
        });
    }

    fn schedule(&mut self, delay: Duration, job: impl FnOnce(&mut Self) + Send + 'static) {
        self.agenda.insert((self.world.elapsed() + delay, self.rng.next()), Box::new(job));
    }
}

/// Some processes share a channel, and some have none.
pub(super) fn channel_of(process: usize) -> Option<NonZeroU8> {
    NonZeroU8::new((process % 3) as u8)
}
