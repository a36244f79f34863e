//! The client transport, which connects to the nodes of a cluster over TCP.

use std::fmt;
use std::io;
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use calls::TimerThread;

use super::channel::OTHER_CLUSTER;
use super::channel_table::{ChannelTable, ClientHandler};
use super::roster_client::RosterClient;
use crate::net::address::{self, Address, Resolve};
use crate::net::error::StartError;
use crate::net::id::ClusterId;
use crate::net::identity::boot::Initiator;
use crate::net::identity::disk::Disk;
use crate::net::limits::Limits;
use crate::net::node::NetNode;
use crate::net::node_list::{Contact, parse_contacts};
use crate::net::refusal::Reason;
use crate::net::roster::change::{RosterChange, RosterError, address_in_use};
use crate::net::roster::entries::Roster;
use crate::net::transport::context::NetContext;
use crate::net::transport::reactor::{PreparedLoop, Reactor};
use crate::net::transport::tls::Tls;
use crate::runtime::jitter;
use crate::{DISK_REPLACED, InvalidConfig, NoAnswer, NodeId, Port, ReplyTo};

/// The default of [`RemoteBuilder::discovery_timeout`].
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The time that a change of the roster waits for the reply of a node that need not be running.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A client's connections to the nodes of a cluster.
///
/// There is a connection per node, which is re-established whenever it is lost, and a single thread serves all
/// connections. A second thread runs the timers of all calls. Any number of threads can submit concurrent requests.
///
/// - The client learns the [roster](crate::net#the-roster) from the nodes, and follows its changes.
/// - If the addresses lead to several clusters with the same name, the client uses only the one with the most nodes
///   that reply. In a tie, a new client uses none.
/// - During the first connection attempt to a node, requests are queued. Afterwards, a request fails immediately with
///   [`NoAnswer::Unreachable`] if there is no connection.
/// - If the connection is lost after a request may have been sent, the request fails with [`NoAnswer::Lost`], unless
///   the node has announced a [graceful shutdown](crate::net::Server::retire).
/// - A request or response that exceeds the receiver's [size limit](Limits::frame_max) fails without affecting other
///   requests.
/// - There is no timeout at this level. A request waits indefinitely if the connection stays open and the node never
///   responds.
pub struct Remote<N: NetNode> {
    table: Arc<ChannelTable<N>>,
    /// The node in this process, if there is one.
    local: Option<Local<N>>,
    nearest: NodeId,
    /// The addresses without ids that the client was given.
    seeds: Vec<Address>,
    net: Arc<NetContext>,
    timer: Arc<TimerThread>,
    _reactor: Reactor,
}

/// A builder for a [`Remote`].
#[must_use = "nothing is connected before `connect`"]
pub struct RemoteBuilder<N: NetNode> {
    cluster: ClusterId,
    nodes: Vec<(NodeId, Address)>,
    limits: Limits,
    tls: Option<Tls>,
    resolve: Resolve,
    seeds: Vec<Address>,
    discovery_timeout: Duration,
    node: PhantomData<fn(N)>,
}

impl<N: NetNode> Remote<N> {
    /// Returns a builder for a client of `cluster`. Each address is a [`SocketAddr`], or an [`Address`], which may
    /// contain a host name.
    pub fn builder(
        cluster: ClusterId,
        nodes: impl IntoIterator<Item = (NodeId, impl Into<Address>)>,
    ) -> RemoteBuilder<N> {
        let nodes = nodes.into_iter().map(|(id, address)| (id, address.into())).collect();
        let (limits, resolve) = (Limits::default(), address::resolve);
        let (seeds, discovery_timeout, node) = (Vec::new(), DISCOVERY_TIMEOUT, PhantomData);
        RemoteBuilder { cluster, nodes, limits, tls: None, resolve, seeds, discovery_timeout, node }
    }

    /// Like [`builder`](Remote::builder), but takes text. `nodes` is a [node list](crate::net::parse_nodes) in which an entry
    /// may also be a [seed](RemoteBuilder::seed) without an id, such as `db-1:7001`.
    ///
    /// # Errors
    /// Returns an error that names the invalid cluster name or entry.
    pub fn builder_for(cluster: &str, nodes: &str) -> Result<RemoteBuilder<N>, InvalidConfig> {
        Ok(Self::builder_of(cluster.parse()?, &parse_contacts(nodes)?))
    }

    pub(crate) fn builder_of(cluster: ClusterId, contacts: &[Contact]) -> RemoteBuilder<N> {
        let builder = Self::builder(cluster, contacts.iter().filter_map(Contact::node));
        let seeds = contacts.iter().filter(|contact| contact.id.is_none());
        seeds.fold(builder, |builder, seed| builder.seed(seed.address.clone()))
    }

    /// Creates the port of a server, which reaches the `local` node without a connection.
    pub(crate) fn of_server(
        local: Local<N>,
        roster: Roster,
        server: &NetContext,
    ) -> Result<Arc<Self>, StartError> {
        let (names, limits) = ((server.cluster.clone(), N::PATTERN), server.limits.clone());
        let net =
            NetContext::new(names, Initiator::Client, limits, server.tls.clone(), server.resolve);
        Self::start(roster, Some(local), Vec::new(), net)
    }

    /// Returns a callback that passes a roster to this client, and returns `false` once the client is gone.
    pub(crate) fn follower(&self) -> Box<dyn Fn(&Roster) -> bool + Send> {
        let table = Arc::downgrade(&self.table);
        Box::new(move |roster| table.upgrade().inspect(|it| it.learn(roster)).is_some())
    }

    fn start(
        roster: Roster,
        local: Option<Local<N>>,
        seeds: Vec<Address>,
        net: Arc<NetContext>,
    ) -> Result<Arc<Self>, StartError> {
        let here = local.as_ref().map(|local| local.id);
        let members = roster.members(here)?;
        let random = || members.as_slice()[jitter().below(members.count() as u64) as usize];
        let nearest = here.unwrap_or_else(random);
        let prepared =
            PreparedLoop::new().map_err(StartError::system("cannot wait for sockets"))?;
        let disk = local.as_ref().and_then(|local| local.disk.clone());
        let table = ChannelTable::new((roster, members), here, disk, &net, prepared.waker());
        let failed = || StartError::system("cannot start a thread");
        let timer = Arc::new(TimerThread::try_start().map_err(failed())?);
        let handler = Box::new(ClientHandler::new(Arc::clone(&table)));
        let _reactor = prepared.start("net client", handler).map_err(failed())?;
        Ok(Arc::new(Self { table, local, nearest, seeds, net, timer, _reactor }))
    }

    /// Returns the known nodes with their addresses, in ascending order. A new client blocks for at most `patience` until
    /// a node has sent its roster.
    pub fn nodes(&self, patience: Duration) -> Vec<(NodeId, Address)> {
        let begun = platform::now();
        while self.table.awaits_roster() && platform::since(begun) < patience {
            platform::thread::sleep(Duration::from_millis(1));
        }
        self.table.latest().roster.nodes().collect()
    }

    /// Returns the last address of `node` if the known roster shows that it was forgotten.
    #[cfg(feature = "cli")]
    pub(crate) fn forgotten_at(&self, node: NodeId) -> Option<Address> {
        let known = self.table.latest();
        known.roster.get(node).filter(|it| it.is_forgotten).map(|it| it.address.clone())
    }

    /// Changes the cluster's [roster](crate::net#the-roster), and blocks until a majority of the nodes has stored the change.
    /// The changed node is not counted, and need not be running.
    ///
    /// # Errors
    /// Fails if the change is invalid, if the client lacks the admin role, if a node runs a release without rosters, if
    /// another node or cluster runs at the new address, if it moves a running node while another node is down, or after
    /// `timeout`.
    pub fn change_roster(
        &self,
        change: &RosterChange,
        timeout: Duration,
    ) -> Result<(), RosterError> {
        let begun = platform::now();
        let left = || timeout.saturating_sub(platform::since(begun));
        let nodes = self.nodes(timeout / 2);
        let usable = nodes.iter().map(|it| it.0).filter(|&id| !self.table.is_barred(id));
        let mut addresses: Vec<_> = usable.flat_map(|id| self.table.addresses(id)).collect();
        if addresses.is_empty() {
            return Err(RosterError::Refused(OTHER_CLUSTER.to_owned()));
        }
        if let RosterChange::Move(node, address) = change {
            self.check_movable(*node, address, PROBE_TIMEOUT.min(timeout / 8))?;
        }
        match (change, &nodes[..], &self.seeds[..]) {
            // A single node returns from a mistyped address to the one at which it has just replied.
            (RosterChange::Move(_, address), [_], [seed]) if address == seed => {
                addresses = vec![seed.clone()];
            }
            (RosterChange::Add(node, address) | RosterChange::Move(node, address), ..) => {
                self.check_occupant(*node, address, &addresses, left())?;
            }
            _ => {}
        }
        let roster = self.roster_client(&addresses, left())?.change(change)?;
        self.table.learn(&roster.changes());
        Ok(())
    }

    /// Returns the nodes that the server `node` lists, or `None` if it does not reply within `patience`. Unlike
    /// [`nodes`](Self::nodes), the result does not include what the client was given or has learned from other servers.
    pub fn nodes_of(&self, node: NodeId, patience: Duration) -> Option<Vec<(NodeId, Address)>> {
        let roster =
            self.roster_client(&self.table.addresses(node), patience).ok()?.fetch().ok()?;
        Some(roster.nodes().collect())
    }

    /// Returns the address of `node` if some servers have it in their configurations, and others lack it.
    #[cfg(feature = "cli")]
    pub(crate) fn disputed_at(&self, node: NodeId, timeout: Duration) -> Option<Address> {
        let others = self.members().iter().filter(|&&id| id != node);
        let addresses = Vec::from_iter(others.flat_map(|&id| self.table.addresses(id)));
        let rosters = self.roster_client(&addresses, timeout).ok()?.fetch_all();
        let entries = Vec::from_iter(rosters.values().filter_map(|roster| roster.get(node)));
        let is_disputed = entries.len() < rosters.len() && entries.iter().all(|it| it.version == 0);
        entries.first().filter(|_| is_disputed).map(|it| it.address.clone())
    }

    /// Fails if `node` would move away from an address at which it responds, while another node does not respond or
    /// count. The id is then probably mistyped, and the cluster would lose both nodes.
    fn check_movable(
        &self,
        node: NodeId,
        to: &Address,
        patience: Duration,
    ) -> Result<(), RosterError> {
        // The servers refuse the address of another node with a better reason.
        let is_listed = self.members().iter().any(|&it| self.table.addresses(it).contains(to));
        if is_listed || !self.responds(node, patience) {
            return Ok(());
        }
        let is_replaced = |it: &(String, u64)| it.0 == DISK_REPLACED && it.1 > 0;
        let absent = self.members().iter().filter(|&&other| other != node).find_map(|&other| {
            match self.probe(other, patience) {
                Some(gauges) if !gauges.iter().any(is_replaced) => None,
                Some(_) => Some(format!("{other} has a new disk and does not count yet")),
                None => Some(format!("{other} is not")),
            }
        });
        absent.map_or(Ok(()), |other| {
            Err(RosterError::Rejected(format!(
                "{node} is running at its listed address, but {other}: check the id, or stop {node} first"
            )))
        })
    }

    fn responds(&self, node: NodeId, patience: Duration) -> bool {
        self.probe(node, patience).is_some()
    }

    /// Like [`gauges`](Self::gauges), but waits for a pending connection. The local node responds without gauges.
    pub(crate) fn probe(&self, node: NodeId, patience: Duration) -> Option<Vec<(String, u64)>> {
        let begun = platform::now();
        let is_connecting = || self.table.latest().get(node).is_some_and(|it| it.is_connecting());
        if self.local.as_ref().is_some_and(|it| it.id == node) {
            return Some(Vec::new());
        }
        while is_connecting() && platform::since(begun) < patience {
            platform::thread::sleep(Duration::from_millis(1));
        }
        self.gauges(node, patience)
    }

    /// Fails if the new `address` of `node` leads to another cluster than `members`, or is an alias for another member.
    fn check_occupant(
        &self,
        node: NodeId,
        address: &Address,
        members: &[Address],
        timeout: Duration,
    ) -> Result<(), RosterError> {
        let patience = PROBE_TIMEOUT.min(timeout / 8);
        let found = self.roster_client(std::slice::from_ref(address), patience)?.identify();
        let Some((occupant, origin)) = found else { return Ok(()) };
        let others = Vec::from_iter(members.iter().filter(|it| *it != address).cloned());
        if origin.has_lineage()
            && self
                .roster_client(&others, timeout.saturating_sub(patience))?
                .rejects(node, origin)?
        {
            return Err(RosterError::Rejected(format!(
                "the node at {address} belongs to another cluster with the same name: check the address, or start \
                 that node with `--join` in an empty directory"
            )));
        }
        if occupant != node && self.responds(occupant, patience) {
            return Err(RosterError::Rejected(address_in_use(address, occupant)));
        }
        Ok(())
    }

    fn roster_client(
        &self,
        addresses: &[Address],
        timeout: Duration,
    ) -> Result<RosterClient, RosterError> {
        RosterClient::connect(&self.net, self.local.as_ref().map(|it| it.id), addresses, timeout)
    }

    /// Returns the [gauges](crate::Node::gauges) of `node` by name. Returns `None` if the node is unreachable, runs in this
    /// process, or does not respond within `patience`.
    ///
    /// The server adds gauges of its own, such as one for the connection to each peer.
    pub fn gauges(&self, node: NodeId, patience: Duration) -> Option<Vec<(String, u64)>> {
        self.table.latest().get(node)?.ask_gauges()?.recv_timeout(patience).ok()
    }

    /// Returns the number of connections that either side has refused for `reason`.
    pub fn refused(&self, reason: Reason) -> u64 {
        self.net.counters.of(reason)
    }
}

impl<N: NetNode> RemoteBuilder<N> {
    /// Sets the limits. A client uses `frame_max`, `memory_max`, `requests_max` (per node) and the timeouts.
    pub fn limits(mut self, limits: Limits) -> Self {
        self.limits = limits;
        self
    }

    /// Enables TLS with this certificate.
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

    /// Adds the address of a node whose id is unknown, such as a name that resolves to any node of the cluster.
    pub fn seed(mut self, address: impl Into<Address>) -> Self {
        self.seeds.push(address.into());
        self
    }

    /// Sets how long [`connect`](Self::connect) waits for a [seed](Self::seed). The default is 5 s.
    pub fn discovery_timeout(mut self, timeout: Duration) -> Self {
        self.discovery_timeout = timeout;
        self
    }

    /// Starts connecting in the background. Returns immediately, unless there are [seeds](Self::seed): the method then
    /// blocks until a node has sent its roster.
    ///
    /// # Errors
    /// Returns [`StartError::Invalid`] if the node list is empty or has duplicates, a limit is invalid, or the cluster
    /// name cannot be used with TLS. Returns [`StartError::System`] if the OS is out of threads or file descriptors.
    /// It also returns that variant, with a [`RosterError`] inside, if there are seeds and no node sends its roster.
    pub fn connect(self) -> Result<Arc<Remote<N>>, StartError> {
        let Self { cluster, nodes, limits, tls, resolve, seeds, discovery_timeout, .. } = self;
        let mut roster = Roster::checked(nodes)?;
        limits.validate()?;
        if let Some(tls) = &tls {
            tls.check(&cluster)?;
        }
        let net = NetContext::new((cluster, N::PATTERN), Initiator::Client, limits, tls, resolve);
        if !seeds.is_empty() {
            let known = Vec::from_iter(seeds.iter().cloned().chain(roster.nodes().map(|it| it.1)));
            let fetched = RosterClient::connect(&net, None, &known, discovery_timeout)
                .and_then(|client| client.discover(&known))
                .map_err(|error| error.at_start("cannot discover the nodes"))?;
            roster = roster.merged(&fetched);
        }
        Remote::start(roster, None, seeds, net)
    }
}

impl<N: NetNode> Port<N> for Remote<N> {
    fn members(&self) -> &[NodeId] {
        self.table.latest().members.as_slice()
    }

    fn nearest(&self) -> NodeId {
        let members = self.members();
        if members.contains(&self.nearest) { self.nearest } else { members[0] }
    }

    fn submit(&self, node: NodeId, request: N::Request, reply: ReplyTo<N::Response>) {
        match (&self.local, self.table.latest().get(node)) {
            (Some(local), _) if local.id == node => local.port.submit(node, request, reply),
            (_, Some(channel)) => channel.submit(request, reply),
            (_, None) => reply.complete(Err(NoAnswer::Unreachable)),
        }
    }

    fn submit_all(&self, node: NodeId, requests: Vec<(N::Request, ReplyTo<N::Response>)>) {
        match &self.local {
            Some(local) if local.id == node => local.port.submit_all(node, requests),
            _ => {
                requests.into_iter().for_each(|(request, reply)| self.submit(node, request, reply));
            }
        }
    }

    fn obstacle(&self, node: NodeId) -> Option<String> {
        if let Some(local) = self.local.as_ref().filter(|local| local.id == node) {
            return local.port.obstacle(node);
        }
        let channels = self.table.latest();
        channels.get(node)?.obstacle(channels.roster.address(node)?)
    }

    fn is_refused(&self, node: NodeId) -> bool {
        self.table.latest().get(node).is_some_and(|channel| channel.is_refused())
    }

    fn timer(&self) -> Arc<TimerThread> {
        Arc::clone(&self.timer)
    }
}

impl<N: NetNode> fmt::Debug for Remote<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remote").field("members", &self.members()).finish_non_exhaustive()
    }
}

/// The node in this process, which a client reaches without a connection.
pub(crate) struct Local<N: NetNode> {
    pub(crate) id: NodeId,
    pub(crate) disk: Option<Arc<Disk>>,
    pub(crate) port: Box<dyn Port<N>>,
}
