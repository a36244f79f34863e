//! The threaded runtime: a cluster in a single process, with real time, channels as links and a thread per node.
//!
//! This is the default runtime for embedding. When a node has input or reaches its deadline, a worker thread drains the
//! node's inbox, passes the whole batch to the node, flushes once and sends the output. Requests that arrive together
//! are therefore replicated together, in every protocol.
//!
//! The worker then looks for another node with work, and sleeps only if there is none. A single request can thus travel
//! from node to node without waking a thread at each hop. Each node runs on only one thread at a time. Because there
//! are as many threads as nodes, a slow disk or state machine never blocks another node.
//!
//! A node's disk is either an in-memory list ([`Threads::start`]) or a [`Store`] such as a journal
//! ([`Threads::start_on`]). The in-memory list survives [`Fault::Crash`], but not the exit of the process.
//!
//! Writes to a healthy in-memory disk are durable immediately, so a crash loses nothing. [`Fault::Disk`] slows or
//! stalls the disk in real time, and a crash can then lose unsynced writes.
//!
//! With a store, the worker first releases all ungated effects and then syncs once per batch. Input that arrives during
//! the sync forms the next batch. If the store hangs, the node hangs too: it sends no heartbeats or other messages, and
//! the other nodes continue without it. If the store fails, the node stays down until it is restarted; see
//! [`Threads::refusal`].
//!
//! Faults affect links and hosts as in the simulator, but thread scheduling determines which messages are affected.
//! Runs therefore cannot be replayed.
//!
//! Inboxes are unbounded. A client that submits requests faster than a node handles them, without waiting for
//! completions, will exhaust memory.
//!
//! A node that panics stays down permanently. Its pending requests fail with [`NoAnswer::Lost`], the other nodes
//! continue, and [`Threads::shutdown`] propagates the panic.

use calls::spinner::Spinner;
use platform::thread::JoinHandle;

mod answers;
mod clock;
pub(crate) mod failure;
pub(crate) mod host;
mod links;
pub(crate) mod mailbox;
pub(crate) mod queue;
pub(crate) mod scheduler;
#[cfg(test)]
mod schedules;
pub(crate) mod shutdown;
pub(crate) mod storage;
pub(crate) mod streams;
mod sync;
pub(crate) mod workers;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, unbounded};

pub use crate::Emitted;
use crate::contract::time::after;
use crate::runtime::call::Caller;
use crate::runtime::store::{OpenError, Opened, Store, StoreError};
use crate::{
    Cluster, Completion, CorruptRecords, Fault, InvalidConfig, Members, NoAnswer, Node, NodeId,
    NodeState, Port, RequestId, Rng, Timestamp, Unsupported,
};

use crate::runtime::oneshot;
use answers::Answers;
use failure::{Failed, FailureNotice};
use host::Host;
use links::Links;
use mailbox::{ClusterPort, Control, Mail, Mailbox, PeerMailboxes, RequestIds};
use scheduler::Scheduler;
use shutdown::Shutdown;
use storage::{Opener, Storage};
use streams::{Events, LeadershipChanges};
use workers::{Panic, WorkerPool};

/// Options for the threaded runtime.
#[derive(Clone, Debug)]
pub struct Options {
    /// The seed for the nodes' boot seeds and for link faults. The default is random.
    pub seed: u64,
    /// The maximum number of inputs in a batch. Must be at least 1. A batch also ends after 20 ms.
    pub batch_max: usize,
    /// The number of times that an idle thread yields and checks for work before sleeping. Defaults to 32.
    ///
    /// This applies to worker threads and to a thread that [polls](Cluster::poll). A thread that
    /// [waits](crate::call::Call::wait) for a call uses a separate limit.
    ///
    /// Higher values reduce the latency of isolated calls if cores are idle. They also cost a few microseconds of CPU
    /// time after each burst, which can delay a thread that is waiting for a disk. With zero, threads sleep
    /// immediately. A thread also skips spinning if its previous sleep was long.
    pub spins: u32,
}

impl Default for Options {
    fn default() -> Self {
        Self { seed: platform::random(), batch_max: 1024, spins: 32 }
    }
}

/// The reason why a node is down without having been stopped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The node failed to boot because its records are inconsistent or damaged.
    #[error(transparent)]
    Records(#[from] CorruptRecords),
    /// The node did not boot because its store could not be opened.
    #[error(transparent)]
    Closed(#[from] OpenError),
    /// The node stopped because its disk failed.
    #[error(transparent)]
    Failed(#[from] StoreError),
}

struct Shared<N: Node> {
    members: Members,
    mailboxes: Vec<Mailbox<N>>,
    notices: Vec<FailureNotice>,
    start: Instant,
    /// The channel to the polling thread. This copy keeps the channel open, so that `poll` still waits until its
    /// deadline after all nodes have stopped.
    polled: Sender<Answers<N::Response>>,
    request_ids: RequestIds,
}

impl<N: Node> Shared<N> {
    fn now(&self) -> Timestamp {
        Timestamp::ZERO + platform::since(self.start)
    }

    /// Sends `mail` to the host of `node`. Returns `false` if `node` is not a member or its host has stopped.
    fn send(&self, node: NodeId, mail: Mail<N>) -> bool {
        self.members.index_of(node).is_some_and(|index| self.mailboxes[index].send(mail).is_ok())
    }

    fn tell(&self, node: NodeId, control: Control) {
        self.send(node, Mail::Control(control));
    }

    fn send_all(&self, mail: impl Fn() -> Mail<N>) {
        self.members.iter().for_each(|node| _ = self.send(node, mail()));
    }
}

/// A cluster of nodes of type `N`, with as many worker threads as nodes. Dropping it stops and joins all threads.
pub struct Threads<N: Node> {
    shared: Arc<Shared<N>>,
    links: Arc<Links>,
    /// Whether the nodes use real stores, which do not support disk faults.
    on_stores: bool,
    workers: Arc<WorkerPool<N>>,
    threads: Vec<JoinHandle<()>>,
    /// The id for the next request whose completion is polled.
    next: RequestId,
    completions: Receiver<Answers<N::Response>>,
    /// The spinner of the polling thread.
    spinner: Spinner,
    /// Completions that have been received but not yet returned by `poll`.
    here: VecDeque<Completion<N::Response>>,
}

impl<N: Node> Threads<N> {
    /// Starts a cluster of `members` with in-memory disks.
    ///
    /// # Errors
    /// Returns an error if [`Node::validate`] rejects the configuration, or if `options.batch_max` is zero.
    ///
    /// # Panics
    /// Panics if a thread cannot be spawned. Threads that were already started are stopped and joined.
    pub fn start(
        config: N::Config,
        members: Members,
        options: Options,
    ) -> Result<Self, InvalidConfig> {
        Self::launch(config, members, options, None)
    }

    /// Starts a cluster of `members` in which each node keeps its records in a store.
    ///
    /// `open` is called on a worker thread each time a node boots. With
    /// [`journals_in(path)`](crate::store::journals_in), the cluster is durable in that directory: acknowledged writes
    /// survive a restart, even if the process crashed.
    ///
    /// If a store cannot be opened, its node stays down and [`Threads::refusal`] returns the cause.
    ///
    /// # Errors
    /// Fails like [`Threads::start`].
    ///
    /// # Panics
    /// Panics like [`Threads::start`].
    pub fn start_on<S: Store<N::Record> + 'static>(
        config: N::Config,
        members: Members,
        options: Options,
        open: impl Fn(NodeId) -> Opened<S, N::Record> + Send + Sync + 'static,
    ) -> Result<Self, InvalidConfig> {
        Self::launch(config, members, options, Some(storage::opener(open)))
    }

    fn launch(
        config: N::Config,
        members: Members,
        options: Options,
        opener: Option<Opener<N::Record>>,
    ) -> Result<Self, InvalidConfig> {
        N::validate(&config, &members)?;
        if options.batch_max == 0 {
            return Err(InvalidConfig::new("batch_max", 0, "at least 1"));
        }
        let mut rng = Rng::from_seed(options.seed);
        let links = Arc::new(Links::new(members.count()));
        let start = platform::now();
        let scheduler = Arc::new(Scheduler::new(members.count(), start));
        let (inboxes, outlets): (Vec<_>, Vec<_>) = members.iter().map(|_| unbounded()).unzip();
        let mailboxes = inboxes.into_iter().enumerate();
        let mailboxes =
            mailboxes.map(|(place, inbox)| Mailbox::new(place, inbox, Arc::clone(&scheduler)));
        let mailboxes = mailboxes.collect();
        let request_ids = RequestIds::default();
        let notices = members.iter().map(|_| FailureNotice::default()).collect();
        let (polled, completions) = unbounded();
        let shared = Shared { members, mailboxes, notices, start, polled, request_ids };
        let shared = Arc::new(shared);
        let on_stores = opener.is_some();
        let host = |((index, id), inbox): ((usize, NodeId), _)| {
            let mut rng = rng.fork(u64::from(id.get()));
            let transport = PeerMailboxes {
                from: id,
                index,
                members: shared.members.clone(),
                peers: shared.mailboxes.clone(),
                links: Arc::clone(&links),
                polled: shared.polled.clone(),
                rng: rng.fork(0),
            };
            Host::new(host::Start {
                id,
                config: config.clone(),
                members: shared.members.clone(),
                start,
                batch_max: options.batch_max,
                storage: opener.clone().map_or_else(Storage::memory, Storage::store),
                inbox,
                waker: Arc::new(shared.mailboxes[index].clone()).into(),
                transport: Box::new(transport),
                notice: shared.notices[index].clone(),
                rng,
            })
        };
        let hosts = shared.members.iter().enumerate().zip(outlets).map(host).collect();
        let workers = Arc::new(WorkerPool::new(scheduler, hosts, options.spins));
        let threads = workers::start(&workers);
        let (next, here) = (RequestId::new(0, 1), VecDeque::new());
        let spinner = Spinner::new(options.spins);
        Ok(Self { shared, links, on_stores, workers, threads, next, completions, spinner, here })
    }

    /// Creates a caller for this cluster, which any number of threads can share. Each protocol's client wraps a caller.
    ///
    /// # Panics
    /// Panics if a thread cannot be spawned.
    pub fn caller(&self) -> Caller<N> {
        Caller::over(self.port())
    }

    /// Returns a transport for clients that keep many requests in flight, from any number of threads.
    ///
    /// Replies are completed on the worker threads. The port does not keep the cluster alive.
    pub fn port(&self) -> Arc<dyn Port<N>> {
        Arc::new(ClusterPort { shared: Arc::clone(&self.shared) })
    }

    /// Returns a channel that receives every event that the nodes emit after this call.
    pub fn subscribe(&self) -> Receiver<Emitted<N::Event>> {
        let (sender, receiver) = unbounded();
        self.shared.send_all(|| Mail::Subscribe(streams::Subscription::channel(sender.clone())));
        receiver
    }

    /// Returns a stream of the events that the nodes emit after this call. Unlike [`subscribe`](Self::subscribe), it
    /// uses bounded memory.
    pub fn events(&self) -> Events<N::Event> {
        let (events, subscription) = Events::new();
        self.shared.send_all(|| Mail::Subscribe(subscription()));
        events
    }

    /// Returns a stream of the role, epoch and known leader of node `id`, starting with the current state. A node that
    /// is not a member is reported as down.
    pub fn leadership(&self, id: NodeId) -> LeadershipChanges {
        let (changes, subscription) = LeadershipChanges::new();
        self.shared.send(id, Mail::Subscribe(subscription));
        changes
    }

    /// Returns a future that completes when any node fails to boot, loses its storage or panics.
    pub fn failed(&self) -> Failed {
        Failed::any_of(&Vec::from_iter(self.shared.members.iter().zip(&self.shared.notices)))
    }

    /// Returns the metrics of node `id` by name, or `None` if the node is paused, down or not a member.
    pub fn gauges(&self, id: NodeId) -> Option<Vec<(&'static str, u64)>> {
        self.question(id, Control::gauges).flatten()
    }

    /// Returns the boot error or disk failure that brought `id` down, if any.
    pub fn refusal(&self, id: NodeId) -> Option<Refusal> {
        self.question(id, Control::Refusal).flatten()
    }

    /// If refusals leave the cluster without a majority, returns one of them with its node.
    #[doc(hidden)]
    pub fn fatal_refusal(&self) -> Option<(NodeId, Refusal)> {
        let members = &self.shared.members;
        let mut refusals = members.iter().filter_map(|node| Some((node, self.refusal(node)?)));
        refusals.nth((members.count() - 1) / 2)
    }

    /// Restarts `id` if it is down, for example after a disk failure. Does nothing if `id` is up or is not a member.
    ///
    /// # Errors
    /// Returns the cause if the node fails to boot.
    pub fn restart(&self, id: NodeId) -> Result<(), Refusal> {
        self.shared.tell(id, Control::Restart);
        self.refusal(id).map_or(Ok(()), Err)
    }

    /// Sends a query to the host of `id` and waits for the reply. Returns `None` if `id` is not a member or has
    /// panicked.
    fn question<T>(
        &self,
        id: NodeId,
        control: impl FnOnce(oneshot::Sender<T>) -> Control,
    ) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.shared.tell(id, control(reply));
        answer.recv()
    }

    /// Submits `requests` in order and returns their ids. This is cheaper than calling [`submit`](Cluster::submit)
    /// repeatedly.
    ///
    /// The node receives all requests in the same batch, even if the batch then exceeds [`Options::batch_max`].
    pub fn submit_all(
        &mut self,
        node: NodeId,
        requests: impl IntoIterator<Item = N::Request>,
    ) -> Vec<RequestId> {
        let bodies = Vec::from_iter(requests);
        let first = self.name(bodies.len());
        let ids: Vec<_> = first.following().take(bodies.len()).collect();
        if !ids.is_empty() && !self.shared.send(node, Mail::Requests { first, bodies }) {
            ids.iter().for_each(|&id| self.refuse(id));
        }
        ids
    }

    /// Reserves `count` consecutive request ids and returns the first.
    fn name(&mut self, count: usize) -> RequestId {
        let next = self.next.after(count as u64);
        std::mem::replace(&mut self.next, next)
    }

    /// Completes `request` with `NoAnswer::Unreachable`.
    fn refuse(&mut self, request: RequestId) {
        let outcome = Err(NoAnswer::Unreachable);
        self.here.push_back(Completion { request, at: self.now(), outcome });
    }

    /// Stops all nodes and joins the threads.
    ///
    /// Pending requests fail with [`NoAnswer::Lost`] if a node had received them, and with [`NoAnswer::Unreachable`]
    /// otherwise. A request that another thread submits during the shutdown may remain pending until its own deadline.
    ///
    /// # Panics
    /// If a node has panicked, this method resumes that panic.
    pub fn shutdown(mut self) {
        if let Some(panic) = self.stop().into_iter().next() {
            std::panic::resume_unwind(panic);
        }
    }

    /// Starts a [`shutdown`](Self::shutdown) on another thread, and returns a future for its completion.
    ///
    /// # Panics
    /// Panics if a thread cannot be spawned. The future resumes the panic of a node.
    pub fn shutdown_async(self) -> Shutdown {
        Shutdown::spawn(move || self.shutdown())
    }

    fn stop(&mut self) -> Vec<Panic> {
        self.shared.send_all(|| Mail::Control(Control::Stop));
        let own = self.threads.drain(..).filter_map(|thread| thread.join().err());
        own.chain(self.workers.take_panics()).collect()
    }
}

impl<N: Node> Drop for Threads<N> {
    fn drop(&mut self) {
        // Only `shutdown` propagates a node's panic. Panicking in `drop` could abort the process.
        self.stop();
    }
}

impl<N: Node> Cluster for Threads<N> {
    type Request = N::Request;
    type Response = N::Response;

    fn members(&self) -> &[NodeId] {
        self.shared.members.as_slice()
    }

    fn now(&self) -> Timestamp {
        self.shared.now()
    }

    fn submit(&mut self, node: NodeId, request: N::Request) -> RequestId {
        let id = self.name(1);
        if !self.shared.send(node, Mail::Request { id, body: request, reply: None }) {
            self.refuse(id);
        }
        id
    }

    fn poll(&mut self, until: Timestamp) -> Option<Completion<N::Response>> {
        if self.here.is_empty() {
            let until = after(self.shared.start, until.since(Timestamp::ZERO));
            let answers = answers::next(&self.completions, &mut self.spinner, until)?;
            self.here.extend(answers.completions());
        }
        self.here.pop_front()
    }

    fn state(&mut self, node: NodeId) -> NodeState {
        self.question(node, Control::State).unwrap_or(NodeState::Down)
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported> {
        fault.check(&self.shared.members)?;
        if self.on_stores
            && let Some(reason) = needs_memory(fault)
        {
            return Err(Unsupported::new(fault, reason));
        }
        let shared = &self.shared;
        match *fault {
            Fault::Crash { node } => shared.tell(node, Control::Crash { power_loss: false }),
            Fault::Restart { node } => shared.tell(node, Control::Restart),
            Fault::Pause { node } => shared.tell(node, Control::Pause),
            Fault::Resume { node } => shared.tell(node, Control::Resume),
            Fault::PowerLoss => {
                shared.send_all(|| Mail::Control(Control::Crash { power_loss: true }));
            }
            Fault::Clock { node, clock } => shared.tell(node, Control::Clock(clock)),
            Fault::Partition { .. } | Fault::Cut { .. } | Fault::Heal | Fault::Links(_) => {
                self.links.apply(fault, |node| shared.members.index_of(node));
            }
            Fault::CrashAfter { node, effects } => shared.tell(node, Control::CrashAfter(effects)),
            Fault::Disk { node, disk } => shared.tell(node, Control::Disk(disk)),
            Fault::Rot { node, at_ppm, damage } => {
                shared.tell(node, Control::Rot { at_ppm, damage });
            }
            Fault::Wipe { node } => shared.tell(node, Control::Wipe),
        }
        Ok(())
    }
}

/// Returns the reason why `fault` is unsupported with real stores, or `None` if it is supported.
fn needs_memory(fault: &Fault) -> Option<&'static str> {
    match fault {
        Fault::PowerLoss => Some("real disks cannot lose power; crash the nodes instead"),
        Fault::Disk { .. } => Some("disk faults require in-memory disks"),
        Fault::Rot { .. } => Some("corrupting records requires in-memory disks"),
        Fault::Wipe { .. } => Some("wiping a disk requires in-memory disks"),
        _ => None,
    }
}
