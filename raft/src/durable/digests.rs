//! Detects divergence by comparing the digests that replicas computed at the same index.

use std::collections::BTreeMap;

use cluster::NodeId;

use crate::{DiskId, LogIndex};

/// The number of digests that are kept per replica, because replicas reach an index at different times.
const KEPT: usize = 64;

#[derive(Default)]
pub(super) struct Digests {
    own: Recent,
    peers: BTreeMap<NodeId, Peer>,
}

struct Peer {
    disk: DiskId,
    recent: Recent,
    /// The first index with a mismatch. A later match does not clear it, because a digest may cover only a sample.
    diverged_at: Option<LogIndex>,
}

type Recent = BTreeMap<LogIndex, Option<u64>>;

fn insert(recent: &mut Recent, index: LogIndex, digest: Option<u64>) {
    recent.insert(index, digest);
    if recent.len() > platform::limit("kept digests", KEPT, 1..=8) {
        recent.pop_first();
    }
}

impl Digests {
    /// Returns this node's latest digest.
    pub(super) fn latest(&self) -> Option<(LogIndex, Option<u64>)> {
        self.own.last_key_value().map(|(&index, &digest)| (index, digest))
    }

    pub(super) fn own(&self, index: LogIndex) -> Option<u64> {
        *self.own.get(&index)?
    }

    pub(super) fn of(&self, peer: NodeId, index: LogIndex) -> Option<u64> {
        *self.peers.get(&peer)?.recent.get(&index)?
    }

    /// Records a digest of this node. Returns `true` if it reveals a new divergence.
    pub(super) fn record_own(&mut self, index: LogIndex, digest: Option<u64>) -> bool {
        insert(&mut self.own, index, digest);
        self.compare(index)
    }

    /// Records a digest of a peer. Returns `true` if it reveals a new divergence.
    pub(super) fn record(
        &mut self,
        from: NodeId,
        disk: DiskId,
        index: LogIndex,
        digest: Option<u64>,
    ) -> bool {
        let new = || Peer { disk, recent: Recent::new(), diverged_at: None };
        let peer = self.peers.entry(from).or_insert_with(new);
        if peer.disk != disk {
            *peer = new();
        }
        insert(&mut peer.recent, index, digest);
        self.compare(index)
    }

    /// Forgets the peers that have left the cluster.
    pub(super) fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.peers.retain(|&peer, _| is_member(peer));
    }

    fn compare(&mut self, index: LogIndex) -> bool {
        let Some(Some(own)) = self.own.get(&index) else { return false };
        let mut is_new = false;
        for peer in self.peers.values_mut().filter(|peer| peer.diverged_at.is_none()) {
            if matches!(peer.recent.get(&index), Some(Some(theirs)) if theirs != own) {
                (peer.diverged_at, is_new) = (Some(index), true);
            }
        }
        is_new
    }

    /// Returns the peers whose state differs from this node's, each with the index of the first mismatch.
    pub(super) fn diverged(&self) -> impl Iterator<Item = (NodeId, LogIndex)> {
        self.peers.iter().filter_map(|(&id, peer)| Some((id, peer.diverged_at?)))
    }

    pub(super) fn problem(&self) -> Option<String> {
        let peers: Vec<_> = self.diverged().map(|(id, index)| format!("{id} at {index}")).collect();
        (!peers.is_empty()).then(|| {
            format!(
                "the replicas have diverged: this node's state differs from that of {}. Either a command is not \
                 deterministic, or the storage was changed outside the log; see \"Divergence\" in docs/durable.md",
                peers.join(" and ")
            )
        })
    }
}
