//! The host, which runs a single node on any worker thread.

mod control;

use crate::contract::effects::{NodeIo, Waiting};
use std::collections::BinaryHeap;
use std::task::Waker;
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use rustc_hash::FxHashMap;

use crate::{
    Clock, Effect, EffectOf, EffectsOf, Emitted, Input, InputOf, Members, NoAnswer, Node, NodeId,
    Now, PersistCount, ReplyTo, RequestId, Rng, Timestamp,
};

use super::answers::Answers;
use super::clock::SystemClock;
pub(crate) use super::failure::FailureNotice;
use super::links::Delayed;
#[cfg(feature = "net")]
use super::mailbox::News;
use super::mailbox::{Mail, OnDelivered, Transport};
use super::scheduler::Until;
use super::storage::Storage;
use super::streams::Subscribers;
use crate::runtime::store::StoreError;

/// The time budget for deferrable work, during which a node may delay its messages.
const PATIENCE: Duration = Duration::from_millis(20);

/// The maximum time for which a batch accepts more input.
///
/// A single message can be expensive to handle. Until the batch ends, the node sends no responses, misses its timer and
/// keeps all effects in memory.
const BATCH_TIME_MAX: Duration = Duration::from_millis(20);

/// Returns an empty effect list with the time budget set.
fn no_effects<N: Node>() -> EffectsOf<N> {
    let mut effects = EffectsOf::<N>::new();
    effects.set_patience(PATIENCE);
    effects
}

pub(crate) struct Start<N: Node> {
    pub(crate) id: NodeId,
    pub(crate) config: N::Config,
    pub(crate) members: Members,
    pub(crate) start: Instant,
    pub(crate) batch_max: usize,
    pub(crate) storage: Storage<N::Record>,
    pub(crate) inbox: Receiver<Mail<N>>,
    /// Sends [`Mail::Wake`] to `inbox`.
    pub(crate) waker: Waker,
    pub(crate) transport: Box<dyn Transport<N>>,
    pub(crate) notice: FailureNotice,
    pub(crate) rng: Rng,
}

pub(crate) struct Host<N: Node> {
    setup: Start<N>,
    node: Option<N>,
    paused: bool,
    clock: Clock,
    system: SystemClock,
    /// The pending sync of a slow in-memory disk. A healthy in-memory disk syncs instantly, and a store syncs
    /// synchronously.
    sync: Option<Sync>,
    waiting: Waiting<N>,
    /// The number of effects to execute before a scheduled crash, if a crash is scheduled.
    crash_after: Option<u32>,
    effects: EffectsOf<N>,
    /// The responses of the current batch that are destined for the polling thread.
    answers: Vec<(RequestId, Result<N::Response, NoAnswer>)>,
    subscribers: Subscribers<N::Event>,
    /// The unanswered requests, each with its completion handle if it has a handle.
    asked: FxHashMap<RequestId, Option<ReplyTo<N::Response>>>,
    /// The messages delayed by a link fault, earliest first.
    delayed: BinaryHeap<Delayed<N>>,
    delayed_count: u64,
    /// The inputs that arrived while the node was paused. A message keeps its share of the server's memory.
    held: Vec<(InputOf<N>, Option<OnDelivered>)>,
    /// Mail that was removed from the inbox but deferred to the next batch.
    put_back: Option<Mail<N>>,
    /// Whether the node previously ran on a disk that has been lost.
    is_disk_replaced: bool,
    /// Whether the host received `Control::Stop`.
    stopped: bool,
}

/// A sync of the first `upto` records.
#[derive(Clone, Copy)]
struct Sync {
    upto: usize,
    /// The completion time, or `None` while the disk is stalled.
    ends: Option<Instant>,
}

/// Whether the current thread may block on the node's disk.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DiskAccess {
    Allowed,
    /// The thread also serves network connections, so it must not risk blocking on a hung disk.
    Forbidden,
}

/// Whether the host keeps running.
#[derive(PartialEq, Eq)]
enum Then {
    GoOn,
    Stop,
}

impl<N: Node> Host<N> {
    pub(crate) fn new(setup: Start<N>) -> Self {
        let true_now = Timestamp::ZERO + platform::since(setup.start);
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
            subscribers: Subscribers::new(),
            asked: FxHashMap::default(),
            delayed: BinaryHeap::new(),
            delayed_count: 0,
            held: Vec::new(),
            put_back: None,
            is_disk_replaced: false,
            stopped: false,
        }
    }

    pub(super) fn notice(&self) -> &FailureNotice {
        &self.setup.notice
    }

    /// Boots the node for the first time.
    pub(super) fn begin(&mut self) -> Option<Until> {
        self.boot();
        Some(self.until())
    }

    /// Processes at most one batch. Returns when the node must run next, or `None` if the host was stopped.
    pub(super) fn run_batch(&mut self) -> Option<Until> {
        self.run_batch_within(DiskAccess::Allowed)
    }

    /// Like [`run_batch`](Self::run_batch), but stops at the first operation that may block on the disk. That operation
    /// and all later work are left to a worker thread.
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

    /// Returns `true` if a batch has left work that a thread with disk access must finish.
    fn is_half_done(&self) -> bool {
        self.put_back.is_some() || !self.effects.as_slice().is_empty()
    }

    /// Runs a batch: handles new mail, delayed messages that are due and the timer, and then flushes once.
    fn turn(&mut self, first: Option<Mail<N>>, access: DiskAccess) -> Then {
        let mut next = first;
        let (mut taken, mut begun) = (0, None);
        while let Some(mail) = next {
            // Read the clock for every input. The process may be suspended during a batch, and handling a newer message
            // with an older timestamp would make leases unsafe.
            let now = self.now();
            let was_control = matches!(mail, Mail::Control(_) | Mail::Subscribe(_));
            let is_late = now.monotonic.since(*begun.get_or_insert(now.monotonic)) > BATCH_TIME_MAX;
            if is_late || (was_control && access == DiskAccess::Forbidden) {
                self.put_back = Some(mail);
                break;
            }
            taken += mail.count();
            if self.take(now, mail) == Then::Stop {
                // Still deliver the responses that this batch has produced.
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
            Mail::Message { from, body, due, on_delivered } => match due {
                Some(due) => {
                    self.delayed_count += 1;
                    let count = self.delayed_count;
                    self.delayed.push(Delayed { due, count, from, body });
                }
                None if self.paused => {
                    self.held.push((Input::Message { from, body }, on_delivered));
                }
                None => self.handle(now, Input::Message { from, body }),
            },
            #[cfg(feature = "net")]
            Mail::News(News::Ended(node)) => self.handle(now, Input::Ended { node }),
            #[cfg(feature = "net")]
            Mail::News(News::Refused { peer, is_excluded }) => {
                if let Some(node) = &mut self.node {
                    node.on_refused(now, peer, is_excluded, &mut self.effects);
                }
            }
            #[cfg(feature = "net")]
            Mail::News(News::Receiving(peer)) => {
                if let Some(node) = &mut self.node {
                    node.on_receiving(now, peer, &mut self.effects);
                }
            }
            #[cfg(feature = "net")]
            Mail::News(News::DiskReplaced) => {
                self.is_disk_replaced = true;
                if let Some(node) = &mut self.node {
                    node.on_disk_replaced(now, &mut self.effects);
                }
            }
            #[cfg(feature = "net")]
            Mail::News(News::Members(members)) => {
                if let Some(node) = &mut self.node {
                    node.on_members_changed(now, &members, &mut self.effects);
                }
                self.setup.members = members;
            }
            // Every batch ends with a flush.
            Mail::Wake => {}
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
            Mail::Subscribe(subscription) => self.subscribers.add(subscription),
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
        let instant = platform::now();
        while self.delayed.peek().is_some_and(|message| message.due <= instant) {
            let Some(Delayed { from, body, .. }) = self.delayed.pop() else { break };
            self.handle(self.now(), Input::Message { from, body });
        }
    }

    /// Completes the pending sync if it is due. Syncs also complete while the node is paused.
    fn take_sync(&mut self, now: Now) {
        if let Some(Sync { upto, ends: Some(ends) }) = self.sync
            && ends <= platform::now()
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

    /// Passes an input to the node. The input is held if the node is paused, and dropped if the node is down.
    fn handle(&mut self, now: Now, input: InputOf<N>) {
        if self.paused {
            self.held.push((input, None));
        } else if let Some(node) = &mut self.node {
            node.handle(now, input, &mut self.effects);
        }
    }

    /// Flushes the node, executes the effects and syncs. Repeats while more records become durable, to release gated
    /// effects.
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
                // The sync took time, so time-based decisions need a fresh clock reading.
                now = self.now();
            }
            if self.node.is_none() || self.setup.storage.durable() == durable_before {
                break;
            }
            self.tell_durable(now);
        }
        if let Some(node) = &self.node
            && access == DiskAccess::Allowed
            && self.effects.as_slice().is_empty()
            && self.setup.storage.durable() == self.setup.storage.written()
        {
            self.setup.transport.note_durable(node);
        }
        self.start_sync();
    }

    /// Syncs the store, and crashes the node if that fails. Returns `true` if the call may have blocked.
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
            let ends = (!fault.stalled).then(|| super::after(platform::now(), fault.slow));
            self.sync = Some(Sync { upto, ends });
        }
    }

    fn is_running(&self) -> bool {
        self.node.is_some() && !self.paused
    }

    fn true_now(&self) -> Timestamp {
        Timestamp::ZERO + platform::since(self.setup.start)
    }

    fn now(&self) -> Now {
        let Now { monotonic, wall } = self.clock.read(self.true_now());
        Now { monotonic, wall: self.system.correct(wall) }
    }

    /// Returns the next time at which the host has work even without new mail.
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

// Execution of the node's effects.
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
            Effect::Persist(_) | Effect::Forget { .. } => {
                unreachable!("disk effects are never gated")
            }
            Effect::Send { to, message, .. } => self.setup.transport.send(to, message),
            Effect::Respond { request, response, .. } => {
                if let Some(reply) = self.asked.remove(&request) {
                    self.answer(request, reply, Ok(response));
                }
            }
            Effect::Emit(event) => self.emit(event),
        }
        self.count_effect()
    }
}

impl<N: Node> Host<N> {
    /// Executes the node's effects, stopping early if the node crashes.
    pub(super) fn carry_out_batch(&mut self) {
        let mut effects = std::mem::take(&mut self.effects);
        if self.carry_out(effects.drain()) {
            self.effects = effects;
        }
    }

    /// Counts an effect towards a scheduled crash. Returns `true` if the node is still alive.
    fn count_effect(&mut self) -> bool {
        let Some(left) = &mut self.crash_after else { return true };
        *left = left.saturating_sub(1);
        if *left == 0 { self.die() } else { true }
    }

    /// Crashes the node in the middle of a batch. Always returns `false`, meaning that the node is not alive.
    fn die(&mut self) -> bool {
        self.crash(false);
        false
    }

    /// Crashes the node after a disk failure. Returns `false`, like [`die`](Self::die).
    ///
    /// The contents of the disk are unknown after a failed `fsync`, so the operation is not retried.
    pub(super) fn die_of(&mut self, error: StoreError) -> bool {
        self.setup.notice.set_refusal(Some(error.into()));
        self.die()
    }

    /// Completes `reply` if present. Otherwise buffers the outcome for the polling thread until the end of the batch.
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
            // The next batch will probably have a similar size.
            let room = Vec::with_capacity(self.answers.len());
            let list = std::mem::replace(&mut self.answers, room);
            let answers = Answers { at: self.true_now(), list };
            self.setup.transport.answer_polled(answers);
        }
        self.setup.transport.flush();
        if self.subscribers.want_states() {
            self.subscribers.send_state(self.state(self.now()));
        }
    }

    fn emit(&mut self, event: N::Event) {
        if self.subscribers.want_events() {
            self.subscribers.send_event(&Emitted {
                at: self.true_now(),
                node: self.setup.id,
                event,
            });
        }
    }
}
