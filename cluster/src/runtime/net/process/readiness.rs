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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_without_a_leader_is_ready_according_to_its_gauges_and_peers() {
        for (role, gauge, peers, expected) in [
            (Role::Replica, (DIVERGED, 0), 2, true),
            (Role::Replica, (DIVERGED, 0), 1, false),
            (Role::Replica, (DIVERGED, 1), 2, false),
            (Role::Replica, (AVAILABLE_PERCENT, 50), 0, true),
            (Role::Replica, (AVAILABLE_PERCENT, 49), 2, false),
            (Role::Follower, (NEEDS_NO_LEADER, 1), 2, true),
            (Role::Follower, (NEEDS_NO_LEADER, 0), 2, false),
        ] {
            let standing = crate::Standing { role, epoch: crate::Epoch::ZERO, leader: None };
            let (state, ids) = (NodeState::Up(standing), [1, 2, 3].map(NodeId::new));
            let report =
                NodeReport { state, gauges: vec![gauge], problem: None, is_founding: false };
            assert_eq!(is_ready(ids[2], &report, &ids[..peers], 3), expected, "{gauge:?}");
        }
    }
}
