//! The configuration and startup of a server.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use crossbeam_channel::unbounded;
use serde::Serialize;
use serde::de::DeserializeOwned;
use socket2::SockRef;
use wal::Wal;

use super::acceptor::{Acceptor, AcceptorContext};
use super::handle::Server;
use super::handler::ServerHandler;
use super::intake::{PLACE, RequestIntake};
use super::peer_link::{PeerLink, PeerTransport};
use super::peer_table::PeerTable;
use super::roles::Roles;
use super::roster_keeper::RosterKeeper;
use super::session::ClientBudgets;
use super::state::ServerState;
use super::ticker::Ticker;
use super::unsent::Unsent;
use crate::net::address::{self, Address, Resolve};
use crate::net::client::roster_client::RosterClient;
use crate::net::id::{ClusterId, Incarnation};
use crate::net::identity::admission::{self, Admission, Finding};
use crate::net::identity::boot::{BootId, Initiator};
use crate::net::identity::data_dir::{self, DataDir};
use crate::net::identity::disk::Disk;
use crate::net::limits::Limits;
use crate::net::logging;
use crate::net::mutants::Planted;
use crate::net::roster::change::{RosterChange, RosterError};
use crate::net::roster::entries::Roster;
use crate::net::roster::file::RosterFile;
use crate::net::transport::connector::NetContext;
use crate::net::transport::connectors::Connectors;
use crate::net::transport::reactor::PreparedLoop;
use crate::net::transport::tls::Tls;
use crate::net::{NetNode, StartError, configured_roster, jitter};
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
/// An empty file that marks a directory in which a node began by joining. The programs delete the file once the
/// protocol has added the node.
pub(crate) const JOINING_FILE: &str = "joining";
/// The time that a joining node waits for the cluster to list it.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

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
    cluster: ClusterId,
    here: NodeId,
    nodes: Vec<(NodeId, Address)>,
    seeds: Vec<Address>,
    roles: Roles,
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
            seeds: Vec::new(),
            roles: Roles::default(),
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
    ///
    /// A stored [change of the roster](crate::net#the-roster) overrides the address, unless the address differs from that of
    /// the previous start.
    pub fn node(mut self, id: NodeId, address: impl Into<Address>) -> Self {
        self.nodes.push((id, address.into()));
        self
    }

    /// Adds several members, like [`node`](Builder::node).
    pub fn nodes(mut self, nodes: impl IntoIterator<Item = (NodeId, impl Into<Address>)>) -> Self {
        self.nodes.extend(nodes.into_iter().map(|(id, address)| (id, address.into())));
        self
    }

    /// Joins the running cluster that has a node at `address`. Call this repeatedly to give alternatives.
    ///
    /// Pass this node's own address to [`node`](Builder::node), unless the cluster already lists it. The first
    /// [`start`](Builder::start) blocks for at most 30 seconds, until a majority has added this node to the
    /// [roster](crate::net#the-roster). Later starts in the same directory use the stored roster, and do not need `address`.
    ///
    /// The node [never founds a cluster](crate::Node::joining). It has no vote until the protocol adds it.
    pub fn join(mut self, address: impl Into<Address>) -> Self {
        self.seeds.push(address.into());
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
    pub fn plant_bug(mut self, bug: crate::net::Bug) -> Self {
        self.planted = Planted::of(bug);
        self
    }

    /// Enables TLS with this certificate. Peers and clients must present certificates from the same authority.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Grants `role` to the clients whose certificates are valid for the DNS name `name`. Requires [`tls`](Builder::tls).
    ///
    /// Once any role is granted, the server rejects each request for which its client lacks the
    /// [required role](crate::Node::access). The certificates of nodes have all roles. Each server checks only its own
    /// clients, so grant the same roles on all servers.
    #[cfg(feature = "tls")]
    pub fn grant(mut self, name: impl Into<String>, role: crate::Access) -> Self {
        self.roles.0.push((name.into(), role));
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
        let given = configured_roster(std::mem::take(&mut self.nodes))?;
        if !self.seeds.is_empty() {
            self.config = N::joining(self.config);
        }
        self.validate()?;
        let (mut file, joining) = self.load_roster(&given)?;
        let (listed, mut members) = self.validate_roster(&file.roster())?;
        // The cluster must check the given address, or a mistyped id would take over another node's entry.
        let own = given.address(self.here).filter(|_| joining.is_some()).cloned().unwrap_or(listed);
        let listen = self.listen.take().unwrap_or_else(|| Listen::At(own.clone()));
        let listener = listen.bind(self.resolve, self.tls.is_some() || self.insecurely)?;
        // Claim the directory before announcing a new incarnation. Otherwise peers would refuse a server that is
        // already running there.
        let directory = self.directory.as_ref().map(|(path, _)| path.as_path());
        let claim = Claim::new(
            directory,
            self.journal.as_deref(),
            &self.cluster,
            self.here,
            N::PATTERN,
            joining.is_some(),
        )?;
        if let Some(mut cluster) = joining {
            let roster = cluster.change(&RosterChange::Add(self.here, own)).map_err(join_error)?;
            file = RosterFile::joined(given, &roster);
            (_, members) = self.validate_roster(&file.roster())?;
        }
        directory.map(|directory| file.write(directory)).transpose()?;
        self.settings = N::settings(&self.config, &members).and(self.settings);
        // Only a founded cluster changes its roster.
        let may_found = claim.is_empty && !file.changes.has_changes();
        let settings = admission::declared(&self.settings, may_found)?;
        let launched = self.launch(members, file, listener, claim, settings);
        launched.map_err(StartError::system("cannot start the server"))
    }

    fn net(&self, initiator: Initiator) -> Arc<NetContext> {
        let (names, limits) =
            ((self.cluster.clone(), N::PATTERN), self.limits.clone().within_files());
        NetContext::new(names, initiator, limits, self.tls.clone(), self.resolve)
    }

    /// Combines the nodes `given` with the stored roster. A node that has yet to join fetches the roster instead, and
    /// also returns its client of the cluster.
    fn load_roster(
        &self,
        given: &Roster,
    ) -> Result<(RosterFile, Option<RosterClient>), StartError> {
        let stored =
            self.directory.as_ref().map_or(Ok(None), |(path, _)| RosterFile::read(path))?;
        let joins = !self.seeds.is_empty();
        if stored.is_some() || !joins {
            let joiner = joins.then_some(self.here);
            return Ok((stored.unwrap_or_default().restarted(given.clone(), joiner), None));
        }
        let net = self.net(Initiator::Client);
        let mut cluster = RosterClient::connect(&net, Some(self.here), &self.seeds, JOIN_TIMEOUT)
            .map_err(join_error)?;
        let roster = cluster.fetch().map_err(join_error)?;
        Ok((RosterFile::joined(given.clone(), &roster), Some(cluster)))
    }

    /// Returns this node's address and the members.
    fn validate_roster(&self, roster: &Roster) -> Result<(Address, Members), InvalidConfig> {
        let Some(own) = roster.get(self.here) else {
            let named: Vec<_> = roster.members(None)?.iter().map(|node| node.to_string()).collect();
            let expected = match self.seeds.is_empty() {
                true => format!("{} too, which is this node", self.here),
                false => format!("an address to advertise for {}, which is this node", self.here),
            };
            return Err(InvalidConfig::new("nodes", named.join(", "), expected));
        };
        let members = roster.members(Some(self.here))?;
        match roster.has_changes() || !self.seeds.is_empty() {
            true => N::validate_changed(&self.config, &members)?,
            false => N::validate(&self.config, &members)?,
        }
        Ok((own.address.clone(), members))
    }

    fn validate(&self) -> Result<(), InvalidConfig> {
        if self.options.batch_max == 0 {
            return Err(InvalidConfig::new("batch_max", 0, "at least 1"));
        }
        self.limits.validate()?;
        if let Some(tls) = &self.tls {
            tls.check(&self.cluster)?;
        }
        #[cfg(feature = "tls")]
        self.roles.validate(self.tls.is_some())?;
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
        file: RosterFile,
        (listener, addr): (mio::net::TcpListener, SocketAddr),
        Claim { boot_id, directory, .. }: Claim,
        settings: Vec<(&'static str, String)>,
    ) -> io::Result<Server<N>> {
        let (here, (data_dir, disk)) = (self.here, directory.unzip());
        let net = self.net(Initiator::Node { id: here, boot_id });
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
        let (checks, shared, mailbox) =
            (Arc::clone(&admission), Arc::clone(&net), intake.mailbox.quiet());
        let peers = Arc::new(PeerTable::new(here, file.roster(), members.clone(), move |id| {
            let (counters, mailbox) = (Arc::clone(&shared.counters), mailbox.clone());
            let ended = move |node| drop(mailbox.send(Mail::Ended { node }));
            PeerLink::new((here, id), Arc::clone(&checks), counters, shared.limits.link_max, ended)
        }));
        let (roster_tasks, tasks) = unbounded();
        let context = AcceptorContext {
            here: self.here,
            boot_id,
            peers: Arc::clone(&peers),
            roster_tasks: roster_tasks.clone(),
            roles: self.roles,
            planted: self.planted,
            admission: Arc::clone(&admission),
            intake: intake.quiet(),
            answers: Arc::clone(&answers),
            net: Arc::clone(&net),
            budgets: ClientBudgets::of(&net.budget),
        };
        let acceptor = Acceptor::open(context, listener, prepared.registry())?;
        let transport = PeerTransport {
            here: self.here,
            peers: Arc::clone(&peers),
            dirty: Vec::new(),
            mailbox: intake.mailbox.quiet(),
            answers,
            disk: disk.clone(),
        };
        let has_answered = AtomicBool::new(false);
        let server_state = Arc::new(ServerState {
            here,
            peers,
            roster_tasks,
            net,
            intake,
            admission,
            has_answered,
        });
        let ServerState { peers, net, intake, .. } = &*server_state;
        let keeper = RosterKeeper {
            server: Arc::clone(&server_state),
            config: self.config.clone(),
            file,
            directory: self.directory.as_ref().map(|(path, _)| path.clone()),
            settings: self.settings,
            received: BTreeMap::new(),
            waker: prepared.waker(),
            planted: self.planted,
        };
        let host = host::Start {
            id: self.here,
            config: self.config,
            members,
            start,
            batch_max: self.options.batch_max,
            storage: self.directory.map_or_else(Storage::memory, |(_, open)| Storage::store(open)),
            inbox,
            waker: Arc::new(intake.mailbox.clone()).into(),
            transport: Box::new(transport),
            notice: host::FailureNotice::default(),
            rng: Rng::from_seed(self.options.seed).fork(u64::from(self.here.get())),
        };
        let workers =
            Arc::new(WorkerPool::new(scheduler, vec![Host::new(host)], self.options.spins));
        let server_handler = ServerHandler {
            acceptor,
            connectors: Connectors::new(net),
            server: Arc::clone(&server_state),
            version: 0,
            has_met_peer: false,
            mailbox: intake.mailbox.quiet(),
            workers: Arc::clone(&workers),
        };
        let ticker = disk.map(|disk| Ticker::start(here, disk, Arc::clone(peers))).transpose()?;
        let reactor = prepared.start(&format!("net {}", self.here), server_handler)?;
        let own = Arc::clone(&workers);
        let host = spawn_thread(&format!("node {}", self.here), Box::new(move || own.work(PLACE)))?;
        let mut server = Server {
            server_state,
            addr,
            incarnation: boot_id.incarnation,
            workers,
            host: Some(host),
            reactor,
            roster_keeper: None,
            ticker,
            data_dir,
        };
        // If this fails, dropping the server stops the other threads.
        server.roster_keeper = Some(keeper.start(tasks)?);
        Ok(server)
    }
}

fn join_error(error: RosterError) -> StartError {
    error.at_start("cannot join the cluster")
}

impl Claim {
    /// Locks the directory, if there is one, and records this start in it.
    fn new(
        directory: Option<&Path>,
        journal: Option<&Path>,
        cluster: &ClusterId,
        here: NodeId,
        pattern: &str,
        is_joining: bool,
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
        if is_joining && is_empty {
            data_dir::replace(path, JOINING_FILE, "")?;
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
