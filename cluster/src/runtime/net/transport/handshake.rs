//! The handshake at the start of a connection.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::connection::{Connection, PushOutcome};
use super::frame::{self, Kind};
use crate::NodeId;
use crate::net::id::ClusterId;
use crate::net::identity::boot::{BootId, Initiator};
use crate::net::identity::declaration::Declaration;
use crate::net::limits::GREETING_MAX;
use crate::net::refusal::{Reason, Refused};

/// The first frame from the connecting side.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) cluster: ClusterId,
    /// The sender's [`Node::PATTERN`](crate::Node::PATTERN).
    pub(crate) pattern: String,
    /// The node that the sender expects to reach.
    pub(crate) to: NodeId,
    pub(crate) initiator: Initiator,
    /// The maximum body size that the sender accepts, in bytes.
    pub(crate) frame_max: usize,
}

/// The reply to a hello.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Welcome {
    pub(crate) boot_id: BootId,
    /// The maximum body size that the sender accepts, in bytes.
    pub(crate) frame_max: usize,
}

/// The part of a hello or a welcome that earlier releases lack. Its presence shows that the sender supports rosters and
/// roles.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Extension {
    /// The node in the sender's process. The receiver checks the id against the sender's certificate.
    pub(crate) node: Option<NodeId>,
    /// The version of the roster entry that lists the sending node, or 0 if no change lists it.
    pub(crate) listed_at: u64,
    /// Whether the receiver ignores [`Hello::to`].
    pub(crate) is_for_any: bool,
    pub(crate) declaration: Option<Declaration>,
}

impl Extension {
    /// Returns `true` if the sender must not connect to an earlier release.
    pub(crate) fn is_required(&self) -> bool {
        self.is_for_any || self.declaration.as_ref().is_some_and(Declaration::is_required)
    }
}

/// Sends a hello or a welcome, followed in the same frame by an `extension` if there is one.
pub(crate) fn send(
    connection: &Connection,
    kind: Kind,
    greeting: &impl Serialize,
    extension: Option<Extension>,
) -> Result<(), Refused> {
    let pushed = match extension {
        Some(extension) => connection.push(kind, &(greeting, extension)),
        None => connection.push(kind, greeting),
    };
    if let PushOutcome::Full(_) | PushOutcome::Unsendable(_) = pushed {
        return Err(Refused::new(Reason::Overloaded, "too much waits here"));
    }
    connection.flush();
    Ok(())
}

/// Decodes the body of a frame that [`send`] has written.
pub(crate) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<(T, Option<Extension>), Refused> {
    match frame::read(body) {
        Ok((greeting, extension)) => Ok((greeting, Some(extension))),
        Err(_) => Ok((frame::read(body)?, None)),
    }
}

impl Hello {
    /// Checks that this hello is addressed to node `here` of `cluster`, and comes from a peer or a client. The caller
    /// checks the incarnation.
    pub(crate) fn check(
        &self,
        (cluster, pattern): (&ClusterId, &str),
        is_peer: impl FnOnce(NodeId) -> bool,
        here: NodeId,
    ) -> Result<(), Refused> {
        if self.cluster != *cluster {
            let detail = format!("a call for cluster {}, this is {cluster}", self.cluster);
            return Err(Refused::new(Reason::Cluster, detail));
        }
        if self.pattern != pattern {
            // Truncate the name, because it is untrusted input.
            let theirs: String = self.pattern.chars().take(20).collect();
            let detail = format!("a call for a node of {theirs:?}, this is one of {pattern:?}");
            return Err(Refused::new(Reason::Pattern, detail));
        }
        if self.to != here {
            let detail = format!("a call for {}, this is {here}", self.to);
            return Err(Refused::new(Reason::Address, detail));
        }
        if self.frame_max < GREETING_MAX {
            let detail =
                format!("{} bytes a frame, expected {GREETING_MAX} at least", self.frame_max);
            return Err(Refused::new(Reason::Garbled, detail));
        }
        match self.initiator {
            Initiator::Node { id, .. } if id == here || !is_peer(id) => {
                let detail = format!(
                    "{id} is no peer of {here}: check `--nodes`, or start a new node with `--join`"
                );
                Err(Refused::new(Reason::Stranger, detail))
            }
            Initiator::Node { .. } | Initiator::Client => Ok(()),
        }
    }
}
