//! Errors returned by a node, and their effect on the lock state.

use std::time::Duration;

use cluster::NodeId;
use serde::{Deserialize, Serialize};

use crate::{FencingToken, Owner};

/// The reason why a request failed. Each variant states whether the request had an effect.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
pub enum Error {
    /// Another owner holds the lock. Nothing was done.
    #[error("held by {owner} for at most {remaining:?} more unless renewed; nothing was done")]
    Held {
        /// The current holder.
        owner: Owner,
        /// The log time remaining on the lease, unless it is renewed.
        remaining: Duration,
    },
    /// The wait timed out, or the client did not repeat its request [in time](crate::Config::with_waiter_silence_max).
    /// The attempt was removed from the queue and will never be granted.
    #[error("timed out waiting for the lock; the attempt left the queue")]
    WaitTimedOut,
    /// The attempt was cancelled. It does not hold the lock and will never be granted.
    #[error("the attempt was cancelled; it holds nothing")]
    Cancelled,
    /// The lock's wait queue is full. Nothing was done.
    #[error("the wait queue of this lock is full ({waiters_max} waiters); nothing was done")]
    QueueFull {
        /// The maximum number of waiters per lock.
        waiters_max: usize,
    },
    /// The owner has reached the limit of reentrant holds on this lock. Nothing was done.
    #[error(
        "the owner has reached the limit of {holds_max} reentrant holds on this lock; nothing was done"
    )]
    TooManyHolds {
        /// The maximum number of holds per owner and lock.
        holds_max: usize,
    },
    /// The owner does not have this lock or this hold, because it was never acquired, was already released, or has
    /// expired. Nothing was done.
    #[error("the owner does not hold this lock (any more); nothing was done")]
    NotHolder,
    /// The owner holds this lock, but under a different fencing token than the request gave. Nothing was done.
    #[error("the token does not match the lock's current token {current}; nothing was done")]
    StaleToken {
        /// The token of the current grant.
        current: FencingToken,
    },
    /// The requested TTL is outside the configured range, which never includes zero. Nothing was done.
    #[error("ttl is {ttl:?}, expected {min:?} to {max:?}; nothing was done")]
    InvalidTtl {
        /// The requested TTL.
        ttl: Duration,
        /// The minimum TTL that the cluster grants.
        min: Duration,
        /// The maximum TTL that the cluster grants.
        max: Duration,
    },
    /// This node is not the leader. Nothing was done.
    #[error("this node does not lead ({}); nothing was done", hint(*.leader))]
    NotLeader {
        /// The leader, if the node knows it.
        leader: Option<NodeId>,
    },
    /// The leadership transfer failed, because no node took over within an election timeout or there is no other node.
    /// No lock has changed. This node may or may not still be the leader.
    #[error("no other node took over the leadership; no lock has changed")]
    NotHandedOver,
    /// The leader has too many requests in progress. Nothing was done.
    #[error("too many requests are in progress; nothing was done")]
    Overloaded,
    /// The node lost its leadership while the request was in progress, or later retries of the same attempt superseded
    /// the request. The request may have taken effect, or may still do so. Retry with the same attempt id, or cancel
    /// the attempt.
    #[error("the node cannot track the request any further; its effect is unknown")]
    Unknown,
    /// The names in the request exceed the maximum size of a log entry. Nothing was done.
    #[error("the request has {bytes} bytes, expected at most {limit}; nothing was done")]
    TooLarge {
        /// The size of the request in bytes.
        bytes: usize,
        /// The maximum size in bytes.
        limit: usize,
    },
    /// The node could not be readmitted. Nothing was done.
    ///
    /// Either the node does not exist, or it did not catch up with the log in time. The request also fails, and can be
    /// retried, while another membership change is in progress or the leader is newly elected.
    #[error(
        "the node is unknown or did not catch up, or another change is in progress; nothing was done"
    )]
    NotReadmitted,
    /// The node could not be removed. Nothing was done.
    ///
    /// The node does not exist, or it is the last voter, or no majority of the remaining nodes is reachable. The request
    /// also fails, and can be retried, while another membership change is in progress or the leader is newly elected.
    #[error(
        "the node is unknown or the last voter, too few other nodes are reachable, \
         or another change is in progress; nothing was done"
    )]
    NotRemoved,
}

fn hint(leader: Option<NodeId>) -> String {
    leader.map_or_else(|| "the leader is unknown".to_owned(), |leader| format!("try {leader}"))
}

impl From<raft::Error> for Error {
    fn from(error: raft::Error) -> Self {
        match error {
            raft::Error::NotLeader { leader } => Self::NotLeader { leader },
            raft::Error::Transferring { to } => Self::NotLeader { leader: Some(to) },
            raft::Error::Deposed | raft::Error::SessionExpired => Self::Unknown,
            raft::Error::NotTransferred | raft::Error::NoSuchMember => Self::NotHandedOver,
            raft::Error::TooLarge { bytes, limit } => Self::TooLarge { bytes, limit },
            raft::Error::ChangeInProgress
            | raft::Error::NotCaughtUp
            | raft::Error::UnfitMember
            | raft::Error::LastVoter
            | raft::Error::Witness(_) => Self::NotReadmitted,
            raft::Error::Overloaded | raft::Error::QueryPanicked => Self::Overloaded,
        }
    }
}
