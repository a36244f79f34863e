//! A client transport to a single group, for clients that are unaware of groups.

use std::sync::Arc;

use calls::TimerThread;

use super::{GroupId, Many, NoSuchGroup, Tagged};
use crate::contract::port::{Port, ReplyTo};
use crate::{NoAnswer, Node, NodeId};

/// A [`Port`] to the nodes of a single group, layered over a port to all groups.
///
/// If the group does not exist, requests fail with [`NoAnswer::Unreachable`].
pub struct GroupPort<N: Node> {
    all: Arc<dyn Port<Many<N>>>,
    group: GroupId,
}

impl<N: Node> GroupPort<N> {
    /// Creates a port that sends requests to `group` through `all`.
    pub fn new(all: Arc<dyn Port<Many<N>>>, group: GroupId) -> Self {
        Self { all, group }
    }
}

impl<N: Node> Port<N> for GroupPort<N> {
    fn members(&self) -> &[NodeId] {
        self.all.members()
    }

    fn nearest(&self) -> NodeId {
        self.all.nearest()
    }

    fn submit(&self, node: NodeId, request: N::Request, reply: ReplyTo<N::Response>) {
        let request = Tagged { group: self.group, body: request };
        let unwrap = |response: Result<_, NoSuchGroup>| response.map_err(|_| NoAnswer::Unreachable);
        self.all.submit(node, request, reply.adapt(unwrap));
    }

    fn obstacle(&self, node: NodeId) -> Option<String> {
        self.all.obstacle(node)
    }

    fn is_refused(&self, node: NodeId) -> bool {
        self.all.is_refused(node)
    }

    fn timer(&self) -> Arc<TimerThread> {
        self.all.timer()
    }
}
