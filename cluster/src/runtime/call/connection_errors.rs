//! The reasons why nodes could not be reached.

use std::fmt;
use std::sync::Arc;

use crate::{Access, Node, NodeId, Port};

/// The locally known reasons why nodes did not accept a request, for use in error messages.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct ConnectionErrors {
    /// The reason for each node. An entry without a node describes a problem with the request itself.
    why: Arc<[(Option<NodeId>, String)]>,
    are_refusals: bool,
    lack_leader: bool,
    missing_role: Option<Access>,
}

impl ConnectionErrors {
    /// Collects the current errors of those `nodes` that `port` [cannot reach](Port::obstacle).
    pub fn now<N: Node>(port: &dyn Port<N>, nodes: &[NodeId]) -> Self {
        let members = port.members();
        let obstacle = |&node: &NodeId| match members.contains(&node) {
            true => Some((Some(node), port.obstacle(node)?)),
            false => Some((Some(node), format!("no such node, expected one of {}", list(members)))),
        };
        let are_refusals = all_refuse(port, nodes);
        Self { why: nodes.iter().filter_map(obstacle).collect(), are_refusals, ..Self::default() }
    }

    /// Records that a reachable node did not serve the request because it knows no leader.
    #[must_use]
    pub fn without_leader(mut self) -> Self {
        self.lack_leader = true;
        self
    }

    /// Creates an error for a problem with the request itself, which applies to every node.
    pub fn in_request(why: String) -> Self {
        Self { why: Arc::new([(None, why)]), ..Self::default() }
    }

    pub(super) fn denied(role: Access) -> Self {
        Self { are_refusals: true, missing_role: Some(role), ..Self::default() }
    }

    /// Returns the role that the client lacks, if a node rejected the request for that reason.
    pub fn missing_role(&self) -> Option<Access> {
        self.missing_role
    }

    /// Returns the problem with the request itself, if any.
    pub fn request(&self) -> Option<&str> {
        self.why.iter().find(|(node, _)| node.is_none()).map(|(_, why)| &**why)
    }

    /// Returns each unreachable node with its error.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.why.iter().filter_map(|(node, why)| Some(((*node)?, &**why)))
    }

    /// Returns `true` if all nodes [refuse](Port::is_refused) this client, or if the client [lacks a
    /// role](Self::missing_role).
    pub fn are_refusals(&self) -> bool {
        self.are_refusals
    }

    /// Returns `true` if nodes were reachable but knew no leader.
    pub fn lack_leader(&self) -> bool {
        self.lack_leader
    }
}

/// Returns `true` if all `nodes` [refuse](Port::is_refused) this client, which makes retrying pointless.
pub(super) fn all_refuse<N: Node>(port: &dyn Port<N>, nodes: &[NodeId]) -> bool {
    !nodes.is_empty() && nodes.iter().all(|&node| port.is_refused(node))
}

fn list(nodes: &[NodeId]) -> String {
    nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// Formats the errors as a suffix for an error message. Writes nothing if there are no errors.
impl fmt::Display for ConnectionErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(why) = self.request() {
            return write!(f, "; {why}");
        }
        if let Some(role) = self.missing_role {
            return write!(f, "; {}", role.denial());
        }
        if self.lack_leader {
            f.write_str("; the nodes that answer know no leader")?;
        }
        let mut lead = "; ";
        for (node, why) in self.iter() {
            write!(f, "{lead}{node}: {why}")?;
            lead = ", ";
        }
        Ok(())
    }
}

impl fmt::Debug for ConnectionErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(role) = self.missing_role {
            return f.debug_tuple("MissingRole").field(&role).finish();
        }
        match self.request() {
            Some(why) => f.debug_tuple("Request").field(&why).finish(),
            None => f.debug_map().entries(self.iter()).finish(),
        }
    }
}
