//! The transport through which a server's node sends its messages.

use std::sync::Arc;

use serde::Serialize;

use super::peer_table::PeerTable;
use super::unsent::Unsent;
use crate::net::identity::disk::Disk;
use crate::net::logging;
use crate::runtime::threads::mailbox::{Mail, Mailbox, Transport};
use crate::{LAST_INDEX, Node, NodeId};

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
    /// Whether the node has turned out to lack the gauge [`LAST_INDEX`].
    pub(crate) has_no_log: bool,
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

    fn note_durable(&mut self, node: &N) {
        let Some(disk) = &self.disk else { return };
        let mut has_data = || {
            let gauges = if self.has_no_log { Vec::new() } else { node.gauges() };
            let last_index = gauges.iter().find(|it| it.0 == LAST_INDEX);
            self.has_no_log = last_index.is_none();
            last_index.map_or_else(|| disk.has_met_peer(), |it| it.1 > 0)
        };
        let voters = if node.has_stored_voters() { disk.note_stored_voters() } else { Ok(()) };
        let data = if disk.is_blank() && has_data() { disk.note_data() } else { Ok(()) };
        if let Err(error) = voters.and(data) {
            logging::identity_unsaved(self.here, &error);
        }
    }
}
