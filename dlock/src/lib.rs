//! Distributed locks and leader election, with fencing tokens.
//!
//! `connect` returns a `Client` that stores its locks in a local directory, PostgreSQL, Redis, etcd or Kubernetes:
//!
//! ```
//! # async fn f() -> Result<(), dlock::ClientError> {
//! let locks = dlock::connect("postgres://app@db/prod").await?;
//! let guard = locks.lock("reports").await?; // renews itself; released on drop
//! println!("writing under fencing token {}", guard.token());
//! # Ok(()) }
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
//! # The replicated lock service
//! If you run none of these engines, the `dlock` program provides a cluster that serves `dlock://` URLs. Its node is
//! [`ServiceNode`]. The module [`reentrant`] explains how it works, and has a second client for reentrant locks.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]
#![cfg_attr(cluster_no_simulator, allow(dead_code, reason = "used by the omitted modules"))]

#[cfg(all(feature = "client", any(unix, windows)))]
pub mod backend;
#[cfg(all(feature = "client", any(unix, windows)))]
pub mod client;
mod clock;
mod compat;
mod config;
mod error;
mod id;
#[cfg(not(cluster_no_simulator))]
pub mod invariants;
mod locks;
mod machine;
mod message;
mod mutants;
mod node;
pub mod protocol;
pub mod reentrant;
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
#[doc(inline)]
pub use client::{
    Client, ConnectOptions, Error as ClientError, Guard as LockGuard, LockRequest, connect,
};
/// The node interface and its runtimes, re-exported so that users need no separate dependency on `cluster`.
pub use cluster;
pub use config::Config;
pub use dlock_client::{Fenced, FencedResource, FencingToken};
#[cfg(feature = "mutants")]
#[doc(hidden)]
pub use mutants::{Bug, Mutant};
/// Backups of a [`ServiceNode`], re-exported so that users need no separate dependency on `raft`.
pub use raft::backup;
pub use service::node::ServiceNode;
pub use service::restore::RecoverError;

// The paths of earlier releases.
#[cfg(feature = "net")]
#[doc(hidden)]
#[allow(deprecated, reason = "keeps existing programs compiling")]
pub use compat::net::hand_over;
#[doc(hidden)]
pub use protocol::{
    Action, Arrival, AttemptId, Change, Command, Error, Event, Grant, LockTable, LogTime, Outcome,
    Output, Query, Reply, Request, Response, TableSnapshot, WaitEnd,
};
#[doc(hidden)]
pub use reentrant::{
    Call, Guard, Lease, LockError, LockInfo, LockNode, Locks, Lost, Owner, Resource,
};

/// Runs the README's examples as doctests.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

/// Runs the manual's examples as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/dlock.md")]
#[doc = include_str!("../../docs/backends.md")]
struct Manual;
