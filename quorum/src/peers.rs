//! Which other nodes are believed live.
//!
//! A node is believed live as long as it answers: a probe, or anything else it is asked. That it speaks is not enough,
//! for a link may be cut one way, and a replica that cannot be reached is of no use. Silence is counted in unanswered
//! probes, not in time, so that a node that was stopped for a while does not wake up suspecting all others.
//!
//! A belief may be wrong. It decides only whether a request is refused at once, when a hint is
//! written, whether a message is sent again and how long one that is answered goes on; never what a quorum is.
//!
//! A node that answers probes may still be slow to take what is long. So the hints for it are sent more and more rarely
//! until it has answered all that it was sent last: they may be on their way.

use std::time::Duration;

use cluster::{Members, NodeId};

use crate::config::Config;
use crate::coordinator::speculation::Latency;
use crate::version::Incarnation;

#[derive(Clone, Debug, Hash)]
struct Peer {
    id: NodeId,
    /// The place of its datacentre in the configuration.
    datacentre: usize,
    latency: Latency,
    /// Whether it was probed and has answered nothing since.
    awaited: bool,
    /// Probe intervals that ended so, in a row.
    misses: u32,
    /// How many of them make it suspected; at least 1.
    misses_max: u32,
    /// Whether it lacks something that its disk once held.
    is_rebuilding: bool,
    /// Whether it is far behind with its answers.
    lags: bool,
    /// As which time it came up when it last said that its disk was emptied.
    emptied: Option<Incarnation>,
    /// How many of the hints that it was sent last it has not answered.
    hints_awaited: usize,
    /// After how many probes it is sent hints again, if it does not answer them all.
    hints_in: u32,
    /// How many probes it has to answer the next ones.
    hints_patience: u32,
}

impl Peer {
    fn is_suspected(&self) -> bool {
        self.misses >= self.misses_max
    }
}

/// How long a node in another datacentre is silent before it is suspected, at least: its answers travel far.
const FAR_SUSPECT_AFTER: Duration = Duration::from_secs(1);
/// The most probes that a node has to answer hints.
const HINTS_PATIENCE_MAX: u32 = 16;

/// The liveness view of one node.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Peers {
    own: NodeId,
    own_datacentre: usize,
    /// Ascending by id, the node itself not among them.
    peers: Vec<Peer>,
}

impl Peers {
    pub(crate) fn new(own: NodeId, members: &Members, config: &Config) -> Self {
        let misses_max = |node| {
            let suspect_after = match config.are_apart(own, node) {
                true => config.suspect_after().max(FAR_SUSPECT_AFTER),
                false => config.suspect_after(),
            };
            let interval = config.probe_interval().as_nanos().max(1);
            let misses = suspect_after.as_nanos().div_ceil(interval);
            u32::try_from(misses).unwrap_or(u32::MAX).max(1)
        };
        let peer = |id| Peer {
            id,
            datacentre: config.datacentre_of(id),
            latency: Latency::default(),
            misses_max: misses_max(id),
            awaited: false,
            misses: 0,
            is_rebuilding: false,
            lags: false,
            emptied: None,
            hints_awaited: 0,
            hints_in: 0,
            hints_patience: 1,
        };
        let peers = members.others(own).map(peer).collect();
        Self { own, own_datacentre: config.datacentre_of(own), peers }
    }

    #[inline]
    fn index_of(&self, node: NodeId) -> Option<usize> {
        // As a rule nodes are numbered from 1.
        let guess = (node.get() as usize).wrapping_sub(1 + usize::from(node > self.own));
        if self.peers.get(guess).is_some_and(|peer| peer.id == node) {
            return Some(guess);
        }
        self.peers.binary_search_by_key(&node, |peer| peer.id).ok()
    }

    #[inline]
    pub(crate) fn is_live(&self, node: NodeId) -> bool {
        let live = |index: usize| !self.peers[index].is_suspected();
        node == self.own || self.index_of(node).is_some_and(live)
    }

    /// The place of the datacentre of `node` in the configuration.
    pub(crate) fn datacentre_of(&self, node: NodeId) -> usize {
        self.index_of(node).map_or(self.own_datacentre, |index| self.peers[index].datacentre)
    }

    /// Whether `node` is in another datacentre.
    pub(crate) fn is_far(&self, node: NodeId) -> bool {
        self.datacentre_of(node) != self.own_datacentre
    }

    /// How long `node` takes to answer reads.
    pub(crate) fn latency(&self, node: NodeId) -> Latency {
        self.index_of(node).map(|index| self.peers[index].latency).unwrap_or_default()
    }

    pub(crate) fn latency_mut(&mut self, node: NodeId) -> Option<&mut Latency> {
        self.index_of(node).map(|index| &mut self.peers[index].latency)
    }

    /// For how many probes in a row `node` has been silent.
    pub(crate) fn misses(&self, node: NodeId) -> u32 {
        self.index_of(node).map_or(0, |index| self.peers[index].misses)
    }

    /// Whether it lacks something that its disk once held, as far as it has told.
    pub(crate) fn is_rebuilding(&self, node: NodeId) -> bool {
        self.index_of(node).is_some_and(|index| self.peers[index].is_rebuilding)
    }

    /// Notes whether `node` lacks something that its disk once held.
    pub(crate) fn set_rebuilding(&mut self, node: NodeId, is_rebuilding: bool) {
        if let Some(index) = self.index_of(node) {
            self.peers[index].is_rebuilding = is_rebuilding;
        }
    }

    /// Whether `node` is live, and far behind with its answers.
    #[inline]
    pub(crate) fn lags(&self, node: NodeId) -> bool {
        self.index_of(node).is_some_and(|index| self.peers[index].lags)
    }

    /// Notes which of the live nodes are far behind.
    pub(crate) fn set_laggards(&mut self, is_behind: impl Fn(NodeId) -> bool) {
        for peer in &mut self.peers {
            peer.lags = !peer.is_suspected() && is_behind(peer.id);
        }
    }

    /// Notes that the disk of `node` was empty when it came up. True if that is news.
    pub(crate) fn emptied(&mut self, node: NodeId, incarnation: Incarnation) -> bool {
        let Some(index) = self.index_of(node) else { return false };
        self.peers[index].emptied.replace(incarnation) != Some(incarnation)
    }

    /// Notes that `node` has answered. True if it was suspected until now.
    pub(crate) fn answered(&mut self, node: NodeId) -> bool {
        let Some(index) = self.index_of(node) else { return false };
        let peer = &mut self.peers[index];
        let was_suspected = peer.is_suspected();
        peer.awaited = false;
        peer.misses = 0;
        was_suspected
    }

    /// Ends one probe interval and begins the next: every node is to be probed again, in the order
    /// given. True marks those that are suspected from now on.
    pub(crate) fn probe(&mut self) -> impl Iterator<Item = (NodeId, bool)> + '_ {
        self.peers.iter_mut().map(|peer| {
            let was_suspected = peer.is_suspected();
            if peer.awaited {
                peer.misses = peer.misses.saturating_add(1);
            }
            peer.awaited = true;
            peer.hints_in = peer.hints_in.saturating_sub(1);
            (peer.id, !was_suspected && peer.is_suspected())
        })
    }

    /// Whether hints are to be sent to `node` with this probe.
    pub(crate) fn are_hints_due(&self, node: NodeId) -> bool {
        self.index_of(node).is_some_and(|index| self.peers[index].hints_in == 0)
    }

    /// Notes that `node` was sent so many hints. It has twice as long to answer the next ones, unless it answers all
    /// of these.
    pub(crate) fn sent_hints(&mut self, node: NodeId, count: usize) {
        if let Some(index) = self.index_of(node) {
            let peer = &mut self.peers[index];
            (peer.hints_awaited, peer.hints_in) = (count, peer.hints_patience);
            peer.hints_patience = (2 * peer.hints_patience).min(HINTS_PATIENCE_MAX);
        }
    }

    /// Notes that `node` has answered a hint that was kept for it. After the last one it may have the next ones.
    pub(crate) fn answered_hint(&mut self, node: NodeId) {
        if let Some(index) = self.index_of(node) {
            let peer = &mut self.peers[index];
            peer.hints_awaited = peer.hints_awaited.saturating_sub(1);
            if peer.hints_awaited == 0 {
                (peer.hints_in, peer.hints_patience) = (0, 1);
            }
        }
    }
}
