//! Support for nodes that run in separate processes over [`cluster::net`], and for their remote clients.

use std::sync::Arc;

use cluster::call::Caller;
use cluster::many::{GroupId, Many, Tagged};
use cluster::net::{Address, ClusterId, NetNode, Remote, Server, StartError};
use cluster::{NodeId, Port};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::node::TRANSFER_TIMEOUT;
use crate::observe::watch_port;
use crate::{Client, Event, Handle, Raft, Request, Service, StateMachine};

impl<S: StateMachine> Handle<S>
where
    Raft<S>: NetNode,
{
    /// Like [`Client::connect_to`], which replaces this function, but labels its metrics with the cluster's name.
    #[doc(hidden)]
    pub fn connect_to(cluster: &str, nodes: &str) -> Result<Self, StartError> {
        let group = cluster.parse::<ClusterId>()?.to_string();
        Ok(Self::over_group(Remote::builder_for(cluster, nodes)?.connect()?, &group))
    }

    /// Like [`connect_to`](Self::connect_to), with parsed arguments.
    #[doc(hidden)]
    pub fn connect(
        cluster: ClusterId,
        nodes: impl IntoIterator<Item = (NodeId, impl Into<Address>)>,
    ) -> Result<Self, StartError> {
        let group = cluster.to_string();
        Ok(Self::over_group(Remote::builder(cluster, nodes).connect()?, &group))
    }
}

/// Like [`Server::hand_over`], but for a server with many groups. Concurrently transfers each of `groups` that the server's
/// node leads.
pub fn hand_over_groups<S: StateMachine>(
    server: &Server<Many<Raft<S>>>,
    groups: impl IntoIterator<Item = GroupId>,
) where
    Many<Raft<S>>: NetNode<Request = Tagged<Request<S>>>,
{
    let Ok(port) = server.port() else { return };
    let caller = Caller::over(port);
    let ask = |group| {
        // Contact only this node, which rejects the request for groups that it does not lead.
        let request = Tagged { group, body: Request::Transfer { to: None } };
        caller.call(server.id(), request, TRANSFER_TIMEOUT)
    };
    let under_way: Vec<_> = groups.into_iter().map(ask).collect();
    under_way.into_iter().for_each(|call| drop(call.wait()));
}

/// Like [`Server::complete_join`], but for a server with many groups. Makes the server's node a voter of each of `groups`
/// in the background, or renews it if it replaces a lost voter.
///
/// # Errors
/// Fails with [`StartError::System`] if the operating system has run out of threads or file descriptors.
pub fn complete_join<S: StateMachine>(
    server: &Server<Many<Raft<S>>>,
    groups: impl IntoIterator<Item = GroupId>,
) -> Result<(), StartError>
where
    Many<Raft<S>>: NetNode,
{
    let (here, port): (_, Arc<dyn Port<_>>) = (server.id(), server.port()?);
    let handles = Handle::over_groups(&port, groups);
    server.complete_join(move || handles.iter().try_for_each(|group| group.promote(here)))
}

/// Reports the metrics and log events of a server's node through `metrics` and `tracing`, as a [`Group`](crate::Group)
/// does for its nodes. The reporting thread exits when the server stops.
///
/// # Errors
/// Fails with [`StartError::System`] if the operating system has run out of threads or file descriptors.
pub fn observe<S: StateMachine>(server: &Server<Raft<S>>) -> Result<(), StartError>
where
    Raft<S>: NetNode<Event = Event>,
{
    observe_through(server, server.port()?)
}

fn observe_through<S: StateMachine, N: NetNode<Event = Event>>(
    server: &Server<N>,
    port: Arc<dyn Port<Raft<S>>>,
) -> Result<(), StartError> {
    let group = server.cluster().to_string();
    let watch = watch_port(&group, server.subscribe(), &[server.id()], port);
    let failed =
        |source| StartError::System { attempt: "cannot watch the node".to_owned(), source };
    watch.map_err(failed)
}

impl<S: StateMachine> Service<S>
where
    S::Query: Serialize + DeserializeOwned,
    S::Answer: Serialize + DeserializeOwned,
{
    /// Reports the metrics and log events of a server that [`Client::builder`] has not started.
    ///
    /// # Errors
    /// Fails with [`StartError::System`] if the operating system has run out of threads or file descriptors.
    pub fn observe(server: &Server<Self>) -> Result<(), StartError> {
        observe_through(server, Self::core_port(server.port()?))
    }
}

impl<S: StateMachine> Client<S>
where
    Service<S>: NetNode,
{
    /// Creates a client for the cluster named `cluster`, whose nodes are listed as in `1=host:7001,2=host:7002`. The
    /// address of any one node, such as `host:7001`, is enough too.
    ///
    /// The client's metrics have the label `group="raft"`.
    ///
    /// The connections are established in the background. To use TLS or other limits, pass a [`Remote`] to
    /// [`over`](Self::over).
    ///
    /// # Errors
    /// Returns [`StartError::Invalid`] if the name or the [node list](cluster::net::parse_nodes) is invalid, and
    /// [`StartError::System`] if the operating system has run out of threads or file descriptors.
    ///
    /// # Examples
    /// ```no_run
    /// # use raft::{Client, Service, StateMachine, cluster::net::{NetNode, StartError}};
    /// # fn example<S: StateMachine>() -> Result<(), StartError> where Service<S>: NetNode {
    /// let client = Client::<S>::connect_to("orders", "1=db-1:7001,2=db-2:7001,3=db-3:7001")?;
    /// # Ok(()) }
    /// ```
    pub fn connect_to(cluster: &str, nodes: &str) -> Result<Self, StartError> {
        Ok(Self::over(Remote::builder_for(cluster, nodes)?.connect()?))
    }
}
