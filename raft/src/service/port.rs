//! Lets a `Handle` send its requests to services.

use std::sync::Arc;

use cluster::{NoAnswer, NodeId, Port, ReplyTo};

use super::Service;
use crate::{Raft, Request, Response, StateMachine};

impl<S: StateMachine> Service<S> {
    /// Wraps a transport to services, for code that expects a transport to [`Raft`] nodes.
    pub fn core_port(port: Arc<dyn Port<Self>>) -> Arc<dyn Port<Raft<S>>> {
        Arc::new(CorePort(port))
    }
}

struct CorePort<S: StateMachine>(Arc<dyn Port<Service<S>>>);

fn adapt<S: StateMachine>(
    reply: ReplyTo<Response<S>>,
) -> ReplyTo<<Service<S> as cluster::Node>::Response> {
    reply.adapt(|response: cluster::Extended<_, _>| {
        response.into_released().map_err(|_| NoAnswer::Lost)
    })
}

impl<S: StateMachine> Port<Raft<S>> for CorePort<S> {
    fn members(&self) -> &[NodeId] {
        self.0.members()
    }

    fn nearest(&self) -> NodeId {
        self.0.nearest()
    }

    fn submit(&self, node: NodeId, request: Request<S>, reply: ReplyTo<Response<S>>) {
        self.0.submit(node, request.into(), adapt(reply));
    }

    fn submit_all(&self, node: NodeId, requests: Vec<(Request<S>, ReplyTo<Response<S>>)>) {
        let requests = requests.into_iter().map(|(request, reply)| (request.into(), adapt(reply)));
        self.0.submit_all(node, requests.collect());
    }

    fn obstacle(&self, node: NodeId) -> Option<String> {
        self.0.obstacle(node)
    }

    fn is_refused(&self, node: NodeId) -> bool {
        self.0.is_refused(node)
    }
}
