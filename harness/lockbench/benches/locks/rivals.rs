//! Other lock libraries, with their default settings.

use std::time::Duration;

use anyhow::Result;
use distributed_lock::{
    DistributedLock, FileLockProvider, LockError, LockHandle, LockProvider, PostgresLockProvider,
    RedisLockProvider,
};
use rslock::LockManager;

use crate::locker::{Locker, Subject, erase};

pub(crate) const RSLOCK: Subject = Subject {
    name: "rslock",
    connect: |url, name| erase(async move { Ok(Redlock(LockManager::new(vec![url]), name)) }),
};

struct Redlock(LockManager, String);

impl Locker for Redlock {
    async fn cycle(&mut self) -> Result<()> {
        let lock = self.0.acquire_no_guard(self.1.as_bytes(), Duration::from_secs(10)).await?;
        self.0.unlock(&lock).await;
        Ok(())
    }
}

pub(crate) const DISTRIBUTED_FILE: Subject = Subject {
    name: "distributed-lock (not durable)",
    connect: |url, name| {
        erase(async move {
            Ok(Distributed(FileLockProvider::new(&url["file:".len()..])?.create_lock(&name)))
        })
    },
};

pub(crate) const DISTRIBUTED_POSTGRES: Subject = Subject {
    name: "distributed-lock (not durable)",
    connect: |url, name| {
        erase(
            async move { Ok(Distributed(PostgresLockProvider::new(url).await?.create_lock(&name))) },
        )
    },
};

pub(crate) const DISTRIBUTED_REDIS: Subject = Subject {
    name: "distributed-lock",
    connect: |url, name| {
        erase(async move { Ok(Distributed(RedisLockProvider::new(url).await?.create_lock(&name))) })
    },
};

struct Distributed<L>(L);

impl<L: DistributedLock> Locker for Distributed<L> {
    async fn cycle(&mut self) -> Result<()> {
        loop {
            match self.0.acquire(None).await {
                // The Redis backend reports a timeout for a busy lock, even without a limit.
                Err(LockError::Timeout(_)) => {}
                acquired => return Ok(acquired?.release().await?),
            }
        }
    }
}
