//! A replicated log and state machine, based on the Raft consensus algorithm.
//!
//! Implement [`StateMachine`], start nodes with [`Client::builder`], and send commands and queries through the
//! [`Client`]. The same builder starts a machine that keeps [its state on disk](durable).
//!
//! # Example: a replicated map
//! ```
//! use std::collections::BTreeMap;
//! use raft::{Client, Config, Image, LogIndex, StateMachine};
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Clone, Default, Serialize, Deserialize)]
//! struct Map(BTreeMap<String, String>);
//!
//! impl StateMachine for Map {
//!     type Command = (String, String); // Set this key to this value.
//!     type Output = Option<String>; // The previous value.
//!     type Query = String;
//!     type Answer = Option<String>;
//!     type Snapshot = Image<Self>;
//!
//!     fn apply(&mut self, _: LogIndex, (key, value): &(String, String)) -> Option<String> {
//!         self.0.insert(key.clone(), value.clone())
//!     }
//!
//!     fn query(&self, key: &String) -> Option<String> {
//!         self.0.get(key).cloned()
//!     }
//! }
//!
//! fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let (map, _nodes) = Client::builder("maps", Config::new(Map::default())).start(3)?;
//!     map.write(("sky".into(), "blue".into())).wait()?;
//!     let before = map.write(("sky".into(), "grey".into())).wait()?;
//!     assert_eq!(before.as_deref(), Some("blue"));
//!     assert_eq!(map.read("sky".into()).wait()?.as_deref(), Some("grey"));
//!     Ok(())
//! }
//! ```
//! Each method of the client sends its request and returns a [`Call`]. Block on the call with `wait()`, or `.await` it
//! in any runtime.
//!
//! The example runs three nodes in one process, and keeps their data in memory. The [builder](cluster::embed::Builder)
//! also takes a data directory. With the `net` feature, its `serve` method runs one node per process, as in the README.
//! Read `docs/raft.md#changing-your-types` before you change the types of a state machine that is in production.
//!
//! [`groups`] runs many groups on the same nodes, each with its own leader and log.
//!
//! # The algorithm
//! Raft makes several machines behave like a single reliable machine. Replicas that start in the same state and execute
//! the same commands in the same order stay identical, so the nodes only need to agree on a list of commands, the
//! *log*. Agreement is easy while one node, the *leader*, chooses the order and the other nodes copy it. The hard part
//! is to change leaders without losing an acknowledged command, and without two leaders interfering with each other.
//!
//! Two rules do most of the work. First, an entry is *committed*, with all earlier entries, once a majority has stored
//! it on disk during the term in which it was created. Second, a node becomes leader only with the votes of a majority,
//! and a voter rejects a candidate whose log is behind its own. Any two majorities share a node, so for each committed
//! entry, a new leader was accepted by a voter that has the entry. The leader therefore has the entry too. *Terms*
//! number the leaders. Each node votes once per term, and a node that sees a later term abandons the earlier term.
//!
//! ```text
//!               i1   i2   i3   i4   i5   i6
//!  n1 leader   │t1⋅ │t1 x│t1 y│t3⋅ │t3 z│t3 w│      ⋅ the no-op that begins a leadership
//!  n2          │t1⋅ │t1 x│t1 y│t3⋅ │t3 z│
//!  n3          │t1⋅ │t1 x│t1 y│t3⋅ │t3 z│
//!  n4          │t1⋅ │t1 x│t2⋅ │t2 q│                 from a leader of t2 that reached no other node:
//!  n5          │t1⋅ │t1 x│                            overwritten from i3 on at the next append
//!                                   └─ committed: on three of five nodes, and from the current term
//! ```
//!
//! # Roles
//! ```text
//!           no contact from a leader for a random timeout
//!          ┌──────────────┐            ┌──────────────────┐
//!          │              ▼            ▼                  │ no one won
//!  boot ─▶ Follower   Pre-candidate ─ would win? ─▶ Candidate
//!          ▲    ▲         │                           │   │ votes of a majority
//!          │    └─────────┴───────────────────────────┘   ▼
//!          │     a leader of this term                 Leader: no-op, then append · commit ·
//!          │                                              │    apply · answer
//!          └──────────────────────────────────────────────┘ a later term, no majority in contact,
//!                                                           or a stalled disk
//! ```
//! A node is a pure state machine: [`Raft`] implements [`cluster::Node`]. Commands that arrive together are written as
//! one record and sent as one append. The leader writes to its disk in parallel with the followers, and appends are
//! pipelined. A linearizable read needs no log entry: the leader confirms its leadership with a majority, and then
//! answers from its own state (§8).
//!
//! # Beyond the paper
//! Three mechanisms prevent disruptive elections, and each can be disabled in the [`Config`]:
//!
//! - Pre-vote: a node checks that it could win before it starts a new term (§9.6 of the thesis).
//! - Leader stickiness: a node ignores candidates while it is in contact with a leader (§4.2.3).
//! - Check-quorum: a leader that loses contact with a majority steps down and notifies its clients (§6.2).
//!
//! A node that rejoins therefore does not disrupt the leader. In a partial partition, a node that can reach a majority
//! becomes leader, because a voter with a longer log sends a pre-candidate the missing entries. If the runtime reports
//! that the leader's process has exited ([`Input::Ended`](cluster::Input::Ended), for example over TCP), followers do
//! not wait for an election timeout. A long message that is [still arriving](Raft::receiving) counts as a heartbeat.
//! Leadership can be [transferred](Raft::transfer) on request, and each read can choose a [`ReadLevel`].
//!
//! A node periodically takes a [`Snapshot`] of its state machine, writes the snapshot while it continues to serve, and
//! then compacts its log. A follower that needs compacted entries receives the snapshot in chunks (§7). A snapshot
//! contains the state machine, the configuration and the client sessions as of a single index, so a restart restores
//! them consistently.
//!
//! # Membership
//! A [`Configuration`] lists the voters and learners. It is stored as a log entry and takes effect as soon as it is
//! appended. Each [membership change](Request::Change) is a single call (see [`Change`]). Adding or removing one voter
//! takes one step. Larger changes pass through a joint configuration, which needs a majority of both voter sets, and
//! which the current leader leaves automatically. New voters catch up first, while the cluster continues to serve. A
//! leader that is removed transfers leadership, and a removed node that is unaware of its removal cannot disrupt the
//! leader.
//!
//! A voter is identified by its node id and its [`DiskId`]. A node that returns with an empty disk, or with another
//! node's disk, is not the same voter. It counts towards no quorum, it is caught up like a learner, and its [`Status`]
//! reports this ([`MemberStatus`]). [`Change::Renew`] makes the node a voter with its new disk, through a joint change
//! that the other voters commit. To establish their disk ids, all initial voters must contact each other once before
//! the first election. If a majority is permanently lost, an operator can continue with the surviving nodes (see
//! [`recovery`]).
//!
//! If two copies of the data are enough and a third voter is needed only to break ties, that voter can be a [`witness`]
//! ([`Config::with_witnesses`], [`Change::AddWitness`]). A witness votes and acknowledges entries, but stores only
//! their index and term, and never becomes leader. Two full replicas and a witness survive the loss of any one node, as
//! three full replicas do. However, data written while one full replica is down exists only on the other full replica.
//! If that replica fails too, the cluster is unavailable until it returns.
//!
//! # Guarantees
//! | guarantee | |
//! |---|---|
//! | election safety | at most one leader per term |
//! | leader append-only, log matching, leader completeness, state-machine safety | figure 3 |
//! | linearizability | for writes, [`Request::Read`], and reads at [`ReadLevel::Index`] and [`ReadLevel::Follower`]; at [`ReadLevel::Lease`] while clock drift stays within the [configured bound](Config::with_lease) |
//! | exactly-once | a command sent in a session takes effect once, even if it is resent |
//! | durability | an acknowledged write survives crashes of any or all nodes, and the loss of the disks of fewer than half of the voters at a time, provided that the other disks keep their synced data. With [witnesses](witness), a full replica must not lose its disk while the other full replicas are down |
//! | availability | while a majority is up and connected, and message delays are well below the election timeout |
//!
//! # Limitations
//! - A deposed leader that has not seen a later term still considers itself the leader. With check-quorum, this lasts
//!   at most the maximum election timeout. Such a leader commits nothing and answers no linearizable read. The
//!   guarantee is therefore one leader per term, not one leader at a time.
//! - A command that is resent after [`Error::Deposed`] or a timeout may be applied twice, unless it is sent in a
//!   session ([`Request::Submit`], which [`Handle::write`] uses). An idle session is evicted when too many other
//!   sessions are open, and the outcome of its last commands is then unknown ([`CallError::Unknown`]).
//! - [`Request::ReadLocal`] and [`Request::Committed`] may return stale data.
//! - A follower that installs a snapshot briefly holds three copies in memory: the chunks, the joined bytes and the
//!   restored state. A node that takes a snapshot holds one copy of the written bytes. A restart discards a partially
//!   received snapshot.
//! - A copy or an old backup of a node's disk is detected only by nodes that, since their own boot, have seen a later
//!   boot of that disk or the other copy ([`BootId`]).
//!
//! # References
//! "The paper" is D. Ongaro and J. Ousterhout, *In Search of an Understandable Consensus Algorithm* (extended version,
//! 2014). Section and figure numbers refer to the paper unless stated otherwise. "The thesis" is D. Ongaro, *Consensus:
//! Bridging Theory and Practice* (2014).

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![cfg_attr(cluster_no_simulator, allow(dead_code, reason = "used by the omitted modules"))]

mod config;
mod error;
pub mod groups;
mod id;
mod machine;
mod message;
pub mod protocol;
mod record;
mod request;
mod status;

mod node;

mod log;

mod election;
mod membership;
pub mod quorum;
mod reads;
mod replication;
mod snapshot;

pub mod backup;
#[cfg(not(cluster_no_simulator))]
pub mod invariants;
pub mod recovery;

mod compat;
#[cfg(not(cluster_no_simulator))]
mod explore;
mod mutants;

pub mod durable;
pub mod service;
#[cfg(feature = "sqlite")]
pub mod sqlite;

mod client;
mod group;
mod observe;
#[cfg(feature = "net")]
mod remote;

#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod program;
// The program uses the library by its name, as any application does.
#[cfg(feature = "cli")]
extern crate self as raft;

pub use client::{Call, CallError, CallErrorKind, Handle};
/// The `Node` trait and the runtimes, re-exported so that users need no separate dependency on `cluster`.
pub use cluster;
pub use config::Config;
pub use durable::{Durable, DurableMachine};
pub use id::{LogIndex, Term};
pub use machine::StateMachine;
pub use membership::configuration::{Change, Configuration, ConfigurationError};
pub use membership::witness;
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub use mutants::{Bug, Mutant};
pub use request::{Event, ReadLevel};
pub use service::{Client, Service};
pub use snapshot::{Image, Part, Snapshot, Unreadable};
pub use status::{Follower, MemberStatus, Status};

// The paths of earlier releases.
#[cfg(feature = "net")]
#[doc(hidden)]
#[allow(deprecated, reason = "keeps existing programs compiling")]
pub use compat::net::hand_over;
#[doc(hidden)]
#[allow(deprecated, reason = "keeps existing programs compiling")]
pub use compat::{Disk, Life, Misstep, Papers, Recognition, Settled};
#[doc(hidden)]
pub use group::Group;
#[doc(hidden)]
pub use groups::{Builder, GroupId, Groups, GroupsBuilder, StartError};
#[doc(hidden)]
pub use protocol::{
    Append, Appended, BootId, Checkpoint, Chunk, Completed, DiskId, Entries, EntriesIter, Entry,
    Error, Identity, Install, Installed, Kind, Message, NodeMetadata, Payload, Position, Raft,
    ReadTag, Record, Reply, Request, Response, Round, Sequence, SessionId, SnapshotId, Step,
    Submission, WitnessRefusal,
};
#[cfg(feature = "net")]
#[doc(hidden)]
pub use remote::{hand_over_groups, observe};

/// Compiles and runs the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Runs the manual's examples as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/raft.md")]
#[doc = include_str!("../../docs/durable.md")]
#[cfg_attr(feature = "sqlite", doc = include_str!("../../docs/sqlite.md"))]
#[doc = include_str!("../../docs/async.md")]
struct Manual;
