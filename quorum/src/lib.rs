//! A leaderless key-value store with N/R/W quorum replication on a consistent-hash ring.
//!
//! [`Store`] is the client. Its calls can be waited for or awaited. This example runs a five-node store in one process:
//!
//! ```
//! use quorum::{Config, Guarantee, Store};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let (store, _nodes) = Store::builder("users", Config::default()).start(5)?;
//! let version = store.put("user:1", "Alice").wait()?;
//! let read = store.get("user:1").wait()?;
//! assert_eq!(read.value, Some("Alice".into()));
//! assert_eq!((read.version, read.guarantee), (version, Guarantee::Linearizable));
//!
//! // Calls can also be awaited in any async runtime:
//! # pollster::block_on(async {
//! let (one, other) = (store.put("user:1", "Ann"), store.put("user:2", "Bob"));
//! other.await?;
//! assert!(one.await? > version);
//! # Ok::<_, quorum::StoreError>(())
//! # })?;
//! # Ok(())
//! # }
//! ```
//!
//! That store keeps its data in memory. The [builder](cluster::embed::Builder) also takes a data directory. With the
//! `net` feature, its `serve` method runs one node per process, as in the README.
//!
//! # Algorithm
//! By default each key has three replicas. A write goes to all three and succeeds once two have stored it. A read
//! returns once two have replied. Any two sets of two replicas overlap, so a read reaches at least one replica with the
//! last write, and versions identify the newest reply. Any one replica may be down, and there is no leader.
//!
//! Overlapping quorums are often called "strong consistency", but they are not sufficient for it. This crate adds three
//! mechanisms:
//! - *Ordered versions.* Two writes must not get the same version, and a later write must not get a lower version. A
//!   write therefore first queries a read quorum for the highest version ([`Versioning::Tagged`]), and makes its own
//!   version unique with the node id, incarnation and operation number. Wall clocks ([`Versioning::WallClock`]) save
//!   that round trip, but can lose acknowledged writes.
//! - *Write-back.* A write that has reached only one of three replicas is visible or not, depending on which replicas
//!   reply. A read therefore ensures that a write quorum holds the value before returning it ([`Repair::WriteBack`]).
//! - *Durable acknowledgements.* A replica acknowledges a write only after syncing it to disk.
//!
//! With all three, each key is a linearizable register. This is the algorithm of Attiya, Bar-Noy and Dolev ("Sharing
//! Memory Robustly in Message-Passing Systems", 1995), extended to multiple writers (Lynch and Shvartsman, "Robust
//! Emulation of Shared Memory Using Dynamic Quorum-Acknowledged Broadcasts", 1997), with the placement and hinted
//! handoff of Dynamo (DeCandia et al., 2007).
//!
//! ```text
//!            client                       the ring: a key belongs to the first N
//!              │ put, get                 distinct nodes clockwise
//!              ▼
//!          any node                                 key
//!        (coordinator)                            n4 │ n1
//!        │     │     │   to all N at once           ╲▼╱
//!        ▼     ▼     ▼                          n2 ─(   )─ n3
//!       n1    n3    n4   replicas                   ╱ ╲
//!       disk  disk  ···                           n3   n2
//!        │     │     │
//!        └─ ≥ R or W ┘   quorum: reply. Stragglers are awaited, repaired or hinted.
//! ```
//!
//! With [datacentres](Datacentre), every datacentre has replicas of every key, and the [`Level`] of a request
//! determines which replicas the request waits for.
//!
//! # Guarantees
//! Every reply carries the [`Guarantee`] that results from its quorums, versioning and repair mode.
//! [`Config::guarantee`] returns the guarantee in advance. R + W ≤ N is allowed and gives [`Guarantee::Convergent`].
//!
//! The above describes registers. There are three more [keyspaces](Keyspace):
//! - Last-write-wins keys ([`latest`](Key::latest)) are written in one round trip, and are at most regular.
//! - [Cells](Key::cell) are compare-and-set registers that support [conditional writes](Request::only_if) through
//!   consensus. A cell needs a majority of its replicas and is linearizable, regardless of R and W.
//! - [Keys with siblings](Key::siblings) keep all concurrent writes. No acknowledged write is lost, and reads return
//!   several values until a write replaces them.
//!
//! The following holds despite crashes, pauses, clock errors and network faults, provided that each disk either keeps
//! its synced data or is wiped completely:
//! 1. *Consistency.* The guarantee in the reply holds per key. It does not depend on wall clocks, except for key expiry
//!    and wall-clock versioning. A node with a wrong clock rejects writes to keys in `latest`.
//! 2. *Durability.* An acknowledged write is on the disks of W of the key's own replicas. Hints, fallback nodes and
//!    duplicate acknowledgements do not count.
//! 3. *Accurate errors.* After [`Error::Unknown`], a write may have taken effect or may take effect later, and may even
//!    overwrite later writes that did not observe it. After any other [`Error`], the write has not taken effect and
//!    never will.
//! 4. *Fast failure.* If too few of a key's replicas are believed live, a request fails immediately with
//!    [`Error::Unavailable`]. A replica is suspected once it has not replied for [`Config::suspect_after`], rounded up
//!    to whole probe intervals and counted from the first missed probe. Until then, requests are retried until they
//!    time out.
//! 5. *Expiry.* A key with a [time to live](Request::expiring) disappears after that time, according to the
//!    coordinator's clock.
//! 6. *Convergence.* Once faults stop, all replicas of a key converge on the same version through hints, read repair or
//!    [anti-entropy](Config::with_anti_entropy_interval). Anti-entropy takes 8 minutes per million keys.
//! 7. *Garbage collection.* Deleted and expired keys are removed from memory and disk while all nodes are up. An old
//!    message, hint or replica cannot resurrect them. A removed key is indistinguishable from a key that was never
//!    written, including its version.
//! 8. *Online rebalancing.* Data can move to other nodes while the store serves requests, and all of these guarantees
//!    hold during the move. See [`Store::change_layout`].
//!
//! The store does not provide:
//! - Guarantees across keys, or compare-and-set on registers. Use [cells](Key::cell) for compare-and-set.
//! - Exactly-once retries. A retried request is a new write with a new version.
//! - Progress without [R and W] live, connected replicas of the key.
//! - Protection against too many lost disks. At any time, fewer than W replicas of a key may have lost their data. A
//!   wiped disk is detected, and its node counts towards no quorum until it has fetched the data from the other nodes.
//!   The rebuild needs one moment at which all other nodes are up. Over TCP, a node that starts from an old copy
//!   of its directory is refused once it meets a peer that has seen a later state, and must be wiped.
//! - Changes to N or to the number of datacentres while the store holds data. A node that is configured with different
//!   values refuses to start.
//! - Protection against the resurrection of a deleted key by a message from before the deletion, if that message
//!   reaches a node while the node is rebuilding a wiped disk.
//! - Garbage collection of cells and keys with siblings. The metadata of such a key is kept after deletion. A key with
//!   siblings also keeps a few bytes for each incarnation of each node that has written it.
//! - Data sets larger than memory, unless [on-disk storage](Config::with_tables) is enabled. Without on-disk storage, a
//!   node reads its whole log at startup. The log is up to four times the size of the data, plus [a
//!   margin](Config::with_stale_bytes_max), and can be larger after a crash during compaction.
//!
//! # Other types
//! - [`Replica`] is the node: a state machine without I/O, which the runtimes in [`cluster`] drive.
//! - [`Request`] and [`Reply`] are the node's client protocol, and [`Answer`] is a decoded reply.
//! - [`Ring`] maps keys to replicas, and [`Version`] orders writes.
//! - [`invariants`] checks the state of running nodes.
//!
//! [R and W]: Config::with_quorums

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![cfg_attr(cluster_no_simulator, allow(dead_code, reason = "used by the omitted modules"))]

#[cfg(not(cluster_no_simulator))]
pub mod invariants;

pub mod admin;
mod answer;
mod config;
mod coordinator;
mod dispatch;
mod embed;
mod env;
mod error;
mod expiry;
#[cfg(not(cluster_no_simulator))]
mod explore;
mod keyspace;
mod layout;
mod level;
mod message;
mod mutants;
mod node;
mod peers;
pub mod protocol;
mod quorums;
#[cfg(feature = "net")]
mod remote;
mod repair;
mod replica;
mod request;
mod restore;
mod storage;
mod store;
pub mod tables;
mod usage;
mod version;

#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod program;
// The program uses the library by its name, as any application does.
#[cfg(feature = "cli")]
extern crate self as quorum;

pub use answer::{Answer, Read};
/// The node interface and its runtimes, re-exported so that users need no separate dependency on `cluster`.
pub use cluster;
pub use config::{Config, Guarantee, Repair, Versioning};
pub use error::{Error, ErrorKind};
pub use keyspace::cell::Condition;
pub use keyspace::siblings::{Context, Siblings};
pub use keyspace::{Keyspace, NoKeyspace};
pub use level::{Level, NoLevel};
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub use mutants::{Bug, Mutant};
pub use node::Replica;
pub use request::{Keys, Request};
pub use store::{Call, Store, StoreError};
pub use version::{Key, Value, Version};

// The paths of earlier releases.
#[doc(hidden)]
pub use admin::{
    Datacentre, Holder, LargeEntries, Layout, LayoutStatus, Layouts, Ring, Size, Status, Usage,
};
#[doc(hidden)]
pub use protocol::{Collected, Entry, Event, Incarnation, Message, OpId, Record, Reply, Response};
#[doc(hidden)]
pub use tables::{Table, Tables};
#[cfg(feature = "tables")]
#[doc(hidden)]
pub use tables::{capture_table_errors, tables_in};

/// Compiles and runs the examples of the README.
#[cfg(all(doctest, feature = "net"))]
#[doc = include_str!("../README.md")]
struct Readme;

/// Runs the manual's examples as doctests.
#[cfg(all(doctest, feature = "tables"))]
#[doc = include_str!("../../docs/quorum.md")]
struct Manual;
