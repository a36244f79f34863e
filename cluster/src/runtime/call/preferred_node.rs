//! Selection of the node that calls try first.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::NodeId;

/// The value of `silent_since` when no call has been abandoned.
const NONE: u64 = u64::MAX;
/// The minimum interval between updates of `heard_at`, in microseconds. Limits writes to memory that other threads
/// read.
const GRAIN: u64 = 50_000;

/// The node that calls try first: the last node that responded.
///
/// A node that stops responding is replaced, because a hung node would make every call wait for the full timeout.
#[derive(Debug)]
pub struct PreferredNode {
    /// The origin of the timestamps below.
    begun: Instant,
    node: AtomicU32,
    /// The send time of the earliest request abandoned since the node's last response, in microseconds.
    silent_since: AtomicU64,
    /// The time of the last response, in microseconds. May be up to [`GRAIN`] too early.
    heard_at: AtomicU64,
}

impl PreferredNode {
    /// The time without a response after which dropped calls cause a switch to another node, even if no single call
    /// waited that long.
    pub const HANGS: Duration = Duration::from_millis(200);

    /// Creates a preference that starts at `node`.
    pub fn new(node: NodeId) -> Self {
        let (node, silent_since) = (AtomicU32::new(node.get()), AtomicU64::new(NONE));
        Self { begun: platform::now(), node, silent_since, heard_at: AtomicU64::new(0) }
    }

    /// Returns the preferred node.
    pub fn node(&self) -> NodeId {
        NodeId::new(self.node.load(Ordering::Relaxed))
    }

    /// Records a response from `node` and makes `node` the preferred node.
    pub fn answered(&self, node: NodeId) {
        self.heard(node, platform::since(self.begun));
    }

    fn heard(&self, node: NodeId, now: Duration) {
        let (now, order) = (micros(now), Ordering::Relaxed);
        // Usually nothing has changed, so avoid writing to memory that other threads read.
        if self.node() != node {
            self.node.store(node.get(), order);
        }
        if now.saturating_sub(self.heard_at.load(order)) >= GRAIN {
            self.heard_at.store(now, order);
        }
        if self.silent_since.load(order) != NONE {
            self.silent_since.store(NONE, order);
        }
    }

    /// Records that a request sent to `node` at `asked` was abandoned without a response.
    ///
    /// Switches to `next` if `node` has not responded for `patience`, measured across all abandoned calls. Does nothing
    /// if another node has become the preferred node.
    pub fn given_up(&self, node: NodeId, next: NodeId, asked: Instant, patience: Duration) {
        let asked = asked.saturating_duration_since(self.begun);
        self.leave(node, next, [asked, platform::since(self.begun)], patience);
    }

    fn leave(&self, node: NodeId, next: NodeId, [asked, now]: [Duration; 2], patience: Duration) {
        let order = Ordering::Relaxed;
        if self.node() != node {
            return;
        }
        let asked = micros(asked).max(self.heard_at.load(order));
        let since = self.silent_since.fetch_min(asked, order).min(asked);
        let is_left = now.saturating_sub(Duration::from_micros(since)) >= patience;
        if is_left && self.node.compare_exchange(node.get(), next.get(), order, order).is_ok() {
            self.silent_since.store(NONE, order);
        }
    }
}

fn micros(span: Duration) -> u64 {
    u64::try_from(span.as_micros()).unwrap_or(NONE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_stays_preferred_if_it_responds_between_abandoned_calls() {
        let [first, second] = [1, 2].map(NodeId::new);
        let preferred = PreferredNode::new(first);
        let give_up = |asked, now| {
            let times = [asked, now].map(Duration::from_millis);
            preferred.leave(first, second, times, PreferredNode::HANGS);
            preferred.node()
        };
        preferred.heard(first, Duration::from_millis(90));
        assert_eq!(give_up(0, 250), first, "the node has responded to other calls since");
        preferred.heard(first, Duration::from_millis(250));
        assert_eq!([give_up(250, 350), give_up(350, 449)], [first; 2]);
        preferred.heard(first, Duration::from_millis(450));
        assert_eq!([give_up(450, 550), give_up(550, 649)], [first; 2]);
        assert_eq!(give_up(649, 650), second);
        // Further timeouts of the first node are ignored, and the second node starts with no recorded timeouts.
        assert_eq!(give_up(0, 700), second);
        preferred.leave(second, first, [Duration::ZERO; 2], Duration::MAX);
        assert_eq!(preferred.node(), second);
    }
}
