//! Lets all requests of a pool share one client, for client crates that run concurrent requests themselves.

use std::fmt;
use std::sync::{Arc, Mutex};

use tokio::sync::OnceCell;

use super::error::Error;
use super::pool::Connector;
use super::task::locked;

/// The result of one attempt to connect, which all concurrent callers await.
type Attempt<T> = OnceCell<Result<Arc<T>, Error>>;

/// A connector that returns the same connection until a request on it fails.
pub(super) struct Multiplexed<C: Connector> {
    inner: Arc<C>,
    current: Mutex<Arc<Attempt<C::Connection>>>,
}

impl<C: Connector> Multiplexed<C> {
    pub(super) fn new(inner: &Arc<C>) -> Arc<Self> {
        Arc::new(Self { inner: Arc::clone(inner), current: Mutex::default() })
    }

    /// Makes the next request connect again, unless the failed attempt has already been replaced.
    fn reset_if(&self, has_failed: impl FnOnce(&Arc<Attempt<C::Connection>>) -> bool) {
        let mut current = locked(&self.current);
        if has_failed(&current) {
            *current = Arc::default();
        }
    }
}

impl<C: Connector<Connection: Sync>> Connector for Multiplexed<C> {
    type Connection = Arc<C::Connection>;

    async fn connect(&self) -> Result<Self::Connection, Error> {
        let attempt = Arc::clone(&locked(&self.current));
        let result = attempt.get_or_init(|| async { self.inner.connect().await.map(Arc::new) });
        let result = result.await.clone();
        result.inspect_err(|_| self.reset_if(|current| Arc::ptr_eq(current, &attempt)))
    }

    fn is_current(&self, connection: &Self::Connection) -> bool {
        self.inner.is_current(connection)
    }

    fn discard(&self, failed: Self::Connection) {
        self.reset_if(|current| matches!(current.get(), Some(Ok(it)) if Arc::ptr_eq(it, &failed)));
    }
}

impl<C: Connector> fmt::Display for Multiplexed<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}
