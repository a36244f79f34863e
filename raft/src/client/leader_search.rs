//! Finds the leader before a change of members or a transfer is sent.
//!
//! Those requests cannot move on from a node that hangs, because that node may still carry them out, and they are most
//! needed when a node does hang. So each node is first asked for its status, which has no effect.

use std::time::Duration;

use cluster::call::{Attempt, RetryDecision};
use cluster::{NodeId, Role};

use crate::Status;

/// How long the first node may be silent before another is asked. It doubles each time, for slow networks.
const SILENCE_MIN: Duration = Duration::from_millis(100);
const DOUBLINGS_MAX: u32 = 6;

/// The search of one call.
#[derive(Default)]
pub(super) struct LeaderSearch {
    /// The node that has just said that it leads.
    leader: Option<NodeId>,
    /// Whether the latest attempt asked for a status.
    is_probing: bool,
    /// Whether the last node that answered knows no leader.
    lacks_leader: bool,
}

impl LeaderSearch {
    /// Begins an attempt at `node`, and returns whether it must ask for the status instead of sending the request.
    pub(super) fn probes(&mut self, node: NodeId) -> bool {
        self.is_probing = self.leader.take() != Some(node);
        self.is_probing
    }

    pub(super) fn is_probing(&self) -> bool {
        self.is_probing
    }

    pub(super) fn lacks_leader(&self) -> bool {
        self.lacks_leader
    }

    /// Returns where the call goes after `status`.
    pub(super) fn on_status<T>(&mut self, status: &Status, attempt: Attempt) -> RetryDecision<T> {
        if attempt.is_late {
            return RetryDecision::Unknown;
        }
        let leads = status.role == Role::Leader;
        self.leader = leads.then_some(attempt.node);
        self.lacks_leader = !leads && status.leader.is_none();
        if leads { RetryDecision::Again } else { RetryDecision::Redirect(status.leader) }
    }

    /// Returns how long a node may take for its status, after `silent` nodes took too long.
    pub(super) fn silence_max(silent: u32) -> Duration {
        SILENCE_MIN * (1 << silent.min(DOUBLINGS_MAX))
    }
}
