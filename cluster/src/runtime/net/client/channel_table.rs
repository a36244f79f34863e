//! A client's current members and the channels to them.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use platform::net::Event;

use super::channel::Channel;
use crate::net::address::Address;
use crate::net::identity::disk::Disk;
use crate::net::node::NetNode;
use crate::net::roster::entries::Roster;
use crate::net::transport::connectors::{Connectors, Target};
use crate::net::transport::context::NetContext;
use crate::net::transport::reactor::{Handler, LoopContext, LoopWaker};
use crate::net::versions::Versions;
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
                .map(|id| Self::channel(table.clone(), id, here, disk.clone(), net))
                .collect();
            let configured = if here.is_some() { Roster::default() } else { roster.clone() };
            let versions = Versions::new(Channels { roster, members, channels });
            let (has_learned, net) = (AtomicBool::new(false), Arc::clone(net));
            Self { versions, configured, here, disk, has_learned, net, waker }
        })
    }

    fn channel(
        table: Weak<Self>,
        id: NodeId,
        here: Option<NodeId>,
        disk: Option<Arc<Disk>>,
        net: &Arc<NetContext>,
    ) -> Arc<Channel<N>> {
        Channel::new(here, disk, net, move |roster| {
            // A server's port follows only that server.
            table.upgrade().filter(|_| here.is_none()).is_none_or(|table| {
                table.learn(roster);
                table.latest().get(id).is_some()
            })
        })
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
            let new = |id| {
                Self::channel(Arc::downgrade(self), id, self.here, self.disk.clone(), &self.net)
            };
            let channels = members
                .iter()
                .map(|id| before.get(id).cloned().unwrap_or_else(|| new(id)))
                .collect();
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
}

impl<N: NetNode> ClientHandler<N> {
    pub(crate) fn new(table: Arc<ChannelTable<N>>) -> Self {
        Self { connectors: Connectors::new(&table.net), table, version: 0, bypass_at: None }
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
        self.follow_table();
        self.connectors.on_tick(cx).into_iter().chain(self.bypass_slow_nodes(cx.now)).min()
    }

    fn close(&mut self) {
        // Closing a connector also fails the requests that wait for its first connection.
        self.follow_table();
        self.connectors.close();
    }
}
