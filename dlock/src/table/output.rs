//! The lock table's outputs and queries.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Arrival, AttemptId, FencingToken, LogTime, Owner, Resource, Response, WaitEnd};

/// The result of applying a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Output {
    /// The command's timestamp.
    pub at: LogTime,
    /// The outcome for the client that sent the command.
    pub outcome: Outcome,
    /// The command's side effects on other attempts and leases, in order.
    pub changes: Vec<Change>,
}

/// The outcome of a command for the client that sent it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The response to send immediately.
    Answer(Response),
    /// The attempt is queued. A later [`Change`] ends its wait.
    Queued(Box<(Resource, Owner, AttemptId)>),
    /// The command came from the leader itself, so there is no client to respond to.
    Ticked,
}

/// A side effect of a command on a waiter or a lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A waiter was granted the lock.
    Granted {
        /// The name of the lock.
        resource: Resource,
        /// The new holder.
        owner: Owner,
        /// The attempt that was granted.
        attempt: AttemptId,
        /// The fencing token of the grant.
        token: FencingToken,
        /// The arrival order of the request that acquired the lock.
        arrival: Arrival,
        /// The TTL with which the lease was granted.
        ttl: Duration,
        /// The number of holds that the owner has, including this hold.
        holds: u32,
        /// The expiry time of the lease.
        expires_at: LogTime,
    },
    /// A waiter left the queue without being granted the lock.
    WaitEnded {
        /// The name of the lock.
        resource: Resource,
        /// The owner of the attempt.
        owner: Owner,
        /// The attempt that ended.
        attempt: AttemptId,
        /// The reason why the wait ended.
        why: WaitEnd,
    },
    /// A lease expired.
    Expired {
        /// The name of the lock.
        resource: Resource,
        /// The owner that held the lock.
        owner: Owner,
        /// The fencing token of the expired grant.
        token: FencingToken,
    },
}

/// A read-only query on the table.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Query {
    /// Queries whether a lock is held.
    IsLocked(Resource),
    /// Queries the state of a lock.
    Info(Resource),
    /// Lists all held locks.
    List,
}
