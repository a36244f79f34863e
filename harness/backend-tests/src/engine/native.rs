//! A cluster of `dlock`'s own nodes.

use std::io::{self, BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use cluster::command::say;
use cluster::net::{ClusterId, Server};
use dlock::{Config, ServiceNode};
use engines::Port;
use failures::processes::Relays;

use super::Engine;
use crate::child::{Child, Host, Task};
use crate::network::{host, node, to_servers, url};

pub(crate) const NODES: usize = 3;
const CLUSTER: &str = "suite";
/// Longer than the default, so that a busy machine causes no elections.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(600);
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

struct Native {
    nodes: Vec<Child>,
    addresses: Vec<SocketAddr>,
    _ports: Vec<Port>,
}

pub(crate) fn start(relays: &mut Relays) -> Result<Box<dyn Engine>> {
    let ports = (0..NODES).map(|_| Port::reserve()).collect::<io::Result<Vec<_>>>()?;
    let addresses: Vec<_> = ports.iter().map(Port::address).collect();
    let node = |index| {
        Child::new(Task::Node { index, peers: to_servers(relays, host(index), &addresses)? })
    };
    let mut nodes = (0..NODES).map(node).collect::<Result<Vec<_>>>()?;
    nodes.iter_mut().try_for_each(Child::start)?;
    Ok(Box::new(Native { nodes, addresses, _ports: ports }))
}

/// Runs a node. For each line of standard input, prints whether the node is the leader.
pub(crate) fn serve(index: usize, peers: &[SocketAddr]) -> Result<()> {
    let config = Config::default()
        .with_election_timeout(ELECTION_TIMEOUT..=2 * ELECTION_TIMEOUT)
        .with_heartbeat(ELECTION_TIMEOUT / 5);
    let server = Server::<ServiceNode>::builder(ClusterId::new(CLUSTER)?, node(index), config)
        .nodes((0..).map(node).zip(peers.iter().copied()))
        .directory("data")
        .start()?;
    for _ in io::stdin().lines().map_while(Result::ok) {
        say!("{}", server.state().leads())?;
    }
    Ok(())
}

fn leads(node: &Child) -> Result<bool> {
    let (mut socket, mut reply) = (node.socket()?, String::new());
    socket.set_read_timeout(Some(QUERY_TIMEOUT))?;
    writeln!(socket)?;
    BufReader::new(socket).read_line(&mut reply)?;
    Ok(reply.trim().parse()?)
}

impl Engine for Native {
    fn servers(&mut self) -> Vec<&mut dyn Host> {
        self.nodes.iter_mut().map(|it| it as &mut dyn Host).collect()
    }

    fn url(&self, relays: &mut Relays, client: usize) -> Result<String> {
        Ok(format!("{}/{CLUSTER}", url("dlock", &to_servers(relays, client, &self.addresses)?)))
    }

    fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| leads(node).unwrap_or(false))
    }
}
