//! Locks and leader election on a local directory, PostgreSQL, Redis, etcd or Kubernetes, with fencing tokens.
//!
//! This crate is the part of `dlock` that needs neither Raft nor the simulator. It has the same paths and features for
//! these backends, but cannot connect to a `dlock://` URL.
//!
//! ```
//! # async fn f() -> Result<(), dlock_client::ClientError> {
//! let locks = dlock_client::connect("postgres://app@db/prod").await?;
//! let guard = locks.lock("reports").await?; // renews itself; released on drop
//! println!("writing under fencing token {}", guard.token());
//! # Ok(()) }
//! ```

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

#[doc(hidden)]
pub mod attempts;
#[cfg(all(feature = "connect", any(unix, windows)))]
pub mod backend;
#[cfg(all(feature = "connect", any(unix, windows)))]
pub mod client;
mod fenced;
#[cfg(all(feature = "connect", any(unix, windows)))]
#[doc(hidden)]
pub mod internal;
mod token;

/// The type of all calls and the traits of elections, re-exported so that users need no separate dependency.
pub use calls;
#[cfg(all(feature = "connect", any(unix, windows)))]
#[doc(inline)]
pub use client::{
    Client, ConnectOptions, Error as ClientError, Guard as LockGuard, LockRequest, connect,
};
pub use fenced::{Fenced, FencedResource};
pub use token::FencingToken;
