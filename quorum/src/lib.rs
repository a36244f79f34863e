//! Leaderless N/R/W replication on a consistent-hash ring.
//!
//! Keep three copies of a note with three friends. To change it, tell all three and be content when two have written it
//! down; to read it, ask all three and be content with two answers. Any two friends and any other two have one in
//! common, so a reader hears of the last change from at least one, and a version on each copy says which answer is the
//! newer. One friend may be away at any time, and none is in charge.
//!
//! That much is often called "strong", and is not. Three things are missing, and each is a part of
//! this crate:
//! - *Which is newer?* Two writers must not choose the same version, nor a later one a lesser. So a
//!   writer first asks a read quorum for the greatest version ([`Versioning::Tagged`]), and names
//!   its own by node, boot and operation. Wall clocks ([`Versioning::WallClock`]) save that round
//!   trip and lose acknowledged writes.
//! - *Does it stay read?* A write that has reached one friend of three is heard of or not, depending
//!   on who answers. So a reader makes sure that a write quorum has what it is about to return
//!   ([`Repair::WriteBack`]).
//! - *Does it stay written?* A friend who says "noted" must have it on paper: acknowledgements wait
//!   for the disk.
//!
//! With all three the store is a set of linearizable registers, one a key: the algorithm of Attiya,
//! Bar-Noy and Dolev ("Sharing Memory Robustly in Message-Passing Systems", 1995) for many writers
//! (Lynch and Shvartsman, "Robust Emulation of Shared Memory Using Dynamic Quorum-Acknowledged
//! Broadcasts", 1997), with the placement and the hints of Dynamo (DeCandia et al., 2007).
//!
//! ```text
//!            client                       the ring: a key belongs to the first N
//!              │ put, get                 different nodes met clockwise
//!              ▼
//!          any node                                 key
//!        (coordinator)                            n4 │ n1
//!        │     │     │   to all N at once           ╲▼╱
//!        ▼     ▼     ▼                          n2 ─(   )─ n3
//!       n1    n3    n4   replicas                   ╱ ╲
//!       disk  disk  ···                           n3   n2
//!        │     │     │
//!        └─ ≥ R or W ┘   enough: answer. The rest is heard out, repaired, or hinted.
//! ```
//!
//! With [datacentres](Datacentre), each has replicas of every key, and the [`Level`] of a request says which of them it
//! waits for.
//!
//! # Guarantees
//! Every reply carries the [`Guarantee`] that its quorums, versions and repair gave, which
//! [`Config::guarantee`] tells beforehand. R + W ≤ N is accepted and gives
//! [`Guarantee::Convergent`].
//!
//! That is of registers; there are three more [keyspaces](Keyspace). Keys in [`latest`](Key::latest) are written in one round
//! trip, and are regular at best. [Cells](Key::cell) are changed by consensus, on [conditions](Request::only_if): each is
//! linearizable with a majority of its replicas, whatever R and W are. [Keys of siblings](Key::siblings) keep all that is
//! written at the same time: no acknowledged write is lost, and a reader gets several values until one replaces them.
//!
//! Claimed, as long as disks keep what they synced or are emptied, whatever crashes, pauses, clocks and links do:
//! 1. *What the reply's guarantee says*, per key. No wall clock decides it, unless configured to, but for the end of
//!    keys that expire. A wrong clock makes a node refuse writes to keys in `latest`.
//! 2. *Durability.* An acknowledged write is on the disks of W of the key's own replicas. Nothing
//!    else counts: no hint, no fallback node, no replica twice.
//! 3. *Honest errors.* [`Error::Unknown`] is a write that may have or may yet take effect, and then even replace later
//!    ones that have not seen it; every other [`Error`] is one that has not and will not.
//! 4. *Quick refusal.* When too few of a key's replicas are believed live, the answer is
//!    [`Error::Unavailable`], at once. A replica is suspected when it has answered nothing for
//!    [`Config::suspect_after`], rounded up to whole probe intervals and counted from the first
//!    probe that it missed; until then requests are tried until their timeout.
//! 5. *Expiry.* A key with a [time to live](Request::expiring) is gone after it, by the clock of the node that is
//!    asked.
//! 6. *Convergence.* Once faults stop, all replicas of a key come to hold the same version: by hints, reads, or when a
//!    node [compares its keys](Config::with_anti_entropy_interval) with the others, which takes 8 minutes for a million.
//! 7. *Deleted and expired keys leave*, from memory and disks, while all nodes are up. None comes back by an old message,
//!    hint or replica. A key that is gone is like one that was never written, its version too.
//! 8. *Other nodes can hold the data* while the store serves, and all of this holds meanwhile: see
//!    [`Store::change_layout`].
//!
//! Not claimed:
//! - Anything across keys. Compare-and-set is impossible by this algorithm, and is what [cells](Key::cell) are for.
//! - That a retried write takes effect once: a request sent again is another write, with another
//!   version.
//! - Progress without [R and W] live, connected replicas of the key.
//! - What too many lost disks held: at any time fewer than W replicas of a key may lack what they had. An emptied
//!   disk is noticed, and its node counts towards no quorum until it has fetched the data from the others. For that,
//!   all other nodes must be up at the same time once. An old copy that is put back in place of a disk is not noticed.
//! - A change of N or of the number of datacentres while the store holds data. Nodes that are configured for others do not
//!   start.
//! - That a deleted key stays away while a node refills an emptied disk, if a message from before the deletion arrives there
//!   only then.
//! - Room for cells and keys of siblings that come and go: what is left of a deleted one is kept. A key of siblings also keeps
//!   a few bytes for each life of each node that has written it.
//! - More data than fits in memory, unless nodes have [tables](Config::with_tables). Without them, a node reads its whole log
//!   when it starts, which is up to four times as large as what it holds, and [some more](Config::with_stale_bytes_max);
//!   larger still after a crash while it was being shortened.
//!
//! # Reading on
//! [`Replica`] is the node, a pure state machine for the worlds of [`cluster`]; [`Request`] and [`Reply`] are what it
//! is asked and answers; [`Ring`] places keys; [`Version`] orders writes; [`invariants`] judges running nodes;
//! [`Store`] is the client, with calls to wait for or to await. A store in one process:
//!
//! ```
//! use std::time::Duration;
//! use quorum::cluster::Members;
//! use quorum::cluster::threads::{Options, Threads};
//! use quorum::{Config, Guarantee, Replica, Store};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let threads: Threads<Replica> =
//!     Threads::start(Config::default(), Members::first(5)?, Options::default())?;
//! let store = Store::new(threads.caller(), Duration::from_secs(5));
//! let version = store.put("user:1", "Alice").wait()?;
//! let read = store.get("user:1").wait()?;
//! assert_eq!(read.value, Some("Alice".into()));
//! assert_eq!((read.version, read.guarantee), (version, Guarantee::Linearizable));
//!
//! // The same in any runtime:
//! # pollster::block_on(async {
//! let (one, other) = (store.put("user:1", "Ann"), store.put("user:2", "Bob"));
//! other.await?;
//! assert!(one.await? > version);
//! # Ok::<_, quorum::StoreError>(())
//! # })?;
//! threads.shutdown();
//! # Ok(())
//! # }
//! ```
//!
//! The disks of that store are memory, and end with the process. Started by
//! [`Threads::start_on`](cluster::threads::Threads::start_on) with
//! [`journals_in`](cluster::store::journals_in) a directory, it keeps what was written.
//!
//! [R and W]: Config::with_quorums

pub mod invariants;

mod config;
mod coordinator;
mod dispatch;
mod error;
mod expiry;
mod explore;
mod keyspace;
mod layout;
mod level;
mod listing;
mod message;
mod mutants;
mod node;
mod peers;
mod repair;
mod replica;
mod request;
mod storage;
mod store;
mod usage;
mod version;

/// The contract and the worlds that run it, so that users of this crate need not add that one.
pub use cluster;
pub use config::{Config, Guarantee, Repair, Versioning};
pub use error::{Error, ErrorKind};
pub use keyspace::cell::Condition;
pub use keyspace::siblings::{Context, Siblings};
pub use keyspace::{Keyspace, NoKeyspace};
pub use layout::datacentre::Datacentre;
pub use layout::ring::Ring;
pub use layout::{Holder, Layout, LayoutStatus, Layouts};
pub use level::{Level, NoLevel};
pub use listing::Keys;
pub use message::Message;
#[cfg(feature = "mutants")]
pub use mutants::{Bug, Mutant};
pub use node::Replica;
pub use repair::tombstones::Collected;
pub use request::{Event, Reply, Request, Response, Status};
#[cfg(feature = "tables")]
pub use storage::fjall::{capture_table_errors, tables_in};
pub use storage::record::Record;
pub use storage::table::{Table, Tables};
pub use store::{Call, Read, Store, StoreError};
pub use usage::{LargeEntries, Size, Usage};
pub use version::{Entry, Incarnation, Key, OpId, Value, Version};

/// Compiles and runs the examples of the README.
#[cfg(all(doctest, feature = "tables"))]
#[doc = include_str!("../README.md")]
struct Readme;
