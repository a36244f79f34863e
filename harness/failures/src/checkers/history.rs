//! The externally observable history of a run.

use cluster::{NodeId, Timestamp};
use serde::Serialize;

use crate::operations::{Op, Outcome, Refusal};

/// The history of a run, as observed by the clients and the nemesis. All timestamps are in true time.
#[derive(Clone, Default, Debug)]
pub struct History {
    /// The finished calls, in the order in which their clients observed the completion.
    pub calls: Vec<Call>,
    /// The periods in which clients believed that they held a lock.
    pub holds: Vec<Hold>,
    /// The clients' accesses to fenced resources, in order.
    pub accesses: Vec<Access>,
    /// The periods in which the cluster had to be available, in order.
    pub windows: Vec<Window>,
    /// The time at which all faults were healed for the rest of the run.
    pub healed: Option<Timestamp>,
}

/// A single client call, including its retries and redirections.
#[derive(Clone, Debug)]
pub struct Call {
    /// The client's process number. After a call with an unknown outcome, the client continues under a new number.
    pub process: u32,
    /// The requested operation.
    pub op: Op,
    /// The node that received the last attempt.
    pub node: NodeId,
    /// The invocation time. For a read-only call that got a reply, this is the time of the attempt that got the reply.
    pub invoked: Timestamp,
    /// The time at which the client received the reply or gave up.
    pub returned: Timestamp,
    /// The result of the call.
    pub end: End,
}

/// The result of a call.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// The call took effect.
    Done(Outcome),
    /// The call had no effect and will never have any.
    Refused(Refusal),
    /// The call may or may not have taken effect.
    Unknown,
}

impl Call {
    /// Returns `true` if the cluster served the call: the call succeeded, or was rejected on its merits (for example
    /// because the lock was busy) rather than for lack of nodes.
    pub fn served(&self) -> bool {
        matches!(self.end, End::Done(_) | End::Refused(Refusal::Busy | Refusal::NotHolder))
    }
}

/// A period in which a client held a lock.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Hold {
    /// The lock's number.
    pub lock: u32,
    /// The client that held the lock.
    pub owner: u32,
    /// The fencing token of the grant.
    pub token: u64,
    /// The position of the request in the order in which the cluster received requests.
    pub arrival: u64,
    /// The time at which the client requested the lock.
    pub asked: Timestamp,
    /// The time at which the grant reached the client.
    pub granted: Timestamp,
    /// The end of the lease as the client calculated it, with an allowance for clock drift.
    pub lease_until: Timestamp,
    /// The time until which a client that ignores its clock believed that it held the lock. The belief ends when the
    /// client releases the lock, learns that it has lost the lock, or crashes.
    pub believed_until: Timestamp,
    /// Whether the client was willing to wait for the lock.
    pub waited: bool,
}

/// A client's write to the resource that a lock protects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Access {
    /// The time of the write.
    pub at: Timestamp,
    /// The lock that protects the resource.
    pub lock: u32,
    /// The client that wrote.
    pub owner: u32,
    /// The fencing token that the client presented.
    pub token: u64,
    /// Whether the resource accepted the write.
    pub accepted: bool,
    /// Whether the client's lease was valid at that moment.
    pub lease_valid: bool,
}

/// A period in which the cluster had to be available: enough nodes were up and connected, and the grace period after
/// the last fault had passed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Window {
    /// The start: the time of the last fault plus the implementation's grace period.
    pub from: Timestamp,
    /// The end: the time of the next fault.
    pub until: Timestamp,
    /// The nodes that had to serve requests.
    pub serving: Vec<NodeId>,
}
