//! The items that `dlock` needs for its own backend, its program and its tests. They are not a stable interface.

#[cfg(feature = "etcd")]
pub use etcd_client;
#[cfg(feature = "postgres")]
pub use tokio_postgres;

pub use crate::backend::engine::{Engine, Finding, Severity};
pub use crate::backend::select::{OpenCluster, open_engine};
pub use crate::backend::task::{REQUEST_TIMEOUT, sleep};
pub use crate::backend::url::Url;
