//! Runtimes for coordination protocols that are written as state machines without I/O. Implement [`Node`] once, and the
//! protocol runs unchanged in a deterministic simulator, on threads, or over TCP.
//!
//! # Example
//! A runtime is essentially the following loop, run for each node. A program can also use this loop to embed a node
//! without a runtime:
//!
//! ```
//! use cluster::{Boot, Effect, EffectsOf, Input, Members, Node, Now, PersistCount};
//!
//! /// Passes a batch of inputs to a node whose disk is an in-memory list.
//! fn turn<N: Node>(
//!     node: &mut N,
//!     now: Now,
//!     inputs: impl IntoIterator<Item = cluster::InputOf<N>>,
//!     disk: &mut Vec<N::Record>,
//!     out: &mut EffectsOf<N>,
//! ) {
//!     for input in inputs {
//!         node.handle(now, input, out);
//!     }
//!     node.flush(now, out);
//!     let mut wrote = false;
//!     for effect in out.drain() {
//!         match effect {
//!             Effect::Persist(record) => {
//!                 disk.push(record);
//!                 wrote = true;
//!             }
//!             Effect::Send { .. } => { /* pass to the transport, after the sync if gated */ }
//!             Effect::Respond { .. } => { /* pass to the client, after the sync if gated */ }
//!             Effect::Emit(_) => { /* notify the application */ }
//!             Effect::Forget { .. } => { /* optionally drop older records */ }
//!         }
//!     }
//!     if wrote {
//!         // Sync the disk here, then report the durable count to the node. The next turn
//!         // executes the resulting effects.
//!         node.handle(now, Input::Durable(out.persisted()), out);
//!     }
//!     // After a boot or a write, call this function again immediately, without inputs.
//!     // Otherwise call it at `node.deadline()`, or earlier if an input arrives.
//! }
//! ```
//!
//! # Runtimes
//! A runtime, called a *world* in the API, combines nodes into a [`Cluster`] and executes their effects:
//!
//! - [`sim`] runs the nodes in virtual time, deterministically from a seed.
//! - [`threads`] runs the nodes in real time, on threads of a single process.
//! - `net` (a Cargo feature) runs a process per node, connected over TCP.
//!
//! In addition, [`many`] combines the nodes of many replication groups on a machine into a single node.
//!
//! ```text
//!  client ── submit ─▶ Cluster ─▶ world (sim │ threads │ net)
//!                                   │ Input: Request · Message · Timer · Durable · Ended
//!                                   ▼
//!                                 Node::handle(now, input, &mut effects)     pure; one owner
//!                                   │ Effect: Persist · Send · Respond · Emit · Forget, in order
//!                                   ▼
//!                                 world: one sync a batch, then what waited for it
//!  client ◀── poll ── completion ◀──┴──▶ messages to the peers' nodes
//! ```
//!
//! # Rules for nodes
//! A node does not read a clock, use its own source of randomness, spawn threads, take locks or perform I/O.
//! [`Gate::Durable`] is the only mechanism that holds an effect back for durability, and every effect that promises
//! durability must use it.
//!
//! # Building without the simulator
//! The compiler flag `--cfg cluster_no_simulator` omits [`sim`], [`testing`], [`store::conformance`] and the model
//! checker. [`explore`] then contains only `Explorable`, `Fingerprint` and `Frame`, so protocols compile unchanged.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![cfg_attr(
    cluster_no_simulator,
    allow(dead_code, unreachable_pub, reason = "used by the omitted modules")
)]

mod compat;
mod contract;
#[cfg(feature = "command")]
mod program;
mod runtime;
#[cfg(not(cluster_no_simulator))]
mod simulation;
pub mod store;

#[doc(inline)]
pub use calls::election;
pub use contract::access::Access;
pub use contract::cluster::{
    Cluster, Completion, Emitted, Epoch, NoAnswer, NoAnswerKind, NodeState, Role, TooLong,
};
pub use contract::digest::Digest;
pub use contract::effects::{Effect, Effects, Gate, PersistCount};
pub use contract::extended::Extended;
pub use contract::fault::{ClockFault, Cuts, Damage, DiskFault, Fault, LinkFault, Unsupported};
pub use contract::id::{InvalidConfig, Members, NodeId, RequestId};
pub use contract::node::{
    AVAILABLE_PERCENT, Boot, CATCHING_UP, CorruptRecords, DISK_REPLACED, DIVERGED, EffectOf,
    EffectsOf, Input, InputOf, LAST_INDEX, LAST_TERM, NEEDS_NO_LEADER, Node, Redirect, Standing,
    UNLISTED_NODES,
};
#[doc(hidden)]
pub use contract::node::{COMMITTED, NODES_SETTING, NON_VOTER, VOTERS};
pub use contract::port::{Port, ReplyTo, Sink};
#[doc(hidden)]
pub use contract::port_adapter::adapt_port;
pub use contract::rng::Rng;
pub use contract::settings::Settings;
pub use contract::time::{Clock, Now, Timestamp, WallTime};
#[cfg(feature = "cli")]
#[doc(inline)]
pub use program::cli;
#[cfg(feature = "command")]
#[doc(inline)]
pub use program::command;
#[cfg(feature = "net")]
#[doc(inline)]
pub use runtime::net;
pub use runtime::threads::failure::{Failed, FailureCause, NodeFailure};
pub use runtime::threads::queue::Lagged;
pub use runtime::threads::shutdown::Shutdown;
pub use runtime::threads::streams::{Events, LeadershipChanges};
#[doc(inline)]
pub use runtime::{call, many, threads};
#[cfg(feature = "journal")]
#[doc(hidden)]
pub use runtime::{embed, encoding};
#[cfg(not(cluster_no_simulator))]
#[doc(inline)]
pub use simulation::{explore, sim, testing};

/// The interface that a protocol implements for the model checker. This build omits the model checker itself.
#[cfg(cluster_no_simulator)]
pub mod explore {
    pub use crate::contract::fingerprint::{Explorable, Fingerprint, Frame};
}

/// Compiles and runs the README's example as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
