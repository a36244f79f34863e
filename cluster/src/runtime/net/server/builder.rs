//! The builder of a server.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;

use crossbeam_channel::unbounded;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::handle::Server;
use super::hosted::Configured;
use super::intake::{PLACE, RequestIntake};
use super::launch::Launch;
use super::peer_transport::PeerTransport;
use super::startup::{Listen, Setup};
use crate::net::address::Address;
use crate::net::error::StartError;
use crate::net::id::ClusterId;
use crate::net::limits::Limits;
use crate::net::node::NetNode;
#[cfg(feature = "tls")]
use crate::net::transport::tls::Tls;
use crate::runtime::store::{Journal, Opened, Store};
use crate::runtime::threads::Options;
use crate::runtime::threads::host::{self, Host};
use crate::runtime::threads::mailbox::Mailbox;
use crate::runtime::threads::scheduler::Scheduler;
use crate::runtime::threads::storage::{Opener, Storage, opener};
use crate::runtime::threads::workers::WorkerPool;
use crate::{InvalidConfig, NodeId, Rng, Settings};

/// Configures and starts a [`Server`].
///
/// | setting | default |
/// |---|---|
/// | [`node`](Builder::node), required for each member, including this node | none |
/// | [`join`](Builder::join), in place of the other members | none |
/// | [`listen`](Builder::listen) or [`listener`](Builder::listener) | this node's address in the member list |
/// | [`directory`](Builder::directory) | none: records are kept in memory |
/// | [`limits`](Builder::limits) | [`Limits::default`] |
/// | [`options`](Builder::options) | [`Options::default`], except that `spins` is 0 |
/// | [`settings`](Builder::settings) | those of the [protocol](crate::Node::settings) |
/// | `tls` | none: the server listens on loopback only |
/// | `grant` | none: every client has all roles |
/// | [`insecurely`](Builder::insecurely) | off |
#[must_use = "a server runs once it is started"]
pub struct Builder<N: NetNode> {
    config: N::Config,
    storage: Option<Opener<N::Record>>,
    options: Options,
    setup: Setup,
}

impl<N: NetNode> Server<N> {
    /// Returns a builder for node `here` of `cluster`.
    pub fn builder(cluster: ClusterId, here: NodeId, config: N::Config) -> Builder<N> {
        // Do not spin: the next input comes from the network or the disk, so it rarely arrives that soon, and other
        // processes can use the CPU time.
        let options = Options { spins: 0, ..Options::default() };
        Builder { config, storage: None, options, setup: Setup::new(cluster, here) }
    }
}

impl<N: NetNode> Builder<N> {
    /// Adds the member `id`, with the address at which peers and clients reach it. The address is a [`SocketAddr`], or
    /// an [`Address`], which may contain a host name. Call this for every member, including this node.
    ///
    /// A stored [change of the roster](crate::net#the-roster) overrides the address, unless the address differs from that of
    /// the previous start. A new address of this node then reaches the whole cluster. A new address of a peer is only tried
    /// by this node, in turn with the stored address.
    pub fn node(mut self, id: NodeId, address: impl Into<Address>) -> Self {
        self.setup.nodes.push((id, address.into()));
        self
    }

    /// Adds several members, like [`node`](Builder::node).
    pub fn nodes(mut self, nodes: impl IntoIterator<Item = (NodeId, impl Into<Address>)>) -> Self {
        self.setup.nodes.extend(nodes.into_iter().map(|(id, address)| (id, address.into())));
        self
    }

    /// Joins the running cluster that has a node at `address`. Call this repeatedly to give alternatives.
    ///
    /// Pass this node's own address to [`node`](Builder::node), unless the cluster already lists it. The first
    /// [`start`](Builder::start) blocks for at most 30 seconds, until a majority has added this node to the
    /// [roster](crate::net#the-roster). Call this method in later starts too. They use the stored roster, so
    /// `address` need not be reachable.
    ///
    /// The node [never founds a cluster](crate::Node::joining). It has no vote until the protocol adds it: see
    /// [`Server::complete_join`].
    pub fn join(mut self, address: impl Into<Address>) -> Self {
        self.setup.seeds.push(address.into());
        self
    }

    /// Sets the nodes for a start with [`join`](Builder::join) in a directory that has data.
    #[cfg(feature = "cli")]
    pub(crate) fn founders(mut self, nodes: impl Iterator<Item = (NodeId, Address)>) -> Self {
        self.setup.founders.extend(nodes);
        self
    }

    /// Lets a start that waits to [`join`](Builder::join) fail once `flag` is set.
    #[cfg(feature = "cli")]
    pub(crate) fn cancelled_by(mut self, flag: Arc<std::sync::atomic::AtomicBool>) -> Self {
        self.setup.is_cancelled = Some(flag);
        self
    }

    pub(crate) fn embedded(mut self) -> Self {
        self.setup.is_embedded = true;
        self
    }

    /// Listens on `address` instead of this node's address in the member list.
    ///
    /// By default, a host name in that list is resolved at startup. On some machines the machine's own name resolves to
    /// a loopback address, which other machines cannot reach.
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.setup.listen = Some(Listen::At(address.into()));
        self
    }

    /// Uses an already bound listener.
    pub fn listener(mut self, listener: TcpListener) -> Self {
        self.setup.listen = Some(Listen::By(listener));
        self
    }

    /// Stores the node's WAL and metadata file in this directory, which must not be shared with another node.
    ///
    /// The directory is created if it does not exist. If it is on a volume that may be mounted late, check the mount
    /// first, or the node will start empty.
    pub fn directory(self, path: impl Into<PathBuf>) -> Self
    where
        N::Record: Serialize + DeserializeOwned,
    {
        let path = path.into();
        let journal = path.join("journal");
        let own = journal.clone();
        let mut builder = self.directory_on(path, move || Journal::open_for_server(&own));
        builder.setup.journal = Some(journal);
        builder
    }

    /// Stores the node's records in a custom store. `open` is called on the node's thread at every boot. The metadata
    /// file is stored in `path`, which must not be shared with another node.
    pub fn directory_on<S: Store<N::Record> + 'static>(
        mut self,
        path: impl Into<PathBuf>,
        open: impl Fn() -> Opened<S, N::Record> + Send + Sync + 'static,
    ) -> Self {
        self.setup.directory = Some(path.into());
        self.storage = Some(opener(move |_| open()));
        self.setup.journal = None;
        self
    }

    /// Sets the resource limits and timeouts.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.setup.limits = limits;
        self
    }

    /// Sets the options of the node's thread.
    pub fn options(mut self, options: Options) -> Self {
        self.options = options;
        self
    }

    /// Adds application settings that must be equal on all nodes, in addition to those of the
    /// [protocol](crate::Node::settings).
    pub fn settings(mut self, settings: Settings) -> Self {
        self.setup.settings = self.setup.settings.and(settings);
        self
    }

    /// Plants `bug`, for tests of the failure suite.
    #[cfg(feature = "mutants")]
    pub fn plant_bug(mut self, bug: crate::net::Bug) -> Self {
        self.setup.planted = crate::net::mutants::Planted::of(bug);
        self
    }

    /// Enables TLS with this certificate. Peers and clients must present certificates from the same authority.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.setup.tls = Some(tls);
        self
    }

    /// Grants `role` to the clients whose certificates are valid for the DNS name `name`. Requires [`tls`](Builder::tls).
    ///
    /// Once any role is granted, the server rejects each request for which its client lacks the
    /// [required role](crate::Node::access). The certificates of nodes have all roles. Each server checks only its own
    /// clients, so grant the same roles on all servers.
    #[cfg(feature = "tls")]
    pub fn grant(mut self, name: impl Into<String>, role: crate::Access) -> Self {
        self.setup.roles.0.push((name.into(), role));
        self
    }

    /// Sets the name resolver, for tests.
    #[doc(hidden)]
    pub fn resolver(mut self, resolve: fn(&str) -> io::Result<Vec<SocketAddr>>) -> Self {
        self.setup.resolve = resolve;
        self
    }

    /// Allows listening on a non-loopback address without TLS. Anyone who can reach the address can act as a client or
    /// as a node.
    pub fn insecurely(mut self) -> Self {
        self.setup.insecurely = true;
        self
    }

    /// Starts the server. The node boots and connects to its peers in the background. Use [`state`](Server::state) to
    /// check its progress.
    ///
    /// A node that lists only itself blocks for up to a second in an empty directory. The start fails if a running cluster
    /// with the same name contacts the node as its member in that time. The first start after
    /// [`forget_lost`](crate::net::forget_lost) blocks in the same way, and fails if the lost nodes still serve. An empty
    /// [founder](crate::Node::founders) also waits for the other listed nodes, for about a second if they are not running.
    ///
    /// # Errors
    /// Returns a [`StartError`] that names the invalid setting or the failed operation. Nothing is left running.
    pub fn start(self) -> Result<Server<N>, StartError> {
        let Self { config, storage, options, setup } = self;
        if options.batch_max == 0 {
            return Err(InvalidConfig::new("batch_max", 0, "at least 1").into());
        }
        let config = if setup.is_newcomer()? { N::joining(config) } else { config };
        let startup = setup.prepare(Box::new(Configured::<N>(config.clone())))?;
        let config = if startup.is_late { N::joining(config) } else { config };

        let (here, start) = (startup.setup.here, platform::now());
        let (sender, inbox) = unbounded();
        let scheduler = Arc::new(Scheduler::new(1, start));
        let mailbox = Mailbox::new(PLACE, sender, Arc::clone(&scheduler));
        let intake = RequestIntake { mailbox, gate: Arc::default() };
        let members = startup.members.clone();
        let launch = Launch::new(startup, Arc::new(intake.quiet()))?;
        let transport = PeerTransport {
            here,
            peers: Arc::clone(&launch.state.peers),
            dirty: Vec::new(),
            mailbox: intake.mailbox.quiet(),
            answers: Arc::clone(&launch.answers),
            disk: launch.state.admission.disk().cloned(),
            has_no_log: false,
        };
        let host = Host::new(host::Start {
            id: here,
            config,
            members,
            start,
            batch_max: options.batch_max,
            storage: storage.map_or_else(Storage::memory, Storage::store),
            inbox,
            waker: Arc::new(intake.mailbox.clone()).into(),
            transport: Box::new(transport),
            notice: host::FailureNotice::default(),
            rng: Rng::from_seed(options.seed).fork(u64::from(here.get())),
        });
        let workers = Arc::new(WorkerPool::new(scheduler, vec![host], options.spins));
        let running = launch.start(workers.clone())?;
        Ok(Server { intake, workers, running })
    }
}
