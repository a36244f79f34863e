//! A simulated cluster whose invariants are checked after every step, and constructors for requests.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::sim::{Options, Sim, Stepped};
use cluster::{Cluster, Completion, Extended, Fault, Members, NodeId, RequestId, Timestamp};

use crate::invariants::ServiceMonitor;
use crate::service::protocol::{
    Lookup, RecordReply, RecordRequest, RecordWrite, ServiceRequest, ServiceResponse, Update,
};
use crate::service::state::ServiceState;
use crate::{AttemptId, Config, Request, Response, ServiceNode};

pub(super) const SECOND: Duration = Duration::from_secs(1);
pub(super) const CLIENT: u64 = 7;

pub(super) struct World {
    pub(super) sim: Sim<ServiceNode>,
    monitor: ServiceMonitor,
    pub(super) responses: BTreeMap<RequestId, ServiceResponse>,
}

pub(super) fn simulate<N: cluster::Node<Config = Config>>(seed: u64) -> Sim<N> {
    let config = Config::default().with_snapshot_every(8).with_keep_behind(2);
    Sim::new(config, Members::first(3).unwrap(), Options::seeded(seed)).unwrap()
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let (monitor, responses) = Default::default();
        let mut world = Self { sim: simulate(seed), monitor, responses };
        world.run_for(SECOND);
        world
    }

    pub(super) fn enabled(seed: u64) -> Self {
        let mut world = Self::new(seed);
        assert_eq!(world.ask(enable(&[1, 2, 3])), RecordReply::Done);
        world
    }

    pub(super) fn poll(&mut self, until: Timestamp) -> Option<Completion<ServiceResponse>> {
        self.sim.poll_observed(until, &mut |sim: &Sim<ServiceNode>, step| {
            let Stepped::Node(id) = step else { return };
            sim.node(id).into_iter().for_each(|node| self.monitor.observe_node(id, node).unwrap());
        })
    }

    pub(super) fn run_for(&mut self, span: Duration) {
        let until = self.sim.now() + span;
        while let Some(Completion { request, outcome, .. }) = self.poll(until) {
            self.responses.extend(outcome.map(|response| (request, response)));
        }
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        self.sim.inject(&fault).unwrap();
    }

    /// Returns the nodes that consider themselves the leader.
    pub(super) fn leaders(&self) -> Vec<NodeId> {
        self.sim.members().iter().copied().filter(|&id| self.sim.peek(id).leads()).collect()
    }

    pub(super) fn state(&self) -> &ServiceState {
        self.sim.node(self.leaders()[0]).unwrap().core.raft.machine()
    }

    /// Sends a request to the leader, and allows 50 ms for the response.
    pub(super) fn submit(&mut self, request: ServiceRequest) -> RequestId {
        let id = self.sim.submit(self.leaders()[0], request);
        self.run_for(SECOND / 20);
        id
    }

    pub(super) fn ask(&mut self, request: ServiceRequest) -> RecordReply {
        let id = self.submit(request);
        self.responses[&id].clone().into_released().unwrap_err()
    }

    /// Sends a request to `node`, and returns its reply within 50 ms, if any.
    pub(super) fn ask_node(
        &mut self,
        node: NodeId,
        request: ServiceRequest,
    ) -> Option<RecordReply> {
        let id = self.sim.submit(node, request);
        self.run_for(SECOND / 20);
        self.responses.get(&id)?.clone().into_released().err()
    }

    pub(super) fn table_response(&self, id: RequestId) -> Option<Response> {
        Some(self.responses.get(&id)?.clone().into_released().unwrap())
    }

    /// Returns the session id or the version that `request` creates.
    pub(super) fn create(&mut self, request: ServiceRequest) -> u64 {
        match self.ask(request) {
            RecordReply::Opened(number) | RecordReply::Written(Some(number)) => number,
            reply => panic!("{reply:?}"),
        }
    }

    pub(super) fn status(&mut self, session: u64) -> Option<(Duration, bool)> {
        match self.ask(lookup(Lookup::Sessions(vec![session]))) {
            RecordReply::Sessions(statuses) => statuses[0],
            reply => panic!("{reply:?}"),
        }
    }
}

pub(super) fn enable(probed: &[u32]) -> ServiceRequest {
    let probed = probed.iter().copied().map(NodeId::new).collect();
    Extended::Extension(RecordRequest::Enable { probed })
}

pub(super) fn update(update: Update) -> ServiceRequest {
    Extended::Extension(RecordRequest::Update(update))
}

pub(super) fn lookup(lookup: Lookup) -> ServiceRequest {
    Extended::Extension(RecordRequest::Lookup(lookup))
}

pub(super) fn open(ttl: Duration) -> ServiceRequest {
    update(Update::Open { ttl, client: Some(CLIENT) })
}

pub(super) fn record(name: &str, expected: u64, holders: &[u64]) -> RecordWrite {
    RecordWrite { name: name.into(), expected, bytes: vec![1].into(), holders: holders.into() }
}

pub(super) fn write(record: RecordWrite) -> ServiceRequest {
    update(Update::Write { writes: vec![record], topics: Vec::new() })
}

/// Requests a lock in the table for 200 ms.
pub(super) fn acquire(name: &str, owner: &str, wait: Duration) -> Request {
    let (resource, owner) = (name.into(), owner.into());
    Request::Acquire { resource, owner, attempt: AttemptId::new(1), ttl: Some(SECOND / 5), wait }
}
