//! Locks and leader election on a local directory, PostgreSQL, Redis, etcd or Kubernetes. Start with [`connect`].

mod acquire;
mod context;
mod election;
mod exit;
mod guard;
mod mutants;
mod observe;
mod record;
mod request;
mod session;
mod status;
mod store;
pub mod suite;
mod sweep;
mod turns;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use context::Context;
pub use election::{Election, Leadership};
pub use guard::Guard;
#[cfg(feature = "mutants")]
pub use mutants::Bug;
pub use record::{EndReason, Mode, PastHolder};
pub use request::LockRequest;
pub use status::{Holder, LockStatus, Watch};

use crate::backend::Backend;
use crate::backend::select::{OpenCluster, open_engine};
pub use crate::backend::{Call, ConnectOptions, Durability, Error, ErrorKind};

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
///
/// # Errors
/// Fails if the URL is invalid or needs a disabled feature, or if the backend is unreachable or refuses the client.
/// Once connected, the client replaces lost connections by itself. [`ConnectOptions`] can retry the first one.
///
/// # Examples
/// ```
/// # use dlock_client as dlock;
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

impl ConnectOptions {
    /// Like [`connect`], but with these options.
    pub fn connect(&self, url: &str) -> Call<Client> {
        self.connect_with(url, None)
    }

    #[doc(hidden)]
    pub fn connect_with(&self, url: &str, cluster: Option<OpenCluster>) -> Call<Client> {
        let (engine, timeout) = (open_engine(url, self.clone(), cluster), self.timeout);
        Call::run(async move {
            let client = Client::new(engine.await?);
            Ok(timeout.map(|timeout| client.with_timeout(timeout)).unwrap_or(client))
        })
    }
}

/// A client for locks and elections. Created by [`connect`].
///
/// Clones share their connections, and those with the same TTL share their lease. Locks are not reentrant: two requests
/// exclude each other even if they come from the same client.
#[derive(Clone)]
#[must_use]
pub struct Client(Context);

impl Client {
    /// Creates a client for a custom backend.
    pub fn new(backend: Arc<dyn Backend>) -> Self {
        Self(Context::new(backend))
    }

    /// Returns a clone whose locks expire `ttl` after their last renewal. The default is 10 s, and the minimum 100 ms.
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        Self(Context { ttl, ..self.0.clone() })
    }

    /// Returns a clone whose calls retry for `timeout`, in addition to any time in a queue. The default is 5 s.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self(Context { timeout, ..self.0.clone() })
    }

    /// Returns a clone that appears as `owner` in listings. The default is the host name and the process id. The name
    /// need not be unique.
    pub fn with_owner(&self, owner: &str) -> Self {
        Self(Context { owner: owner.into(), ..self.0.clone() })
    }

    /// Returns a clone that keeps `entries` past holders of each lock that it uses. The default is 10.
    ///
    /// With zero, a released lock occupies no space in the backend. Otherwise, the backend keeps the histories of about
    /// 1,000 unused locks, and clients delete the older ones.
    pub fn with_history(&self, entries: u8) -> Self {
        Self(Context { history_max: entries, ..self.0.clone() })
    }

    /// Returns the failures that this backend's locks and fencing tokens survive.
    pub fn durability(&self) -> Durability {
        self.0.store.backend.durability()
    }

    /// Waits for an exclusive lock. Dropping the call leaves the queue, or releases a lock that was already granted.
    ///
    /// # Errors
    /// Fails if the name or a setting is invalid, or if the backend refuses the request. The call keeps retrying during
    /// an outage.
    pub fn lock(&self, name: impl Into<String>) -> Call<Guard> {
        self.acquire(LockRequest::exclusive(name))
    }

    /// Acquires an exclusive lock if it is free, and otherwise returns `None`. Dropping the call releases the lock.
    ///
    /// # Errors
    /// Fails like [`acquire`](Self::acquire), except for a busy lock.
    pub fn try_lock(&self, name: impl Into<String>) -> Call<Option<Guard>> {
        let acquired = self.acquire(LockRequest::exclusive(name).with_wait(Duration::ZERO));
        Call::run(async move {
            match acquired.await {
                Err(error) if error.kind() == ErrorKind::Busy => Ok(None),
                acquired => acquired.map(Some),
            }
        })
    }

    /// Acquires the locks of `request`. A call that fails or is dropped leaves its queues and releases its locks in the
    /// background.
    ///
    /// # Errors
    /// Fails with [`ErrorKind::Busy`] at the end of the request's wait, with [`ErrorKind::Unavailable`] if the backend
    /// does not reply in time, with [`ErrorKind::Unsupported`] for several locks on Kubernetes, and otherwise like
    /// [`lock`](Self::lock).
    ///
    /// # Examples
    /// ```no_run
    /// # use dlock_client as dlock;
    /// # async fn f(locks: dlock::Client) -> Result<(), dlock::client::Error> {
    /// let both = locks.acquire(dlock::LockRequest::all(["account/1", "account/2"])).await?;
    /// # Ok(()) }
    /// ```
    pub fn acquire(&self, request: LockRequest) -> Call<Guard> {
        let context = self.0.clone();
        Call::run(async move { acquire::acquire(&context, &request).await })
    }

    /// Returns a handle for the election `name`, without joining it.
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election { context: self.0.clone(), name: name.into(), value: String::new() }
    }

    /// Returns the holders, waiters and history of a lock.
    ///
    /// # Errors
    /// Fails if the name is invalid, or if the backend is unavailable or refuses the request.
    pub fn inspect(&self, name: impl Into<String>) -> Call<LockStatus> {
        Call::run(status::inspect(self.0.clone(), name.into()))
    }

    /// Returns all locks that are held, awaited or reserved, sorted by name. The result is not an atomic snapshot.
    ///
    /// # Errors
    /// Fails if the backend is unavailable or refuses the request.
    pub fn list(&self) -> Call<Vec<LockStatus>> {
        Call::run(status::list(self.0.clone()))
    }

    /// Returns a watch that reports changes to the holders of a lock.
    pub fn watch(&self, name: impl Into<String>) -> Watch {
        Watch::new(&self.0, name.into())
    }

    /// Ends all current holds and reservations of a lock, and returns the evicted holders.
    ///
    /// The next holder can start before an evicted holder has noticed its loss. Only fencing tokens or a
    /// [lock delay](LockRequest::with_lock_delay) protect the resource during that time.
    ///
    /// # Errors
    /// Fails like [`inspect`](Self::inspect), or with [`ErrorKind::Unsupported`] if the holder does not use `dlock`. If
    /// the backend is unavailable or the call is dropped, the holders may still be evicted.
    pub fn force_release(&self, name: impl Into<String>) -> Call<Vec<Holder>> {
        Call::run(status::force_release(self.0.clone(), name.into()))
    }

    /// Waits until this client and its clones have no acquisition or release in progress. Drop all guards and calls
    /// first.
    pub fn settle(&self) -> calls::Call<()> {
        let attempts = self.0.attempts.clone();
        calls::Call::run(async move { attempts.over().await })
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Context { owner, ttl, .. } = &self.0;
        f.debug_struct("Client").field("owner", owner).field("ttl", ttl).finish_non_exhaustive()
    }
}
