//! Runs PostgreSQL, Redis, etcd and the Kubernetes API server on loopback, for tests and benchmarks.
//!
//! Each engine starts with durable settings in a temporary directory. Its `options` are further command-line arguments,
//! separated by spaces, which override those settings. Its [`Server`] can be crashed, restarted and paused. Dropping an
//! engine ends its processes and removes its data.

mod certificates;
mod error;
mod etcd;
mod kubernetes;
mod postgres;
mod program;
mod redis;
mod server;

pub use error::{Error, Result, or_skip, required};
pub use etcd::Etcd;
pub use kubernetes::{Kubernetes, User};
pub use postgres::Postgres;
pub use program::{FAKETIME, Program};
pub use redis::Redis;
pub use server::Server;
pub use testkit::{Port, Process};
