//! What can be seen of a server, by its owner and by its health checks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crossbeam_channel::{RecvTimeoutError, Sender};

use super::NetNode;
use super::address::Address;
use super::admission::Admission;
use super::connector::NetContext;
use super::intake::RequestIntake;
use super::peer_link::PeerLink;
use crate::threads::mailbox::{Control, Mail};
use crate::{Members, NodeId, NodeState};

/// How long a node may take to say how it is: its disk may hang, or its machine be busy.
pub(super) const PATIENCE: Duration = Duration::from_secs(2);

/// What a server is made of, but for its threads.
pub(super) struct ServerState<N: NetNode> {
    pub(super) here: NodeId,
    pub(super) members: Members,
    /// By the member's place: where each is.
    pub(super) nodes: Vec<(NodeId, Address)>,
    pub(super) net: Arc<NetContext>,
    pub(super) intake: RequestIntake<N>,
    /// By the member's place; none for the node itself.
    pub(super) links: Vec<Option<Arc<PeerLink>>>,
    pub(super) admission: Arc<Admission>,
    /// Whether the node, or its host, has ever said anything. To read a long log takes a while.
    pub(super) has_answered: AtomicBool,
}

impl<N: NetNode> ServerState<N> {
    pub(super) fn state(&self) -> NodeState {
        self.question(Control::State).unwrap_or(NodeState::Down)
    }

    pub(super) fn gauges(&self) -> Option<Vec<(&'static str, u64)>> {
        self.question(Control::gauges).flatten()
    }

    pub(super) fn traffic(&self) -> Vec<(String, u64)> {
        let mut figures = self.net.counters.figures();
        figures.push(("net-waiting-bytes".to_owned(), self.net.budget.taken() as u64));
        figures.push(("net-peers".to_owned(), self.peers().count() as u64));
        figures
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let linked = self.members.iter().zip(&self.links);
        let open = linked.filter(|(_, peer_link)| {
            peer_link.as_ref().is_some_and(|peer_link| peer_link.is_open())
        });
        open.map(|(id, _)| id)
    }

    /// Asks the node, or its host. None if it does not say in time, or there is none any more.
    pub(super) fn question<T>(&self, control: impl FnOnce(Sender<T>) -> Control<N>) -> Option<T> {
        self.ask(control, PATIENCE).ok()
    }

    /// The same, with this patience, and why there is no answer.
    pub(super) fn ask<T>(
        &self,
        control: impl FnOnce(Sender<T>) -> Control<N>,
        patience: Duration,
    ) -> Result<T, RecvTimeoutError> {
        let (reply, answer) = crossbeam_channel::bounded(1);
        let sent = self.intake.mailbox.send(Mail::Control(control(reply)));
        sent.map_err(|_| RecvTimeoutError::Disconnected)?;
        let answer = answer.recv_timeout(patience)?;
        self.has_answered.store(true, Ordering::Relaxed);
        Ok(answer)
    }
}
