//! The cluster of openraft nodes, with one thread and runtime per node, and the fault injection for it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ::cluster::{
    ClockFault, Cluster as _, Completion, Epoch, Fault, InvalidConfig, Members, NoAnswer, NodeId,
    NodeState, RequestId, Rng, Role, Standing, Timestamp, Unsupported,
};
use ::openraft::error::{CheckIsLeaderError, RaftError};
use ::openraft::{Config, EmptyNode, Raft, ServerState, SnapshotPolicy};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use crate::registers::{Ask, Write, ask};
use failures::implementation::Setting;
use failures::operations::{Answer, Op, Outcome, Refusal};
use failures::system::SystemUnderTest;

use super::Types;
use super::adapter::{Log, Network, StateMachine, lock};
use super::network::{Links, Router};
use super::store::{Disk, Incarnation, Registers, Writer};
use crate::common::{invalid_config, library_id, node_id};

/// A running openraft cluster.
pub struct Cluster {
    members: Members,
    config: Arc<Config>,
    router: Router,
    hosts: BTreeMap<NodeId, Host>,
    start: Instant,
    requests: u64,
    sender: Sender<Done>,
    done: Receiver<Done>,
    /// The completions of requests that no node will answer, because the node is down or has crashed.
    refused: VecDeque<Completion<Answer>>,
}

/// The machine that a node runs on.
#[derive(Default)]
struct Host {
    disk: Disk,
    process: Option<Process>,
    /// The requests that the process has received but not yet answered.
    pending: BTreeSet<RequestId>,
}

/// A running node.
struct Process {
    incarnation: Incarnation,
    raft: Raft<Types>,
    commands: UnboundedSender<Command>,
    thread: JoinHandle<()>,
    /// Set while the node is paused. Dropping the sender resumes the node.
    paused: Option<Sender<()>>,
}

/// A command for a node's thread.
enum Command {
    /// Serves a client request.
    Serve(RequestId, Ask),
    /// Initializes the cluster with these members.
    Initialize(BTreeMap<u64, EmptyNode>),
    /// Blocks the thread until the channel's sender is dropped.
    Pause(Receiver<()>),
    /// Stops the node.
    Stop,
}

/// A node's response to a request.
struct Done {
    node: NodeId,
    completion: Completion<Answer>,
}

/// The arguments for starting a node's thread.
struct Start {
    id: NodeId,
    config: Arc<Config>,
    links: Links,
    log: Log<Types, Writer>,
    commands: UnboundedReceiver<Command>,
    done: Sender<Done>,
    start: Instant,
}

impl Cluster {
    /// Starts a cluster with the given `setting`.
    ///
    /// # Errors
    /// Returns [`InvalidConfig`] if there are no nodes, or if the world is not `threads`.
    ///
    /// # Panics
    /// Panics if a thread cannot be spawned.
    pub fn start(setting: &Setting) -> Result<Self, InvalidConfig> {
        if setting.world != failures::implementation::World::Threads {
            return Err(InvalidConfig::new("world", setting.world, "threads"));
        }
        let members = Members::first(setting.nodes)?;
        // Never compact the log, like the other implementations under test.
        let config = Config { snapshot_policy: SnapshotPolicy::Never, ..Config::default() };
        let config = config.validate().map_err(invalid_config)?;
        let rng = Rng::from_seed(setting.sim.seed);
        let (sender, done) = channel();
        let mut cluster = Self {
            config: Arc::new(config),
            router: Router::new(members.as_slice().to_vec(), rng),
            hosts: members.iter().map(|id| (id, Host::default())).collect(),
            members,
            start: Instant::now(),
            requests: 0,
            sender,
            done,
            refused: VecDeque::new(),
        };
        for id in cluster.members.as_slice().to_vec() {
            cluster.boot(id);
        }
        let members = cluster.members.iter().map(|id| (library_id(id), EmptyNode {})).collect();
        let founder = cluster.hosts.values().next().and_then(|host| host.process.as_ref());
        founder.expect("just started").send(Command::Initialize(members));
        Ok(cluster)
    }

    fn boot(&mut self, id: NodeId) {
        // Clean up a node that shut itself down because its disk was full.
        let stopped = |process: &mut Process| process.state() == NodeState::Down;
        if self.process(id).is_some_and(stopped) {
            self.crash(id);
        }
        let Some(host) = self.hosts.get_mut(&id).filter(|host| host.process.is_none()) else {
            return;
        };
        let incarnation = Incarnation::default();
        let (commands, inbox) = unbounded_channel();
        let start = Start {
            id,
            config: Arc::clone(&self.config),
            links: Links {
                router: self.router.clone(),
                from: library_id(id),
                incarnation: incarnation.clone(),
            },
            log: host.disk.open(incarnation.clone()),
            commands: inbox,
            done: self.sender.clone(),
            start: self.start,
        };
        let (started, startup) = channel();
        let thread = std::thread::Builder::new()
            .name(format!("openraft {id}"))
            .spawn(move || start.run(&started))
            .expect("a thread can be started");
        let Ok(raft) = startup.recv() else {
            // The node failed to start from its disk. It stays down, which the suite detects.
            return;
        };
        self.router.join(library_id(id), raft.clone(), incarnation.clone());
        host.process = Some(Process { incarnation, raft, commands, thread, paused: None });
    }

    fn crash(&mut self, id: NodeId) {
        let at = self.now();
        let Some(host) = self.hosts.get_mut(&id) else { return };
        let Some(process) = host.process.take() else { return };
        process.incarnation.end();
        self.router.leave(library_id(id));
        process.send(Command::Stop);
        drop(process.paused);
        // A panic of the thread has already been printed to stderr. The node is dead in either case.
        let _ = process.thread.join();
        for request in std::mem::take(&mut host.pending) {
            self.refused.push_back(Completion { request, at, outcome: Err(NoAnswer::Lost) });
        }
    }

    fn process(&mut self, id: NodeId) -> Option<&mut Process> {
        self.hosts.get_mut(&id)?.process.as_mut()
    }
}

impl Process {
    /// Sends `command` to the node's thread. Does nothing if the thread has already exited.
    fn send(&self, command: Command) {
        let _ = self.commands.send(command);
    }

    fn state(&self) -> NodeState {
        if self.paused.is_some() {
            return NodeState::Paused;
        }
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let role = match metrics.state {
            ServerState::Learner | ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Leader => Role::Leader,
            ServerState::Shutdown => return NodeState::Down,
        };
        let leader = metrics.current_leader.and_then(node_id);
        NodeState::Up(Standing { role, epoch: Epoch::new(metrics.current_term), leader })
    }
}

impl Start {
    /// Runs the node until it receives `Command::Stop`. Dropping the runtime cancels all of the node's tasks.
    fn run(self, started: &Sender<Raft<Types>>) {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .expect("a runtime can be built");
        runtime.block_on(self.live(started));
    }

    async fn live(self, started: &Sender<Raft<Types>>) {
        let Self { id, config, links, log, mut commands, done, start } = self;
        let registers = Registers::default();
        let machine = StateMachine::new(registers.clone());
        let raft = Raft::new(library_id(id), config, Network::new(links), log, machine).await;
        let Ok(raft) = raft else { return };
        if started.send(raft.clone()).is_err() {
            return;
        }
        while let Some(command) = commands.recv().await {
            match command {
                Command::Serve(request, ask) => {
                    let (raft, registers, done) = (raft.clone(), registers.clone(), done.clone());
                    tokio::spawn(async move {
                        let answer = serve(id, &raft, &registers, ask).await;
                        let at = Timestamp::ZERO + start.elapsed();
                        let completion = Completion { request, at, outcome: Ok(answer) };
                        // Sending fails only if the cluster has been dropped.
                        let _ = done.send(Done { node: id, completion });
                    });
                }
                Command::Initialize(members) => {
                    // Fails only if the cluster is already initialized.
                    let _ = raft.initialize(members).await;
                }
                Command::Pause(until) => {
                    // Blocking the thread also stops every task and timer of this node.
                    let _ = until.recv();
                }
                Command::Stop => return,
            }
        }
    }
}

async fn serve(id: NodeId, raft: &Raft<Types>, registers: &Registers, ask: Ask) -> Answer {
    match ask {
        Ask::Committed => Ok(Outcome::Log(lock(registers).log().to_vec())),
        Ask::Read { key } => match raft.ensure_linearizable().await {
            Ok(_) => Ok(Outcome::Value(lock(registers).read(key))),
            Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(forward))) => {
                Err(Refusal::NotLeader(forward.leader_id.and_then(node_id)))
            }
            Err(
                RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_)) | RaftError::Fatal(_),
            ) => Err(Refusal::Unavailable),
        },
        Ask::Write(write) => write_to(id, raft, write).await,
    }
}

async fn write_to(id: NodeId, raft: &Raft<Types>, write: Write) -> Answer {
    // Check leadership first, because `ForwardToLeader` does not imply that the write had no effect. A leader that has
    // appended the entry also returns this error when a later leader truncates its log. A third leader may still have
    // the entry and commit it.
    let leader = raft.metrics().borrow().current_leader;
    if leader != Some(library_id(id)) {
        return Err(Refusal::NotLeader(leader.and_then(node_id)));
    }
    raft.client_write(write).await.map(|_| Outcome::Written).map_err(|_| Refusal::Unknown)
}

impl ::cluster::Cluster for Cluster {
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
        let at = self.now();
        match self.hosts.get_mut(&node) {
            Some(Host { process: Some(process), pending, .. }) => {
                pending.insert(id);
                process.send(Command::Serve(id, ask(&request)));
            }
            Some(Host { process: None, .. }) | None => {
                let outcome = Err(NoAnswer::Unreachable);
                self.refused.push_back(Completion { request: id, at, outcome });
            }
        }
        id
    }

    fn poll(&mut self, until: Timestamp) -> Option<Completion<Answer>> {
        loop {
            if let Some(refused) = self.refused.pop_front() {
                return Some(refused);
            }
            let left = until.since(self.now()).min(Duration::from_secs(3_600));
            match self.done.recv_timeout(left) {
                Ok(Done { node, completion }) => {
                    // Deliver a response that was sent before a crash, unless the request was already reported lost.
                    let host = self.hosts.get_mut(&node);
                    if host.is_some_and(|host| host.pending.remove(&completion.request)) {
                        return Some(completion);
                    }
                }
                Err(_) if self.now() >= until => return None,
                Err(_) => {}
            }
        }
    }

    fn state(&mut self, node: NodeId) -> NodeState {
        self.process(node).map_or(NodeState::Down, |process| process.state())
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported> {
        fault.check(&self.members)?;
        let unsupported = |why| Err(Unsupported::new(fault, why));
        match fault {
            Fault::Crash { node } => self.crash(*node),
            Fault::Restart { node } => self.boot(*node),
            Fault::Pause { node } => {
                if let Some(process) = self.process(*node).filter(|it| it.paused.is_none()) {
                    let (paused, until) = channel();
                    process.send(Command::Pause(until));
                    process.paused = Some(paused);
                }
            }
            Fault::Resume { node } => {
                if let Some(process) = self.process(*node) {
                    process.paused = None;
                }
            }
            Fault::PowerLoss => {
                for node in self.members.as_slice().to_vec() {
                    self.crash(node);
                }
            }
            Fault::Partition { .. } | Fault::Cut { .. } | Fault::Heal | Fault::Links(_) => {
                self.router.apply(fault);
            }
            Fault::Clock { clock, .. } if *clock == ClockFault::default() => {}
            Fault::Clock { .. } => return unsupported("openraft reads the system clock"),
            Fault::Disk { node, disk } => {
                if let Some(host) = self.hosts.get(node) {
                    host.disk.set_fault(*disk);
                }
            }
            Fault::CrashAfter { .. } => {
                return unsupported("the effects of openraft's tasks cannot be counted");
            }
            Fault::Rot { .. } => {
                return unsupported("openraft's log does not use the harness's records");
            }
            Fault::Wipe { .. } => {
                let why =
                    "openraft allows a log to be reverted only with `loosen-follower-log-revert`";
                return unsupported(why);
            }
        }
        Ok(())
    }
}

impl SystemUnderTest for Cluster {}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.members.as_slice().to_vec() {
            self.crash(node);
        }
    }
}
