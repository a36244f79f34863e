//! The interface between a [`Client`](crate::Client) and the engine that stores its locks.
//!
//! To support another engine, implement [`Backend`], pass it to [`Client::new`](crate::Client::new), and test it with
//! [`client::suite`](crate::client::suite).

#![allow(clippy::disallowed_methods, reason = "the backends use real engines")]

mod contract;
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
#[cfg(feature = "engine-io")]
mod pool;
#[cfg(feature = "postgres")]
pub mod postgres;
#[cfg(feature = "redis")]
mod redis;

pub(crate) mod recent;
pub(crate) mod task;
#[cfg(any(feature = "etcd", feature = "postgres", feature = "redis"))]
mod tls;
mod url;

use std::sync::Arc;

pub use contract::{Backend, Call, Durability, SessionStatus, Stored, Write};
pub use error::{Error, ErrorKind};
pub(crate) use host::process_name;
pub use notifier::Notifier;
use url::Url;

/// Opens the backend that `url` selects. See [`connect`](crate::connect) for the URLs and the errors.
pub fn open(url: &str) -> Call<Arc<dyn Backend>> {
    let url = Url::parse(url);
    Call::run(async move {
        let url = url?;
        let backend: Arc<dyn Backend> = match url.scheme.as_str() {
            "file" => Arc::new(file::Files::open(url).await?),
            "memory" => memory::Memory::open(&url)?,
            #[cfg(feature = "net")]
            "dlock" => Arc::new(native::Native::open(url).await?),
            #[cfg(feature = "etcd")]
            "etcd" | "etcds" => Arc::new(etcd::Etcd::open(url).await?),
            #[cfg(feature = "kubernetes-unpinned")]
            "kubernetes" => Arc::new(kubernetes::Kubernetes::open(url).await?),
            #[cfg(feature = "postgres")]
            "postgres" | "postgresql" => Arc::new(postgres::Postgres::open(url).await?),
            #[cfg(feature = "redis")]
            "redis" | "rediss" => Arc::new(redis::Redis::open(url).await?),
            scheme => return Err(unsupported(scheme)),
        };
        Ok(backend)
    })
}

fn unsupported(scheme: &str) -> Error {
    let feature = match scheme {
        "dlock" => "net",
        "etcd" | "etcds" => "etcd",
        "kubernetes" => "kubernetes",
        "postgres" | "postgresql" => "postgres",
        "redis" | "rediss" => "redis",
        _ => {
            let expected =
                "dlock, etcd, etcds, file, kubernetes, memory, postgres, redis or rediss";
            let message = format!("unsupported URL scheme `{scheme}`; expected {expected}");
            return Error::new(ErrorKind::Unsupported, message);
        }
    };
    Error::new(ErrorKind::Unsupported, format!("dlock was built without the `{feature}` feature"))
}
