//! Checks that the other nodes can elect a successor before a leader gives up its vote.
//!
//! The leader verifies only its own connections. If a wrong `--nodes` or a firewall separates two other nodes, the
//! cluster may work only while the leader connects them, and no node could undo the removal.

use std::collections::BTreeMap;
use std::time::Duration;

use super::ClusterArgs;
use super::members::{SURVEY_TIMEOUT, failure};
use crate::NodeId;
use crate::cli::Failure;
use crate::net::{NetNode, Remote, RosterError, link_gauge};

type Gauges = Vec<(String, u64)>;

impl ClusterArgs {
    /// Waits for at most half the timeout until the nodes that `leader` reaches also reach each other.
    ///
    /// # Errors
    /// Fails with two nodes that stay disconnected, and as [`connect`](Self::connect) does.
    #[doc(hidden)]
    pub fn check_successors<N: NetNode>(&self, leader: NodeId) -> Result<(), Failure> {
        let remote = self.connect::<N>()?;
        let patience = SURVEY_TIMEOUT.min(self.timeout / 4);
        let check = || broken_link(&survey(&remote, leader, patience)).map_or(Ok(()), Err);
        Self { timeout: self.timeout / 2, ..self.clone() }.retry(check, |_| true).map_err(
            |(from, to)| {
                failure(RosterError::Rejected(format!(
                    "the leader {leader} may get no successor, because {from} cannot reach {to}: check `--nodes` on \
                     both and the network between them, or forget one of them first"
                )))
            },
        )
    }
}

/// Returns the gauges of the nodes that `leader` reaches. Omits the nodes that do not reply, and those that run a release
/// without [link gauges](link_gauge).
fn survey<N: NetNode>(
    remote: &Remote<N>,
    leader: NodeId,
    patience: Duration,
) -> BTreeMap<NodeId, Gauges> {
    let nodes = remote.nodes(patience).into_iter().map(|it| it.0);
    let leaders = remote.probe(leader, patience).unwrap_or_default();
    nodes
        .filter(|&node| reaches(&leaders, node) == Some(true))
        .filter_map(|node| Some((node, remote.probe(node, patience)?)))
        .filter(|(_, gauges)| reaches(gauges, leader).is_some())
        .collect()
}

/// Returns two of `nodes`, of which the first does not reach the second.
fn broken_link(nodes: &BTreeMap<NodeId, Gauges>) -> Option<(NodeId, NodeId)> {
    nodes.iter().find_map(|(&from, gauges)| {
        let to = nodes.keys().find(|&&to| to != from && reaches(gauges, to) != Some(true))?;
        Some((from, *to))
    })
}

/// Returns whether the node with `gauges` is connected to `peer`, or `None` if it reports no such peer.
fn reaches(gauges: &Gauges, peer: NodeId) -> Option<bool> {
    let name = link_gauge(peer);
    gauges.iter().find(|it| it.0 == name).map(|it| it.1 > 0)
}
