//! The status that a node reports about itself.

use std::borrow::Cow;

use cluster::{NodeId, Role};
use serde::{Deserialize, Serialize};

use crate::{Configuration, DiskId, Kind, LogIndex, Term};

/// The membership status of a node. A cluster identifies a member by both its node id and its disk id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MemberStatus {
    /// The node, with its current disk, is a voter in its latest configuration.
    Voter,
    /// The node is not a voter in its latest configuration, or its log is empty and the cluster was bootstrapped
    /// without it. The node waits for a [`Change`](crate::Change) that adds it. Its votes and acknowledgements still
    /// count on nodes that have a later configuration that includes it.
    Guest,
    /// The node is an initial voter that has not yet contacted all other initial voters. Until then it neither votes
    /// nor starts an election.
    Awaited,
    /// The cluster has a different disk id on record for this node: the node lost its disk, or has another node's disk.
    /// The node receives the log like a learner, but starts no election, and its votes and acknowledgements do not
    /// count. Use [`Change::Renew`](crate::Change::Renew) to make it a voter again.
    Replaced,
}

/// The replication progress of a follower, as tracked by its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Follower {
    /// The id of the follower.
    pub node: NodeId,
    /// The highest index up to which the follower's durable log is known to match the leader's, or zero if unknown.
    pub matched: LogIndex,
    /// Whether the leader is sending a snapshot, because the entries that the follower needs have been compacted.
    pub installs: bool,
}

/// A node's own view of its state at a point in time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The id of the node.
    pub node: NodeId,
    /// The id of the node's disk, or [`DiskId::UNNAMED`] if the cluster trusts disks and does not track their ids.
    pub disk: DiskId,
    /// The node's membership status.
    pub recognition: MemberStatus,
    /// Whether the node is a full replica or a witness.
    pub kind: Kind,
    /// The node's current role.
    pub role: Role,
    /// The node's current term.
    pub term: Term,
    /// The leader of the current term, if known.
    pub leader: Option<NodeId>,
    /// The highest index that the node knows to be committed.
    pub commit: LogIndex,
    /// The index of the last entry applied to the state machine.
    pub applied: LogIndex,
    /// The index of the last log entry, which may be uncommitted.
    pub last: LogIndex,
    /// The index of the last entry that the latest snapshot covers, or zero if there is no snapshot.
    pub snapshot: LogIndex,
    /// The latest configuration in the log, which may be uncommitted.
    pub configuration: Configuration,
    /// On a leader, the progress of all other nodes that receive the log, ordered by id. Empty on other nodes.
    pub followers: Vec<Follower>,
    /// The node's gauges, as pairs of name and value.
    pub gauges: Vec<(Cow<'static, str>, u64)>,
}

impl Status {
    /// Returns the value of the gauge called `name`, or zero if there is no such gauge.
    pub fn gauge(&self, name: &str) -> u64 {
        let mut gauges = self.gauges.iter();
        gauges.find(|(own, _)| own == name).map_or(0, |&(_, value)| value)
    }
}
