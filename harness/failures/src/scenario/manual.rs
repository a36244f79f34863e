//! Manual control of a run: single requests and the delivery of single messages.

use cluster::NodeId;
use cluster::sim::MessageNumber;
use serde::{Deserialize, Serialize};

/// An action that replaces a decision of the clients or of the simulated network.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Manual {
    /// Stops the clients from starting calls of their own.
    StopClients,
    /// Lets the clients start calls of their own again.
    StartClients,
    /// Makes an idle client perform an operation. The client follows redirects and retries as usual.
    Request {
        /// The number of the client, starting at 0.
        client: u32,
        /// The node that the client contacts first.
        node: NodeId,
        /// The operation.
        op: ManualOp,
    },
    /// Controls the messages between nodes.
    Messages(Delivery),
}

/// An operation on register 0, on lock 0, or on the lock that the client already holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum ManualOp {
    /// Requests that the node act as the leader.
    Lead,
    /// Reads the register.
    Read,
    /// Writes a new value to the register, or writes to the resource that the lock protects.
    Write,
    /// Acquires the lock.
    Acquire,
    /// Renews the lease of the lock.
    Renew,
    /// Releases the lock.
    Release,
}

/// A decision about the messages between nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Delivery {
    /// Holds all future messages.
    Hold,
    /// Delivers the held messages, and stops holding messages.
    Release,
    /// Delivers one held message.
    Deliver(MessageNumber),
    /// Drops one held message.
    Drop(MessageNumber),
}
