//! Distributed locks: leases with fencing tokens, replicated by Raft.
//!
//! A lock in one process is a flag. Between processes the holder may die with the flag up, so the
//! lock must run out by itself: it is a *lease*. But then a holder that merely stalls may wake up
//! after its lease has gone to another, and go on as if nothing had happened; no lock service can
//! prevent that, because the holder is not there to be told. So every grant carries a number, its
//! *fencing token*, greater than all before it, and what the lock protects refuses an older number
//! than it has seen. The lease makes it work, the token makes it safe.
//!
//! ```text
//!  holder 1 ── acquire ─▶ f33 ──── stalls ───────────────────── write, f33 ─▶ refused
//!  holder 2 ────────────── wait ─── lease ends ─▶ f34 ── write, f34 ─▶ ok      ▲
//!  resource                                                       34 ──────────┘
//! ```
//!
//! # How it works
//! The service is a [`LockTable`], driven by a replicated log ([`raft`]). The table has no clock:
//! **time enters the log as part of each command**. The leader stamps commands with the time of the
//! last command in its log plus what its own monotonic clock has counted since it began to lead;
//! every replica ends leases and waits by these stamps and by nothing else, so all of them agree on
//! who held what at every index. When a lease or a wait is due and no command comes by, the leader
//! proposes a tick; an idle service writes nothing.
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
//! Without a leader, log time stands still: a failover can lengthen a lease, by the time since the last command at
//! most, and never shortens one.
//!
//! Waiters stand in line in the table, with their deadlines. The lock goes to the first of them by the very command
//! that frees it, and the node that took its request answers then. A waiter asks again each second, in case that node
//! is gone; the log is told every few seconds that it still does. One that is silent for ten
//! ([`Config::with_waiter_silence_max`]) loses its place: the dead are not served for a TTL each.
//!
//! # Guarantees
//! | | |
//! |---|---|
//! | fencing | tokens only ever grow: across release, expiry, restart, change of leader |
//! | mutual exclusion | of leases, in the log; of holders that obey [`Lease::is_valid`], in true time, as long as clocks run at one rate, within [`Locks::drift_ppm`] |
//! | fenced mutual exclusion | whatever clocks do, a [`FencedResource`] accepts no stale holder once the new one has shown its token, which its first access does |
//! | deadlock freedom | a dead holder's lock is free within its TTL from the last command that touched it or the last change of leader, plus a round of replication, while a majority is up; those who died waiting in line hold it up for 10 s and one TTL at most, in all |
//! | first come, first served | waiters get the lock in the order of the log; only an owner's own waiters come in along with it |
//! | exactly-once | a request sent again (with the same attempt) takes effect once |
//! | availability | while a majority is up and connected; [`Error::NotLeader`] at once otherwise where the node knows it |
//!
//! Not guaranteed:
//! - that a holder learns of its loss at once: it must look at [`Lease::is_valid`], and at tokens;
//! - that a *first* sending of an acquire which arrives after its retry was granted *and* released is
//!   recognized: it counts as a new one, and its grant runs out with its TTL. Attempts that were
//!   cancelled or timed out are recognized, the last [`LockTable::ENDED_MAX`] of them;
//! - a bound on the number of locks. (What a request names is refused above 4 KiB, less a hundred bytes:
//!   [`Error::TooLarge`].) [`Request::List`] names them all, and no connection takes more than so many
//!   ([`LockError::TooLong`]): a quarter of a million with short names.
//!
//! # Example
//! On the threads world, with an owner that locks, works and releases:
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
//! // Keeps out all others, whatever they are called; its clones share its locks.
//! let locks = Locks::new(cluster.caller(), "worker-1");
//! let lease = locks.acquire("balance", None, Duration::from_secs(2)).wait()?;
//! assert!(lease.is_valid(Instant::now()));
//! *balance.access(lease.token)? += 10;
//! locks.release(&lease).wait()?;
//!
//! // Held while work runs, however long that takes:
//! let ttl = Duration::from_secs(5);
//! let guard = locks.keep(locks.acquire("reports", Some(ttl), 2 * ttl).wait()?, ttl);
//! for _report in 1..=3 {
//!     guard.lease()?; // no further when the lock is lost
//! }
//! drop(guard); // releases it, as `?` does
//!
//! // The same in any runtime:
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
//! # What outlives the process
//! The disks of that cluster are memory. Started again it begins with the first token, and a resource that
//! outlives it, such as a file, would take an old holder for a new one. Started in a directory, it goes on
//! where it was:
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

mod attempts;
mod clock;
mod config;
mod error;
mod fenced;
mod id;
pub mod invariants;
mod locks;
mod message;
mod mutants;
mod node;
#[cfg(feature = "net")]
mod remote;
mod table;

/// The contract and the worlds that run it, so that users of this crate need not add that one.
pub use cluster;
pub use config::Config;
pub use error::Error;
pub use fenced::{Fenced, FencedResource};
pub use id::{Arrival, AttemptId, FencingToken, LogTime, Owner, Resource};
pub use locks::{Call, Guard, Lease, LockError, Locks, Lost};
pub use message::{Action, Command, Event, Grant, LockInfo, Reply, Request, Response};
#[cfg(feature = "mutants")]
pub use mutants::{Bug, Mutant};
pub use node::LockNode;
#[cfg(feature = "net")]
pub use remote::hand_over;
pub use table::{Change, LockTable, Outcome, Output, Query, TableSnapshot, WaitEnd};

/// Compiles and runs the examples of the README.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
