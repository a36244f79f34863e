//! The configuration and startup of a server.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use crossbeam_channel::unbounded;
use mio::Token;
use serde::Serialize;
use serde::de::DeserializeOwned;
use socket2::SockRef;
use wal::Wal;

use super::acceptor::{Acceptor, AcceptorContext};
use super::address::{self, Address, Resolve};
use super::admission::{self, Admission, Finding};
use super::boot::{BootId, Initiator};
use super::budget::Budget;
use super::client::ClientBudgets;
use super::connector::{Connector, NetContext};
use super::data_dir::DataDir;
use super::disk::Disk;
use super::id::{ClusterId, Incarnation};
use super::intake::{PLACE, RequestIntake};
use super::limits::Limits;
use super::logging;
use super::mutants::Planted;
use super::peer_link::{PeerLink, PeerTransport};
use super::reactor::PreparedLoop;
use super::server::Server;
use super::server_handler::ServerHandler;
use super::server_state::ServerState;
use super::ticker::Ticker;
use super::tls::Tls;
use super::unsent::Unsent;
use super::{NetNode, StartError, jitter, node_map};
use crate::runtime::spawn_thread;
use crate::runtime::store::{Journal, Opened, Store};
use crate::runtime::threads::host::{self, Host};
use crate::runtime::threads::mailbox::{Control, Mail, Mailbox};
use crate::runtime::threads::scheduler::Scheduler;
use crate::runtime::threads::storage::{Opener, Storage, opener};
use crate::runtime::threads::workers::WorkerPool;
use crate::runtime::threads::{Options, Refusal};
use crate::{InvalidConfig, Members, NodeId, Rng, Settings};

/// The length of a listener's queue of pending connections.
pub(crate) const BACKLOG: i32 = 4096;

/// Configures and starts a [`Server`].
///
/// | setting | default |
/// |---|---|
/// | [`node`](Builder::node), required for each member, including this node | none |
/// | [`listen`](Builder::listen) or [`listener`](Builder::listener) | this node's address in the member list |
/// | [`directory`](Builder::directory) | none: records are kept in memory |
/// | [`limits`](Builder::limits) | [`Limits::default`] |
/// | [`options`](Builder::options) | [`Options::default`], except that `spins` is 0 |
/// | [`settings`](Builder::settings) | those of the [protocol](crate::Node::settings) |
/// | `tls` | none: the server listens on loopback only |
/// | [`insecurely`](Builder::insecurely) | off |
#[must_use = "a server runs once it is started"]
pub struct Builder<N: NetNode> {
    config: N::Config,
    cluster: ClusterId,
    here: NodeId,
    nodes: Vec<(NodeId, Address)>,
    listen: Option<Listen>,
    directory: Option<(PathBuf, Opener<N::Record>)>,
    /// The path of the WAL, if the node uses the built-in WAL rather than a custom store.
    journal: Option<PathBuf>,
    limits: Limits,
    options: Options,
    tls: Option<Tls>,
    resolve: Resolve,
    insecurely: bool,
    settings: Settings,
    planted: Planted,
}

/// The result of claiming a node's directory for one start.
struct Claim {
    boot_id: BootId,
    /// Whether the node starts without records.
    is_empty: bool,
    directory: Option<(DataDir, Arc<Disk>)>,
}

/// The address to bind, or an existing listener.
enum Listen {
    At(Address),
    By(TcpListener),
}

impl<N: NetNode> Server<N> {
    /// Returns a builder for node `here` of `cluster`.
    pub fn builder(cluster: ClusterId, here: NodeId, config: N::Config) -> Builder<N> {
        Builder {
            config,
            cluster,
            here,
            nodes: Vec::new(),
            listen: None,
            directory: None,
            journal: None,
            limits: Limits::default(),
            // Do not spin: the next input comes from the network or the disk, so it rarely arrives that soon, and other
            // processes can use the CPU time.
            options: Options { spins: 0, ..Options::default() },
            tls: None,
            resolve: address::resolve,
            insecurely: false,
            settings: Settings::new(),
            planted: Planted::default(),
        }
    }
}

impl<N: NetNode> Builder<N> {
    /// Adds the member `id`, with the address at which peers and clients reach it. The address is a [`SocketAddr`], or
    /// an [`Address`], which may contain a host name. Call this for every member, including this node.
    pub fn node(mut self, id: NodeId, address: impl Into<Address>) -> Self {
        self.nodes.push((id, address.into()));
        self
    }

    /// Adds several members, like [`node`](Builder::node).
    pub fn nodes(mut self, nodes: impl IntoIterator<Item = (NodeId, impl Into<Address>)>) -> Self {
        self.nodes.extend(nodes.into_iter().map(|(id, address)| (id, address.into())));
        self
    }

    /// Listens on `address` instead of this node's address in the member list.
    ///
    /// By default, a host name in that list is resolved at startup. On some machines the machine's own name resolves to
    /// a loopback address, which other machines cannot reach.
    pub fn listen(mut self, address: SocketAddr) -> Self {
        self.listen = Some(Listen::At(address.into()));
        self
    }

    /// Uses an already bound listener.
    pub fn listener(mut self, listener: TcpListener) -> Self {
        self.listen = Some(Listen::By(listener));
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
        builder.journal = Some(journal);
        builder
    }

    /// Stores the node's records in a custom store. `open` is called on the node's thread at every boot. The metadata
    /// file is stored in `path`, which must not be shared with another node.
    pub fn directory_on<S: Store<N::Record> + 'static>(
        mut self,
        path: impl Into<PathBuf>,
        open: impl Fn() -> Opened<S, N::Record> + Send + Sync + 'static,
    ) -> Self {
        self.directory = Some((path.into(), opener(move |_| open())));
        self.journal = None;
        self
    }

    /// Sets the resource limits and timeouts.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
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
        self.settings = self.settings.and(settings);
        self
    }

    /// Plants `bug`, for tests of the failure suite.
    #[cfg(feature = "mutants")]
    pub fn plant_bug(mut self, bug: super::Bug) -> Self {
        self.planted = Planted::of(bug);
        self
    }

    /// Enables TLS with this certificate. Peers and clients must present certificates from the same authority.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Sets the name resolver, for tests.
    #[doc(hidden)]
    pub fn resolver(mut self, resolve: fn(&str) -> io::Result<Vec<SocketAddr>>) -> Self {
        self.resolve = resolve;
        self
    }

    /// Allows listening on a non-loopback address without TLS. Anyone who can reach the address can act as a client or
    /// as a node.
    pub fn insecurely(mut self) -> Self {
        self.insecurely = true;
        self
    }

    /// Starts the server. The node boots and connects to its peers in the background. Use [`state`](Server::state) to
    /// check its progress.
    ///
    /// # Errors
    /// Returns a [`StartError`] that names the invalid setting or the failed operation. Nothing is left running.
    pub fn start(mut self) -> Result<Server<N>, StartError> {
        let (members, nodes) = node_map(std::mem::take(&mut self.nodes))?;
        self.validate(&members)?;
        let own = members.index_of(self.here).map(|place| &nodes[place].1).expect("validated");
        let listen = self.listen.take().unwrap_or_else(|| Listen::At(own.clone()));
        let listener = listen.bind(self.resolve, self.tls.is_some() || self.insecurely)?;
        // Claim the directory before announcing a new incarnation. Otherwise peers would refuse a server that is
        // already running there.
        let directory = self.directory.as_ref().map(|(path, _)| path.as_path());
        let claim =
            Claim::new(directory, self.journal.as_deref(), &self.cluster, self.here, N::PATTERN)?;
        let settings = N::settings(&self.config, &members).and(self.settings.clone());
        let settings = admission::declared(&settings, claim.is_empty)?;
        let initiator = Initiator::Node { id: self.here, boot_id: claim.boot_id };
        let net = Arc::new(NetContext {
            cluster: self.cluster.clone(),
            pattern: N::PATTERN,
            initiator,
            budget: Budget::new(self.limits.memory_max),
            counters: Arc::default(),
            tls: self.tls.clone(),
            resolve: self.resolve,
            limits: self.limits.clone().within_files(),
        });
        let launched = self.launch(members, nodes, listener, claim, net, settings);
        launched.map_err(StartError::system("cannot start the server"))
    }

    fn validate(&self, members: &Members) -> Result<(), InvalidConfig> {
        if !members.contains(self.here) {
            let named: Vec<_> = members.iter().map(|node| node.to_string()).collect();
            let expected = format!("{} too, which is this node", self.here);
            return Err(InvalidConfig::new("nodes", named.join(", "), expected));
        }
        if self.options.batch_max == 0 {
            return Err(InvalidConfig::new("batch_max", 0, "at least 1"));
        }
        self.limits.validate()?;
        if let Some(tls) = &self.tls {
            tls.check(&self.cluster)?;
        }
        N::validate(&self.config, members)?;
        let (frame_max, message_max) = (self.limits.frame_max, N::message_max(&self.config));
        if frame_max < message_max {
            let expected = format!("at least {message_max}, the largest message of this node");
            return Err(InvalidConfig::new("frame_max", frame_max, expected));
        }
        Ok(())
    }

    fn launch(
        self,
        members: Members,
        nodes: Vec<(NodeId, Address)>,
        (listener, addr): (mio::net::TcpListener, SocketAddr),
        Claim { boot_id, directory, .. }: Claim,
        net: Arc<NetContext>,
        settings: Vec<(&'static str, String)>,
    ) -> io::Result<Server<N>> {
        let (data_dir, disk) = directory.unzip();
        let prepared = PreparedLoop::new()?;
        let (sender, inbox) = unbounded();
        let start = Instant::now();
        let scheduler = Arc::new(Scheduler::new(1, start));
        let intake = RequestIntake::new(Mailbox::new(PLACE, sender, Arc::clone(&scheduler)));
        let answers = Arc::new(Unsent::new(prepared.waker()));
        let mailbox = intake.mailbox.quiet();
        let report = move |finding| {
            let _ = mailbox.send(match finding {
                Finding::Replaced => Mail::DiskReplaced,
                Finding::Stale(error) => Mail::Control(Control::Refuse(Refusal::Closed(error))),
            });
        };
        let disks = (disk.clone(), N::TRACKS_DISKS);
        let admission = Arc::new(Admission::new(self.here, settings, disks, self.planted, report));
        let peer_link = |id| {
            let (admission, counters) = (Arc::clone(&admission), Arc::clone(&net.counters));
            let mailbox = intake.mailbox.quiet();
            let ended = move |node| drop(mailbox.send(Mail::Ended { node }));
            Arc::new(PeerLink::new(id, admission, counters, self.limits.link_max, ended))
        };
        let links: Vec<_> =
            members.iter().map(|id| (id != self.here).then(|| peer_link(id))).collect();
        let mut rng = Rng::from_seed(self.options.seed);
        let mut jitter = jitter();
        let mut connectors = Vec::new();
        for (place, (node, peer_link)) in nodes.iter().zip(&links).enumerate() {
            let Some(peer_link) = peer_link else { continue };
            let rng = jitter.fork(place as u64);
            let net = Arc::clone(&net);
            connectors.push(Connector::new(
                Arc::clone(peer_link),
                node.clone(),
                Token(place),
                rng,
                net,
            ));
        }
        let context = AcceptorContext {
            here: self.here,
            boot_id,
            members: members.clone(),
            admission: Arc::clone(&admission),
            intake: intake.quiet(),
            answers: Arc::clone(&answers),
            net: Arc::clone(&net),
            budgets: ClientBudgets::of(&net.budget),
        };
        let acceptor = Acceptor::open(context, listener, prepared.registry(), members.count())?;
        let transport = PeerTransport {
            here: self.here,
            members: members.clone(),
            links: links.clone(),
            dirty: Vec::new(),
            mailbox: intake.mailbox.quiet(),
            answers,
            disk: disk.clone(),
        };
        let host = host::Start {
            id: self.here,
            config: self.config,
            members: members.clone(),
            start,
            batch_max: self.options.batch_max,
            storage: self.directory.map_or_else(Storage::memory, |(_, open)| Storage::store(open)),
            inbox,
            waker: Arc::new(intake.mailbox.clone()).into(),
            transport: Box::new(transport),
            notice: host::FailureNotice::default(),
            // Completions are not polled here, because each request has its own reply handle.
            polled: unbounded().0,
            rng: rng.fork(u64::from(self.here.get())),
        };
        let workers =
            Arc::new(WorkerPool::new(scheduler, vec![Host::new(host)], self.options.spins));
        let mailbox = intake.mailbox.quiet();
        let server_handler =
            ServerHandler { acceptor, connectors, mailbox, workers: Arc::clone(&workers) };
        let peers = links.iter().flatten().cloned().collect();
        let ticker = disk.map(|disk| Ticker::start(self.here, disk, peers)).transpose()?;
        let reactor = prepared.start(&format!("net {}", self.here), server_handler)?;
        let own = Arc::clone(&workers);
        let host = spawn_thread(&format!("node {}", self.here), Box::new(move || own.work(PLACE)))?;
        let has_answered = AtomicBool::new(false);
        let here = self.here;
        let server_state =
            ServerState { here, members, nodes, net, intake, links, admission, has_answered };
        let (server_state, incarnation) = (Arc::new(server_state), boot_id.incarnation);
        Ok(Server {
            server_state,
            addr,
            incarnation,
            workers,
            host: Some(host),
            reactor,
            ticker,
            data_dir,
        })
    }
}

impl Claim {
    /// Locks the directory, if there is one, and records this start in it.
    fn new(
        directory: Option<&Path>,
        journal: Option<&Path>,
        cluster: &ClusterId,
        here: NodeId,
        pattern: &str,
    ) -> Result<Self, StartError> {
        let Some(path) = directory else {
            // A node without a directory has no durable state, so there is no copy to detect.
            let boot_id = BootId { incarnation: Incarnation::first(), nonce: 0 };
            return Ok(Self { boot_id, is_empty: true, directory: None });
        };
        let data_dir = DataDir::enter(path)?;
        let (incarnation, has_lived) = data_dir.next_incarnation(cluster, here, pattern)?;
        let is_empty = journal.map_or(!has_lived, |journal| !Wal::is_begun(journal));
        if has_lived && is_empty {
            logging::forgot(here, path);
        }
        let boot_id = BootId { incarnation, nonce: jitter().next() };
        let disk = Arc::new(Disk::boot(path, boot_id, is_empty)?);
        Ok(Self { boot_id, is_empty, directory: Some((data_dir, disk)) })
    }
}

impl Listen {
    fn bind(
        self,
        resolve: Resolve,
        may_be_public: bool,
    ) -> Result<(mio::net::TcpListener, SocketAddr), StartError> {
        let listener = match self {
            Self::At(address) => {
                let failed = || StartError::system(format!("cannot listen on {address}"));
                let found = address.look_up(resolve).map_err(failed())?;
                found.iter().try_for_each(|address| check_secrecy(*address, may_be_public))?;
                TcpListener::bind(&found[..]).map_err(failed())?
            }
            Self::By(listener) => listener,
        };
        listener.set_nonblocking(true).map_err(StartError::system("cannot listen"))?;
        let listener = mio::net::TcpListener::from_std(listener);
        // Many connections arrive at once when a cluster starts, and a backlog overflow delays them by seconds. If the
        // OS rejects this value, the default backlog stays.
        let _ = SockRef::from(&listener).listen(BACKLOG);
        let address = listener.local_addr().map_err(StartError::system("cannot listen"))?;
        check_secrecy(address, may_be_public)?;
        Ok((listener, address))
    }
}

fn check_secrecy(address: SocketAddr, may_be_public: bool) -> Result<(), InvalidConfig> {
    if may_be_public || address.ip().is_loopback() {
        return Ok(());
    }
    Err(InvalidConfig::new("listen", address, "a loopback address, TLS, or `insecurely`"))
}
