//! Bundles the messages of many groups into a single message.

use serde::{Deserialize, Serialize};

use super::Tagged;
use crate::{Effects, Gate, Members};

/// The messages from the groups of a node to their peers on another node, in send order.
///
/// A bundle is a single message, so it is lost, duplicated, delayed or reordered as a unit.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Bundle<M>(pub Vec<Tagged<M>>);

/// The messages queued for the next flush.
pub(super) struct Outgoing<M> {
    /// The queues, by member index.
    peers: Vec<ToPeer<M>>,
    limits: Limits,
    pub(super) bundles_sent: u64,
    pub(super) messages_sent: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) messages: usize,
    /// The maximum total size. A bundle with a single message may exceed this size.
    pub(super) bytes: usize,
}

impl Limits {
    /// Returns the number of messages from the front of `list` that go into the next bundle, which is at least 1.
    fn take<M>(self, list: &[Tagged<M>], size: impl Fn(&M) -> usize) -> usize {
        let mut bytes = 0_usize;
        let fits = |message: &&Tagged<M>| {
            bytes = bytes.saturating_add(size(&message.body));
            bytes <= self.bytes
        };
        list.iter().take(self.messages).take_while(fits).count().max(1)
    }
}

struct ToPeer<M> {
    open: Vec<Tagged<M>>,
    gated: Vec<Tagged<M>>,
}

impl<M> Outgoing<M> {
    pub(super) fn new(members: usize, limits: Limits) -> Self {
        let peers = (0..members).map(|_| ToPeer { open: Vec::new(), gated: Vec::new() }).collect();
        Self { peers, limits, bundles_sent: 0, messages_sent: 0 }
    }

    /// Sets the number of members. No message needs to move, because the queues are empty between flushes.
    pub(super) fn resize(&mut self, members: usize) {
        self.peers.resize_with(members, || ToPeer { open: Vec::new(), gated: Vec::new() });
    }

    /// Queues `message` for the member at index `to`.
    pub(super) fn add(&mut self, to: usize, gate: Gate, message: Tagged<M>) {
        let peer = &mut self.peers[to];
        match gate {
            Gate::Open => peer.open.push(message),
            Gate::Durable => peer.gated.push(message),
        }
    }

    /// Sends all queued messages as bundles. `size` returns the size of a message in bytes.
    pub(super) fn leave<R, P, E>(
        &mut self,
        members: &Members,
        size: impl Fn(&M) -> usize,
        out: &mut Effects<Bundle<M>, R, P, E>,
    ) {
        for (to, peer) in members.iter().zip(&mut self.peers) {
            for (list, gate) in [(&mut peer.open, Gate::Open), (&mut peer.gated, Gate::Durable)] {
                while !list.is_empty() {
                    let rest = list.split_off(self.limits.take(list, &size));
                    let bundle = Bundle(std::mem::replace(list, rest));
                    self.bundles_sent += 1;
                    self.messages_sent += bundle.0.len() as u64;
                    match gate {
                        Gate::Open => out.send_now(to, bundle),
                        Gate::Durable => out.send(to, bundle),
                    }
                }
            }
        }
    }
}
