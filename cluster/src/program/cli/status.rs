//! The part of the command `status` that all programs share. The module is public only for those programs.

use std::time::Duration;

use crate::call::Call;
use crate::net::{Address, NetNode, Remote};
use crate::runtime::threads::mailbox::NEEDS_ATTENTION;
use crate::{NodeId, Port};

/// A node and its reply.
#[derive(Debug)]
#[non_exhaustive]
pub struct NodeStatus<T, E> {
    /// The node's id.
    pub id: NodeId,
    /// The node's listed address.
    pub address: Address,
    /// The result of the call.
    pub reply: Result<T, E>,
    /// The node's gauges, or `None` if a request has failed.
    pub gauges: Option<Vec<(String, u64)>>,
}

impl<T, E> NodeStatus<T, E> {
    /// Returns the gauge `name`, if the node has reported it.
    pub fn gauge(&self, name: &str) -> Option<u64> {
        self.gauges.iter().flatten().find(|it| it.0 == name).map(|it| it.1)
    }
}

/// Calls `ask` for each node of the cluster, and waits for the replies. The calls run concurrently.
pub fn ask_each<N: NetNode, T, E>(
    remote: &Remote<N>,
    timeout: Duration,
    ask: impl Fn(NodeId) -> Call<Result<T, E>>,
) -> Vec<NodeStatus<T, E>> {
    let calls = Vec::from_iter(remote.nodes(timeout).into_iter().map(|it| (ask(it.0), it)));
    let mut nodes = Vec::from_iter(calls.into_iter().map(|(call, (id, address))| {
        let reply = call.wait();
        let gauges = reply.as_ref().ok().and_then(|_| remote.gauges(id, timeout));
        NodeStatus { id, address, reply, gauges }
    }));
    // The first roster may come from a node that has missed a `members forget`.
    nodes.retain(|it| it.reply.is_ok() || remote.members().contains(&it.id));
    nodes
}

/// Prints a warning for each node that has a [problem](crate::Node::problem).
pub fn warn_of_problems<T, E>(nodes: &[NodeStatus<T, E>]) {
    for node in nodes.iter().filter(|it| it.gauge(NEEDS_ATTENTION).is_some()) {
        crate::cli::complain!("warning: {} needs attention: its log names the problem", node.id);
    }
}
