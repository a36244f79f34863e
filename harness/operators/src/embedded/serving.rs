//! The ways in which an application starts a node as a server.

use std::path::PathBuf;
use std::sync::Arc;

use cluster::many::{self, Many};
use cluster::net::{self, Address, Limits, NetNode, Server};
use cluster::{NodeId, Port};
use raft::groups::{complete_join, hand_over_groups};
use raft::{Client, Config, Handle, Raft, Service};

use super::list::{AnyList, List};
use crate::site::{CLUSTER, DATA};

/// A configuration from which servers start.
pub(super) trait Serve: Sized {
    type List: AnyList;
    type Node: NetNode;

    /// Starts a server. A server that joins becomes a voter in the background.
    fn serve(&self, arguments: Arguments) -> anyhow::Result<Member<Self>>;

    /// Transfers the leadership of `server` before it stops.
    fn hand_over(&self, server: &Server<Self::Node>);
}

/// A running server, and a handle for each of its groups.
pub(super) struct Member<C: Serve> {
    pub(super) handles: Vec<Handle<C::List>>,
    /// Absent if the server has several groups.
    pub(super) client: Option<Client<C::List>>,
    pub(super) server: Server<C::Node>,
}

/// The arguments of one server.
#[derive(Clone, Copy)]
pub(super) struct Arguments {
    pub(super) id: NodeId,
    /// The server's list has the nodes from 1 to this id.
    pub(super) listed: u32,
    /// The node through which the server joins.
    pub(super) seed: Option<u32>,
    pub(super) link_max: usize,
}

impl Arguments {
    fn nodes(self) -> String {
        Vec::from_iter((1..=self.listed).map(|id| format!("{id}={}", address(id)))).join(",")
    }

    fn configure<N: NetNode>(self, builder: net::Builder<N>) -> net::Builder<N> {
        let builder = builder.limits(Limits { link_max: self.link_max, ..Limits::default() });
        self.seed.map(address).into_iter().fold(builder, net::Builder::join).insecurely()
    }
}

fn address(id: u32) -> Address {
    format!("db-1:{}", 7000 + id).parse().expect("the address has a host and a port")
}

/// Returns the data directory of a server.
pub(super) fn directory(id: NodeId) -> PathBuf {
    format!("{DATA}/{}", id.get()).into()
}

impl<S: AnyList> Serve for Config<S> {
    type List = S;
    type Node = Service<S>;

    fn serve(&self, arguments: Arguments) -> anyhow::Result<Member<Self>> {
        let (client, server) = Client::builder(CLUSTER, self.clone())
            .directory(directory(arguments.id))
            .serve_with(arguments.id, &arguments.nodes(), |it| arguments.configure(it))?;
        Ok(Member { handles: vec![Handle::clone(&client)], client: Some(client), server })
    }

    fn hand_over(&self, server: &Server<Self::Node>) {
        server.hand_over();
    }
}

impl Serve for many::Config<Config<List>> {
    type List = List;
    type Node = Many<Raft<List>>;

    fn serve(&self, arguments: Arguments) -> anyhow::Result<Member<Self>> {
        let builder = Server::builder(CLUSTER.parse()?, arguments.id, self.clone())
            .nodes(net::parse_nodes(&arguments.nodes())?)
            .directory(directory(arguments.id));
        let server = arguments.configure(builder).start()?;
        let port: Arc<dyn Port<Self::Node>> = server.port()?;
        let handles = Handle::over_groups(&port, self.groups());
        complete_join(&server, self.groups())?;
        Ok(Member { handles, client: None, server })
    }

    fn hand_over(&self, server: &Server<Self::Node>) {
        hand_over_groups(server, self.groups());
    }
}
