//! The operations and results that the suite uses with every implementation.
//!
//! Scenarios are written once, in terms of generic leader, register and lock operations. Each implementation translates
//! these to its own requests. A workload sends only the operations that its implementation supports.

use std::fmt;
use std::time::Duration;

use cluster::{Epoch, NodeId};

/// An operation that a client sends to a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Op {
    /// Elections: requests that the node act as the leader, or report the leader.
    Lead,
    /// Registers: reads `key`.
    Read {
        /// The register to read.
        key: u32,
        /// The read path, if the implementation has several.
        path: ReadPath,
    },
    /// Registers: writes `value` to `key`. Every write in a run has a unique value.
    Write {
        /// The register to write.
        key: u32,
        /// The new value.
        value: u64,
        /// The session ticket, if any. A write with a ticket takes effect at most once, even if it is retried.
        ticket: Option<Ticket>,
    },
    /// Registers: opens a session. Sent only to implementations that claim exactly-once semantics.
    Open,
    /// Logs: reads the entries that this node has committed.
    Committed,
    /// Logs: changes the voters. Sent only to implementations that support membership changes.
    Change(Membership),
    /// Locks: acquires a lock, waiting for it if it is held.
    Acquire {
        /// The lock to acquire.
        lock: u32,
        /// The requesting client.
        owner: u32,
        /// The id of this acquisition. It is unique per owner, and retries reuse it.
        attempt: u64,
        /// The duration of the lease.
        ttl: Duration,
        /// The maximum time to wait. Zero means that the client does not wait.
        wait: Duration,
    },
    /// Locks: extends the lease to `ttl` from the time of the request.
    Renew {
        /// The lock to renew.
        lock: u32,
        /// The holder.
        owner: u32,
        /// The holder's fencing token.
        token: u64,
        /// The new duration of the lease.
        ttl: Duration,
    },
    /// Locks: reads the current holder.
    Inspect {
        /// The lock to inspect.
        lock: u32,
    },
    /// Locks: releases a lock.
    Release {
        /// The lock to release.
        lock: u32,
        /// The holder.
        owner: u32,
        /// The holder's fencing token.
        token: u64,
    },
}

/// A membership change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Membership {
    /// Makes exactly these nodes the voters. The list is in ascending order.
    Voters(Vec<NodeId>),
    /// Readmits a voter with its current disk, which may be a replacement.
    Renewed(NodeId),
}

/// The mechanism that serves a linearizable read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum ReadPath {
    /// The implementation's default.
    Usual,
    /// A read at a leader that holds a lease. It relies on bounded clock drift.
    Lease,
    /// A read at any node.
    Follower,
}

impl Op {
    /// Returns a read of `key` through the default path.
    pub const fn read(key: u32) -> Self {
        Self::Read { key, path: ReadPath::Usual }
    }
}

/// Identifies a write by its session and sequence number.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Ticket {
    /// The id that was returned when the session was opened.
    pub session: u64,
    /// The sequence number. It is one more than that of the previous command, which has already ended.
    pub sequence: u64,
}

/// A node's reply to an operation.
pub type Answer = Result<Outcome, Refusal>;

/// The result of a successful operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// The reply to [`Op::Lead`] from a node that is currently the leader of this epoch.
    Leading(Epoch),
    /// The reply to [`Op::Lead`] from a leader that grants the client a leadership lease.
    Lead {
        /// The leader's epoch.
        epoch: Epoch,
        /// The duration for which the client may act as leader, measured from when the request was sent.
        valid_for: Duration,
    },
    /// The reply to [`Op::Read`].
    Value(Option<u64>),
    /// The reply to [`Op::Write`].
    Written,
    /// The reply to [`Op::Open`].
    Opened {
        /// The session's id.
        session: u64,
    },
    /// The reply to [`Op::Change`].
    Changed,
    /// The reply to [`Op::Committed`]: a digest of every committed entry, in log order.
    Log(Vec<u64>),
    /// The reply to [`Op::Acquire`].
    Acquired {
        /// The fencing token.
        token: u64,
        /// The position of the request in the order in which the cluster received requests.
        arrival: u64,
        /// The minimum duration of the lease, measured from when the request was sent.
        valid_for: Duration,
    },
    /// The reply to [`Op::Renew`].
    Renewed {
        /// The minimum duration of the lease, measured from when the request was sent.
        valid_for: Duration,
    },
    /// The reply to [`Op::Release`].
    Released {
        /// The owner's remaining number of holds on the lock.
        holds_left: u32,
    },
    /// The reply to [`Op::Inspect`].
    Holder {
        /// The holder's token, or `None` if the lock is free.
        token: Option<u64>,
    },
}

/// The reason why an operation failed or has an unknown outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The node is not the leader. Contains the leader, if known. The operation had no effect.
    NotLeader(Option<NodeId>),
    /// Too few nodes are reachable. The operation had no effect.
    Unavailable,
    /// The lock was held for as long as the client was willing to wait. The operation had no effect.
    Busy,
    /// The client does not hold the lock. The operation had no effect.
    NotHolder,
    /// The outcome is unknown. The operation may have taken effect, or may do so later.
    Unknown,
}

/// Formats the operation as a verb phrase, such as `write 7 to register 0`.
impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lead => f.write_str("lead"),
            Self::Read { key, path: ReadPath::Usual } => write!(f, "read register {key}"),
            Self::Read { key, path: ReadPath::Lease } => write!(f, "read register {key} by lease"),
            Self::Read { key, path: ReadPath::Follower } => {
                write!(f, "read register {key} as a follower")
            }
            Self::Write { key, value, .. } => write!(f, "write {value} to register {key}"),
            Self::Open => f.write_str("open a session"),
            Self::Committed => f.write_str("read the log"),
            Self::Change(Membership::Voters(voters)) => write!(f, "let {} vote", node_list(voters)),
            Self::Change(Membership::Renewed(node)) => {
                write!(f, "let {node} vote on its current disk")
            }
            Self::Acquire { lock, ttl, .. } => {
                write!(f, "acquire lock {lock} for {} ms", ttl.as_millis())
            }
            Self::Renew { lock, token, ttl, .. } => {
                write!(f, "renew lock {lock} with token {token} for {} ms", ttl.as_millis())
            }
            Self::Inspect { lock } => write!(f, "inspect lock {lock}"),
            Self::Release { lock, token, .. } => {
                write!(f, "release lock {lock} with token {token}")
            }
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leading(epoch) | Self::Lead { epoch, .. } => write!(f, "leading in {epoch}"),
            Self::Value(Some(value)) => write!(f, "value {value}"),
            Self::Value(None) => f.write_str("no value"),
            Self::Written => f.write_str("written"),
            Self::Opened { session } => write!(f, "session {session}"),
            Self::Changed => f.write_str("changed"),
            Self::Log(log) => write!(f, "{} entries", log.len()),
            Self::Acquired { token, .. } => write!(f, "acquired with token {token}"),
            Self::Renewed { .. } => f.write_str("renewed"),
            Self::Released { .. } => f.write_str("released"),
            Self::Holder { token: Some(token) } => write!(f, "held with token {token}"),
            Self::Holder { token: None } => f.write_str("free"),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader(Some(leader)) => write!(f, "not leader, {leader} is"),
            Self::NotLeader(None) => f.write_str("not leader"),
            Self::Unavailable => f.write_str("unavailable"),
            Self::Busy => f.write_str("busy"),
            Self::NotHolder => f.write_str("not holder"),
            Self::Unknown => f.write_str("outcome unknown"),
        }
    }
}

/// Formats `nodes` as `n1, n2, n3`.
pub(crate) fn node_list(nodes: &[NodeId]) -> String {
    Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ")
}
