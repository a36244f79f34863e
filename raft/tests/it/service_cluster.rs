//! Services in virtual time, with instant disks and links. The node n1 is elected first.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use cluster::testing::Machine;
use cluster::{
    Effect, Extended, Input, InputOf, Members, Node, Now, RequestId, Timestamp, WallTime,
};
use raft::backup::{self, Source};
use raft::service::ServiceRequest;
use raft::{Config, Request, Service, StateMachine};

use crate::manual_cluster::{gauge, n};
use crate::sim_cluster::{MILLI, SECOND};

type Response<S> = <Service<S> as Node>::Response;

pub(crate) struct Services<S: StateMachine> {
    config: Config<S>,
    hosts: BTreeMap<u32, Machine<Service<S>>>,
    wires: VecDeque<(u32, InputOf<Service<S>>)>,
    requests: u64,
    pub(crate) answers: BTreeMap<RequestId, Response<S>>,
    pub(crate) clock: Timestamp,
    /// The node that neither sends nor receives messages.
    pub(crate) isolated: Option<u32>,
    /// The node that receives messages, but sends none.
    pub(crate) muted: Option<u32>,
}

impl<S: StateMachine> Services<S> {
    pub(crate) fn led(count: u32, config: Config<S>) -> Self {
        let config = config.with_rank(|node| node.get() - 1);
        let hosts = (1..=count).map(|id| (id, Machine::default())).collect();
        let (wires, requests, answers, clock, isolated, muted) = Default::default();
        let mut nodes = Self { config, hosts, wires, requests, answers, clock, isolated, muted };
        (1..=count).for_each(|id| nodes.reboot(id));
        nodes.run(SECOND);
        nodes
    }

    pub(crate) fn node(&self, id: u32) -> &Service<S> {
        self.hosts[&id].node().unwrap()
    }

    pub(crate) fn gauges(&self, name: &str) -> Vec<u64> {
        self.hosts.keys().map(|&id| gauge(self.node(id), name)).collect()
    }

    fn now(&self) -> Now {
        let nanos = self.clock.since(Timestamp::ZERO).as_nanos() as u64;
        Now { monotonic: self.clock, wall: WallTime::from_nanos(nanos) }
    }

    pub(crate) fn reboot(&mut self, id: u32) {
        let (now, members) = (self.now(), Members::first(self.hosts.len()).unwrap());
        let host = self.hosts.get_mut(&id).unwrap();
        host.boot(&self.config, (n(id), &members), now, id.into()).unwrap();
        self.input(id, Input::Timer);
    }

    /// Restarts the node with an empty log.
    pub(crate) fn wipe(&mut self, id: u32) {
        self.hosts.insert(id, Machine::default());
        self.reboot(id);
    }

    fn input(&mut self, id: u32, input: InputOf<Service<S>>) {
        let (now, host, mut out) = (self.now(), self.hosts.get_mut(&id).unwrap(), Vec::new());
        host.handle(now, input);
        host.flush(now, &mut out);
        while host.durable() < host.written() {
            host.sync(now, usize::MAX);
            host.flush(now, &mut out);
        }
        let connects = |to| self.isolated.is_none_or(|it| it != id && n(it) != to);
        for effect in out {
            match effect {
                Effect::Send { to, message: body, .. }
                    if connects(to) && self.muted != Some(id) =>
                {
                    self.wires.push_back((to.get(), Input::Message { from: n(id), body }));
                }
                Effect::Respond { request, response, .. } => {
                    assert!(self.answers.insert(request, response).is_none());
                }
                _ => {}
            }
        }
    }

    /// Advances the clock by `span`. A node runs only when it has a message or has reached its deadline.
    pub(crate) fn run(&mut self, span: Duration) {
        let end = self.clock + span;
        for _ in 0..100_000 {
            while let Some((to, input)) = self.wires.pop_front() {
                self.input(to, input);
            }
            let deadlines = self.hosts.keys().map(|&id| (self.node(id).deadline().unwrap(), id));
            let (due, id) = deadlines.min().unwrap();
            self.clock = due.clamp(self.clock, end);
            if due > end {
                return;
            }
            self.input(id, Input::Timer);
        }
        panic!("a node is always due");
    }

    #[track_caller]
    pub(crate) fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        let end = self.clock + 5 * SECOND;
        while !is_done(self) {
            assert!(self.clock < end, "timed out");
            self.run(MILLI);
        }
    }

    pub(crate) fn ask(&mut self, node: u32, body: <Service<S> as Node>::Request) -> RequestId {
        self.requests += 1;
        let id = RequestId::new(0, self.requests);
        self.input(node, Input::Request { id, body });
        id
    }

    pub(crate) fn wait(&mut self, request: RequestId) -> Response<S> {
        self.run_until(|it| it.answers.contains_key(&request));
        self.answers.remove(&request).unwrap()
    }

    pub(crate) fn call(&mut self, node: u32, request: ServiceRequest<S::Query>) -> Response<S> {
        let request = self.ask(node, Extended::Extension(request));
        self.wait(request)
    }

    pub(crate) fn write(&mut self, commands: impl IntoIterator<Item = S::Command>) {
        for command in commands {
            let request = self.ask(1, Request::Write(command).into());
            self.wait(request).into_released().unwrap().unwrap();
        }
    }

    /// Sends `request` to n1 until the reply is not `Later`.
    pub(crate) fn backup(&mut self, request: backup::Request) -> backup::Reply {
        let replies = std::iter::repeat_with(|| {
            self.run(MILLI);
            Service::backup_reply(self.call(1, ServiceRequest::Backup(request.clone()))).unwrap()
        });
        replies.take(1_000).find(|reply| *reply != backup::Reply::Later).unwrap()
    }
}
