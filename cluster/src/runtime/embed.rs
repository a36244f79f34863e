//! Starts the nodes of a pattern inside an application, and connects a client to them.
//!
//! The pattern crates create the [`Builder`]: see `raft::Client::builder`, `bully::Candidate::builder` and
//! `quorum::Store::builder`. It starts either a whole cluster on [`Threads`], or one node that reaches its peers over TCP.

mod directory;

use std::path::PathBuf;
use std::sync::Arc;

use crossbeam_channel::Receiver;
use serde::Serialize;
use serde::de::DeserializeOwned;

#[cfg(feature = "net")]
use super::net::{self, NetNode, Server};
use super::store::journals_in;
use super::threads::{Options, Refusal, Threads};
use crate::{Emitted, InvalidConfig, Members, Node, NodeId, Port};

/// The configuration of a pattern, which determines its node and its client.
pub trait Pattern {
    /// The node that applications run.
    type Node: Node<Record: Serialize + DeserializeOwned>;
    /// The client that applications use.
    type Client;

    /// Returns the configuration of a node in a cluster that `members` found.
    fn configure(&self, members: &Members) -> <Self::Node as Node>::Config;

    /// Creates the client for nodes that have just started.
    fn connect(&self, started: Started<'_, Self::Node>) -> Self::Client;

    /// Returns the step that makes the joining node `here` a full member, if the protocol needs one.
    fn promotion(
        _client: &Self::Client,
        _port: Arc<dyn Port<Self::Node>>,
        _here: NodeId,
    ) -> Option<Promote> {
        None
    }
}

/// One blocking attempt to make a node a full member.
pub type Promote = Box<dyn FnMut() -> Result<(), Box<dyn std::error::Error>> + Send>;

/// Describes the nodes that a [`Builder`] has started.
#[non_exhaustive]
pub struct Started<'a, N: Node> {
    /// The name of the cluster.
    pub cluster: &'a str,
    /// The nodes that run in this process.
    pub local: &'a [NodeId],
    /// The transport to all nodes.
    pub port: Arc<dyn Port<N>>,
    /// The events of the local nodes. Unread events accumulate until the receiver is dropped.
    pub events: Receiver<Emitted<N::Event>>,
}

/// The error returned when a [`Builder`] fails to start its nodes. Nothing is left running.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting is invalid.
    #[error(transparent)]
    Invalid(#[from] InvalidConfig),
    /// Too few nodes can open their data to form a majority. The fields describe one of the others.
    #[error("{0} cannot open its data: {1}")]
    Data(NodeId, Refusal),
    /// The server cannot use its directory or its address.
    #[cfg(feature = "net")]
    #[error(transparent)]
    Server(net::StartError),
}

#[cfg(feature = "net")]
impl From<net::StartError> for Error {
    fn from(error: net::StartError) -> Self {
        match error {
            net::StartError::Invalid(invalid) => Self::Invalid(invalid),
            error => Self::Server(error),
        }
    }
}

/// A client, and the cluster that runs on threads of this process.
pub type WithThreads<P> = (<P as Pattern>::Client, Threads<<P as Pattern>::Node>);

/// A client, and the server that runs in this process.
#[cfg(feature = "net")]
pub type WithServer<P> = (<P as Pattern>::Client, Server<<P as Pattern>::Node>);

/// Starts nodes, and returns a client together with their runtime.
///
/// Dropping the runtime stops the nodes, so bind it to a name such as `_nodes`, and not to `_`. The builder does not wait
/// for the other nodes, so calls can fail until enough of them run.
#[derive(Debug)]
#[must_use = "a builder does nothing until it starts the nodes"]
pub struct Builder<P> {
    cluster: String,
    pattern: P,
    directory: Option<PathBuf>,
    options: Option<Options>,
}

impl<P: Pattern> Builder<P> {
    /// Creates a builder for the cluster with the name `cluster`.
    pub fn new(cluster: &str, pattern: P) -> Self {
        Self { cluster: cluster.to_owned(), pattern, directory: None, options: None }
    }

    /// Sets the data directory of this process, which is created if it does not exist.
    pub fn directory(self, path: impl Into<PathBuf>) -> Self {
        Self { directory: Some(path.into()), ..self }
    }

    /// Sets the options of the nodes' threads.
    pub fn options(self, options: Options) -> Self {
        Self { options: Some(options), ..self }
    }

    /// Starts a whole cluster of `count` nodes in this process.
    ///
    /// Each node stores its data in a subdirectory such as `n1`, or in memory if there is no
    /// [`directory`](Self::directory).
    ///
    /// # Errors
    /// Fails if a setting is invalid, or if too many nodes cannot open their data.
    ///
    /// # Panics
    /// Panics if the operating system cannot start a thread.
    pub fn start(self, count: usize) -> Result<WithThreads<P>, Error> {
        let (members, options) = (Members::first(count)?, self.options.unwrap_or_default());
        let config = self.pattern.configure(&members);
        self.directory.iter().try_for_each(|path| directory::check_for_threads(path, &members))?;
        let threads = match self.directory {
            Some(path) => Threads::start_on(config, members.clone(), options, journals_in(path)),
            None => Threads::start(config, members.clone(), options),
        }?;
        let (port, events) = (threads.port(), threads.subscribe());
        if let Some((node, refusal)) = threads.fatal_refusal() {
            return Err(Error::Data(node, refusal));
        }
        let started = Started { cluster: &self.cluster, local: members.as_slice(), port, events };
        Ok((self.pattern.connect(started), threads))
    }
}

#[cfg(feature = "net")]
impl<P: Pattern<Node: NetNode>> Builder<P> {
    /// Starts the node `here`, which reaches the others over TCP. `nodes` lists all nodes, as in
    /// `1=db-1:7001,2=db-2:7001,3=db-3:7001`. The node needs a [`directory`](Self::directory) of its own.
    ///
    /// The node reads its data in the background, and [`Server::failed`] reports if it cannot. It listens only on a
    /// loopback address. For other addresses, enable TLS through [`serve_with`](Self::serve_with).
    ///
    /// # Errors
    /// Fails if a setting is invalid, or if the directory or the address cannot be used.
    ///
    /// # Panics
    /// Panics if the operating system cannot start a thread.
    pub fn serve(self, here: NodeId, nodes: &str) -> Result<WithServer<P>, Error> {
        self.serve_with(here, nodes, std::convert::identity)
    }

    /// Like [`serve`](Self::serve), but passes the server's builder to `configure`, which can set TLS, limits or a
    /// cluster to [join](net::Builder::join). In `raft` and `bully`, a node that joins with an empty directory
    /// becomes a voter in the background.
    ///
    /// # Errors
    /// Fails like [`serve`](Self::serve).
    pub fn serve_with(
        self,
        here: NodeId,
        nodes: &str,
        configure: impl FnOnce(net::Builder<P::Node>) -> net::Builder<P::Node>,
    ) -> Result<WithServer<P>, Error> {
        let expected = "a path, because a node that restarts without its data cannot vote";
        let directory =
            self.directory.ok_or_else(|| InvalidConfig::new("directory", "not set", expected))?;
        directory::check_for_server(&directory)?;
        let nodes = net::parse_nodes(nodes)?;
        let config = self.pattern.configure(&Members::new(nodes.iter().map(|(id, _)| *id))?);
        let builder = Server::builder(self.cluster.parse()?, here, config).embedded();
        let builder = self.options.into_iter().fold(builder, net::Builder::options);
        let server = configure(builder.nodes(nodes).directory(&directory)).start()?;
        let (events, port) = (server.subscribe(), server.port()?);
        let started =
            Started { cluster: &self.cluster, local: &[here], port: port.clone(), events };
        let client = self.pattern.connect(started);
        if net::promotion::is_automatic(&directory).map_err(net::StartError::from)?
            && let Some(promote) = P::promotion(&client, port, here)
        {
            server.complete_join(promote)?;
        }
        Ok((client, server))
    }
}
