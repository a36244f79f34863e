//! The interface between a [`Client`](crate::Client) and the engine that stores its locks.
//!
//! To support another engine, implement [`Backend`], pass it to [`Client::new`](crate::Client::new), and test it with
//! [`client::suite`](crate::client::suite).

#![allow(clippy::disallowed_methods, reason = "the backends use real engines")]
#![cfg_attr(
    not(all(feature = "etcd", feature = "kubernetes", feature = "postgres", feature = "redis")),
    allow(dead_code, reason = "each backend uses a part of the shared code")
)]

mod contract;
#[cfg(any(feature = "etcd", feature = "postgres", feature = "redis"))]
mod dialer;
pub(crate) mod engine;
mod error;
#[cfg(feature = "etcd")]
mod etcd;
mod file;
mod host;
#[cfg(feature = "kubernetes-unpinned-0_29")]
mod kubernetes;
mod memory;
#[cfg(any(feature = "etcd", feature = "kubernetes-unpinned-0_29"))]
mod multiplexed;
mod notifier;
mod options;
#[cfg(feature = "engine-io")]
mod pool;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "redis")]
mod redis;

pub(crate) mod recent;
pub(crate) mod select;
pub(crate) mod task;
#[cfg(feature = "engine-io")]
mod tls;
pub(crate) mod url;

pub use contract::{Backend, Call, Durability, SessionStatus, Stored, Write};
pub use error::{Error, ErrorKind};
pub(crate) use host::process_name;
pub use notifier::Notifier;
pub use options::ConnectOptions;
pub use select::open;
