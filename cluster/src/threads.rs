//! The threads world: as many threads as nodes, channels for links, real time, one process.
//!
//! The embedded default. When something has arrived for a node, or its deadline comes, a thread drains its
//! inbox, hands the node the whole batch, flushes once, and sends what came of it: so requests that arrive
//! together are replicated together, without any pattern's doing. Then it looks for the next node that has
//! something to do, and sleeps only if there is none; so a lone request is handed from node to node without
//! waking a thread each time. One node is served by one thread at a time, and no node waits for another's disk
//! or machine, since there is a thread for each.
//!
//! A node's disk is a list in memory ([`Threads::start`]) that outlives [`Fault::Crash`] and dies with
//! the process, or a [`Store`] ([`Threads::start_on`]), a journal in a directory say.
//!
//! In memory, while the disk is sound, what is written to it is durable at once, so a crash loses none
//! of it. A [`Fault::Disk`] makes it slow or stalled, in real time, and then it has something to lose.
//!
//! On a store, a batch is synced once, by the thread that serves the node, after all has left that waits for
//! nothing; what arrives meanwhile is the next batch. So a store that hangs hangs its node: it neither
//! sends heartbeats nor takes a part in anything, and the others go on without it. A store that fails
//! is the end of its node, until it is restarted: see [`Threads::refusal`].
//!
//! Faults act on the links and on the hosts, as in the simulated world, but which message they hit
//! is left to the scheduler: a run here cannot be replayed.
//!
//! Inboxes have no bound: who submits without waiting for completions, faster than a node handles
//! them, fills the memory.
//!
//! A node that panics is down for good: what it had been asked ends as [`NoAnswer::Lost`], the
//! others go on, and [`Threads::shutdown`] tells of it.

mod answers;
mod clock;
pub(crate) mod host;
mod links;
pub(crate) mod mailbox;
mod spinner;
pub(crate) mod storage;
pub(crate) mod workers;

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Instant;

use crossbeam_channel::{Receiver, Sender, unbounded};

pub use crate::Emitted;
use crate::call::Caller;
use crate::store::{OpenError, Opened, Store, StoreError};
use crate::time::after;
use crate::{
    Cluster, Completion, CorruptRecords, Fault, InvalidConfig, Members, NoAnswer, Node, NodeId,
    NodeState, Port, RequestId, Rng, Timestamp, Unsupported,
};

use answers::Answers;
use host::{FailureNotice, Host};
use links::Links;
use mailbox::{ClusterPort, Control, Mail, Mailbox, PeerMailboxes, RequestIds};
use spinner::Spinner;
use storage::{Opener, Storage};
use workers::{Panic, Scheduler, WorkerPool};

/// How a cluster of threads runs.
#[derive(Clone, Debug)]
pub struct Options {
    /// Decides the seeds that nodes boot with, and which messages link faults hit. The default is
    /// a different one each time.
    pub seed: u64,
    /// The most inputs handed to a node before it is flushed; at least 1. A batch also ends after 20 ms.
    pub batch_max: usize,
    /// How often an idle thread, a node's or one that [polls](Cluster::poll), looks for work and yields before it
    /// sleeps. (A thread that [waits](crate::call::Call::wait) for a call has a number of its own.) More of it makes
    /// lone calls faster, as long as there are idle cores, and costs some microseconds after each burst, which a thread
    /// that waits for a disk then lacks; zero sleeps at once, as does a thread whose last sleep was long.
    /// Default 32.
    pub spins: u32,
}

impl Default for Options {
    fn default() -> Self {
        Self { seed: RandomState::new().hash_one(0), batch_max: 1024, spins: 32 }
    }
}

/// Why a node is down though no one stopped it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It refused to boot: its records contradict each other, or are damaged.
    #[error(transparent)]
    Records(CorruptRecords),
    /// It was not booted: its store does not open.
    #[error(transparent)]
    Closed(OpenError),
    /// It died: its disk failed.
    #[error(transparent)]
    Failed(StoreError),
}

/// What all handles of one cluster share.
struct Shared<N: Node> {
    members: Members,
    mailboxes: Vec<Mailbox<N>>,
    notices: Vec<FailureNotice>,
    start: Instant,
    /// To the thread that polls. Kept here too, so that waiting for completions takes its time even when no node is
    /// left.
    polled: Sender<Answers<N::Response>>,
    request_ids: RequestIds,
}

impl<N: Node> Shared<N> {
    fn now(&self) -> Timestamp {
        Timestamp::ZERO + self.start.elapsed()
    }

    /// Sends a request to a node. False if there is no such node.
    fn submit(&self, node: NodeId, id: RequestId, body: N::Request) -> bool {
        let Some(index) = self.members.index_of(node) else { return false };
        self.mailboxes[index].send(Mail::Request { id, body, reply: None }).is_ok()
    }

    /// The same for several, with ids that follow `first`.
    fn submit_all(&self, node: NodeId, first: RequestId, bodies: Vec<N::Request>) -> bool {
        let Some(index) = self.members.index_of(node) else { return false };
        self.mailboxes[index].send(Mail::Requests { first, bodies }).is_ok()
    }

    /// Whether the host was told; it is not once the cluster has shut down.
    fn tell(&self, index: usize, control: Control<N>) -> bool {
        self.mailboxes[index].send(Mail::Control(control)).is_ok()
    }

    fn tell_all(&self, control: impl Fn() -> Control<N>) {
        for index in 0..self.mailboxes.len() {
            self.tell(index, control());
        }
    }
}

/// A cluster of `N`, on as many threads as nodes. Dropping it stops and joins every thread.
pub struct Threads<N: Node> {
    shared: Arc<Shared<N>>,
    links: Arc<Links>,
    /// Whether nodes write to stores, which cannot be told to misbehave.
    on_stores: bool,
    workers: Arc<WorkerPool<N>>,
    threads: Vec<JoinHandle<()>>,
    /// The name of the next request that is polled for.
    next: RequestId,
    completions: Receiver<Answers<N::Response>>,
    /// Of the thread that polls.
    spinner: Spinner,
    /// Completions that are here, and not yet polled.
    here: VecDeque<Completion<N::Response>>,
}

impl<N: Node> Threads<N> {
    /// Starts a cluster of `members` with disks in memory.
    ///
    /// # Errors
    /// What [`Node::validate`] says of the configuration.
    ///
    /// # Panics
    /// When the system can start no more threads; those started by then are stopped and joined.
    pub fn start(
        config: N::Config,
        members: Members,
        options: Options,
    ) -> Result<Self, InvalidConfig> {
        Self::launch(config, members, options, None)
    }

    /// Starts a cluster of `members`, each of which keeps its records in the store that `open` opens
    /// for it, on the thread that serves it, whenever it boots. With
    /// [`journals_in(path)`](crate::store::journals_in) the cluster is durable in that directory: what
    /// it has answered is there when it is started again, whatever became of the process.
    ///
    /// A store that does not open keeps its node down: [`Threads::refusal`] says why.
    ///
    /// # Errors
    /// As [`Threads::start`].
    ///
    /// # Panics
    /// As [`Threads::start`].
    pub fn start_on<S: Store<N::Record> + 'static>(
        config: N::Config,
        members: Members,
        options: Options,
        open: impl Fn(NodeId) -> Opened<S, N::Record> + Send + Sync + 'static,
    ) -> Result<Self, InvalidConfig> {
        let opener = move |node| {
            let (store, records) = open(node)?;
            Ok((Box::new(store) as Box<dyn Store<N::Record>>, records))
        };
        Self::launch(config, members, options, Some(Arc::new(opener)))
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
        let start = Instant::now();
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
                transport: Box::new(transport),
                notice: shared.notices[index].clone(),
                polled: shared.polled.clone(),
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

    /// Makes a caller of this cluster, for any number of threads and calls. The patterns' own clients are made over
    /// one.
    ///
    /// # Panics
    /// When the system can start no more threads.
    pub fn caller(&self) -> Caller<N> {
        Caller::over(self.port())
    }

    /// A way for clients that keep many requests under way, from any number of threads: the threads
    /// that serve the nodes call back. It does not keep the cluster alive.
    pub fn port(&self) -> Arc<dyn Port<N>> {
        Arc::new(ClusterPort { shared: Arc::clone(&self.shared) })
    }

    /// All that nodes tell their application from now on, as it happens.
    pub fn subscribe(&self) -> Receiver<Emitted<N::Event>> {
        let (sender, receiver) = unbounded();
        self.shared.tell_all(|| Control::Subscribe(sender.clone()));
        receiver
    }

    /// What node `id` counts, by name; none if it is paused, down, or no member.
    pub fn gauges(&self, id: NodeId) -> Option<Vec<(&'static str, u64)>> {
        self.question(id, Control::gauges).flatten()
    }

    /// Why `id` is down, or was until it was started again, though no one stopped it: why it did not boot from its
    /// disk, or how its disk failed.
    pub fn refusal(&self, id: NodeId) -> Option<Refusal> {
        self.question(id, Control::Refusal).flatten()
    }

    /// Starts `id` again if it is down, as after a failure of its disk. Does nothing if it is up, or no member.
    ///
    /// # Errors
    /// Why it did not boot.
    pub fn restart(&self, id: NodeId) -> Result<(), Refusal> {
        if let Some(index) = self.shared.members.index_of(id) {
            self.shared.tell(index, Control::Restart);
        }
        self.refusal(id).map_or(Ok(()), Err)
    }

    /// Asks the host of `id`, and waits for what it says: none if there is no such host, or its
    /// node has panicked.
    fn question<T>(&self, id: NodeId, control: impl FnOnce(Sender<T>) -> Control<N>) -> Option<T> {
        let index = self.shared.members.index_of(id)?;
        let (reply, answer) = crossbeam_channel::bounded(1);
        self.shared.tell(index, control(reply));
        answer.recv().ok()
    }

    /// As [`submit`](Cluster::submit) for each of `requests`, in their order, at once, which costs less
    /// than one by one: they reach the node together, and are handed to it as one batch, larger than
    /// [`Options::batch_max`] if need be. Returns their names.
    pub fn submit_all(
        &mut self,
        node: NodeId,
        requests: impl IntoIterator<Item = N::Request>,
    ) -> Vec<RequestId> {
        let bodies = Vec::from_iter(requests);
        let first = self.name(bodies.len());
        let ids: Vec<_> = first.following().take(bodies.len()).collect();
        if !ids.is_empty() && !self.shared.submit_all(node, first, bodies) {
            ids.iter().for_each(|&id| self.refuse(id));
        }
        ids
    }

    /// The first of so many names for requests.
    fn name(&mut self, count: usize) -> RequestId {
        let next = self.next.after(count as u64);
        std::mem::replace(&mut self.next, next)
    }

    /// There is no node for that request.
    fn refuse(&mut self, request: RequestId) {
        let outcome = Err(NoAnswer::Unreachable);
        self.here.push_back(Completion { request, at: self.now(), outcome });
    }

    /// Stops every node and joins the threads. Requests not answered by then end as
    /// [`NoAnswer::Lost`] if a node had taken them, and as [`NoAnswer::Unreachable`] if none had;
    /// one that another thread sends at that very moment may stay without any end, until its own
    /// deadline.
    ///
    /// # Panics
    /// When a node panicked, with what it said.
    pub fn shutdown(mut self) {
        if let Some(panic) = self.stop().into_iter().next() {
            std::panic::resume_unwind(panic);
        }
    }

    fn stop(&mut self) -> Vec<Panic> {
        self.shared.tell_all(|| Control::Stop);
        let own = self.threads.drain(..).filter_map(|thread| thread.join().err());
        own.chain(self.workers.take_panics()).collect()
    }

    fn index(&self, node: NodeId) -> usize {
        self.shared.members.index_of(node).expect("checked by inject")
    }
}

impl<N: Node> Drop for Threads<N> {
    fn drop(&mut self) {
        // A node's panic is told by `shutdown`; to panic here could abort the process.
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
        if !self.shared.submit(node, id, request) {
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
        match fault {
            Fault::Crash { node } => {
                self.shared.tell(self.index(*node), Control::Crash { power_loss: false });
            }
            Fault::Restart { node } => {
                self.shared.tell(self.index(*node), Control::Restart);
            }
            Fault::Pause { node } => {
                self.shared.tell(self.index(*node), Control::Pause);
            }
            Fault::Resume { node } => {
                self.shared.tell(self.index(*node), Control::Resume);
            }
            Fault::PowerLoss => self.shared.tell_all(|| Control::Crash { power_loss: true }),
            Fault::Clock { node, clock } => {
                self.shared.tell(self.index(*node), Control::Clock(*clock));
            }
            Fault::Partition { .. } | Fault::Cut { .. } | Fault::Heal | Fault::Links(_) => {
                self.links.apply(fault, |node| self.shared.members.index_of(node));
            }
            Fault::CrashAfter { node, effects } => {
                self.shared.tell(self.index(*node), Control::CrashAfter(*effects));
            }
            Fault::Disk { node, disk } => {
                self.shared.tell(self.index(*node), Control::Disk(*disk));
            }
            Fault::Rot { node, at_ppm, damage } => {
                let control = Control::Rot { at_ppm: *at_ppm, damage: *damage };
                self.shared.tell(self.index(*node), control);
            }
            Fault::Wipe { node } => {
                self.shared.tell(self.index(*node), Control::Wipe);
            }
        }
        Ok(())
    }
}

/// Why a node on a store cannot take `fault`, if it cannot.
fn needs_memory(fault: &Fault) -> Option<&'static str> {
    match fault {
        Fault::PowerLoss => Some("the power of a real disk stays on; crash the nodes"),
        Fault::Disk { .. } => Some("a real disk cannot be told to misbehave"),
        Fault::Rot { .. } => Some("what a store has written is its own to change"),
        Fault::Wipe { .. } => Some("what a store has written is its own to remove"),
        Fault::Crash { .. }
        | Fault::Restart { .. }
        | Fault::Pause { .. }
        | Fault::Resume { .. }
        | Fault::Partition { .. }
        | Fault::Cut { .. }
        | Fault::Heal
        | Fault::Links(_)
        | Fault::Clock { .. }
        | Fault::CrashAfter { .. } => None,
    }
}
