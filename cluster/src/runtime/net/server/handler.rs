//! The event handler for a server's inbound connections (from clients and peers) and outbound connections (to peers).

use std::sync::Arc;
use std::time::Instant;

use mio::event::Event;

use super::acceptor::Acceptor;
use super::intake::PLACE;
use super::peer_link::PeerLink;
use super::state::ServerState;
use crate::net::NetNode;
use crate::net::transport::connectors::{Connectors, FIRST_TOKEN, Target};
use crate::net::transport::reactor::{Drain, Handler, LoopContext};
use crate::runtime::threads::mailbox::Mailbox;
use crate::runtime::threads::workers::WorkerPool;

/// The event handler that runs on a server's network thread.
pub(crate) struct ServerHandler<N: NetNode> {
    pub(crate) acceptor: Acceptor<N>,
    pub(crate) connectors: Connectors<PeerLink>,
    pub(crate) server: Arc<ServerState<N>>,
    /// The version of the peer table that the connectors and clients follow.
    pub(crate) version: usize,
    /// Whether a peer has connected. The node's settings cannot be outvoted afterwards.
    pub(crate) has_met_peer: bool,
    /// The mailbox through which this thread delivers incoming input to the node.
    pub(crate) mailbox: Mailbox<N>,
    pub(crate) workers: Arc<WorkerPool<N>>,
}

impl<N: NetNode> ServerHandler<N> {
    fn follow_roster(&mut self) {
        let version = self.server.peers.versions.number();
        if std::mem::replace(&mut self.version, version) != version {
            let peers = self.server.peers.latest();
            self.connectors.retarget(peers.roster.nodes().filter_map(|(id, address)| {
                Some((id, Target { line: Arc::clone(peers.link(id)?), addresses: vec![address] }))
            }));
            self.acceptor.send_to_clients(&peers.roster);
        }
    }
}

impl<N: NetNode> Drop for ServerHandler<N> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.workers.notice(PLACE).set_panic("the connection thread panicked");
        }
    }
}

impl<N: NetNode> Handler for ServerHandler<N> {
    fn on_ready(&mut self, cx: &mut LoopContext<'_>, event: &Event) {
        match event.token() >= FIRST_TOKEN {
            true => self.connectors.on_ready(cx, event),
            false => self.acceptor.on_ready(cx, event),
        }
    }

    fn on_tick(&mut self, cx: &mut LoopContext<'_>) -> Option<Instant> {
        self.follow_roster();
        let acceptor = self.acceptor.on_tick(cx);
        if !self.has_met_peer {
            let mismatch = self.server.admission.outvoted(self.server.majority());
            self.workers.notice(PLACE).set_mismatch(mismatch);
        }
        for initiator in self.acceptor.new_peers() {
            self.has_met_peer = true;
            if let Some(connector) = self.connectors.get_mut(initiator) {
                connector.called(cx.now);
            }
        }
        let connectors = self.connectors.on_tick(cx);
        if self.mailbox.has_mail() {
            self.workers.serve_now(PLACE);
        }
        [connectors, acceptor].into_iter().flatten().min()
    }

    fn drain(&mut self, cx: &mut LoopContext<'_>) -> Drain {
        self.acceptor.drain(cx)
    }

    fn close(&mut self) {
        self.connectors.close();
        self.acceptor.close();
    }
}
