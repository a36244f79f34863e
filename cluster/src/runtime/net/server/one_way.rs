//! Warns of connections that work in only one direction, which usually means that an address is wrong.

use std::collections::BTreeMap;

use super::state::ServerState;
use crate::NodeId;
use crate::net::logging;

/// The number of consecutive ticks after which the node warns.
const TICKS: u32 = 5;

/// For each node that cannot be reached at its listed address although it runs, the number of ticks since that began.
#[derive(Default)]
pub(crate) struct OneWay(BTreeMap<NodeId, u32>);

impl OneWay {
    /// Warns once of each node that has been unreachable for [`TICKS`] calls.
    pub(crate) fn tick(&mut self, server: &ServerState) {
        let (here, peers) = (server.here, server.peers.latest());
        let is_uncalled =
            server.peers().next().is_some() && !peers.links().any(|it| it.1.is_calling());
        let callers = peers.links().filter(|(_, link)| link.is_calling() && !link.is_open());
        let unreachable = callers.map(|it| it.0).chain(is_uncalled.then_some(here));
        let ticks = |id| self.0.get(&id).map_or(1, |it| it.saturating_add(1));
        self.0 = unreachable.map(|id| (id, ticks(id))).collect();
        for (&id, _) in self.0.iter().filter(|it| *it.1 == TICKS) {
            match peers.roster.address(id) {
                Some(address) if id == here => logging::uncalled(here, address),
                Some(address) => logging::unreachable_caller(id, address),
                None => {}
            }
        }
    }
}
