//! Locks and leader election on a local directory, PostgreSQL, Redis, etcd, Kubernetes or a `dlock` cluster.
//! Start with [`connect`].

use std::fmt::Display;
use std::time::Duration;

#[cfg(feature = "mutants")]
pub use dlock_client::client::Bug;
pub use dlock_client::client::{
    Call, Client, Durability, Election, EndReason, Error, ErrorKind, Guard, Holder, Leadership,
    LockRequest, LockStatus, Mode, PastHolder, Watch, suite,
};

use crate::backend::CLUSTER;

/// Connects to the backend that `url` selects.
///
/// | URL | backend | feature |
/// |---|---|---|
/// | `file:`, `file:/var/lib/locks` | a directory, by default `~/.local/state/dlock` | built in |
/// | `memory:`, `memory:NAME` | the memory of this process, for tests | built in |
/// | `postgres://user:password@host/database` | PostgreSQL | `postgres` |
/// | `redis://:password@host`, `rediss://…`, `redis+sentinel://…`, `redis+cluster://…` | Redis or Valkey | `redis` |
/// | `etcd://host-1,host-2,host-3`, `etcds://…` | etcd | `etcd` |
/// | `kubernetes:`, `kubernetes:?namespace=prod` | Kubernetes Leases | `kubernetes` |
/// | `dlock://host-1:7001,host-2:7001,host-3:7001/prod` | a `dlock` cluster | `net` |
///
/// # Errors
/// Fails if the URL is invalid or needs a disabled feature, or if the backend is unreachable or refuses the client.
/// Once connected, the client replaces lost connections by itself. [`ConnectOptions`] can retry the first one.
///
/// # Examples
/// ```
/// # let directory = tempfile::tempdir()?;
/// # let url = format!("file:{}", directory.path().display());
/// let locks = dlock::connect(&url).wait()?; // or `.await`
/// let guard = locks.lock("reports").wait()?;
/// assert!(locks.try_lock("reports").wait()?.is_none());
/// println!("writing under fencing token {}", guard.token());
/// guard.release().wait()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub fn connect(url: &str) -> Call<Client> {
    ConnectOptions::new().connect(url)
}

/// Options for connecting to a backend. [`connect`] uses the defaults.
///
/// This type adds `dlock://` URLs to [`dlock_client::ConnectOptions`], which has the details and an example.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ConnectOptions(dlock_client::ConnectOptions);

impl ConnectOptions {
    /// Creates the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Waits and retries for `timeout` if the engine is slow or unreachable, and sets the timeout of the client's calls.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self(self.0.with_timeout(timeout))
    }

    /// Calls `source` for the password of every new connection to PostgreSQL, Redis or etcd.
    pub fn with_password<F, E>(self, source: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + 'static,
        E: Display,
    {
        Self(self.0.with_password(source))
    }

    /// Like [`connect`], but with these options.
    pub fn connect(&self, url: &str) -> Call<Client> {
        self.0.connect_with(url, CLUSTER)
    }
}
