//! The failure detector, which tracks the peers that are believed live.
//!
//! A peer is believed live as long as it replies to probes or other requests. Unsolicited messages do not count,
//! because a link may fail in one direction, and an unreachable replica is of no use. Silence is measured in missed
//! probes rather than in time, so that a node that was paused does not suspect all its peers when it resumes.
//!
//! The detector may be wrong. It determines only whether a request fails immediately, when a hint is written, whether a
//! message is resent, and how long an answered operation waits for stragglers. It never changes the definition of a
//! quorum.
//!
//! A peer that replies to probes may still be slow to receive large messages. Hint replay therefore backs off until the
//! peer has acknowledged the whole previous batch, which may still be in transit. The size of a batch adapts to what the
//! link carries in one probe interval, because requests would time out behind a longer queue.

use std::collections::BTreeSet;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use cluster::{Members, NodeId};

use crate::config::Config;
use crate::version::Incarnation;

#[derive(Clone, Debug, Hash)]
struct Peer {
    id: NodeId,
    /// The index of the peer's datacentre in the configuration.
    datacentre: usize,
    latency: Latency,
    /// Whether the peer has sent no reply since the last probe.
    awaited: bool,
    has_replied: Unhashed<bool>,
    /// Whether the peer's server has [refused](cluster::Node::on_refused) the latest connection, because it does not list
    /// this node or has other settings.
    excludes: bool,
    /// The number of consecutive probe intervals without a reply.
    misses: u32,
    /// The number of misses after which the peer is suspected. At least 1.
    misses_max: u32,
    /// Whether the peer is rebuilding lost data.
    is_rebuilding: bool,
    /// Whether the peer has a large backlog of unanswered requests.
    lags: bool,
    /// The incarnation in the peer's last `Emptied` message.
    emptied: Option<Incarnation>,
    /// The number of unacknowledged hints in the last batch.
    hints_awaited: usize,
    /// The number of probe intervals until hints are resent, unless the peer acknowledges the whole batch first.
    hints_in: u32,
    /// The resend timeout for the next batch of hints, in probe intervals.
    hints_patience: u32,
    /// The size limit for the next batch of hints, in bytes.
    hint_bytes: usize,
    /// Whether the last batch has reached that limit.
    are_hints_cut: bool,
}

/// A value that only gauges read. An exhaustive search treats states that differ only in such a value as equal.
#[derive(Clone, Copy, Debug)]
struct Unhashed<T>(T);

impl<T> Hash for Unhashed<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

impl Peer {
    fn is_suspected(&self) -> bool {
        self.misses >= self.misses_max
    }
}

/// The minimum time without a reply before a node in another datacentre is suspected. It allows for the higher latency.
const FAR_SUSPECT_AFTER: Duration = Duration::from_secs(1);
/// The maximum resend timeout for hints, in probe intervals.
const HINTS_PATIENCE_MAX: u32 = 16;

/// Returns `bytes`, within the range of size limits for a batch of hints.
fn hint_bytes(bytes: usize) -> usize {
    let min = platform::limit("least hint bytes", 32 << 10, 1..=64);
    bytes.clamp(min, platform::limit("hint bytes", 1 << 20, 64..=256))
}

/// One node's view of the liveness of its peers.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Peers {
    own: NodeId,
    own_datacentre: usize,
    /// The other members, sorted by id.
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
            has_replied: Unhashed(false),
            excludes: false,
            misses: 0,
            is_rebuilding: false,
            lags: false,
            emptied: None,
            hints_awaited: 0,
            hints_in: 0,
            hints_patience: 1,
            hint_bytes: hint_bytes(0),
            are_hints_cut: false,
        };
        let peers = members.others(own).map(peer).collect();
        Self { own, own_datacentre: config.datacentre_of(own), peers }
    }

    /// Adapts to new `members` and datacentres, and keeps the observations of the remaining peers.
    pub(crate) fn update(&mut self, members: &Members, config: &Config) {
        let old = std::mem::replace(self, Self::new(self.own, members, config));
        for peer in &mut self.peers {
            if let Some(index) = old.index_of(peer.id) {
                let Peer { datacentre, misses_max, .. } = *peer;
                *peer = Peer { datacentre, misses_max, ..old.peers[index] };
            }
        }
    }

    #[inline]
    fn index_of(&self, node: NodeId) -> Option<usize> {
        // Fast path: nodes are usually numbered consecutively from 1.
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

    /// Returns `true` if `node` has replied since this node started. Before that, it is only presumed live.
    pub(crate) fn has_replied(&self, node: NodeId) -> bool {
        node == self.own || self.index_of(node).is_some_and(|index| self.peers[index].has_replied.0)
    }

    /// Returns the index of the datacentre of `node` in the configuration.
    pub(crate) fn datacentre_of(&self, node: NodeId) -> usize {
        self.index_of(node).map_or(self.own_datacentre, |index| self.peers[index].datacentre)
    }

    /// Whether `node` is in another datacentre.
    pub(crate) fn is_far(&self, node: NodeId) -> bool {
        self.datacentre_of(node) != self.own_datacentre
    }

    /// Returns the read latency statistics of `node`.
    pub(crate) fn latency(&self, node: NodeId) -> Latency {
        self.index_of(node).map(|index| self.peers[index].latency).unwrap_or_default()
    }

    pub(crate) fn latency_mut(&mut self, node: NodeId) -> Option<&mut Latency> {
        self.index_of(node).map(|index| &mut self.peers[index].latency)
    }

    /// Returns the number of consecutive probes that `node` has missed.
    pub(crate) fn misses(&self, node: NodeId) -> u32 {
        self.index_of(node).map_or(0, |index| self.peers[index].misses)
    }

    /// Returns `true` if `node` last reported that it is rebuilding.
    pub(crate) fn is_rebuilding(&self, node: NodeId) -> bool {
        self.index_of(node).is_some_and(|index| self.peers[index].is_rebuilding)
    }

    /// Records whether `node` is rebuilding.
    pub(crate) fn set_rebuilding(&mut self, node: NodeId, is_rebuilding: bool) {
        if let Some(index) = self.index_of(node) {
            self.peers[index].is_rebuilding = is_rebuilding;
        }
    }

    /// Returns `true` if `node` is live but has a large backlog of unanswered requests.
    #[inline]
    pub(crate) fn lags(&self, node: NodeId) -> bool {
        self.index_of(node).is_some_and(|index| self.peers[index].lags)
    }

    /// Marks the live peers that satisfy `is_behind` as lagging, and clears the mark on all other peers.
    pub(crate) fn set_laggards(&mut self, is_behind: impl Fn(NodeId) -> bool) {
        for peer in &mut self.peers {
            peer.lags = !peer.is_suspected() && is_behind(peer.id);
        }
    }

    /// Records that `node` booted as `incarnation` with an empty disk. Returns `true` if this was not known before.
    pub(crate) fn emptied(&mut self, node: NodeId, incarnation: Incarnation) -> bool {
        let Some(index) = self.index_of(node) else { return false };
        self.peers[index].emptied.replace(incarnation) != Some(incarnation)
    }

    /// Records a reply from `node`. Returns `true` if the node was suspected before this reply.
    pub(crate) fn answered(&mut self, node: NodeId) -> bool {
        let Some(index) = self.index_of(node) else { return false };
        let peer = &mut self.peers[index];
        let was_suspected = peer.is_suspected();
        peer.awaited = false;
        peer.has_replied = Unhashed(true);
        peer.excludes = false;
        peer.misses = 0;
        was_suspected
    }

    pub(crate) fn on_refused(&mut self, node: NodeId, is_excluded: bool) {
        if let Some(index) = self.index_of(node) {
            self.peers[index].excludes = is_excluded;
        }
    }

    /// Returns `true` if this node may have been removed or misconfigured: one of the `holders` of data refuses it, and
    /// no majority of them replies. The store would then never receive a write that this node has acknowledged.
    pub(crate) fn is_excluded(&self, holders: impl FnOnce() -> BTreeSet<NodeId>) -> bool {
        if self.peers.iter().all(|it| !it.excludes) {
            return false;
        }
        let holders = holders();
        let peers = || self.peers.iter().filter(|it| holders.contains(&it.id));
        let replying = peers().filter(|it| it.has_replied.0 && !it.excludes && !it.is_suspected());
        let accepting = replying.count() + usize::from(holders.contains(&self.own));
        peers().any(|it| it.excludes) && 2 * accepting <= holders.len()
    }

    /// Starts the next probe interval. Yields each peer to probe, with `true` if the peer has just become suspected.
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

    /// Returns `true` if hints should be sent to `node` in this probe interval.
    pub(crate) fn are_hints_due(&self, node: NodeId) -> bool {
        self.index_of(node).is_some_and(|index| self.peers[index].hints_in == 0)
    }

    /// Returns the size limit for the batch of hints that is due for `node`. It halves if the last batch is overdue.
    pub(crate) fn next_hint_bytes(&mut self, node: NodeId) -> usize {
        let Some(peer) = self.index_of(node).map(|index| &mut self.peers[index]) else { return 0 };
        if peer.hints_awaited > 0 {
            peer.hint_bytes = hint_bytes(peer.hint_bytes / 2);
        }
        peer.hint_bytes
    }

    /// Records that `count` hints were sent to `node`, and whether the size limit has cut that batch. The timeout for
    /// the next batch doubles, unless the node acknowledges all of these hints.
    pub(crate) fn sent_hints(&mut self, node: NodeId, count: usize, is_cut: bool) {
        if let Some(index) = self.index_of(node) {
            let peer = &mut self.peers[index];
            // Only a batch that is acknowledged at the first attempt shows that the link has room.
            peer.are_hints_cut = is_cut && peer.hints_awaited == 0;
            (peer.hints_awaited, peer.hints_in) = (count, peer.hints_patience);
            peer.hints_patience = (2 * peer.hints_patience).min(HINTS_PATIENCE_MAX);
        }
    }

    /// Records that `node` has acknowledged a hint. Once the whole batch is acknowledged, the backoff resets and the
    /// next batch is due.
    pub(crate) fn answered_hint(&mut self, node: NodeId) {
        if let Some(index) = self.index_of(node) {
            let peer = &mut self.peers[index];
            peer.hints_awaited = peer.hints_awaited.saturating_sub(1);
            if peer.hints_awaited == 0 {
                (peer.hints_in, peer.hints_patience) = (0, 1);
                if std::mem::take(&mut peer.are_hints_cut) {
                    peer.hint_bytes = hint_bytes(2 * peer.hint_bytes);
                }
            }
        }
    }
}

/// The read latency statistics of a replica.
#[derive(Clone, Copy, Debug, Default, Hash)]
pub(crate) struct Latency {
    /// A moving average that adapts within a few reads. It starts at zero, so that every replica is tried.
    pub(crate) mean: Duration,
    /// An estimate of the 99th percentile, or `None` before the first reply.
    pub(crate) p99: Option<Duration>,
}

impl Latency {
    /// Records a latency sample. The percentile estimate rises a hundred times as fast as it falls, so it settles where
    /// one reply in a hundred is slower.
    pub(crate) fn add(&mut self, took: Duration) {
        self.mean = self.mean - self.mean / 8 + took / 8;
        self.p99 = Some(match self.p99 {
            None => took.saturating_mul(2),
            Some(p99) if took > p99 => p99.max(WAIT_MIN / 100).saturating_mul(11) / 10,
            Some(p99) => p99 - p99 / 1000,
        });
    }
}

/// The minimum time that a read waits for the first replicas. Timer resolution is not much finer than this.
pub(crate) const WAIT_MIN: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use cluster::Rng;

    use super::*;

    #[test]
    fn node_is_excluded_while_a_holder_does_not_list_it_and_no_majority_replies() {
        // Each peer `r`eplies, is `s`ilent, does `n`ot list the node, or has stopped since (`x`). The last one is a spare.
        for (states, is_excluded) in [
            ("nsssr", true),
            ("nrssr", true),
            ("nrrss", false),
            ("sssss", false),
            ("ssssn", false),
            ("xxsss", false),
        ] {
            let mut peers =
                Peers::new(NodeId::new(1), &Members::first(6).unwrap(), &Config::default());
            for (node, state) in (2..).map(NodeId::new).zip(states.chars()) {
                match state {
                    'r' => _ = peers.answered(node),
                    'n' => peers.on_refused(node, true),
                    'x' => [true, false].into_iter().for_each(|it| peers.on_refused(node, it)),
                    _ => {}
                }
            }
            assert_eq!(
                peers.is_excluded(|| (1..=5).map(NodeId::new).collect()),
                is_excluded,
                "{states}"
            );
        }
    }

    #[test]
    fn about_one_percent_of_replies_exceed_the_p99_estimate() {
        let (mut latency, mut rng) = (Latency::default(), Rng::from_seed(1));
        let is_slower = |_: &u32| {
            let took = rng.span(Duration::from_micros(100)..=Duration::from_millis(3));
            let is_slower = latency.p99.is_some_and(|p99| took > p99);
            latency.add(took);
            is_slower
        };
        let slower = (0..100_000).filter(is_slower).count();
        assert!((800..1_300).contains(&slower), "{slower} of 100,000");
    }
}
