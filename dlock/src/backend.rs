//! The interface between a [`Client`](crate::Client) and the engine that stores its locks.
//!
//! To support another engine, implement [`Backend`], pass it to [`Client::new`](crate::Client::new), and test it with
//! [`client::suite`](crate::client::suite).

#[cfg(feature = "net")]
mod native;

use std::sync::Arc;

use dlock_client::ConnectOptions;
#[cfg(feature = "postgres")]
pub use dlock_client::backend::postgres;
pub use dlock_client::backend::{
    Backend, Call, Durability, Error, ErrorKind, Notifier, SessionStatus, Stored, Write,
};
use dlock_client::internal::{self, Engine, OpenCluster};

#[cfg(feature = "net")]
pub(crate) const CLUSTER: Option<OpenCluster> = Some(native::open);
#[cfg(not(feature = "net"))]
pub(crate) const CLUSTER: Option<OpenCluster> = None;

/// Opens the backend that `url` selects. See [`connect`](crate::connect) for the URLs and the errors.
pub fn open(url: &str) -> Call<Arc<dyn Backend>> {
    let engine = open_engine(url, ConnectOptions::new());
    Call::run(async move { Ok(engine.await? as Arc<dyn Backend>) })
}

pub(crate) fn open_engine(url: &str, options: ConnectOptions) -> Call<Arc<dyn Engine>> {
    internal::open_engine(url, options, CLUSTER)
}
