//! Adapts `omnipaxos` 0.2.4 to [`cluster::Node`], so that it runs in the simulator and on threads.
//!
//! The adapter drives the library as documented: it ticks the clock, delivers incoming messages, collects outgoing
//! messages and reads decided entries. The adapter also provides the storage. Each write becomes a record, and each
//! outgoing message is held until all earlier writes are durable, as with blocking storage. The library has no read
//! index, so reads go through the log.
//!
//! The adapter adds the following:
//! - Sessions. Omni-Paxos assumes TCP-like links, which preserve order and lose messages only when a session ends. Both
//!   ends must be notified of a new session (`OmniPaxos::reconnected`). The worlds provide datagrams, so [`link`]
//!   implements these guarantees on top of them.
//! - Explicit rejections. A follower replies `NotLeader` instead of forwarding a proposal, so the client knows that the
//!   request had no effect. A deposed leader fails its pending requests.
//!
//! The suite found two problems in the library itself:
//! - A node may crash after promising its own ballot but before any peer receives that ballot. After the restart, the
//!   node waits for a leader with a higher ballot (`handle_preparereq`), while the peers remain satisfied with a lower
//!   ballot (`update_happiness`). The node does not catch up until the leader changes.
//! - A resent promise may arrive after the follower has moved on. The leader replies to the duplicate too, and
//!   `sync_log` overwrites decided entries with identical entries. This is harmless but trips a `debug_assert!`, so
//!   build the library without debug assertions, as its users do.

pub mod link;
mod node;
mod store;

use failures::implementation::{Implementation, start_with};

use super::registers::Rival;
use crate::common::consensus;

pub use node::{Config, Omni, Wire};
pub use store::{Command, CommandId, Operation, Record};

/// The name of this implementation on the command line.
pub const NAME: &str = "omnipaxos";

/// Returns the Omni-Paxos implementation with the default configuration.
pub fn omnipaxos() -> Implementation {
    with(Config::default())
}

/// Returns the Omni-Paxos implementation with the given configuration.
pub fn with(config: Config) -> Implementation {
    let summary = "omnipaxos 0.2.4: Sequence Paxos, ballot leader election, reads through the log";
    // From the crate's documentation: "a replicated log with strong consistency guarantees ... completely resilient
    // to partial network partitions". Decided entries "are guaranteed to be strongly consistent and linearizable".
    consensus(NAME, summary, start_with::<Rival<Omni>>(config))
}
