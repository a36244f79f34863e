//! Decides whether a node is ready. This module performs no I/O.

use crate::runtime::threads::mailbox::NodeReport;
use crate::{
    AVAILABLE_PERCENT, CATCHING_UP, DISK_REPLACED, DIVERGED, NEEDS_NO_LEADER, NodeId, NodeState,
    Role,
};

/// Returns `true` if the node `here` takes part in its cluster. It is connected to `peers`, and its list has the given
/// `majority`.
pub(super) fn is_ready(
    here: NodeId,
    report: &NodeReport,
    peers: &[NodeId],
    majority: usize,
) -> bool {
    let NodeState::Up(standing) = report.state else { return false };
    let is_set = |name| report.gauge(name).is_some_and(|value| value > 0);
    // In a protocol with leaders, reaching the other nodes is not sufficient: they may exclude this node or have no
    // leader yet. It is not necessary either, because some nodes may be spares that are switched off.
    let takes_part = match (standing.leader, report.gauge(AVAILABLE_PERCENT)) {
        // A follower needs its leader, because it forwards requests or redirects clients there.
        (Some(leader), _) => leader == here || peers.contains(&leader),
        (None, Some(percent)) => percent >= 50,
        (None, None) => {
            (standing.role == Role::Replica || is_set(NEEDS_NO_LEADER))
                && peers.len() + 1 >= majority
        }
    };
    takes_part && !is_set(DISK_REPLACED) && !is_set(CATCHING_UP) && !is_set(DIVERGED)
}
