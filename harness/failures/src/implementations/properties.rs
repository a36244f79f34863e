//! The properties that the suite derives from the name of an implementation.

use std::time::Duration;

use cluster::NodeId;

use super::bully::candidates::CANDIDATES;
use super::quorum::{DATACENTRES, WITH_SIBLINGS};
use super::raft::durable::DURABLE;
use crate::datacentres::{FARTHEST, nodes_of_datacentres, replicas_each};
use crate::implementation::Implementation;

impl Implementation {
    /// Returns the default number of seeds per simulated scenario. Expensive implementations that share most of their
    /// code with another get fewer seeds, which still reach every rare state.
    pub fn seeds(&self) -> u64 {
        match self.name {
            DATACENTRES => 20,
            "quorum-latest" | CANDIDATES | DURABLE | WITH_SIBLINGS => 40,
            _ => 200,
        }
    }

    /// Returns the minimum cluster size.
    pub(crate) fn nodes_min(&self) -> usize {
        if self.name == "omnipaxos" { 2 } else { 1 }
    }

    /// Returns the nodes of each datacentre in a cluster of `nodes` nodes, or an empty list if there are no
    /// datacentres.
    pub(crate) fn datacentres(&self, nodes: usize) -> Vec<Vec<NodeId>> {
        if self.name == DATACENTRES { nodes_of_datacentres(nodes) } else { Vec::new() }
    }

    /// Returns the members that the operator may remove. This excludes witnesses and nodes that their datacentre needs.
    pub(crate) fn removable(&self, members: &[NodeId]) -> Vec<NodeId> {
        let mut needed = self.datacentres(members.len());
        needed.retain(|nodes| nodes.len() <= replicas_each(members.len()));
        let stays = |node| (self.witness)(node) || needed.iter().any(|nodes| nodes.contains(&node));
        members.iter().copied().filter(|&node| members.len() > 1 && !stays(node)).collect()
    }

    /// Returns `true` if the native client runs in every scenario, because the generic clients cannot express
    /// consistency levels, watches or siblings.
    pub(crate) fn needs_native_client(&self) -> bool {
        [DATACENTRES, DURABLE, WITH_SIBLINGS].contains(&self.name)
    }

    /// Returns `true` if a node with a wiped disk rejoins without an operator once it has reached all other nodes.
    pub(crate) fn rebuilds_by_itself(&self) -> bool {
        self.name.starts_with("quorum")
    }

    /// Returns `true` if a node that refuses a request names the leader. A waiting candidate learns no leader.
    pub(crate) fn names_leader(&self) -> bool {
        self.name != CANDIDATES
    }

    /// Returns the longest round trip between two nodes, or zero if the nodes are not far apart.
    pub(crate) fn farthest(&self) -> Duration {
        if self.name == DATACENTRES { FARTHEST } else { Duration::ZERO }
    }
}
