//! A leaderless cluster of three nodes. Clients are spread over all nodes.

use std::net::SocketAddr;
use std::time::Duration;

use crate::clients::{self, Wire};
use crate::measured::Measured;
use crate::nodes::NODES;
use crate::process::Process;
use crate::served::{Served, Work};

pub(crate) struct Equals<W> {
    pub(crate) processes: Vec<Process>,
    /// The client address of each node.
    pub(crate) doors: [SocketAddr; NODES],
    pub(crate) wire: W,
}

impl<W: Wire> Served for Equals<W> {
    fn drive(&mut self, work: Work, clients: usize, span: Duration) -> anyhow::Result<Measured> {
        let servers = self.processes.iter().map(Process::id).collect();
        clients::drive(&mut self.wire, &self.doors, servers, work, clients, span)
    }
}
