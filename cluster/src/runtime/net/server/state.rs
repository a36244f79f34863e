//! The server state that is shared between the server's owner and the health checks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::RecvTimeoutError;

use super::hosted::Inbox;
use super::peer_table::PeerTable;
use super::promotion::Promotion;
use crate::net::identity::admission::Admission;
use crate::net::identity::data_dir::DataDirError;
use crate::net::transport::context::NetContext;
use crate::runtime::oneshot;
use crate::runtime::threads::mailbox::Control;
use crate::{InvalidConfig, NodeId};

/// The timeout for status queries. A node may be slow to reply if the disk hangs or the machine is busy.
pub(crate) const PATIENCE: Duration = Duration::from_secs(2);

/// All parts of a server except the threads.
pub(crate) struct ServerState {
    pub(crate) here: NodeId,
    pub(crate) peers: Arc<PeerTable>,
    pub(crate) net: Arc<NetContext>,
    pub(crate) inbox: Arc<dyn Inbox>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) promotion: Arc<Promotion>,
    /// Whether the node or its host has ever replied to a query. The first reply can be delayed by replaying a long
    /// log.
    pub(crate) has_answered: AtomicBool,
}

impl ServerState {
    pub(crate) fn gauges(&self) -> Option<Vec<(&'static str, u64)>> {
        self.question(Control::gauges).flatten()
    }

    pub(crate) fn traffic(&self) -> Vec<(String, u64)> {
        let mut figures = self.net.counters.figures();
        figures.push(("net-waiting-bytes".to_owned(), self.net.budget.taken() as u64));
        figures.push(("net-peers".to_owned(), self.peers().count() as u64));
        figures
    }

    pub(crate) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.peers.latest().links().filter(|(_, link)| link.is_open()).map(|(id, _)| id)
    }

    pub(crate) fn majority(&self) -> usize {
        self.peers.latest().members.majority()
    }

    /// Returns a setting in which a majority differs from this node. A process that only claims the id of a connected
    /// member does not count.
    pub(crate) fn mismatch(&self) -> Option<InvalidConfig> {
        let closed = self.peers.latest().links().filter(|(_, link)| !link.is_open());
        self.admission.outvoted(&Vec::from_iter(closed.map(|(id, _)| id)), self.majority())
    }

    /// Creates the cluster's lineage if that is this node's task, and sends the lineage to the peers that may lack it.
    pub(crate) fn assign_lineage(&self) -> Result<(), DataDirError> {
        let peers = self.peers.latest();
        if !peers.roster.is_forgotten(self.here)
            && let Some(lineage) = self.admission.assign_lineage(&peers.members)?
        {
            peers.links().for_each(|(_, link)| link.announce_lineage(lineage));
        }
        Ok(())
    }

    /// Sends a query to the node or its host. Returns `None` if the query times out or the host has stopped.
    pub(crate) fn question<T>(
        &self,
        control: impl FnOnce(oneshot::Sender<T>) -> Control,
    ) -> Option<T> {
        self.ask(control, PATIENCE).ok()
    }

    /// Like `question`, but uses `patience` as the timeout and returns the cause of a failure.
    pub(crate) fn ask<T>(
        &self,
        control: impl FnOnce(oneshot::Sender<T>) -> Control,
        patience: Duration,
    ) -> Result<T, RecvTimeoutError> {
        let (reply, answer) = oneshot::channel();
        if !self.inbox.control(control(reply)) {
            return Err(RecvTimeoutError::Disconnected);
        }
        let answer = answer.recv_timeout(patience)?;
        self.has_answered.store(true, Ordering::Relaxed);
        Ok(answer)
    }
}
