//! A server's current members and the links to them, shared by all threads of the server.

use std::sync::{Arc, Mutex};

use super::peer_link::PeerLink;
use crate::net::roster::entries::Roster;
use crate::net::versions::Versions;
use crate::runtime::lock;
use crate::{Members, NodeId};

/// A callback for each new roster. It returns `false` to unsubscribe.
type Subscriber = Box<dyn Fn(&Roster) -> bool + Send>;

pub(crate) struct PeerTable {
    pub(crate) versions: Versions<Peers>,
    here: NodeId,
    new_link: Box<dyn Fn(NodeId) -> PeerLink + Send + Sync>,
    subscribers: Mutex<Vec<Subscriber>>,
}

/// One version of the table.
pub(crate) struct Peers {
    pub(crate) roster: Roster,
    pub(crate) members: Members,
    /// The links by member index. The entry for the local node is `None`.
    links: Vec<Option<Arc<PeerLink>>>,
}

impl Peers {
    pub(crate) fn link(&self, id: NodeId) -> Option<&Arc<PeerLink>> {
        self.links[self.members.index_of(id)?].as_ref()
    }

    pub(crate) fn links(&self) -> impl Iterator<Item = (NodeId, &Arc<PeerLink>)> {
        self.members.iter().zip(&self.links).filter_map(|(id, link)| Some((id, link.as_ref()?)))
    }
}

impl PeerTable {
    pub(crate) fn new(
        here: NodeId,
        roster: Roster,
        members: Members,
        new_link: impl Fn(NodeId) -> PeerLink + Send + Sync + 'static,
    ) -> Self {
        let links = members.iter().map(|id| (id != here).then(|| Arc::new(new_link(id)))).collect();
        let peers = Peers { roster, members, links };
        peers.links().for_each(|(_, link)| link.share(peers.roster.changes()));
        let (new_link, subscribers) = (Box::new(new_link), Mutex::default());
        Self { versions: Versions::new(peers), here, new_link, subscribers }
    }

    pub(crate) fn latest(&self) -> &Peers {
        self.versions.latest()
    }

    /// Switches to a durable `roster`, and sends it to the peers and subscribers.
    pub(crate) fn publish(&self, roster: Roster, members: Members) {
        let before = self.latest();
        let link = |id| {
            before.link(id).cloned().unwrap_or_else(|| {
                let link = (self.new_link)(id);
                link.share(roster.changes());
                Arc::new(link)
            })
        };
        let links = members.iter().map(|id| (id != self.here).then(|| link(id))).collect();
        // Send first, so that a forgotten node learns of the change before its link closes.
        before.links().for_each(|(_, link)| link.share(roster.changes()));
        self.versions.update(|_| Some(Peers { roster, members, links }));
        lock(&self.subscribers).retain(|notify| notify(&self.latest().roster));
    }

    /// Calls `notify` now and after every change, until it returns `false`. It may receive a roster repeatedly.
    pub(crate) fn subscribe(&self, notify: Subscriber) {
        let mut subscribers = lock(&self.subscribers);
        subscribers.push(notify);
        subscribers.retain(|notify| notify(&self.latest().roster));
    }
}
