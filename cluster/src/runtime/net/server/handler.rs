//! The event handler for a server's inbound connections (from clients and peers) and outbound connections (to peers).

use std::sync::Arc;
use std::time::Instant;

use platform::net::Event;

use super::acceptor::Acceptor;
use super::hosted::Workers;
use super::state::ServerState;
use crate::net::roster::entries::Roster;
use crate::net::transport::connectors::{Connectors, FIRST_TOKEN, Target};
use crate::net::transport::reactor::{Drain, Handler, LoopContext};

/// The event handler that runs on a server's network thread.
pub(crate) struct ServerHandler {
    pub(crate) acceptor: Acceptor,
    pub(crate) connectors: Connectors,
    pub(crate) server: Arc<ServerState>,
    /// The addresses of peers that the operator has edited, each with the version of the entry that it contradicts.
    pub(crate) edited: Roster,
    /// Like `edited`, for addresses that count only if the peer has announced a later move.
    pub(crate) former: Roster,
    /// The version of the peer table that the connectors and clients follow.
    pub(crate) version: usize,
    pub(crate) workers: Arc<dyn Workers>,
}

impl ServerHandler {
    fn follow_roster(&mut self) {
        let version = self.server.peers.versions.number();
        if std::mem::replace(&mut self.version, version) != version {
            let peers = self.server.peers.latest();
            let target = |(id, address)| {
                let (link, version) = (peers.link(id)?, peers.roster.version(id));
                let [edited, former] = [&self.edited, &self.former]
                    .map(|it| it.address(id).filter(|_| it.version(id) == version).cloned());
                // A replaced machine may still run at a former address.
                let needs_move = edited.is_none() && former.is_some();
                link.set_astray_version_min(if needs_move { version.saturating_add(1) } else { 0 });
                let addresses = [address].into_iter().chain(edited.or(former)).collect();
                Some((id, Target { line: link.clone(), addresses }))
            };
            self.connectors.retarget(peers.roster.nodes().filter_map(target).collect());
            self.acceptor.follow(peers);
        }
    }
}

impl Drop for ServerHandler {
    fn drop(&mut self) {
        if platform::thread::is_panicking() {
            self.workers.failure().set_panic("the connection thread panicked");
        }
    }
}

impl Handler for ServerHandler {
    fn on_ready(&mut self, cx: &mut LoopContext<'_>, event: &Event) {
        match event.token >= FIRST_TOKEN {
            true => self.connectors.on_ready(cx, event),
            false => self.acceptor.on_ready(cx, event),
        }
    }

    fn on_tick(&mut self, cx: &mut LoopContext<'_>) -> Option<Instant> {
        self.follow_roster();
        let acceptor = self.acceptor.on_tick(cx);
        if self.server.admission.has_differed() {
            self.workers.failure().set_mismatch(self.server.mismatch());
        }
        for initiator in self.acceptor.new_peers() {
            if let Some(connector) = self.connectors.get_mut(initiator) {
                connector.called(cx.now);
            }
        }
        let connectors = self.connectors.on_tick(cx);
        // Clients cannot tell a cluster without a lineage from another one. The ticker retries and logs a failure.
        if self.server.admission.take_answered() {
            let _ = self.server.assign_lineage();
        }
        if self.server.inbox.has_mail() {
            self.workers.run_inline();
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
