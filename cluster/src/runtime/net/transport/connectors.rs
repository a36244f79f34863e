//! The outbound connections of a server or client, which follow its roster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use platform::net::{Event, Token};

use super::connector::{Connector, ConnectorEvents};
use super::context::NetContext;
use super::reactor::{Handler, LoopContext};
use crate::NodeId;
use crate::net::address::Address;
use crate::runtime::jitter;

/// The token of the first connector. Lower tokens belong to a server's acceptor.
pub(crate) const FIRST_TOKEN: Token = Token(usize::MAX / 2);

/// A node to stay connected to.
pub(crate) struct Target {
    pub(crate) line: Arc<dyn ConnectorEvents>,
    /// The addresses to try in turn. Never empty.
    pub(crate) addresses: Vec<Address>,
}

pub(crate) struct Connectors {
    by_node: BTreeMap<NodeId, Connector>,
    next_token: Token,
    net: Arc<NetContext>,
}

impl Connectors {
    pub(crate) fn new(net: &Arc<NetContext>) -> Self {
        Self { by_node: BTreeMap::new(), next_token: FIRST_TOKEN, net: Arc::clone(net) }
    }

    /// Connects to `targets`, and closes all other connections.
    pub(crate) fn retarget(&mut self, targets: Vec<(NodeId, Target)>) {
        let mut before = std::mem::take(&mut self.by_node);
        for (id, Target { line, addresses }) in targets {
            let connector = match before.remove(&id) {
                Some(mut connector) if Arc::ptr_eq(&connector.line, &line) => {
                    connector.set_addresses(addresses);
                    connector
                }
                replaced => {
                    replaced.into_iter().for_each(|mut connector| connector.close());
                    let token = self.next_token;
                    self.next_token.0 += 1;
                    Connector::new(line, (id, addresses), token, jitter(), Arc::clone(&self.net))
                }
            };
            self.by_node.insert(id, connector);
        }
        before.values_mut().for_each(Connector::close);
    }

    pub(crate) fn get_mut(&mut self, id: NodeId) -> Option<&mut Connector> {
        self.by_node.get_mut(&id)
    }
}

impl Handler for Connectors {
    fn on_ready(&mut self, cx: &mut LoopContext<'_>, event: &Event) {
        if let Some(connector) = self.by_node.values_mut().find(|it| it.token() == event.token) {
            connector.on_ready(cx, event);
        }
    }

    fn on_tick(&mut self, cx: &mut LoopContext<'_>) -> Option<Instant> {
        self.by_node.values_mut().filter_map(|connector| connector.on_tick(cx)).min()
    }

    fn close(&mut self) {
        self.by_node.values_mut().for_each(Connector::close);
    }
}
