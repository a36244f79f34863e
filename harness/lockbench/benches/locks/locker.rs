//! The interface of the measured implementations, and those that need no optional crate.

use std::time::{Duration, Instant};

use anyhow::Result;
use dlock::client::ErrorKind;
use etcd_client::LockOptions;
use futures_util::future::BoxFuture;

/// One client with its own connection, for one lock.
pub(crate) trait Locker: Send {
    /// Waits for the lock, and releases it.
    fn cycle(&mut self) -> impl Future<Output = Result<()>> + Send;
}

/// A [`Locker`] as a trait object.
pub(crate) trait AnyLocker: Send {
    fn cycle(&mut self) -> BoxFuture<'_, Result<()>>;
}

impl<L: Locker> AnyLocker for L {
    fn cycle(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(Locker::cycle(self))
    }
}

pub(crate) type Connecting = BoxFuture<'static, Result<Box<dyn AnyLocker>>>;

/// An implementation of a lock.
#[derive(Clone, Copy)]
pub(crate) struct Subject {
    pub(crate) name: &'static str,
    /// Connects to the engine at a `dlock` URL, for the lock with the given name.
    pub(crate) connect: fn(String, String) -> Connecting,
}

pub(crate) fn erase<L: Locker + 'static>(
    connecting: impl Future<Output = Result<L>> + Send + 'static,
) -> Connecting {
    Box::pin(async move { Ok(Box::new(connecting.await?) as _) })
}

/// Opens a backend, and retries while its engine starts.
pub(crate) async fn open(url: &str) -> Result<std::sync::Arc<dyn dlock::backend::Backend>> {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        match dlock::backend::open(url).await {
            Err(error) if error.kind() == ErrorKind::Unavailable && Instant::now() < deadline => {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            opened => return Ok(opened?),
        }
    }
}

/// `dlock` with its default settings.
pub(crate) const DLOCK: Subject = Subject {
    name: "dlock",
    connect: |url, name| {
        erase(async move { Ok(Dlock(dlock::Client::new(open(&url).await?), name)) })
    },
};

struct Dlock(dlock::Client, String);

impl Locker for Dlock {
    async fn cycle(&mut self) -> Result<()> {
        Ok(self.0.lock(&self.1).await?.release().await?)
    }
}

/// etcd's lock RPC, under one lease for each client.
pub(crate) const ETCD_LOCK: Subject = Subject {
    name: "etcd's lock, through etcd-client",
    connect: |url, name| {
        erase(async move {
            let (client, lease) = connect_to_etcd(&url).await?;
            Ok(EtcdLock { client, lease, name })
        })
    },
};

/// Returns a client, and a lease that outlasts the benchmark.
pub(crate) async fn connect_to_etcd(url: &str) -> Result<(etcd_client::Client, i64)> {
    let mut client = etcd_client::Client::connect([url.replace("etcd:", "http:")], None).await?;
    let lease = client.lease_grant(3_600, None).await?.id();
    Ok((client, lease))
}

struct EtcdLock {
    client: etcd_client::Client,
    lease: i64,
    name: String,
}

impl Locker for EtcdLock {
    async fn cycle(&mut self) -> Result<()> {
        let options = LockOptions::new().with_lease(self.lease);
        let held = self.client.lock(self.name.as_str(), Some(options)).await?;
        self.client.unlock(held.key()).await?;
        Ok(())
    }
}
