//! Defaults and conversions that several adapters share.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use cluster::{InvalidConfig, Members, NodeId};
use failures::checkers::guarantee::Guarantee;
use failures::implementation::{Implementation, NODE_WORLDS, Start, Workload, majority};

/// Describes a set of registers that a consensus protocol replicates, with the usual guarantees of such a protocol.
pub(crate) fn consensus(
    name: &'static str,
    summary: &'static str,
    start: Arc<Start>,
) -> Implementation {
    Implementation {
        name,
        summary,
        claims: &[
            Guarantee::ElectionSafety,
            Guarantee::LeaderAgreement,
            Guarantee::StateMachineSafety,
            Guarantee::Linearizability,
            Guarantee::Durability,
            Guarantee::Availability,
        ],
        // A deposed leader considers itself the leader until it times out or learns of its successor.
        disclaims: &[Guarantee::NoSplitBrain],
        workload: Workload::Registers,
        reads: &[],
        reconfigures: false,
        witness: |_| false,
        worlds: NODE_WORLDS,
        nodes: 5,
        service_needs: majority,
        // The same as for this workspace's `raft`, which has similar timeouts.
        // For Omni-Paxos, it covers three heartbeat rounds and a session timeout.
        grace: Duration::from_millis(1_200),
        start,
        serve: None,
    }
}

pub(crate) fn library_id(node: NodeId) -> u64 {
    u64::from(node.get())
}

/// Converts a library's node id, where zero means "no node".
pub(crate) fn node_id(id: u64) -> Option<NodeId> {
    u32::try_from(id).ok().filter(|&id| id != 0).map(NodeId::new)
}

pub(crate) fn check_ids(members: &Members) -> Result<(), InvalidConfig> {
    if members.contains(NodeId::new(0)) {
        return Err(InvalidConfig::new("members", "n0", "ids of at least 1"));
    }
    Ok(())
}

pub(crate) fn invalid_config(error: impl Display) -> InvalidConfig {
    InvalidConfig::new("config", error, "a configuration that the library accepts")
}
