//! Identifies the process at the other end of a connection.

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::net::id::Incarnation;
use crate::net::refusal::{Reason, Refused};

/// The side that made the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Initiator {
    Node { id: NodeId, boot_id: BootId },
    Client,
}

/// Identifies a single boot of a node to its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BootId {
    pub(crate) incarnation: Incarnation,
    /// A random number chosen at startup. Distinguishes a node from a copy of its directory, which has the same
    /// incarnation.
    pub(crate) nonce: u64,
}

impl BootId {
    /// Refuses this boot of `id` if `known` is a different boot with the same incarnation.
    pub(crate) fn check_not_twin(self, id: NodeId, known: Self) -> Result<(), Refused> {
        let incarnation = self.incarnation;
        if incarnation == known.incarnation && self.nonce != known.nonce {
            let detail = format!(
                "another {id} was seen in the same incarnation {incarnation}: one of the two runs in a copy of the \
                 other's directory"
            );
            return Err(Refused::new(Reason::Incarnation, detail));
        }
        Ok(())
    }
}

/// The latest known boot of each peer.
#[derive(Debug, Default)]
pub(crate) struct KnownBoots(std::collections::BTreeMap<NodeId, BootId>);

impl KnownBoots {
    /// Records a boot of `id`. Refuses the boot if a later incarnation, or another boot with the same incarnation, is
    /// known.
    pub(crate) fn observe(&mut self, id: NodeId, boot_id: BootId) -> Result<(), Refused> {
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
