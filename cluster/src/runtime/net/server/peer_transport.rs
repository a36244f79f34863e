//! The transport through which a server's node sends its messages.

use std::sync::Arc;

use serde::Serialize;

use super::peer_table::PeerTable;
use super::unsent::Unsent;
use crate::net::identity::disk::Disk;
use crate::net::logging;
use crate::runtime::threads::mailbox::{Mail, Mailbox, Transport};
use crate::{Node, NodeId};

/// The transport of a host, which consists of its own mailbox, a link to each peer, and the unsent responses to
/// clients.
pub(crate) struct PeerTransport<N: Node> {
    pub(crate) here: NodeId,
    pub(crate) peers: Arc<PeerTable>,
    /// The peers whose links have queued messages since the last flush.
    pub(crate) dirty: Vec<NodeId>,
    pub(crate) mailbox: Mailbox<N>,
    pub(crate) answers: Arc<Unsent>,
    pub(crate) disk: Option<Arc<Disk>>,
}

impl<N: Node<Message: Serialize>> Transport<N> for PeerTransport<N> {
    fn send(&mut self, to: NodeId, body: N::Message) {
        if to == self.here {
            let mail = Mail::Message { from: self.here, body, due: None, on_delivered: None };
            let _ = self.mailbox.send(mail);
        } else if let Some(link) = self.peers.latest().link(to) {
            link.push(&body, N::IGNORES_DUPLICATES);
            if !self.dirty.contains(&to) {
                self.dirty.push(to);
            }
        }
    }

    fn flush(&mut self) {
        let peers = self.peers.latest();
        self.dirty.drain(..).filter_map(|id| peers.link(id)).for_each(|link| link.flush());
        self.answers.flush_few();
    }

    fn note_write(&mut self) {
        self.disk.iter().for_each(|disk| disk.note_write());
    }

    fn note_boot(&mut self) {
        self.disk.iter().for_each(|disk| disk.note_boot());
    }

    fn note_stored_voters(&mut self) {
        if let Some(Err(error)) = self.disk.as_ref().map(|disk| disk.note_stored_voters()) {
            logging::identity_unsaved(self.here, &error);
        }
    }
}
