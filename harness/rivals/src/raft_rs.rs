//! Adapts TiKV's `raft` 0.7 to [`cluster::Node`], so that it runs in the simulator and on threads.
//!
//! The adapter uses the asynchronous `Ready` interface of `RawNode` (see "Processing the Ready state" in the crate's
//! documentation). The state of each `Ready` is written as one record. A leader sends its messages immediately, and
//! other nodes send theirs once the record is durable. At that point the adapter also calls `on_persist_ready`. Reads
//! use ReadIndex in safe mode. Pre-vote and check-quorum are enabled. The election timeout is ten heartbeat intervals,
//! as the library's `Config` suggests, and equals that of this workspace's `raft`.
//!
//! The adapter adds the following:
//! - A follower replies `NotLeader` instead of forwarding a request.
//! - A deposed leader fails its pending requests.
//! - Reads are held until the leader's first entry is committed, because the library silently drops earlier reads.
//! - Election timeouts are drawn from the boot seed, because the library uses the unseeded thread-local generator.

mod node;
mod stored;

use failures::implementation::{Implementation, start_with};

use super::registers::Rival;
use crate::common::consensus;

pub use node::{Config, Gauge, RaftRs};
pub use stored::{Saved, Wire};

/// The name of this implementation on the command line.
pub const NAME: &str = "raft-rs";

/// Returns the raft-rs implementation with the default configuration.
pub fn raft_rs() -> Implementation {
    with(Config::default())
}

/// Returns the raft-rs implementation with the given configuration.
pub fn with(config: Config) -> Implementation {
    let summary = "tikv raft 0.7: RawNode, asynchronous ready, ReadIndex, pre-vote, check-quorum";
    // The README and the crate's documentation promise "Raft's consensus", which implies the guarantees in figure 3
    // of the paper. `ReadOnlyOption::Safe` "guarantees the linearizability of the read only request".
    consensus(NAME, summary, start_with::<Rival<RaftRs>>(config))
}
