//! Requests to change the roster, and their outcomes.

use serde::{Deserialize, Serialize};

use super::entries::Roster;
use crate::NodeId;
use crate::net::address::Address;
use crate::net::error::StartError;

/// A change of a cluster's [roster](crate::net#the-roster). Repeating a change has no further effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RosterChange {
    /// Lists a new node. The node gets neither a vote nor data until the protocol adds it too.
    Add(NodeId, Address),
    /// Changes the address of a listed node.
    Move(NodeId, Address),
    /// Unlists a node. Remove the node from the protocol first, or the protocol treats the node as down.
    Forget(NodeId),
}

/// Returns the reason for rejecting an `address` that leads to the node `other`.
pub(crate) fn address_in_use(address: &Address, other: NodeId) -> String {
    format!("{address} is the address of {other}: check the id and the address")
}

impl RosterChange {
    pub(crate) fn node(&self) -> NodeId {
        match *self {
            Self::Add(id, _) | Self::Move(id, _) | Self::Forget(id) => id,
        }
    }

    /// Returns the reason that a server gives if it does not list the node.
    pub(crate) fn unknown_node(&self) -> String {
        format!("{} is not a node of this cluster", self.node())
    }

    /// Returns `roster` with this change, or the reason why the change is invalid.
    pub(crate) fn apply(&self, roster: &Roster) -> Result<Roster, String> {
        let id = self.node();
        let unknown = || self.unknown_node();
        let mut next = roster.clone();
        match (self, roster.address(id)) {
            (Self::Add(_, address), Some(known)) if address != known => {
                return Err(format!(
                    "{id} is already at {known}, not at {address}: correct that address in the options or \
                     `COORD_NODES`, move the node, or choose another id"
                ));
            }
            (Self::Move(..), None) => return Err(unknown()),
            (Self::Add(_, address) | Self::Move(_, address), _) => {
                if !address.is_connectable() {
                    return Err(format!("other machines cannot connect to {address}"));
                }
                if let Some((other, _)) = roster.nodes().find(|it| it.0 != id && it.1 == *address) {
                    return Err(address_in_use(address, other));
                }
                next.change(id, address.clone(), false);
            }
            (Self::Forget(_), _) => {
                next.change(id, roster.get(id).ok_or_else(unknown)?.address.clone(), true);
            }
        }
        match next.nodes().count() {
            0 => Err(format!("{id} is the last node")),
            _ => Ok(next),
        }
    }
}

/// A server's reply to a change. The client repeats the change until the reply is final.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ChangeReply {
    /// A majority has stored the change. Contains the server's roster.
    Done(Roster),
    /// The change may be stored, but not yet by a majority.
    Pending(String),
    /// The server cannot make the change now. The request had no effect.
    NotYet(String),
    /// The change is invalid. The request had no effect.
    Rejected(String),
    /// The client lacks the admin role. The request had no effect.
    Denied,
}

/// The error returned when a roster cannot be fetched or changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RosterError {
    /// The change is invalid, or a node runs a release that cannot make it. The request had no effect.
    #[error("{0}; nothing was done")]
    Rejected(String),
    /// The nodes refuse this client, or the client lacks the admin role. The request had no effect.
    #[error("{0}; nothing was done")]
    Refused(String),
    /// No node served the request in time. The request had no effect.
    #[error("{0}; nothing was done")]
    Unavailable(String),
    /// The change may have taken effect, or may still take effect. It is safe to repeat the change.
    #[error("{0}; the change may still take effect")]
    Unknown(String),
}

impl RosterError {
    /// Wraps the error for a failed start. `StartError` is exhaustive, so it has no variant for this error.
    pub(crate) fn at_start(self, attempt: &str) -> StartError {
        StartError::system(attempt)(std::io::Error::other(self))
    }
}
