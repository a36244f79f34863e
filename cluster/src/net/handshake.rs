//! How a connection begins.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::admission::Declaration;
use super::connection::{Connection, PushOutcome};
use super::frame::{self, GREETING_MAX, Kind};
use super::id::{ClusterId, Incarnation};
use super::refusal::{Reason, Refused};
use crate::{Members, NodeId};

/// The first frame of the side that connected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) cluster: ClusterId,
    /// [`Node::PATTERN`](crate::Node::PATTERN).
    pub(super) pattern: String,
    /// The node that it means to call.
    pub(super) to: NodeId,
    pub(super) initiator: Initiator,
    /// The longest body that it takes, in bytes.
    pub(super) frame_max: usize,
}

/// The side that made the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Initiator {
    Node { id: NodeId, boot_id: BootId },
    Client,
}

/// The life of a node, as its peers know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BootId {
    pub(super) incarnation: Incarnation,
    /// Drawn at its start: who starts in a copy of its directory has the same incarnation.
    pub(super) nonce: u64,
}

/// What is said to that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Welcome {
    pub(super) boot_id: BootId,
    /// The longest body that it takes, in bytes.
    pub(super) frame_max: usize,
}

/// Sends a hello or a welcome, followed in the same frame by a `declaration` if there is one.
pub(super) fn send(
    connection: &Connection,
    kind: Kind,
    greeting: &impl Serialize,
    declaration: Option<Declaration>,
) -> Result<(), Refused> {
    let pushed = match declaration {
        Some(declaration) => connection.push(kind, &(greeting, declaration)),
        None => connection.push(kind, greeting),
    };
    if let PushOutcome::Full(_) | PushOutcome::Unsendable(_) = pushed {
        return Err(Refused::new(Reason::Overloaded, "too much waits here"));
    }
    connection.flush();
    Ok(())
}

/// Decodes the body of a frame that [`send`] has written.
pub(super) fn read<T: DeserializeOwned>(body: &[u8]) -> Result<(T, Option<Declaration>), Refused> {
    match frame::read(body) {
        Ok((greeting, declaration)) => Ok((greeting, Some(declaration))),
        Err(_) => Ok((frame::read(body)?, None)),
    }
}

impl BootId {
    /// Refuses this boot of `id` if `known` is a different boot with the same incarnation.
    pub(super) fn check_not_twin(self, id: NodeId, known: Self) -> Result<(), Refused> {
        let incarnation = self.incarnation;
        if incarnation == known.incarnation && self.nonce != known.nonce {
            let detail = format!(
                "another {id} was met in the same life {incarnation} before: one of the two runs in a copy of the \
                 other's directory"
            );
            return Err(Refused::new(Reason::Incarnation, detail));
        }
        Ok(())
    }
}

impl Hello {
    /// Checks that this is for node `here` of `cluster`, and comes from one of its peers or from a client. The caller
    /// checks the incarnation.
    pub(super) fn check(
        &self,
        (cluster, pattern): (&ClusterId, &str),
        members: &Members,
        here: NodeId,
    ) -> Result<(), Refused> {
        if self.cluster != *cluster {
            let detail = format!("a call for cluster {}, this is {cluster}", self.cluster);
            return Err(Refused::new(Reason::Cluster, detail));
        }
        if self.pattern != pattern {
            // Anyone who connects could send a long one.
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
            Initiator::Node { id, .. } if id == here || !members.contains(id) => {
                let detail = format!("{id} is no peer of {here}");
                Err(Refused::new(Reason::Stranger, detail))
            }
            Initiator::Node { .. } | Initiator::Client => Ok(()),
        }
    }
}

/// The latest life in which each peer was met.
#[derive(Debug, Default)]
pub(super) struct KnownBoots(std::collections::BTreeMap<NodeId, BootId>);

impl KnownBoots {
    /// `id` is met in this life, which is refused if it was met in a later one, or in another with the same number.
    pub(super) fn observe(&mut self, id: NodeId, boot_id: BootId) -> Result<(), Refused> {
        let known = self.0.entry(id).or_insert(boot_id);
        let (incarnation, latest) = (boot_id.incarnation, known.incarnation);
        if incarnation < latest {
            let detail = format!(
                "{id} in its life {incarnation} was met in {latest} before: this is an old copy of its directory, \
                 or it ran in another one meanwhile"
            );
            return Err(Refused::new(Reason::Incarnation, detail));
        }
        boot_id.check_not_twin(id, *known)?;
        *known = boot_id;
        Ok(())
    }
}
