//! A cluster of processes that accepts the suite's requests and faults.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use cluster::{
    ClockFault, Completion, Cuts, Damage, DiskFault, Epoch, Fault, InvalidConfig, LinkFault,
    Members, NoAnswer, NodeId, NodeState, RequestId, Role, Standing, Timestamp, Unsupported,
};
use testkit::{Process, ProcessExt, Signal};

use crate::implementation::{NoStart, Setting, World};
use crate::operations::{Answer, Op};
use crate::system::SystemUnderTest;

use super::Kind;
use super::client_pool::ClientPool;
use super::dir::ClusterDir;
use super::driver::{Client, NodeFaults, NodeSpec, NodeView, ProcessDriver};
use super::network::{NetworkView, TestNetwork};
use super::process::{self, tail};

/// The timeout for a new cluster to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The polling interval while waiting for a new cluster.
const START_POLL: Duration = Duration::from_millis(20);
/// The timeout for a restarted node to respond, and the polling interval while waiting for a single node.
const RESTART_TIMEOUT: Duration = Duration::from_secs(2);
const NODE_POLL: Duration = Duration::from_millis(2);
/// The timeout for a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of clusters that this process runs at once. Further clusters wait.
const CLUSTERS_MAX: usize = 4;

/// The result of injecting a fault. The error is the reason why the fault is unsupported.
type Injected = Result<(), &'static str>;

/// A running cluster of `I`. Dropping it kills every process and removes their data.
pub struct Cluster<I: ProcessDriver> {
    // The field order is the drop order: processes, then the client threads, then the network and the directory.
    nodes: Vec<Node<I::Client>>,
    driver: I,
    members: Members,
    cuts: Cuts,
    links: LinkFault,
    start: Instant,
    requests: u64,
    /// Keeps the channel open, so that waiting for a completion blocks until the timeout.
    _sender: Sender<Completion<Answer>>,
    done: Receiver<Completion<Answer>>,
    answered: VecDeque<Completion<Answer>>,
    network: TestNetwork,
    _dir: ClusterDir,
    _permit: Permit,
}

struct Node<C> {
    process: Option<Process>,
    paused: bool,
    /// Whether a graceful shutdown has been requested.
    retiring: bool,
    /// Whether the disk has been full at any time since the process started.
    was_full: bool,
    faults: NodeFaults,
    /// The node's own identifier for itself.
    name: u64,
    client: Arc<C>,
    client_pool: ClientPool,
}

impl<C> Node<C> {
    fn is_alive(&mut self) -> bool {
        self.process.as_mut().is_some_and(Process::is_alive)
    }

    /// Waits for a graceful shutdown to complete, and kills the process after a timeout.
    fn end(&mut self) {
        let give_up = Instant::now() + SHUTDOWN_TIMEOUT;
        while self.is_alive() && Instant::now() < give_up {
            std::thread::sleep(NODE_POLL);
        }
        self.process = None;
        self.retiring = false;
    }
}

/// A permit to run a cluster.
struct Permit;

static TAKEN: Mutex<usize> = Mutex::new(0);
static FREED: Condvar = Condvar::new();

impl Permit {
    fn wait() -> Self {
        let taken = TAKEN.lock().unwrap_or_else(PoisonError::into_inner);
        let full = |taken: &mut usize| *taken >= CLUSTERS_MAX;
        let mut taken = FREED.wait_while(taken, full).unwrap_or_else(PoisonError::into_inner);
        *taken += 1;
        Self
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *TAKEN.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        FREED.notify_one();
    }
}

impl<I: ProcessDriver> Cluster<I> {
    /// Starts a cluster of `driver` with the given `setting`, and waits until it is ready. Uses namespaces if they are
    /// available.
    ///
    /// # Errors
    /// Returns [`NoStart::Config`] if the runtime is not `World::Net` or there are no nodes, and [`NoStart::Unborn`] if
    /// the cluster fails to start.
    pub fn start(driver: I, setting: &Setting) -> Result<Self, NoStart> {
        Self::start_on(super::kind(), driver, setting)
    }

    /// Like `start`, with the given kind of network.
    ///
    /// # Errors
    /// The same as for [`Cluster::start`].
    pub fn start_on(kind: Kind, driver: I, setting: &Setting) -> Result<Self, NoStart> {
        if setting.world != World::Net {
            return Err(InvalidConfig::new("world", setting.world, "net").into());
        }
        let members = Members::first(setting.nodes)?;
        let permit = Permit::wait();
        let broken = |error: io::Error| NoStart::Unborn(error.to_string());
        // Nodes that inject their own disk faults need no real disk. External programs may not fit in memory.
        let dir = if driver.obeys() { ClusterDir::in_memory() } else { ClusterDir::new() };
        let dir = dir.map_err(broken)?;
        let homes = homes(members.as_slice(), dir.path()).map_err(broken)?;
        let network =
            TestNetwork::new(kind, &homes, setting, driver.takes_relays()).map_err(broken)?;
        let mut processes = (0..homes.len())
            .map(|place| spawn(&driver, &network, place, &NodeFaults::default()))
            .collect::<io::Result<Vec<Process>>>()
            .map_err(broken)?;
        let clients: Vec<_> =
            network.specs().iter().map(|spec| Arc::new(driver.client(spec))).collect();
        let looks = await_ready(&driver, &network, &clients, &mut processes)?;
        // As in the other runtimes, the cluster's clock starts when it is ready.
        let start = Instant::now();
        let (sender, done) = channel();
        let view = network.view();
        let nodes = processes.into_iter().zip(clients).zip(looks);
        let nodes = nodes.map(|((process, client), look)| Node {
            process: Some(process),
            paused: false,
            retiring: false,
            was_full: false,
            faults: NodeFaults::default(),
            name: look.name,
            client_pool: ClientPool::new(&client, &view, start, &sender),
            client,
        });
        Ok(Self {
            nodes: nodes.collect(),
            driver,
            cuts: Cuts::none(setting.nodes),
            links: LinkFault::default(),
            members,
            start,
            requests: 0,
            _sender: sender,
            done,
            answered: VecDeque::new(),
            network,
            _dir: dir,
            _permit: permit,
        })
    }

    /// Returns the addresses and the directory of each node.
    pub fn specs(&self) -> &[NodeSpec] {
        self.network.specs()
    }

    /// The name of [`specs`](Self::specs) in earlier releases.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `specs`")]
    pub fn seats(&self) -> &[NodeSpec] {
        self.specs()
    }

    /// Runs `f` on a thread that can reach every node.
    ///
    /// # Errors
    /// Returns an error if the thread cannot enter the cluster's network.
    pub fn visit<T: Send>(&self, f: impl FnOnce() -> T + Send) -> io::Result<T> {
        self.network.view().visit(f)
    }

    /// Limits the bandwidth to each node to `kilobits` per second. `None` removes the limit.
    ///
    /// # Errors
    /// Returns an error if the nodes have no network namespaces, or if the kernel rejects the change.
    pub fn narrow(&self, kilobits: Option<u32>) -> io::Result<()> {
        self.network.narrow(kilobits)
    }

    fn set_paused(&mut self, place: usize, pause: bool) -> Injected {
        let node = &mut self.nodes[place];
        if let Some(process) = node.process.as_ref().filter(|_| node.paused != pause) {
            let signal = if pause { Signal::STOP } else { Signal::CONT };
            process.try_signal(signal).map_err(|_| "the process cannot be signalled")?;
            node.paused = pause;
        }
        Ok(())
    }

    fn crash(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        node.process = None;
        node.retiring = false;
    }

    fn restart(&mut self, place: usize, fault: &Fault) -> Injected {
        let node = &mut self.nodes[place];
        if node.retiring {
            node.end();
        }
        // An external program whose disk was full may still die after space is freed, so kill it first. An `OwnNode`
        // dies immediately instead.
        if node.was_full && !node.faults.disk.full && !self.driver.obeys() {
            node.process = None;
        }
        // The process may have died by itself, so check that it is still alive.
        if node.is_alive() {
            if !self.driver.obeys() {
                return Ok(());
            }
            // Cancel any armed crash. If the crash has already triggered, the node stops reporting its state and exits.
            let called_off = self.order(place, fault);
            if !self.nodes[place].paused {
                self.await_awake(place);
            }
            if self.nodes[place].is_alive() {
                return called_off;
            }
        }
        let node = &mut self.nodes[place];
        let refused = |_| "the process cannot be started again";
        let process = spawn(&self.driver, &self.network, place, &node.faults).map_err(refused)?;
        node.process = Some(process);
        node.paused = false;
        node.was_full = node.faults.disk.full;
        if self.driver.obeys() {
            self.await_awake(place);
        }
        Ok(())
    }

    /// Waits until a started node reports its state, or its process exits.
    fn await_awake(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        let give_up = Instant::now() + RESTART_TIMEOUT;
        let view = self.network.view();
        // Do not wait for a node with a stalled disk, which cannot make progress.
        while !node.faults.disk.stalled
            && node.is_alive()
            && look(&view, &*node.client).is_none()
            && Instant::now() < give_up
        {
            std::thread::sleep(NODE_POLL);
        }
    }

    /// Instructs the process with index `place`, if it is alive, to inject `fault` into itself.
    fn order(&mut self, place: usize, fault: &Fault) -> Injected {
        let node = &mut self.nodes[place];
        if !node.is_alive() {
            return Ok(());
        }
        let ordered = self.network.view().visit(|| node.client.order(fault, node.paused));
        let Err(why) = ordered.unwrap_or(Err("it cannot be reached")) else { return Ok(()) };
        // The process may have died, or be about to die, from an earlier fault.
        self.await_awake(place);
        if self.nodes[place].is_alive() { Err(why) } else { Ok(()) }
    }

    /// Kills all processes as nearly simultaneously as possible, and then waits for them.
    fn crash_all(&mut self) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            // The process may already have exited.
            let _ = process.child().kill();
        }
        for place in 0..self.nodes.len() {
            self.crash(place);
        }
    }

    fn wipe(&mut self, place: usize) -> Injected {
        self.crash(place);
        let dir = self.network.specs()[place].dir.clone();
        let wiped = self.network.with_disk(place, || empty(&dir));
        wiped.flatten().map_err(|_| "it cannot be emptied")
    }

    fn disk(&mut self, place: usize, fault: &Fault, disk: DiskFault) -> Injected {
        let bad = disk != DiskFault { full: disk.full, ..DiskFault::default() };
        if bad && !self.driver.obeys() {
            return Err("the disk of an external program cannot be slowed down or torn");
        }
        self.network.fill(place, disk.full)?;
        self.nodes[place].faults.disk = disk;
        self.nodes[place].was_full |= disk.full;
        if self.driver.obeys() { self.order(place, fault) } else { Ok(()) }
    }

    fn clock(&mut self, place: usize, fault: &Fault, clock: ClockFault) -> Injected {
        if !self.driver.obeys() {
            let sound = clock == ClockFault::default();
            let why = "a process reads the clock of the system";
            return if sound { Ok(()) } else { Err(why) };
        }
        let clock_fault = &mut self.nodes[place].faults.clock;
        clock_fault.drift_ppm = clock.drift_ppm;
        clock_fault.jump_nanos = clock_fault.jump_nanos.saturating_add(clock.jump_nanos);
        self.order(place, fault)
    }

    fn set_links(&mut self, cuts: Cuts, links: LinkFault) -> Injected {
        self.network.rule(&cuts, &links)?;
        (self.cuts, self.links) = (cuts, links);
        Ok(())
    }

    fn rot(&self, place: usize, at_ppm: u32, damage: Damage) -> Injected {
        if !self.driver.obeys() {
            return Err("the record format of its files is unknown");
        }
        let dir = &self.network.specs()[place].dir;
        let driver = &self.driver;
        let rotten = self.network.with_disk(place, || driver.rot(dir, at_ppm, damage));
        rotten.flatten().map_err(|_| "its files cannot be changed")
    }

    fn apply(&mut self, fault: &Fault) -> Injected {
        if let Some(why) = self.driver.refuses(fault) {
            return Err(why);
        }
        let members = self.members.clone();
        let place = |node| members.index_of(node).ok_or("there is no such node");
        match *fault {
            Fault::Crash { node } => self.crash(place(node)?),
            Fault::PowerLoss => self.crash_all(),
            Fault::Restart { node } => self.restart(place(node)?, fault)?,
            Fault::Pause { node } => self.set_paused(place(node)?, true)?,
            Fault::Resume { node } => self.set_paused(place(node)?, false)?,
            Fault::Wipe { node } => self.wipe(place(node)?)?,
            Fault::Partition { .. } | Fault::Cut { .. } | Fault::Heal => {
                let mut cuts = self.cuts.clone();
                cuts.apply(fault, |node| members.index_of(node));
                self.set_links(cuts, self.links)?;
            }
            Fault::Links(links) => self.set_links(self.cuts.clone(), links)?,
            Fault::Disk { node, disk } => self.disk(place(node)?, fault, disk)?,
            Fault::Clock { node, clock } => self.clock(place(node)?, fault, clock)?,
            Fault::CrashAfter { .. } if !self.driver.obeys() => {
                return Err("the effects of an external program cannot be counted");
            }
            Fault::CrashAfter { node, .. } => self.order(place(node)?, fault)?,
            Fault::Rot { node, at_ppm, damage } => self.rot(place(node)?, at_ppm, damage)?,
        }
        Ok(())
    }

    /// Returns the node whose own identifier is `name`.
    fn named(&self, name: u64) -> Option<NodeId> {
        let place = self.nodes.iter().position(|node| node.name == name)?;
        Some(self.members.as_slice()[place])
    }
}

/// Creates a subdirectory of `dir` for each of `nodes`.
fn homes(nodes: &[NodeId], dir: &Path) -> io::Result<Vec<(NodeId, PathBuf)>> {
    let home = |&id: &NodeId| {
        let home = dir.join(id.to_string());
        std::fs::create_dir(&home).map(|()| (id, home))
    };
    nodes.iter().map(home).collect()
}

fn spawn<I: ProcessDriver>(
    driver: &I,
    network: &TestNetwork,
    place: usize,
    faults: &NodeFaults,
) -> io::Result<Process> {
    let spec = &network.specs()[place];
    let launch = driver.launch(spec, &network.peers_of(place), faults);
    process::spawn(&network.prefix(place), &launch, &log_of(spec))
}

/// Returns the path of the file for the node's output. The file is outside the data directory, which belongs to the
/// node.
fn log_of(spec: &NodeSpec) -> PathBuf {
    spec.dir.with_extension("log")
}

/// Waits until the cluster is ready, and returns the state that each node reports. Fails if a process exits or the
/// timeout expires.
fn await_ready<I: ProcessDriver>(
    driver: &I,
    network: &TestNetwork,
    clients: &[Arc<I::Client>],
    processes: &mut [Process],
) -> Result<Vec<NodeView>, NoStart> {
    let give_up = Instant::now() + START_TIMEOUT;
    let view = network.view();
    loop {
        let all: Option<Vec<NodeView>> =
            clients.iter().map(|client| look(&view, &**client)).collect();
        if let Some(all) = all.filter(|all| driver.ready(all)) {
            return Ok(all);
        }
        let died = processes.iter_mut().any(|process| !process.is_alive());
        if died || Instant::now() >= give_up {
            let why = if died { "a process ended" } else { "it was not ready in time" };
            let said: String = network.specs().iter().map(|spec| tail(&log_of(spec))).collect();
            return Err(NoStart::Unborn(format!("{why} ({})", said.trim_end())));
        }
        std::thread::sleep(START_POLL);
    }
}

fn look(view: &NetworkView, client: &impl Client) -> Option<NodeView> {
    view.visit(|| client.look()).ok().flatten()
}

/// Removes the contents of `dir`.
fn empty(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            std::fs::remove_dir_all(entry.path())?;
        } else {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

impl<I: ProcessDriver> cluster::Cluster for Cluster<I> {
    type Request = Op;
    type Response = Answer;

    fn members(&self) -> &[NodeId] {
        self.members.as_slice()
    }

    fn now(&self) -> Timestamp {
        Timestamp::ZERO + self.start.elapsed()
    }

    fn submit(&mut self, node: NodeId, request: Op) -> RequestId {
        self.requests += 1;
        let id = RequestId::new(0, self.requests);
        match self.members.index_of(node) {
            Some(place) => self.nodes[place].client_pool.submit(id, request),
            None => {
                let outcome = Err(NoAnswer::Unreachable);
                let at = self.now();
                self.answered.push_back(Completion { request: id, at, outcome });
            }
        }
        id
    }

    fn poll(&mut self, until: Timestamp) -> Option<Completion<Answer>> {
        if let Some(answered) = self.answered.pop_front() {
            return Some(answered);
        }
        loop {
            let left = until.since(self.now()).min(Duration::from_secs(3_600));
            match self.done.recv_timeout(left) {
                Ok(completion) => return Some(completion),
                Err(_) if self.now() >= until => return None,
                Err(_) => {}
            }
        }
    }

    fn state(&mut self, node: NodeId) -> NodeState {
        let Some(place) = self.members.index_of(node) else { return NodeState::Down };
        let node = &mut self.nodes[place];
        if !node.is_alive() {
            return NodeState::Down;
        }
        if node.paused {
            return NodeState::Paused;
        }
        // A live process counts as up even if it is not listening yet.
        let Some(seen) = look(&self.network.view(), &*node.client) else {
            let standing = Standing { role: Role::Follower, epoch: Epoch::ZERO, leader: None };
            return NodeState::Up(standing);
        };
        let leader = seen.leader.and_then(|name| self.named(name));
        NodeState::Up(Standing { role: seen.role, epoch: seen.epoch, leader })
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported> {
        fault.check(&self.members)?;
        self.apply(fault).map_err(|why| Unsupported::new(fault, why))
    }
}

impl<I: ProcessDriver> SystemUnderTest for Cluster<I> {
    fn retire(&mut self, node: NodeId) -> Result<(), Unsupported> {
        let unsupported =
            |reason| Unsupported { fault: format!("the retirement of {node}"), reason };
        let place =
            self.members.index_of(node).ok_or_else(|| unsupported("there is no such node"))?;
        let node = &mut self.nodes[place];
        if let Some(process) = &node.process {
            let refused = |_| unsupported("the process cannot be signalled");
            process.try_signal(Signal::TERM).map_err(refused)?;
            node.retiring = true;
        }
        Ok(())
    }

    fn said(&self) -> Vec<(NodeId, String)> {
        self.network.specs().iter().map(|spec| (spec.id, tail(&log_of(spec)))).collect()
    }
}

impl<I: ProcessDriver> Drop for Cluster<I> {
    fn drop(&mut self) {
        // Kill all processes first, so that the harness does not block on a process or on a thread that awaits a reply.
        self.crash_all();
    }
}
