//! The ways in which an application starts a node as a server.

use std::path::PathBuf;
use std::sync::Arc;

use cluster::many::{self, Many};
use cluster::net::{self, Address, NetNode, Server};
use cluster::{NodeId, Port};
use raft::groups::hand_over_groups;
use raft::{CallError, Change, Client, Config, Handle, Raft, Service};

use super::list::{AnyList, List};
use crate::site::{CLUSTER, DATA};

/// A configuration from which servers start.
pub(super) trait Deployment: Sized {
    type List: AnyList;
    type Node: NetNode;

    /// Starts a server. A server that joins becomes a voter in the background.
    fn serve(&self, launch: Launch) -> anyhow::Result<Member<Self>>;

    /// Transfers the leadership of `server` before it stops.
    fn hand_over(&self, server: &Server<Self::Node>);
}

/// A running server, and a handle for each of its groups.
pub(super) struct Member<D: Deployment> {
    pub(super) handles: Vec<Handle<D::List>>,
    pub(super) server: Server<D::Node>,
}

/// The arguments of one server.
#[derive(Clone, Copy)]
pub(super) struct Launch {
    pub(super) id: NodeId,
    /// The server's list has the nodes from 1 to this id.
    pub(super) listed: u32,
    /// Whether the server joins through the first node.
    pub(super) joins: bool,
}

impl Launch {
    fn nodes(self) -> String {
        Vec::from_iter((1..=self.listed).map(|id| format!("{id}={}", address(id)))).join(",")
    }

    fn configure<N: NetNode>(self, builder: net::Builder<N>) -> net::Builder<N> {
        if self.joins { builder.join(address(1)) } else { builder }.insecurely()
    }
}

fn address(id: u32) -> Address {
    format!("db-1:{}", 7000 + id).parse().expect("the address has a host and a port")
}

/// Returns the data directory of a server.
pub(super) fn directory(id: NodeId) -> PathBuf {
    format!("{DATA}/{}", id.get()).into()
}

impl<S: AnyList> Deployment for Config<S> {
    type List = S;
    type Node = Service<S>;

    fn serve(&self, launch: Launch) -> anyhow::Result<Member<Self>> {
        let (client, server) = Client::builder(CLUSTER, self.clone())
            .directory(directory(launch.id))
            .serve_with(launch.id, &launch.nodes(), |it| launch.configure(it))?;
        Ok(Member { handles: vec![Handle::clone(&client)], server })
    }

    fn hand_over(&self, server: &Server<Self::Node>) {
        server.hand_over();
    }
}

impl Deployment for many::Config<Config<List>> {
    type List = List;
    type Node = Many<Raft<List>>;

    fn serve(&self, launch: Launch) -> anyhow::Result<Member<Self>> {
        let builder = Server::builder(CLUSTER.parse()?, launch.id, self.clone())
            .nodes(net::parse_nodes(&launch.nodes())?)
            .directory(directory(launch.id));
        let server = launch.configure(builder).start()?;
        let port: Arc<dyn Port<Self::Node>> = server.port()?;
        let handles = Handle::over_groups(&port, self.groups());
        let groups = handles.clone();
        server.complete_join(move || groups.iter().try_for_each(|it| promote(it, launch.id)))?;
        Ok(Member { handles, server })
    }

    fn hand_over(&self, server: &Server<Self::Node>) {
        hand_over_groups(server, self.groups());
    }
}

/// Makes `id` a voter of one group, on its current disk.
fn promote(group: &Handle<List>, id: NodeId) -> Result<(), CallError> {
    let disk = group.status(id).wait()?.disk;
    if !group.change(Change::AddVoter(id)).wait()?.votes_on(id, disk) {
        group.change(Change::Renew(id)).wait()?;
    }
    Ok(())
}
