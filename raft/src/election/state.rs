//! The state for elections and leadership transfers.

use std::collections::BTreeMap;

use cluster::{NodeId, PersistCount, RequestId, Timestamp};

use crate::Position;

/// A node's election timer and leader stickiness.
#[derive(Clone, Default)]
pub(crate) struct Election {
    /// The time at which the node starts an election. Unused while the node is the leader.
    pub(crate) due_at: Timestamp,
    /// The time until which the node supports its last known leader. Unused while the node is the leader.
    pub(crate) supports_until: Timestamp,
    /// The time until which pre-votes are retried faster, because the leader has exited. Reset on contact from a
    /// leader.
    pub(crate) hurries_until: Timestamp,
    /// The earliest time of the next reply to a leader whose message is still arriving.
    pub(crate) reassures_at: Timestamp,
    /// A transfer from this node's last leadership whose outcome is not known yet.
    pub(crate) handover: Option<FinishedTransfer>,
    /// The candidates that are ahead of this node but are not among its voters, each with the end of its log. Reset on
    /// contact from a leader.
    pub(crate) outsiders: BTreeMap<NodeId, Position>,
}

/// The state of a candidate.
#[derive(Clone)]
pub(crate) struct Campaign {
    /// The response of each member, by member index.
    pub(crate) votes: Vec<Option<bool>>,
    /// The number of records that must be durable before the candidate's vote for itself counts.
    pub(crate) ballot: PersistCount,
}

/// The state of a pre-candidate.
#[derive(Clone)]
pub(crate) struct PreVote {
    /// The response of each member, by member index.
    pub(crate) votes: Vec<Option<bool>>,
    /// The latest position at which this log may match the log of a voter that sends catch-up entries.
    pub(crate) agrees: Position,
}

/// The leader's state for a leadership transfer in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfer {
    pub(crate) to: NodeId,
    /// The request that started the transfer.
    pub(crate) request: Option<RequestId>,
    /// The time at which the transfer is aborted.
    pub(crate) until: Timestamp,
    /// Whether TimeoutNow has been sent to the target since the last heartbeat.
    pub(crate) told: bool,
}

/// A transfer during which this node has stepped down, and whose outcome is not known yet.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct FinishedTransfer {
    pub(crate) to: NodeId,
    pub(crate) request: RequestId,
}
