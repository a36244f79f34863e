//! Distributed locks and leader election, with fencing tokens.
//!
//! `connect` returns a `Client` that stores its locks in a local directory, PostgreSQL, Redis, etcd or Kubernetes:
//!
//! ```
//! # async fn f() -> Result<(), dlock::client::Error> {
//! let locks = dlock::connect("postgres://app@db/prod").await?;
//! let guard = locks.lock("reports").await?; // renews itself; released on drop
//! println!("writing under fencing token {}", guard.token());
//! # Ok(()) }
//! ```
//!
//! # The replicated lock service
//! The rest of this page describes the crate's own service, which is replicated by Raft. A [`LockNode`] serves the
//! [`Locks`] client, and a [`ServiceNode`] also serves `dlock://` URLs. This example starts three nodes on threads, and
//! then acquires, uses and releases a lock:
//!
//! ```
//! use std::time::{Duration, Instant};
//!
//! use dlock::cluster::Members;
//! use dlock::cluster::threads::{Options, Threads};
//! use dlock::{Config, FencedResource, LockNode, Locks};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let cluster = Threads::<LockNode>::start(
//!     Config::default().with_ttl_default(Duration::from_secs(5)),
//!     Members::first(3)?,
//!     Options::default(),
//! )?;
//! let mut balance = FencedResource::new(0);
//!
//! // Each `Locks::new` is a distinct owner, even with the same name. Clones share the owner.
//! let locks = Locks::new(cluster.caller(), "worker-1");
//! let lease = locks.acquire("balance", None, Duration::from_secs(2)).wait()?;
//! assert!(lease.is_valid(Instant::now()));
//! *balance.access(lease.token)? += 10;
//! locks.release(&lease).wait()?;
//!
//! // A guard renews the lock for as long as the work takes:
//! let ttl = Duration::from_secs(5);
//! let guard = locks.keep(locks.acquire("reports", Some(ttl), 2 * ttl).wait()?, ttl);
//! for _report in 1..=3 {
//!     guard.lease()?; // stop if the lock is lost
//! }
//! drop(guard); // releases the lock, as an early return would
//!
//! // Calls can also be awaited in any async runtime:
//! # pollster::block_on(async {
//! let lease = locks.acquire("balance", None, Duration::from_secs(2)).await?;
//! locks.release(&lease).await?;
//! assert!(!locks.is_locked("balance").await?);
//! # Ok::<_, dlock::LockError>(())
//! # })?;
//! cluster.shutdown();
//! # Ok(())
//! # }
//! ```
//!
//! # Leases and fencing tokens
//! Within a process, a lock is a flag. Across processes, the holder may die while holding the lock, so the lock must
//! expire by itself: it is a *lease*. But a holder that merely stalls may resume after its lease has passed to another
//! owner, and continue as if it still held the lock. No lock service can prevent this, because it cannot notify a
//! stalled holder. Every grant therefore carries a *fencing token*, a number greater than that of all earlier grants,
//! and the protected resource rejects any token below the highest that it has seen. The lease provides liveness, and
//! the token provides safety.
//!
//! ```text
//!  holder 1 ── acquire ─▶ f33 ──── stalls ───────────────────── write, f33 ─▶ refused
//!  holder 2 ────────────── wait ─── lease ends ─▶ f34 ── write, f34 ─▶ ok      ▲
//!  resource                                                       34 ──────────┘
//! ```
//!
//! # How it works
//! The service is a [`LockTable`] driven by a replicated log ([`raft`]). The table has no clock: **time enters the log
//! as part of each command**. The leader timestamps each command with the last timestamp in its log at election, plus
//! the time elapsed on its monotonic clock since then. Replicas expire leases and waits by this *log time* alone, so
//! they agree on the holder of every lock at every index. If a lease or wait is due to expire and no other command
//! arrives, the leader proposes a tick. A service without leases writes nothing.
//!
//! ```text
//!  request ─▶ LockNode (leader) ── stamp ─▶ Raft ── commit ─▶ LockTable::apply, on every node
//!                 ▲    ▲                                          │ 1. time := stamp
//!                 │    └─ tick, when the next end is due          │ 2. waits that are over end
//!                 │                                               │ 3. leases that are over end,
//!                 │                                               │    and go to the next in line
//!                 └── answer ◀── Output { outcome, changes } ◀────┘ 4. the command itself
//! ```
//!
//! Log time stops while there is no leader. A failover can therefore lengthen a lease, by at most the time since the
//! last command, but never shortens it.
//!
//! The table also stores each lock's wait queue, with the waiters' deadlines. The command that frees a lock also grants
//! it to the first waiter, and the node that received that waiter's request then replies. A waiter repeats its request
//! every second in case that node has failed, and every few seconds a repetition is recorded in the log. A waiter that
//! sends nothing for ten seconds ([`Config::with_waiter_silence_max`]) is removed from the queue, so that dead waiters
//! do not hold the lock for a TTL each.
//!
//! # Guarantees
//! | | |
//! |---|---|
//! | fencing | tokens always increase, across releases, expiries, restarts and leader changes |
//! | mutual exclusion | leases never overlap in the log; holders that obey [`Lease::is_valid`] never overlap in real time, provided that clock rates differ by at most [`Locks::drift_ppm`] |
//! | fenced mutual exclusion | regardless of clocks, a [`FencedResource`] rejects a stale holder after the new holder's first access |
//! | deadlock freedom | while a majority is up, a dead holder's lock is freed within its TTL plus one round of replication, measured from the last command that touched the lock or the last leader change; dead waiters add at most 10 s plus one TTL in total |
//! | first come, first served | waiters are granted the lock in log order, except that further waiters of the same owner are granted it together with the first |
//! | exactly-once | a request that is retried with the same attempt id takes effect once |
//! | availability | requests are served while a majority is up and connected; otherwise a node that knows it is not the leader returns [`Error::NotLeader`] immediately |
//!
//! The following is not guaranteed:
//! - A holder is not notified immediately when it loses the lock. It must check [`Lease::is_valid`] and use fencing
//!   tokens.
//! - If the *original* acquire request arrives after its retry was both granted *and* released, it is treated as a new
//!   request, and the resulting grant expires after its TTL. The last [`LockTable::ENDED_MAX`] attempts that were
//!   cancelled or timed out are recognized.
//! - The number of locks is not bounded. [`Request::List`] returns all of them, and fails with [`LockError::TooLong`]
//!   if the reply exceeds the connection's frame limit, at about 250,000 locks with short names. The names in a single
//!   request are limited to 4 KiB minus about 100 bytes ([`Error::TooLarge`]).
//!
//! # Persistence
//! The cluster in the first example stores its state in memory, so it restarts from the first token. A resource that
//! outlives the cluster, such as a file, could then mistake an old holder for a new holder. A cluster that stores its
//! state in a directory keeps its locks and tokens across restarts:
//!
//! ```
//! use std::time::Duration;
//!
//! use dlock::cluster::Members;
//! use dlock::cluster::store::journals_in;
//! use dlock::cluster::threads::{Options, Threads};
//! use dlock::{Config, LockNode, Locks};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let data = directory.path();
//! let mut tokens = Vec::new();
//! for worker in ["worker-1", "worker-2"] {
//!     let (members, options) = (Members::first(3)?, Options::default());
//!     let cluster =
//!         Threads::<LockNode>::start_on(Config::default(), members, options, journals_in(data))?;
//!     let locks = Locks::new(cluster.caller(), worker);
//!     let lease = locks.acquire("balance", None, Duration::from_secs(20)).wait()?;
//!     tokens.push(lease.token);
//!     locks.release(&lease).wait()?;
//!     cluster.shutdown();
//! }
//! assert!(tokens[0] < tokens[1]);
//! # Ok(())
//! # }
//! ```

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![cfg_attr(cluster_no_simulator, allow(dead_code, reason = "used by the omitted modules"))]

mod attempts;
#[cfg(all(feature = "client", any(unix, windows)))]
pub mod backend;
#[cfg(all(feature = "client", any(unix, windows)))]
pub mod client;
mod clock;
mod compat;
mod config;
mod error;
mod fenced;
mod id;
#[cfg(not(cluster_no_simulator))]
pub mod invariants;
mod locks;
mod machine;
mod message;
mod mutants;
mod node;
#[cfg(feature = "net")]
mod remote;
mod service;
mod table;

#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod program;
// The program uses the library by its name, as any application does.
#[cfg(feature = "cli")]
extern crate self as dlock;

#[cfg(all(feature = "client", any(unix, windows)))]
pub use client::{Client, LockRequest, connect};
/// The node interface and its runtimes, re-exported so that users need no separate dependency on `cluster`.
pub use cluster;
pub use config::Config;
pub use error::Error;
pub use fenced::{Fenced, FencedResource};
pub use id::{Arrival, AttemptId, FencingToken, LogTime, Owner, Resource};
pub use locks::guard::{Guard, Lost};
pub use locks::{Call, Lease, LockError, Locks};
pub use message::{Action, Command, Event, Grant, LockInfo, Reply, Request, Response};
#[cfg(feature = "mutants")]
pub use mutants::{Bug, Mutant};
pub use node::lock_node::LockNode;
/// Backups of a [`ServiceNode`], re-exported so that users need no separate dependency on `raft`.
pub use raft::backup;
#[cfg(feature = "net")]
pub use remote::hand_over;
pub use service::node::ServiceNode;
// The failure suite sends these requests.
#[doc(hidden)]
pub use service::protocol;
pub use service::restore::RecoverError;
pub use table::state_machine::TableSnapshot;
pub use table::{Change, LockTable, Outcome, Output, Query, WaitEnd};

/// Runs the README's examples as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Runs the manual's examples as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/dlock.md")]
#[doc = include_str!("../../docs/backends.md")]
struct Manual;
