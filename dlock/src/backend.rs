//! The interface between a [`Client`](crate::Client) and the engine that stores its locks.
//!
//! To support another engine, implement [`Backend`], pass it to [`Client::new`](crate::Client::new), and test it with
//! [`client::suite`](crate::client::suite).

#![allow(clippy::disallowed_methods, reason = "the backends use real engines")]
#![cfg_attr(
    not(all(
        feature = "cli",
        feature = "etcd",
        feature = "kubernetes",
        feature = "postgres",
        feature = "redis"
    )),
    allow(dead_code, reason = "the program and each backend use a part of the shared code")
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
#[cfg(feature = "kubernetes-unpinned")]
mod kubernetes;
mod memory;
#[cfg(any(feature = "etcd", feature = "kubernetes-unpinned"))]
mod multiplexed;
#[cfg(feature = "net")]
mod native;
mod notifier;
mod options;
#[cfg(feature = "engine-io")]
mod pool;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "redis")]
mod redis;

pub(crate) mod recent;
pub(crate) mod task;
#[cfg(feature = "engine-io")]
mod tls;
mod url;

use std::sync::Arc;
use std::time::Duration;

pub use contract::{Backend, Call, Durability, SessionStatus, Stored, Write};
use engine::Engine;
pub use error::{Error, ErrorKind};
pub(crate) use host::process_name;
pub use notifier::Notifier;
pub use options::ConnectOptions;
use url::Url;

/// The pause between two attempts to connect.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Opens the backend that `url` selects. See [`connect`](crate::connect) for the URLs and the errors.
pub fn open(url: &str) -> Call<Arc<dyn Backend>> {
    let engine = open_engine(url, ConnectOptions::new());
    Call::run(async move { Ok(engine.await? as Arc<dyn Backend>) })
}

pub(crate) fn open_engine(url: &str, options: ConnectOptions) -> Call<Arc<dyn Engine>> {
    let (url, deadline) = (Url::parse(url), task::after(options.timeout.unwrap_or_default()));
    Call::run(async move {
        // The deadline does not cancel an attempt, which the URL or a credential plugin may give more time.
        loop {
            match attempt(url.clone()?, &options).await {
                Err(error) if error.is_transient() && task::after(RETRY_DELAY) < deadline => {}
                result => return result,
            }
            task::sleep(RETRY_DELAY).await;
        }
    })
}

async fn attempt(url: Url, options: &ConnectOptions) -> Result<Arc<dyn Engine>, Error> {
    let backend = backend_of(&url.scheme)?;
    if options.password.is_some() && !matches!(backend, "etcd" | "postgres" | "redis") {
        return Err(Error::invalid(format_args!("a {}: URL has no password", url.scheme)));
    }
    Ok(match backend {
        "file" => Arc::new(file::Files::open(url, options).await?),
        "memory" => memory::Memory::open(&url)?,
        #[cfg(feature = "net")]
        "net" => Arc::new(native::Native::open(url, options).await?),
        #[cfg(feature = "etcd")]
        "etcd" => Arc::new(etcd::Etcd::open(url, options).await?),
        #[cfg(feature = "kubernetes-unpinned")]
        "kubernetes" => Arc::new(kubernetes::Kubernetes::open(url).await?),
        #[cfg(feature = "postgres")]
        "postgres" => Arc::new(postgres::Postgres::open(url, options).await?),
        #[cfg(feature = "redis")]
        "redis" => Arc::new(redis::Redis::open(url, options).await?),
        feature => {
            let message = format!("dlock was built without the `{feature}` feature");
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
    })
}

/// Returns the backend for a URL scheme. An optional backend has the name of its feature.
fn backend_of(scheme: &str) -> Result<&'static str, Error> {
    Ok(match scheme.split_once('+').unwrap_or((scheme, "")) {
        ("dlock", "") => "net",
        ("etcd" | "etcds", "") => "etcd",
        ("file", "") => "file",
        ("kubernetes", "") => "kubernetes",
        ("memory", "") => "memory",
        // SQLAlchemy appends the name of its driver.
        ("postgres" | "postgresql", _) => "postgres",
        ("redis" | "rediss" | "valkey" | "valkeys", "" | "cluster" | "sentinel") => "redis",
        _ => {
            let expected = "dlock, etcd, etcds, file, kubernetes, memory, postgres, redis, rediss, redis+cluster or redis+sentinel";
            let message = format!("unsupported URL scheme `{scheme}`; expected {expected}");
            return Err(Error::new(ErrorKind::Unsupported, message));
        }
    })
}
