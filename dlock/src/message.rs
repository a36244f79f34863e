//! Client requests and responses, log commands, and events.

use std::time::Duration;

use cluster::NodeId;
use raft::Term;
use serde::{Deserialize, Serialize};

use crate::{Arrival, AttemptId, Error, FencingToken, LogTime, Owner, Resource};

/// A client request.
///
/// A TTL of `None` selects the configured default. A TTL outside the configured range is rejected with
/// [`Error::InvalidTtl`].
///
/// A request can be retried after a lost reply without taking effect twice, with two exceptions. A release whose
/// attempt is [`None`] may release a second hold, and a renewal is counted again and extends the lease again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Request {
    /// Acquires the lock if it is free or the owner already holds it. Otherwise fails immediately with [`Error::Held`].
    TryAcquire {
        /// The name of the lock.
        resource: Resource,
        /// The owner that requests the lock.
        owner: Owner,
        /// An id that is unique for the owner. A retry uses the same id.
        attempt: AttemptId,
        /// The duration of the lease.
        ttl: Option<Duration>,
    },
    /// Acquires the lock, waiting in its queue if necessary. The reply is sent when the lock is granted or the wait
    /// ends.
    ///
    /// A waiting client must repeat the request periodically with the same attempt id. If it sends nothing for [too
    /// long](crate::Config::with_waiter_silence_max), it is removed from the queue.
    Acquire {
        /// The name of the lock.
        resource: Resource,
        /// The owner that requests the lock.
        owner: Owner,
        /// An id that is unique for the owner. A retry with the same id keeps the queue position and the deadline.
        attempt: AttemptId,
        /// The duration of the lease, starting at the grant.
        ttl: Option<Duration>,
        /// The maximum time to wait, in log time. With zero, the request is not queued.
        wait: Duration,
    },
    /// Releases a hold. The lock is freed when the owner has released every hold.
    Release {
        /// The name of the lock.
        resource: Resource,
        /// The owner that holds the lock.
        owner: Owner,
        /// The fencing token of the grant.
        token: FencingToken,
        /// The attempt whose hold is released. A retry then fails with [`Error::NotHolder`] and releases no other hold.
        ///
        /// `None` releases the most recent hold. That is safe to retry only if the owner has a single hold or intends
        /// to release all holds.
        attempt: Option<AttemptId>,
    },
    /// Extends the lease to last for at least `ttl` from the current time. Fails if the lease has ended.
    Renew {
        /// The name of the lock.
        resource: Resource,
        /// The owner that holds the lock.
        owner: Owner,
        /// The fencing token of the grant.
        token: FencingToken,
        /// The new duration of the lease.
        ttl: Option<Duration>,
    },
    /// Cancels an attempt in any state, by removing it from the queue or releasing its hold.
    ///
    /// If the attempt has not arrived yet, it is rejected on arrival, provided that it is still among the last
    /// [`LockTable::ENDED_MAX`](crate::LockTable::ENDED_MAX) attempts that ended without a grant.
    Cancel {
        /// The name of the lock.
        resource: Resource,
        /// The owner of the attempt.
        owner: Owner,
        /// The attempt to cancel.
        attempt: AttemptId,
    },
    /// Queries whether a lock is held.
    IsLocked {
        /// The name of the lock.
        resource: Resource,
    },
    /// Queries the state of a lock.
    Info {
        /// The name of the lock.
        resource: Resource,
    },
    /// Lists all held locks.
    List,
    /// Transfers the leadership to the best-prepared other node. No lock changes.
    ///
    /// Send this to the leader before stopping it, so that clients need not wait for an election timeout.
    HandOver,
    /// Makes a node a voter. The reply is sent once the node has caught up with the log. No lock changes.
    ///
    /// A node that restarted on a different or empty disk has no vote until it is readmitted, so the cluster tolerates
    /// one failure fewer. This request also adds a new node, which must be in the member list that all nodes were
    /// started with.
    Readmit {
        /// The node to readmit or add.
        node: NodeId,
    },
    /// Removes a node from the voters, which makes it a spare. No lock changes.
    ///
    /// The node stays in the member list that the nodes are started with.
    Remove {
        /// The node to remove.
        node: NodeId,
    },
}

/// A node's response to a request.
pub type Response = Result<Reply, Error>;

/// The result of a successful request.
///
/// Reads are linearizable: they reflect the log as of the query's arrival at the leader, or later. An expired lease is
/// still reported as held until its expiry has been replicated, which takes one round.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reply {
    /// The owner holds the lock.
    Acquired(Grant),
    /// The hold was released.
    Released {
        /// The number of holds that the owner still has. The lock is free for other owners when this is zero.
        remaining_holds: u32,
    },
    /// The lease was extended.
    Renewed {
        /// The number of renewals since the grant.
        renewals: u64,
        /// The minimum remaining duration of the lease, measured from the moment the request was sent.
        valid_for: Duration,
    },
    /// The attempt was cancelled.
    Cancelled,
    /// Whether the resource is locked.
    Locked(bool),
    /// The state of the lock, or `None` if it is free.
    Info(Option<LockInfo>),
    /// All held locks, sorted by name.
    Locks(Vec<LockInfo>),
    /// The leadership was transferred.
    HandedOver {
        /// The new leader.
        to: NodeId,
    },
    /// The reply to [`Request::Readmit`] and [`Request::Remove`]: the membership change is complete.
    MembersChanged,
}

/// The details of a granted lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Grant {
    /// The fencing token, which all of the owner's holds share until the lock is freed.
    pub token: FencingToken,
    /// The arrival order of the request that acquired the lock. Later holds of the same owner share it.
    pub arrival: Arrival,
    /// The TTL with which the lease was granted.
    pub ttl: Duration,
    /// The number of holds that the owner has, including this hold.
    pub holds: u32,
    /// The minimum duration of the lease, **measured from the moment the request was sent**, not from the arrival of
    /// this reply. After a wait, it exceeds `ttl` by the time waited. For a retried attempt, it is the remaining time.
    pub valid_for: Duration,
}

/// The state of a held lock, as reported to clients.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LockInfo {
    /// The name of the lock.
    pub resource: Resource,
    /// The owner that holds the lock.
    pub owner: Owner,
    /// The fencing token of the grant.
    pub token: FencingToken,
    /// The number of reentrant holds.
    pub holds: u32,
    /// The number of renewals since the grant.
    pub renewals: u64,
    /// The TTL of the grant or of the latest renewal.
    pub ttl: Duration,
    /// The log time elapsed since the grant.
    pub held_for: Duration,
    /// The time remaining on the lease unless it is renewed, based on the leader's estimate of the log time. Zero means
    /// that the lease has expired and the expiry is being replicated.
    pub remaining: Duration,
    /// The number of attempts in the wait queue.
    pub waiters: usize,
}

/// An entry of the replicated log: an action and its timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Command {
    /// The log time at which the leader accepted the request. It never decreases along the log.
    pub at: LogTime,
    /// The action to apply.
    pub action: Action,
}

/// The operation of a [`Command`]. The leader resolves and validates TTLs before they enter the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// The command for [`Request::TryAcquire`], or for [`Request::Acquire`] if `wait` is set.
    Acquire {
        /// The name of the lock.
        resource: Resource,
        /// The owner that requests the lock.
        owner: Owner,
        /// An id that is unique for the owner.
        attempt: AttemptId,
        /// The duration of the lease.
        ttl: Duration,
        /// The maximum time to wait, or `None` to fail without queueing.
        wait: Option<Duration>,
    },
    /// The command for [`Request::Release`].
    Release {
        /// The name of the lock.
        resource: Resource,
        /// The owner that holds the lock.
        owner: Owner,
        /// The fencing token of the grant.
        token: FencingToken,
        /// The attempt whose hold is released, or `None` for the most recent hold.
        attempt: Option<AttemptId>,
    },
    /// The command for [`Request::Renew`].
    Renew {
        /// The name of the lock.
        resource: Resource,
        /// The owner that holds the lock.
        owner: Owner,
        /// The fencing token of the grant.
        token: FencingToken,
        /// The new duration of the lease.
        ttl: Duration,
    },
    /// The command for [`Request::Cancel`].
    Cancel {
        /// The name of the lock.
        resource: Resource,
        /// The owner of the attempt.
        owner: Owner,
        /// The attempt to cancel.
        attempt: AttemptId,
    },
    /// Advances the log time, which expires any leases and waits that are due.
    Tick,
    /// Sets the limits to the leader's configured values. The limits are replicated because replaying the log under
    /// each node's own configuration could produce different locks.
    Limit {
        /// The maximum number of waiters per lock.
        waiters_max: usize,
        /// The maximum number of holds per owner and lock.
        holds_max: usize,
    },
    /// The command for a [`Request::Acquire`] with a long `wait`. The waiter is also removed if it stops retrying.
    Wait {
        /// The name of the lock.
        resource: Resource,
        /// The owner that requests the lock.
        owner: Owner,
        /// An id that is unique for the owner.
        attempt: AttemptId,
        /// The duration of the lease.
        ttl: Duration,
        /// The maximum time to wait.
        wait: Duration,
        /// The maximum time between retries, as [configured](crate::Config::with_waiter_silence_max) on the leader.
        silence_max: Duration,
    },
}

/// A notification for the application that embeds a node.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Event {
    /// This node has become the leader.
    ElectedLeader {
        /// The new leader's term.
        term: Term,
    },
    /// This node has stepped down.
    SteppedDown {
        /// The term in which the node was leader.
        term: Term,
    },
    /// This node has discovered the current leader.
    Follows {
        /// The leader.
        leader: NodeId,
        /// The leader's term.
        term: Term,
    },
    /// A lease has expired. Every node emits this event when it applies the command that caused the expiry.
    Expired {
        /// The name of the lock.
        resource: Resource,
        /// The owner that held the lock.
        owner: Owner,
        /// The fencing token of the expired grant.
        token: FencingToken,
    },
}

impl Event {
    /// Converts a Raft event, or returns `None` if it is irrelevant to lock users.
    pub(crate) fn of_log(event: raft::Event) -> Option<Self> {
        match event {
            raft::Event::ElectedLeader { term } => Some(Self::ElectedLeader { term }),
            raft::Event::SteppedDown { term } => Some(Self::SteppedDown { term }),
            raft::Event::Follows { leader, term } => Some(Self::Follows { leader, term }),
            _ => None,
        }
    }
}
