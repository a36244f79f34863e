//! A transport that treats nodes of earlier releases as unreachable, so that calls continue at another node.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use cluster::call::TimerThread;
use cluster::net::Remote;
use cluster::{NoAnswer, NodeId, Port, ReplyTo, Sink, TooLong};
use platform::sync::lock;

use crate::ServiceNode;
use crate::service::protocol::{ServiceRequest, ServiceResponse};

pub(super) struct ServicePort {
    remote: Arc<Remote<ServiceNode>>,
    /// The nodes that could not decode their last request.
    outdated: Arc<Mutex<BTreeSet<NodeId>>>,
}

impl ServicePort {
    pub(super) fn new(remote: Arc<Remote<ServiceNode>>) -> Self {
        Self { remote, outdated: Arc::default() }
    }

    pub(super) fn outdated_nodes(&self) -> BTreeSet<NodeId> {
        lock(&self.outdated).clone()
    }
}

impl Port<ServiceNode> for ServicePort {
    fn members(&self) -> &[NodeId] {
        self.remote.members()
    }

    fn nearest(&self) -> NodeId {
        self.remote.nearest()
    }

    fn submit(&self, node: NodeId, request: ServiceRequest, reply: ReplyTo<ServiceResponse>) {
        let outdated = Arc::clone(&self.outdated);
        let reply = reply.through(|sink| Arc::new(Forward { node, outdated, sink }));
        self.remote.submit(node, request, reply);
    }

    fn obstacle(&self, node: NodeId) -> Option<String> {
        let is_outdated = lock(&self.outdated).contains(&node);
        self.remote
            .obstacle(node)
            .or_else(|| is_outdated.then(|| "it runs an earlier release".into()))
    }

    fn is_refused(&self, node: NodeId) -> bool {
        self.remote.is_refused(node) || lock(&self.outdated).contains(&node)
    }

    fn timer(&self) -> Arc<TimerThread> {
        self.remote.timer()
    }
}

struct Forward {
    node: NodeId,
    outdated: Arc<Mutex<BTreeSet<NodeId>>>,
    sink: Arc<dyn Sink<ServiceResponse>>,
}

impl Sink<ServiceResponse> for Forward {
    fn complete(self: Arc<Self>, tag: u64, mut outcome: Result<ServiceResponse, NoAnswer>) {
        if matches!(outcome, Err(NoAnswer::TooLong(TooLong::UNREADABLE_REQUEST))) {
            lock(&self.outdated).insert(self.node);
            outcome = Err(NoAnswer::Unreachable);
        } else {
            lock(&self.outdated).remove(&self.node);
        }
        Arc::clone(&self.sink).complete(tag, outcome);
    }
}
