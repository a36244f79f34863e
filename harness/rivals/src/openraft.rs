//! Runs `openraft` 0.9 in this process, with one thread and one runtime per node.
//!
//! openraft has its own tasks and timers, so it cannot implement [`Node`](::cluster::Node) or run in the simulator.
//! Each node has a single-threaded tokio runtime on a dedicated thread, so the node can be paused and killed like a
//! process. Pausing blocks the thread, including all timers. Killing drops the runtime. The log and the vote are kept
//! in memory outside the runtime and survive a kill, and any later write from the killed incarnation is rejected. The
//! state machine is lost and is rebuilt from the log.
//!
//! The network is a direct function call (`RaftNetwork`), as in openraft's examples. If a request or response is lost,
//! the call hangs until openraft's timeout. A call to a node that is down fails immediately with `Unreachable`. Clock
//! faults are unsupported, because openraft reads the system clock.
//!
//! The configuration uses openraft's defaults, with heartbeats every 50 ms and an election timeout of 150 to 300 ms.
//! There are two exceptions: an unreachable peer is retried after 20 ms instead of 500 ms, and the log is never
//! compacted.

#[doc(hidden)]
pub mod adapter;
mod cluster;
mod network;
mod store;

use std::io::Cursor;
use std::sync::Arc;

use failures::checkers::guarantee::Guarantee;
use failures::implementation::{Implementation, Start, World};

use super::registers::Write;
use crate::common::consensus;

pub use cluster::Cluster;

/// The name of this implementation on the command line.
pub const NAME: &str = "openraft";

::openraft::declare_raft_types!(
    /// The openraft type configuration for the register workload.
    pub Types:
        D = Write,
        R = (),
        NodeId = u64,
        Node = ::openraft::EmptyNode,
);

impl adapter::TypeConfig for Types {}

/// Returns the openraft implementation.
pub fn openraft() -> Implementation {
    let summary = "openraft 0.9: one runtime per node, logs in memory, ensure_linearizable";
    let start: Arc<Start> = Arc::new(|setting| Ok(Box::new(Cluster::start(setting)?)));
    Implementation {
        // According to openraft's documentation ("Read Operation"), reads use `ensure_linearizable`, and `client_write`
        // returns once the entry is committed and applied. Election safety is not claimed: without the
        // `single-term-leader` feature, several nodes may lead one after another in the same term.
        claims: &[
            Guarantee::LeaderAgreement,
            Guarantee::StateMachineSafety,
            Guarantee::Linearizability,
            Guarantee::Durability,
            Guarantee::Availability,
        ],
        worlds: &[World::Threads],
        ..consensus(NAME, summary, start)
    }
}
