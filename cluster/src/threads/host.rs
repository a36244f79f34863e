//! What runs one node, on whatever thread.

mod control;

use crate::effects::{NodeIo, Waiting};
use std::collections::BinaryHeap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, Sender};
use rustc_hash::FxHashMap;

use crate::{
    Clock, Effect, EffectOf, EffectsOf, Emitted, Input, InputOf, Members, NoAnswer, Node, NodeId,
    Now, PersistCount, ReplyTo, RequestId, Rng, Timestamp,
};

use super::Refusal;
use super::answers::Answers;
use super::clock::SystemClock;
use super::links::Delayed;
use super::mailbox::Mail;
use super::storage::Storage;
use super::workers::Until;
use crate::store::StoreError;

/// For how long a node may put off its messages for work that could wait.
const PATIENCE: Duration = Duration::from_millis(20);

/// For how long a batch takes in more mail. One message may carry much work, and until the batch ends the node answers
/// nothing, misses its timer, and holds all its effects in memory.
const BATCH_TIME_MAX: Duration = Duration::from_millis(20);

/// The list for a node that has just booted.
fn no_effects<N: Node>() -> EffectsOf<N> {
    let mut effects = EffectsOf::<N>::new();
    effects.set_patience(PATIENCE);
    effects
}

/// Why a node is down though no one stopped it. It can be read without waiting for the thread that runs the node.
#[derive(Clone, Default)]
pub(crate) struct FailureNotice(Arc<Mutex<Option<Refusal>>>);

impl FailureNotice {
    pub(super) fn read(&self) -> Option<Refusal> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn write(&self, refusal: Option<Refusal>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = refusal;
    }
}

/// Where a host puts what its node sends: all that the hosts of two worlds differ in.
pub(crate) trait Transport<N: Node>: Send {
    /// Sends `body` to `to`, at the latest when the batch ends. To a node that is not there, or cannot be
    /// reached, it is lost.
    fn send(&mut self, to: NodeId, body: N::Message);

    /// A batch was carried out, or a part of it after which the host will be busy for long: what was
    /// sent, and what was answered, is to leave now.
    fn flush(&mut self);

    /// Notes that the node has written a record.
    fn note_write(&mut self) {}
}

/// What a host is made of.
pub(crate) struct Start<N: Node> {
    pub(crate) id: NodeId,
    pub(crate) config: N::Config,
    pub(crate) members: Members,
    pub(crate) start: Instant,
    pub(crate) batch_max: usize,
    pub(crate) storage: Storage<N::Record>,
    pub(crate) inbox: Receiver<Mail<N>>,
    pub(crate) transport: Box<dyn Transport<N>>,
    pub(crate) notice: FailureNotice,
    /// To the thread that polls.
    pub(crate) polled: Sender<Answers<N::Response>>,
    pub(crate) rng: Rng,
}

pub(crate) struct Host<N: Node> {
    setup: Start<N>,
    node: Option<N>,
    paused: bool,
    clock: Clock,
    system: SystemClock,
    /// The sync under way, of memory that is slow. While it is sound it needs no time, and a sync of
    /// a store is over when it returns.
    sync: Option<Sync>,
    waiting: Waiting<N>,
    /// How many more effects are carried out before the process dies, if it is armed so.
    crash_after: Option<u32>,
    effects: EffectsOf<N>,
    /// What the node has answered in this batch, for the thread that polls.
    answers: Vec<(RequestId, Result<N::Response, NoAnswer>)>,
    subscribers: Vec<Sender<Emitted<N::Event>>>,
    /// Requests that the node has not answered, each with its reply, if it has one.
    asked: FxHashMap<RequestId, Option<ReplyTo<N::Response>>>,
    /// Messages that a link fault holds back, soonest first.
    delayed: BinaryHeap<Delayed<N>>,
    delayed_count: u64,
    /// What arrived while it was paused.
    held: Vec<InputOf<N>>,
    /// What was taken out of the inbox, and not done.
    put_back: Option<Mail<N>>,
    /// Whether the node once ran on a disk that is now lost.
    is_disk_replaced: bool,
    /// Whether it ends because it was told to.
    stopped: bool,
}

/// A sync of the first `upto` records.
#[derive(Clone, Copy)]
struct Sync {
    upto: usize,
    /// When it is done; none while the disk is stalled.
    ends: Option<Instant>,
}

/// Whether a thread may wait for the disk of the node that it serves.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DiskAccess {
    Allowed,
    /// A disk may hang, and this thread serves connections.
    Forbidden,
}

/// Whether the thread goes on.
#[derive(PartialEq, Eq)]
enum Then {
    GoOn,
    Stop,
}

impl<N: Node> Host<N> {
    pub(crate) fn new(setup: Start<N>) -> Self {
        let true_now = Timestamp::ZERO + setup.start.elapsed();
        let system = SystemClock::new();
        Self {
            setup,
            node: None,
            paused: false,
            clock: Clock::new(true_now, Timestamp::ZERO, system.begun()),
            system,
            sync: None,
            waiting: Waiting::<N>::new(),
            crash_after: None,
            effects: no_effects::<N>(),
            answers: Vec::new(),
            subscribers: Vec::new(),
            asked: FxHashMap::default(),
            delayed: BinaryHeap::new(),
            delayed_count: 0,
            held: Vec::new(),
            put_back: None,
            is_disk_replaced: false,
            stopped: false,
        }
    }

    /// Boots the node for the first time.
    pub(super) fn begin(&mut self) -> Option<Until> {
        self.boot();
        Some(self.until())
    }

    /// Does what there is to do, for at most one batch. None if it was told to stop.
    pub(super) fn run_batch(&mut self) -> Option<Until> {
        self.run_batch_within(DiskAccess::Allowed)
    }

    /// As [`run_batch`](Self::run_batch), but leaves what may have to wait for the disk to be done by that, and what
    /// comes after it too.
    #[cfg(feature = "net")]
    pub(super) fn run_batch_in_memory(&mut self) -> Option<Until> {
        if self.is_half_done() {
            return Some(Until::Now);
        }
        self.run_batch_within(DiskAccess::Forbidden)
    }

    fn run_batch_within(&mut self, access: DiskAccess) -> Option<Until> {
        let first = self.next_mail();
        (self.turn(first, access) == Then::GoOn).then(|| self.until())
    }

    fn next_mail(&mut self) -> Option<Mail<N>> {
        self.put_back.take().or_else(|| self.setup.inbox.try_recv().ok())
    }

    fn until(&self) -> Until {
        if self.is_half_done() || !self.setup.inbox.is_empty() {
            return Until::Now;
        }
        self.next_wake().map_or(Until::Ever, Until::Then)
    }

    /// Whether a thread that may use the disk must go on.
    fn is_half_done(&self) -> bool {
        self.put_back.is_some() || !self.effects.as_slice().is_empty()
    }

    /// One batch: what arrived, what was held back until now, the timer; then one flush.
    fn turn(&mut self, first: Option<Mail<N>>, access: DiskAccess) -> Then {
        let mut next = first;
        let (mut taken, mut begun) = (0, None);
        while let Some(mail) = next {
            // Read anew each time: while the batch is gathered the process may stand still, and what was sent
            // since the last reading must not be handled as of before (leases).
            let now = self.now();
            let was_control = matches!(mail, Mail::Control(_));
            let is_late = now.monotonic.since(*begun.get_or_insert(now.monotonic)) > BATCH_TIME_MAX;
            if is_late || (was_control && access == DiskAccess::Forbidden) {
                self.put_back = Some(mail);
                break;
            }
            taken += mail.count();
            if self.take(now, mail) == Then::Stop {
                // What this batch has answered by now is still worth telling.
                self.finish_batch(now, access);
                return Then::Stop;
            }
            if was_control {
                self.flush_outputs();
            }
            next =
                (taken < self.setup.batch_max).then(|| self.setup.inbox.try_recv().ok()).flatten();
        }
        self.take_delayed();
        let now = self.now();
        self.take_sync(now);
        if self.is_running() {
            let due = self.node.as_ref().and_then(N::deadline);
            if due.is_some_and(|deadline| deadline <= now.monotonic) {
                self.handle(now, Input::Timer);
            }
            self.finish_batch(now, access);
        }
        self.flush_outputs();
        Then::GoOn
    }

    fn take(&mut self, now: Now, mail: Mail<N>) -> Then {
        match mail {
            Mail::Message { from, body, due, on_delivered } => {
                match due {
                    Some(due) => {
                        self.delayed_count += 1;
                        let count = self.delayed_count;
                        self.delayed.push(Delayed { due, count, from, body });
                    }
                    None => self.handle(now, Input::Message { from, body }),
                }
                drop(on_delivered);
            }
            #[cfg(feature = "net")]
            Mail::Ended { node } => self.handle(now, Input::Ended { node }),
            #[cfg(feature = "net")]
            Mail::DiskReplaced => {
                self.is_disk_replaced = true;
                if let Some(node) = &mut self.node {
                    node.on_disk_replaced(now, &mut self.effects);
                }
            }
            Mail::Request { id, body, reply } => self.take_request(now, id, body, reply),
            Mail::Requests { first, bodies } => {
                for (id, body) in first.following().zip(bodies) {
                    self.take_request(now, id, body, None);
                }
            }
            Mail::Several { first, requests } => {
                for (id, (body, reply)) in first.following().zip(requests) {
                    self.take_request(now, id, body, Some(reply));
                }
            }
            Mail::Control(control) => return self.obey(now, control),
        }
        Then::GoOn
    }

    fn take_request(
        &mut self,
        now: Now,
        id: RequestId,
        body: N::Request,
        reply: Option<ReplyTo<N::Response>>,
    ) {
        if self.node.is_none() {
            self.answer(id, reply, Err(NoAnswer::Unreachable));
        } else {
            self.asked.insert(id, reply);
            self.handle(now, Input::Request { id, body });
        }
    }

    fn take_delayed(&mut self) {
        if self.delayed.is_empty() {
            return;
        }
        let instant = Instant::now();
        while self.delayed.peek().is_some_and(|message| message.due <= instant) {
            let Some(Delayed { from, body, .. }) = self.delayed.pop() else { break };
            self.handle(self.now(), Input::Message { from, body });
        }
    }

    /// Ends the sync under way, if it is time. A disk goes on while its process is paused.
    fn take_sync(&mut self, now: Now) {
        if let Some(Sync { upto, ends: Some(ends) }) = self.sync
            && ends <= Instant::now()
        {
            self.sync = None;
            self.setup.storage.synced(upto);
            self.tell_durable(now);
        }
    }

    fn tell_durable(&mut self, now: Now) {
        let durable = PersistCount(self.setup.storage.durable_since_boot());
        self.handle(now, Input::Durable(durable));
    }

    /// Hands an input to the node; holds it back while paused; drops it while down.
    fn handle(&mut self, now: Now, input: InputOf<N>) {
        if self.paused {
            self.held.push(input);
        } else if let Some(node) = &mut self.node {
            node.handle(now, input, &mut self.effects);
        }
    }

    /// Flushes, carries out, syncs, and repeats while that has made anything durable: what waited for
    /// it leaves then.
    fn finish_batch(&mut self, mut now: Now, access: DiskAccess) {
        while !self.paused {
            let Some(node) = &mut self.node else { return };
            node.flush(now, &mut self.effects);
            if access == DiskAccess::Forbidden
                && self.effects.as_slice().iter().any(Effect::is_for_disk)
            {
                return;
            }
            let durable_before = self.setup.storage.durable();
            self.carry_out_batch();
            self.flush_outputs();
            if self.sync_store() {
                // It took its time: what is decided by time is decided by the time that it is now.
                now = self.now();
            }
            if self.node.is_none() || self.setup.storage.durable() == durable_before {
                break;
            }
            self.tell_durable(now);
        }
        self.start_sync();
    }

    /// Whether time has passed. The process dies if it fails.
    fn sync_store(&mut self) -> bool {
        match self.setup.storage.sync() {
            Ok(took_time) => took_time,
            Err(error) => {
                self.die_of(error);
                true
            }
        }
    }

    fn start_sync(&mut self) {
        if self.node.is_some()
            && let Some((upto, fault)) = self.setup.storage.start_sync()
        {
            let ends = (!fault.stalled).then(|| super::after(Instant::now(), fault.slow));
            self.sync = Some(Sync { upto, ends });
        }
    }

    fn is_running(&self) -> bool {
        self.node.is_some() && !self.paused
    }

    fn true_now(&self) -> Timestamp {
        Timestamp::ZERO + self.setup.start.elapsed()
    }

    fn now(&self) -> Now {
        let Now { monotonic, wall } = self.clock.read(self.true_now());
        Now { monotonic, wall: self.system.correct(wall) }
    }

    /// When to stop waiting for mail.
    fn next_wake(&self) -> Option<Instant> {
        let deadline = self.node.as_ref().filter(|_| !self.paused).and_then(N::deadline);
        let alarm = deadline.map(|at| {
            let true_time = self.clock.true_time(at).since(Timestamp::ZERO);
            super::after(self.setup.start, true_time)
        });
        let delayed = self.delayed.peek().map(|message| message.due);
        let synced = self.sync.and_then(|sync| sync.ends);
        [alarm, delayed, synced].into_iter().flatten().min()
    }
}

// What the node wants.
impl<N: Node> NodeIo<N> for Host<N> {
    fn waiting(&mut self) -> &mut Waiting<N> {
        &mut self.waiting
    }

    fn written(&self) -> usize {
        self.setup.storage.written()
    }

    fn durable(&self) -> usize {
        self.setup.storage.durable()
    }

    fn persist(&mut self, record: N::Record) -> bool {
        if self.crash_after == Some(0) {
            return self.die();
        }
        self.setup.transport.note_write();
        match self.setup.storage.write(record) {
            Ok(()) => self.count_effect(),
            Err(error) => self.die_of(error),
        }
    }

    fn forget(&mut self, before: PersistCount) -> bool {
        if self.crash_after == Some(0) {
            return self.die();
        }
        match self.setup.storage.forget(before.0) {
            Ok(()) => self.count_effect(),
            Err(error) => self.die_of(error),
        }
    }

    fn release(&mut self, effect: EffectOf<N>) -> bool {
        if self.crash_after == Some(0) {
            return self.die();
        }
        match effect {
            Effect::Persist(_) | Effect::Forget { .. } => unreachable!("never waits"),
            Effect::Send { to, message, .. } => self.setup.transport.send(to, message),
            Effect::Respond { request, response, .. } => {
                if let Some(reply) = self.asked.remove(&request) {
                    self.answer(request, reply, Ok(response));
                }
            }
            Effect::Emit(event) => self.emit(&event),
        }
        self.count_effect()
    }
}

impl<N: Node> Host<N> {
    /// Carries out what the node wants, until it dies of it.
    pub(super) fn carry_out_batch(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        if self.carry_out(effects.drain()) {
            self.effects = effects;
        }
    }

    /// One more effect was carried out. Whether the process lives on.
    fn count_effect(&mut self) -> bool {
        let Some(left) = &mut self.crash_after else { return true };
        *left = left.saturating_sub(1);
        if *left == 0 { self.die() } else { true }
    }

    /// The process dies in the middle of its batch. False: it does not live on.
    fn die(&mut self) -> bool {
        self.crash(false);
        false
    }

    /// The disk failed, and what is on it is unknown: the process must not go on (fsync failures are not retried).
    /// False, as [`die`](Self::die).
    pub(super) fn die_of(&mut self, error: StoreError) -> bool {
        self.setup.notice.write(Some(error.into()));
        self.die()
    }

    /// Completes the reply, if there is one; otherwise keeps the answer until the effects of this batch are carried
    /// out.
    pub(super) fn answer(
        &mut self,
        request: RequestId,
        reply: Option<ReplyTo<N::Response>>,
        outcome: Result<N::Response, NoAnswer>,
    ) {
        match reply {
            Some(reply) => reply.complete(outcome),
            None => self.answers.push((request, outcome)),
        }
    }

    pub(super) fn flush_outputs(&mut self) {
        if !self.answers.is_empty() {
            // The next batch will be about as large.
            let room = Vec::with_capacity(self.answers.len());
            let list = std::mem::replace(&mut self.answers, room);
            let _ = self.setup.polled.send(Answers { at: self.true_now(), list });
        }
        self.setup.transport.flush();
    }

    fn emit(&mut self, event: &N::Event) {
        if self.subscribers.is_empty() {
            return;
        }
        let at = Timestamp::ZERO + self.setup.start.elapsed();
        let node = self.setup.id;
        self.subscribers.retain(|subscriber| {
            subscriber.send(Emitted { at, node, event: event.clone() }).is_ok()
        });
    }
}
