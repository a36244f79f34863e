//! Errors returned by a node.

use cluster::NodeId;
use serde::{Deserialize, Serialize};

/// The reason why a node rejected a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Error {
    /// The node is not the leader. The request had no effect and will have none later.
    #[error("this node does not lead{}", follows(*.leader))]
    NotLeader {
        /// The leader, if this node knows one.
        leader: Option<NodeId>,
    },
}

fn follows(leader: Option<NodeId>) -> String {
    leader.map_or_else(|| "; it knows no leader".into(), |leader| format!("; {leader} does"))
}
