//! The placement of nodes in three datacentres, and the latencies between them.

use std::time::Duration;

use cluster::NodeId;
use quorum::Datacentre;

/// The round-trip times in milliseconds between Washington, Frankfurt and Tokyo, as IBM Cloud published them in
/// August 2024.
pub(crate) const ROUND_TRIPS: [(usize, usize, u64); 3] = [(0, 1, 91), (0, 2, 165), (1, 2, 233)];

/// The longest round trip in `ROUND_TRIPS`.
pub(crate) const FARTHEST: Duration = Duration::from_millis(233);

/// Returns the nodes of each datacentre in a cluster of `nodes` nodes.
pub(crate) fn nodes_of_datacentres(nodes: usize) -> Vec<Vec<NodeId>> {
    let count = nodes.min(3);
    let mut datacentres = vec![Vec::new(); count];
    for (place, id) in (0..nodes).zip(1..) {
        datacentres[place * count / nodes].push(NodeId::new(id));
    }
    datacentres
}

/// Returns the number of replicas of a key in each datacentre.
pub(crate) fn replicas_each(nodes: usize) -> usize {
    (nodes / nodes.min(3)).min(Datacentre::REPLICATION)
}
