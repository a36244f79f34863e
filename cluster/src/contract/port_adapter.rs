//! Lets the client of one node type use a node that extends its protocol.

use std::sync::Arc;

use calls::TimerThread;

use super::port::{Port, ReplyTo};
use crate::{NoAnswer, Node, NodeId};

/// Returns a port that converts each `request` for the nodes behind `inner`, and converts each `response` back.
pub fn adapt_port<Inner: Node, Outer: Node>(
    inner: Arc<dyn Port<Inner>>,
    request: fn(Outer::Request) -> Inner::Request,
    response: fn(Inner::Response) -> Result<Outer::Response, NoAnswer>,
) -> Arc<dyn Port<Outer>> {
    Arc::new(Adapter::<Inner, Outer> { inner, request, response })
}

struct Adapter<Inner: Node, Outer: Node> {
    inner: Arc<dyn Port<Inner>>,
    request: fn(Outer::Request) -> Inner::Request,
    response: fn(Inner::Response) -> Result<Outer::Response, NoAnswer>,
}

impl<Inner: Node, Outer: Node> Port<Outer> for Adapter<Inner, Outer> {
    fn members(&self) -> &[NodeId] {
        self.inner.members()
    }

    fn nearest(&self) -> NodeId {
        self.inner.nearest()
    }

    fn submit(&self, node: NodeId, request: Outer::Request, reply: ReplyTo<Outer::Response>) {
        self.inner.submit(node, (self.request)(request), reply.adapt(self.response));
    }

    fn submit_all(&self, node: NodeId, requests: Vec<(Outer::Request, ReplyTo<Outer::Response>)>) {
        let requests = requests
            .into_iter()
            .map(|(request, reply)| ((self.request)(request), reply.adapt(self.response)));
        self.inner.submit_all(node, requests.collect());
    }

    fn obstacle(&self, node: NodeId) -> Option<String> {
        self.inner.obstacle(node)
    }

    fn is_refused(&self, node: NodeId) -> bool {
        self.inner.is_refused(node)
    }

    fn timer(&self) -> Arc<TimerThread> {
        self.inner.timer()
    }
}
