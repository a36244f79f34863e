//! The requests, messages and records for changing the voters.

use cluster::{Epoch, Extended, Members, NodeId};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::message::{Message, Record, Request, Response};

/// A request about the voters of a [`Reconfigurable`](crate::Reconfigurable) cluster.
///
/// A change is idempotent, and each request advances it by one step. Repeat the request until the reply is
/// [`VoterReply::Voters`]. A node other than the leader refuses a change with `Error::NotLeader`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum VoterRequest {
    /// Queries the node's view of the voters, which may be stale.
    Show,
    /// Makes a running, listed node a voter.
    Add(NodeId),
    /// Removes a node from the voters. If that node leads, it steps down first.
    Remove(NodeId),
}

impl VoterRequest {
    /// Converts this request to the request type of a reconfigurable node.
    pub fn into_request<Q>(self) -> Extended<Request, Extended<Q, Self>> {
        Extended::Extension(Extended::Extension(self))
    }
}

/// The reply to a [`VoterRequest`].
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum VoterReply {
    /// The change, if any, is complete.
    #[non_exhaustive]
    Voters {
        /// The voters in ascending order. Empty if a joining node has not learned them yet.
        voters: Vec<NodeId>,
        /// Whether the node has seen no change, and so still exchanges the messages of a plain node.
        is_initial: bool,
    },
    /// The change is not complete yet.
    Pending,
    /// The change has not begun, because it needs nodes that do not reply to the leader.
    Unreachable(Vec<NodeId>),
    /// The change was refused, because it would leave no voter, or more than [`Members::MAX`].
    InvalidCount,
}

impl VoterReply {
    /// Returns the reply in a reconfigurable node's `response`, or `None` for any other response.
    pub fn from_response<P>(response: Extended<Response, Extended<P, Self>>) -> Option<Self> {
        response.into_released().err()?.into_released().err()
    }
}

/// Orders the sets of voters. The initial voters have the default stamp.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Hash, Serialize, Deserialize,
)]
pub(super) struct Stamp {
    /// The epoch of the leader that wrote the set.
    pub(super) epoch: Epoch,
    pub(super) version: u64,
}

/// A set of voters that a leader has written.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub(super) struct VoterSet {
    pub(super) stamp: Stamp,
    #[serde(deserialize_with = "members")]
    pub(super) nodes: Members,
}

fn members<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Members, D::Error> {
    Members::new(Vec::<NodeId>::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// The form of every message after the first change of the voters.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct VoterMessage {
    pub(super) voters: VoterSet,
    /// `None` in the reply to a node that has an older set.
    pub(super) message: Option<Message>,
}

/// The form of every record after the first change of the voters. Each record supersedes all earlier records.
#[derive(Clone, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
pub struct VoterRecord {
    pub(super) voters: VoterSet,
    pub(super) promise: Option<Record>,
}
