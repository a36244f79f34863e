//! A client's current members and the channels to them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use platform::net::Event;

use super::channel::{Channel, DISOWNED_TIMEOUT, Report};
use crate::net::address::Address;
use crate::net::identity::disk::Disk;
use crate::net::identity::origin::Origin;
use crate::net::node::NetNode;
use crate::net::roster::entries::Roster;
use crate::net::transport::connectors::{Connectors, Target};
use crate::net::transport::context::NetContext;
use crate::net::transport::reactor::{Handler, LoopContext, LoopWaker};
use crate::net::versions::Versions;
use crate::runtime::lock;
use crate::{Members, NodeId};

/// The time after which calls stop waiting for the first connection to a node, if another node is connected.
const BYPASS_AFTER: Duration = Duration::from_millis(100);

pub(crate) struct ChannelTable<N: NetNode> {
    versions: Versions<Channels<N>>,
    /// The addresses that the client was given. It keeps trying them, because they may lead through a proxy.
    configured: Roster,
    /// The node in this process, if there is one.
    here: Option<NodeId>,
    /// The disk of that node, if it has one.
    disk: Option<Arc<Disk>>,
    has_learned: AtomicBool,
    /// Whether the client has stopped waiting for further nodes before it selects a cluster.
    has_surveyed: AtomicBool,
    /// The lineage of the cluster that the client uses.
    lineage: Mutex<Option<Origin>>,
    net: Arc<NetContext>,
    waker: LoopWaker,
}

/// One version of the table.
pub(crate) struct Channels<N: NetNode> {
    pub(crate) roster: Roster,
    pub(crate) members: Members,
    /// The channels, by member index.
    channels: Vec<Arc<Channel<N>>>,
}

impl<N: NetNode> Channels<N> {
    pub(crate) fn get(&self, id: NodeId) -> Option<&Arc<Channel<N>>> {
        Some(&self.channels[self.members.index_of(id)?])
    }
}

impl<N: NetNode> ChannelTable<N> {
    pub(crate) fn new(
        (roster, members): (Roster, Members),
        here: Option<NodeId>,
        disk: Option<Arc<Disk>>,
        net: &Arc<NetContext>,
        waker: LoopWaker,
    ) -> Arc<Self> {
        Arc::new_cyclic(|table| {
            let channels = members
                .iter()
                .map(|_| Self::channel(table.clone(), here, disk.clone(), net))
                .collect();
            let configured = if here.is_some() { Roster::default() } else { roster.clone() };
            let versions = Versions::new(Channels { roster, members, channels });
            let (has_learned, net) = (AtomicBool::new(false), Arc::clone(net));
            let (has_surveyed, lineage) = (AtomicBool::new(false), Mutex::default());
            Self {
                versions,
                configured,
                here,
                disk,
                has_learned,
                has_surveyed,
                lineage,
                net,
                waker,
            }
        })
    }

    fn channel(
        table: Weak<Self>,
        here: Option<NodeId>,
        disk: Option<Arc<Disk>>,
        net: &Arc<NetContext>,
    ) -> Arc<Channel<N>> {
        Channel::new(here, disk, net, move |report| match (table.upgrade(), report) {
            (Some(table), Report::Contact) => table.admit(),
            // A server's port follows only that server.
            (Some(table), Report::Roster(roster)) if here.is_none() => table.learn(roster),
            _ => {}
        })
    }

    /// Opens the channels of the waiting nodes, except those of another cluster with the same name.
    ///
    /// A client that used both clusters would split its writes, and could obtain one lock in each.
    fn admit(self: &Arc<Self>) {
        let Channels { roster, members, channels } = self.latest();
        if self.here.is_some() {
            // Each channel has compared its node with the node in this process.
            return channels.iter().for_each(|channel| channel.admit(|_| true));
        }
        let origins = Vec::from_iter(channels.iter().filter_map(|it| it.origin()));
        let prevailing = Origin::prevailing(&origins, *lock(&self.lineage));
        let is_usable = |origin: Origin| !origin.has_lineage() || Some(origin) == prevailing;
        let is_decided = origins.iter().filter(|&&it| is_usable(it)).count() >= members.majority()
            || channels.iter().all(|it| !it.is_connecting() || it.is_waiting());
        if !self.has_surveyed.fetch_or(is_decided, Ordering::Relaxed) && !is_decided {
            return;
        }
        if prevailing.is_some() {
            *lock(&self.lineage) = prevailing;
        }
        // A new client learns of a recovery only from the other waiting nodes.
        let usable = channels.iter().filter(|it| it.origin().is_some_and(is_usable));
        let rosters = usable.filter_map(|it| it.waiting_roster());
        let known = rosters.fold(roster.clone(), |known, it| known.merged(&it));
        for (id, channel) in members.iter().zip(channels) {
            // A lost node whose id is listed again may lead the other lost nodes.
            let is_lost = |origin: Origin| {
                !origin.is_undecided() && channel.is_waiting_with(|it| known.outlives(id, it))
            };
            match channel.origin().zip(roster.address(id)) {
                Some((origin, address)) if !is_usable(origin) || is_lost(origin) => {
                    channel.bar(address);
                }
                _ => channel.admit(|roster| {
                    self.learn(roster);
                    self.latest().get(id).is_some()
                }),
            }
        }
    }

    /// Returns how long the client waits for further nodes after the first reply, before it selects a cluster.
    fn survey_timeout(&self) -> Duration {
        let Channels { roster, members, channels } = self.latest();
        let nodes =
            members.iter().zip(channels).filter_map(|(id, it)| Some((it, roster.address(id)?)));
        let mut silent = nodes.clone().filter(|it| it.0.is_connecting() && !it.0.is_waiting());
        let is_disowned = |other| {
            nodes.clone().any(|(it, at)| it.is_waiting_with(|roster| roster.disowns(at, other)))
        };
        if silent.any(|it| is_disowned(it.1)) { DISOWNED_TIMEOUT } else { BYPASS_AFTER }
    }

    pub(crate) fn latest(&self) -> &Channels<N> {
        self.versions.latest()
    }

    /// Merges a server's roster into the table.
    pub(crate) fn learn(self: &Arc<Self>, roster: &Roster) {
        self.versions.update(|before| {
            let roster =
                Some(before.roster.clone().merged(roster)).filter(|it| *it != before.roster)?;
            let members = roster.members(self.here).ok()?;
            let moved =
                members.iter().filter(|&id| roster.address(id) != before.roster.address(id));
            moved.filter_map(|id| before.get(id)).for_each(|channel| channel.on_moved());
            let new =
                || Self::channel(Arc::downgrade(self), self.here, self.disk.clone(), &self.net);
            let channels =
                members.iter().map(|id| before.get(id).cloned().unwrap_or_else(new)).collect();
            Some(Channels { roster, members, channels })
        });
        self.has_learned.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// Returns `true` if the first roster has not arrived, but a node may be about to send it.
    pub(crate) fn awaits_roster(&self) -> bool {
        self.latest().channels.iter().any(|channel| channel.may_send_roster())
            && !self.has_learned.load(Ordering::Acquire)
    }

    /// Returns `true` if the node at the address of `id` has replied, but belongs to another cluster.
    pub(crate) fn is_barred(&self, id: NodeId) -> bool {
        self.latest().get(id).is_some_and(|it| it.is_waiting() && it.is_refused())
    }

    /// Returns the addresses at which `id` may be reachable.
    pub(crate) fn addresses(&self, id: NodeId) -> Vec<Address> {
        let both = [&self.latest().roster, &self.configured].map(|roster| roster.get(id));
        let mut addresses: Vec<_> = both.iter().flatten().map(|it| it.address.clone()).collect();
        addresses.dedup();
        addresses
    }
}

/// The event handler that runs on a client's network thread.
pub(crate) struct ClientHandler<N: NetNode> {
    table: Arc<ChannelTable<N>>,
    connectors: Connectors,
    /// The version of the table that the connectors follow.
    version: usize,
    /// The time for bypassing the nodes of that version that have not connected, or `None` once that is done.
    bypass_at: Option<Instant>,
    /// The time of the first reply.
    replied_at: Option<Instant>,
}

impl<N: NetNode> ClientHandler<N> {
    pub(crate) fn new(table: Arc<ChannelTable<N>>) -> Self {
        let connectors = Connectors::new(&table.net);
        Self { connectors, table, version: 0, bypass_at: None, replied_at: None }
    }

    fn follow_table(&mut self) {
        let (table, version) = (&self.table, self.table.versions.number());
        if std::mem::replace(&mut self.version, version) != version {
            let Channels { members, channels, .. } = table.latest();
            let remote = members.iter().zip(channels).filter(|(id, _)| Some(*id) != table.here);
            let target = |(id, channel): (_, &Arc<Channel<N>>)| {
                (id, Target { line: channel.clone(), addresses: table.addresses(id) })
            };
            self.connectors.retarget(remote.map(target).collect());
            self.bypass_at = Some(platform::now() + BYPASS_AFTER);
        }
    }

    /// Selects a cluster if the remaining nodes do not reply soon after the first. Returns the time for the next check.
    fn end_survey(&mut self, now: Instant) -> Option<Instant> {
        let table = &self.table;
        if table.has_surveyed.load(Ordering::Relaxed)
            || !table.latest().channels.iter().any(|channel| channel.is_waiting())
        {
            return None;
        }
        let until = *self.replied_at.get_or_insert(now) + table.survey_timeout();
        if until > now {
            return Some(until);
        }
        table.has_surveyed.store(true, Ordering::Relaxed);
        table.admit();
        None
    }

    /// Keeps calls from waiting for a node that hangs or is switched off. Returns the time for the next check.
    fn bypass_slow_nodes(&mut self, now: Instant) -> Option<Instant> {
        if self.bypass_at? > now {
            return self.bypass_at;
        }
        let channels = &self.table.latest().channels;
        if channels.iter().any(|channel| channel.is_open()) {
            self.bypass_at = None;
            channels.iter().for_each(|channel| channel.bypass());
        }
        None
    }
}

impl<N: NetNode> Handler for ClientHandler<N> {
    fn on_ready(&mut self, cx: &mut LoopContext<'_>, event: &Event) {
        self.connectors.on_ready(cx, event);
        // The event may have delivered a new address. A further event must not report a failure at the old one.
        self.follow_table();
    }

    fn on_tick(&mut self, cx: &mut LoopContext<'_>) -> Option<Instant> {
        let survey = self.end_survey(cx.now);
        self.follow_table();
        [survey, self.connectors.on_tick(cx), self.bypass_slow_nodes(cx.now)]
            .into_iter()
            .flatten()
            .min()
    }

    fn close(&mut self) {
        // Closing a connector also fails the requests that wait for its first connection.
        self.follow_table();
        self.connectors.close();
    }
}
