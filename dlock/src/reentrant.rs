//! Reentrant locks on the crate's own service, which is replicated by Raft.
//!
//! Use `connect` instead, unless an owner must acquire a lock that it already holds. The two clients have separate queues.
//!
//! This example starts three nodes on threads, and then acquires, uses and releases a lock:
//!
//! ```
//! use std::time::{Duration, Instant};
//!
//! use dlock::cluster::Members;
//! use dlock::cluster::threads::{Options, Threads};
//! use dlock::reentrant::{LockNode, Locks};
//! use dlock::{Config, FencedResource};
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
//! use dlock::Config;
//! use dlock::reentrant::{LockNode, Locks};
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

#[cfg(doc)]
use crate::{Config, Error, FencedResource, LockTable, Request};

pub use crate::id::{Owner, Resource};
pub use crate::locks::guard::{Guard, Lost};
pub use crate::locks::{Call, Lease, LockError, Locks};
pub use crate::message::LockInfo;
pub use crate::node::lock_node::LockNode;
