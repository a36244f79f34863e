//! An engine and its client processes, as a [`Cluster`].

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, bail};
use cluster::{
    Cluster, Completion, Cuts, Epoch, Fault, LinkFault, Members, NoAnswer, NodeId, NodeState,
    RequestId, Role, Standing, Timestamp, Unsupported,
};
use engines::Process;
use failures::checkers::guarantee::Violation;
use failures::operations::{Answer, Op};
use failures::processes::Relays;
use failures::system::SystemUnderTest;
use tempfile::NamedTempFile;
use testkit::ProcessExt;

use crate::child::{Child, Host, Task};
use crate::client::{Reply, Request};
use crate::engine::{Engine, Start};
use crate::network::{CLIENTS, host, node};
use crate::recorder;

/// The clients and the servers are all members, so faults can target both. Only the clients accept requests.
pub(crate) struct Deployment {
    clients: Vec<Child>,
    engine: Box<dyn Engine>,
    relays: Relays,
    members: Members,
    logs: Vec<PathBuf>,
    recording: NamedTempFile,
    /// The process ids of the clients whose leases ended when they were killed, with the times.
    deaths: Vec<(u32, Duration)>,
    /// The verdict on the recording, until the run continues.
    violations: OnceCell<Vec<Violation>>,
    cuts: Cuts,
    paused: BTreeSet<NodeId>,
    start: Instant,
    requests: u64,
    sender: Sender<Completion<Answer>>,
    completions: Receiver<Completion<Answer>>,
}

impl Deployment {
    pub(crate) fn start(engine: Start, hosts: usize, seed: u64) -> Result<Self> {
        let mut relays = Relays::empty(hosts, seed);
        let engine = engine(&mut relays)?;
        let recording = NamedTempFile::new()?;
        let client = |index| {
            Child::new(Task::Client {
                url: engine.url(&mut relays, index)?,
                recording: recording.path().into(),
            })
        };
        let (sender, completions) = channel();
        let mut deployment = Self {
            clients: (0..CLIENTS).map(client).collect::<Result<_>>()?,
            engine,
            relays,
            members: Members::first(hosts)?,
            logs: Vec::new(),
            recording,
            deaths: Vec::new(),
            violations: OnceCell::new(),
            cuts: Cuts::none(hosts),
            paused: BTreeSet::new(),
            start: Instant::now(),
            requests: 0,
            sender,
            completions,
        };
        deployment.logs = deployment.hosts().map(|it| it.log()).collect();
        (0..CLIENTS).try_for_each(|client| deployment.restart(node(client)))?;
        Ok(deployment)
    }

    fn hosts(&mut self) -> impl Iterator<Item = &mut dyn Host> {
        self.clients.iter_mut().map(|it| it as &mut dyn Host).chain(self.engine.servers())
    }

    fn host(&mut self, node: NodeId) -> Result<&mut dyn Host> {
        let index = self.members.index_of(node);
        index.and_then(|index| self.hosts().nth(index)).context("there is no such node")
    }

    fn client(&self, node: NodeId) -> Option<&Child> {
        self.clients.get(self.members.index_of(node)?)
    }

    fn restart(&mut self, node: NodeId) -> Result<()> {
        if self.host(node)?.is_alive() {
            return Ok(());
        }
        self.host(node)?.start()?;
        self.paused.remove(&node);
        let Some(client) = self.client(node) else { return Ok(()) };
        let replies = BufReader::new(client.socket()?.try_clone()?).lines();
        let (sender, start) = (self.sender.clone(), self.start);
        // The thread ends with the client, whose last line may be incomplete.
        thread::spawn(move || -> Result<()> {
            for line in replies {
                let (number, reply): (u64, Reply) = serde_json::from_str(&line?)?;
                let (request, at) = (RequestId::new(0, number), Timestamp::ZERO + start.elapsed());
                sender.send(Completion { request, at, outcome: Ok(reply.into_answer()) })?;
            }
            Ok(())
        });
        Ok(())
    }

    fn send(&self, node: NodeId, op: &Op) -> Option<()> {
        let line = format!("{}\n", serde_json::json!([self.requests, Request::of(op)?]));
        self.client(node)?.socket().ok()?.write_all(line.as_bytes()).ok()
    }

    fn signal(&mut self, node: NodeId, signal: fn(&mut Process)) -> Result<()> {
        self.host(node)?.process().into_iter().for_each(signal);
        Ok(())
    }

    fn apply(&mut self, fault: &Fault) -> Result<()> {
        match *fault {
            Fault::Crash { node } => {
                let id = self.host(node)?.process().map(|process| process.id());
                let is_local = self.engine.servers().is_empty();
                self.deaths.extend(id.filter(|_| is_local).map(|id| (id, recorder::now())));
                self.signal(node, Process::kill)?;
            }
            Fault::Restart { node } => self.restart(node)?,
            Fault::Pause { node } => {
                let _gate = self.engine.pause_gate()?;
                self.signal(node, Process::pause)?;
                self.paused.insert(node);
            }
            Fault::Resume { node } => {
                self.signal(node, Process::resume)?;
                self.paused.remove(&node);
            }
            Fault::Partition { .. } | Fault::Cut { .. } | Fault::Heal => {
                self.cuts.apply(fault, |node| self.members.index_of(node));
                self.relays.rule(&self.cuts, &LinkFault::default()).map_err(anyhow::Error::msg)?;
            }
            _ => bail!("only crashes, pauses and cuts are implemented"),
        }
        self.engine.supervise(&self.cuts)
    }
}

impl Cluster for Deployment {
    type Request = Op;
    type Response = Answer;

    fn members(&self) -> &[NodeId] {
        self.members.as_slice()
    }

    fn now(&self) -> Timestamp {
        Timestamp::ZERO + self.start.elapsed()
    }

    fn submit(&mut self, node: NodeId, op: Op) -> RequestId {
        self.requests += 1;
        let request = RequestId::new(0, self.requests);
        if self.send(node, &op).is_none() {
            let completion =
                Completion { request, at: self.now(), outcome: Err(NoAnswer::Unreachable) };
            self.sender.send(completion).expect("the deployment owns the receiver");
        }
        request
    }

    fn poll(&mut self, until: Timestamp) -> Option<Completion<Answer>> {
        self.violations.take();
        self.completions.recv_timeout(until.since(self.now())).ok()
    }

    fn state(&mut self, member: NodeId) -> NodeState {
        if !self.host(member).is_ok_and(|it| it.is_alive()) {
            return NodeState::Down;
        }
        if self.paused.contains(&member) {
            return NodeState::Paused;
        }
        let leader = self.engine.leader().map(host).map(node);
        let role = if leader == Some(member) { Role::Leader } else { Role::Follower };
        NodeState::Up(Standing { role, epoch: Epoch::ZERO, leader })
    }

    fn inject(&mut self, fault: &Fault) -> Result<(), Unsupported> {
        fault.check(&self.members)?;
        self.apply(fault).map_err(|error| Unsupported {
            fault: format!("{fault:?} ({error:#})"),
            reason: "the deployment could not apply it",
        })
    }
}

impl SystemUnderTest for Deployment {
    fn violations(&self) -> &[Violation] {
        self.violations.get_or_init(|| recorder::judge(self.recording.path(), &self.deaths))
    }

    fn said(&self) -> Vec<(NodeId, String)> {
        let logs = self.logs.iter().map(|log| fs::read_to_string(log).unwrap_or_default());
        self.members().iter().copied().zip(logs).collect()
    }
}
