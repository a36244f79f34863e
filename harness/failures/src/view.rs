//! The parts of a node's state that the playground draws.

use std::time::Duration;

use cluster::Now;
use raft::{LogIndex, Raft, StateMachine};
use serde::Serialize;

/// The maximum number of entries in a [`LogView`].
const ENTRIES_MAX: usize = 32;

/// A node's log and timers. Durations are measured on the node's own clock.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct NodeView {
    /// The end of the replicated log, if the pattern has a log.
    pub log: Option<LogView>,
    /// The time until the election timer fires, if the timer is running.
    pub election_in: Option<Duration>,
    /// The remaining duration of the leader's lease, if the node holds the lease.
    pub lease_left: Option<Duration>,
}

/// The last entries of a replicated log.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct LogView {
    /// The index of the last compacted entry, or zero.
    pub compacted: u64,
    /// The highest index that the node knows to be committed.
    pub commit: u64,
    /// The index of the last entry.
    pub last: u64,
    /// The terms of consecutive entries, ending with the entry at `last`.
    pub terms: Vec<u64>,
}

impl NodeView {
    pub(crate) fn of_raft<S: StateMachine>(node: &Raft<S>, now: Now) -> Self {
        let last = node.last_index().get();
        let first = LogIndex::new(last.saturating_sub(ENTRIES_MAX as u64) + 1);
        let log = LogView {
            compacted: node.base().index.get(),
            commit: node.commit_index().get(),
            last,
            terms: node.entries(first, ENTRIES_MAX).map(|entry| entry.term.get()).collect(),
        };
        Self {
            log: Some(log),
            election_in: node.election_deadline().map(|at| at.since(now.monotonic)),
            lease_left: node.lease_left(now),
        }
    }
}
