//! The cheapest durable lock on each engine: one conditional write to acquire, and one to release.
//!
//! These locks have no queue, history or renewal. A client that finds the lock busy retries at once, so they are unfair.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use anyhow::{Result, ensure};
use dlock::backend::{Backend, Write};
use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use redis::Script;
use redis::aio::MultiplexedConnection;
use tokio_postgres::{NoTls, Statement};

use crate::locker::{Connecting, Locker, Subject, connect_to_etcd, erase, open};

const OWNER: &str = "owner";

const fn bare(connect: fn(String, String) -> Connecting) -> Subject {
    Subject { name: "bare transactions", connect }
}

pub(crate) const FILE: Subject = bare(|url, name| {
    erase(async move {
        Ok(LockFile(Arc::new(File::create(format!("{}/{name}", &url["file:".len()..]))?)))
    })
});

struct LockFile(Arc<File>);

impl Locker for LockFile {
    async fn cycle(&mut self) -> Result<()> {
        for (is_acquire, contents) in [(true, b"held"), (false, b"free")] {
            let file = Arc::clone(&self.0);
            let write = move || {
                if is_acquire {
                    file.lock()?;
                }
                file.write_all_at(contents, 0)?;
                file.sync_data()?;
                if !is_acquire {
                    file.unlock()?;
                }
                anyhow::Ok(())
            };
            tokio::task::spawn_blocking(write).await??;
        }
        Ok(())
    }
}

pub(crate) const POSTGRES_SCHEMA: &str = "CREATE TABLE leases (name text PRIMARY KEY, token bigint, expires timestamptz) WITH (fillfactor = 50)";

pub(crate) const POSTGRES: Subject = bare(|url, name| {
    erase(async move {
        let (client, connection) = tokio_postgres::connect(&url, NoTls).await?;
        tokio::spawn(connection);
        let create = "INSERT INTO leases VALUES ($1, 0, '-infinity') ON CONFLICT DO NOTHING";
        client.execute(create, &[&name]).await?;
        let acquire = "UPDATE leases SET token = token + 1, expires = now() + '1 hour' \
            WHERE name = $1 AND expires < now() RETURNING token";
        let release = "UPDATE leases SET expires = '-infinity' WHERE name = $1 AND token = $2";
        let (acquire, release) = (client.prepare(acquire).await?, client.prepare(release).await?);
        Ok(LeaseRow { client, acquire, release, name })
    })
});

struct LeaseRow {
    client: tokio_postgres::Client,
    acquire: Statement,
    release: Statement,
    name: String,
}

impl Locker for LeaseRow {
    async fn cycle(&mut self) -> Result<()> {
        let token: i64 = loop {
            if let Some(row) = self.client.query_opt(&self.acquire, &[&self.name]).await? {
                break row.get(0);
            }
        };
        ensure!(self.client.execute(&self.release, &[&self.name, &token]).await? == 1);
        Ok(())
    }
}

pub(crate) const REDIS: Subject = bare(|url, name| {
    erase(async move {
        let config = redis::AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(None);
        let client = redis::Client::open(url)?;
        let connection = client.get_multiplexed_async_connection_with_config(&config).await?;
        let release = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1])";
        Ok(RedisKey { connection, release: Script::new(release), name })
    })
});

struct RedisKey {
    connection: MultiplexedConnection,
    release: Script,
    name: String,
}

impl Locker for RedisKey {
    async fn cycle(&mut self) -> Result<()> {
        let mut acquire = redis::cmd("SET");
        acquire.arg((&self.name, OWNER, "NX", "EX", 3_600));
        while !acquire.query_async::<bool>(&mut self.connection).await? {}
        let mut release = self.release.key(&self.name);
        ensure!(release.arg(OWNER).invoke_async::<bool>(&mut self.connection).await?);
        Ok(())
    }
}

pub(crate) const ETCD: Subject = bare(|url, name| {
    erase(async move {
        let (client, lease) = connect_to_etcd(&url).await?;
        Ok(EtcdKey { client, lease, name })
    })
});

struct EtcdKey {
    client: etcd_client::Client,
    lease: i64,
    name: String,
}

impl Locker for EtcdKey {
    async fn cycle(&mut self) -> Result<()> {
        let key = self.name.as_str();
        let put = TxnOp::put(key, OWNER, Some(PutOptions::new().with_lease(self.lease)));
        let acquire = Txn::new().when([Compare::version(key, CompareOp::Equal, 0)]).and_then([put]);
        while !self.client.txn(acquire.clone()).await?.succeeded() {}
        let is_ours = Compare::lease(key, CompareOp::Equal, self.lease);
        let release = Txn::new().when([is_ours]).and_then([TxnOp::delete(key, None)]);
        ensure!(self.client.txn(release).await?.succeeded());
        Ok(())
    }
}

pub(crate) const KUBERNETES: Subject = bare(|url, name| {
    erase(async move {
        let file = Kubeconfig::read_from(&url["kubernetes:?kubeconfig=".len()..])?;
        let config =
            kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
        let api = Api::<Lease>::default_namespaced(config.try_into()?);
        let mut lease = api.get_opt(&name).await?.unwrap_or_default();
        if lease.metadata.name.is_none() {
            lease.metadata.name = Some(name.clone());
            lease = api.create(&PostParams::default(), &lease).await?;
        }
        Ok(LeaseObject { api, lease, name })
    })
});

struct LeaseObject {
    api: Api<Lease>,
    lease: Lease,
    name: String,
}

impl LeaseObject {
    /// Returns `false` after a conflict.
    async fn set_holder(&mut self, holder: Option<&str>) -> Result<bool> {
        self.lease.spec.get_or_insert_default().holder_identity = holder.map(str::to_owned);
        self.lease.metadata.managed_fields = None;
        match self.api.replace(&self.name, &PostParams::default(), &self.lease).await {
            Ok(lease) => self.lease = lease,
            Err(kube::Error::Api(status)) if status.code == 409 => return Ok(false),
            Err(error) => return Err(error.into()),
        }
        Ok(true)
    }
}

impl Locker for LeaseObject {
    async fn cycle(&mut self) -> Result<()> {
        let is_held =
            |lease: &Lease| lease.spec.as_ref().is_some_and(|it| it.holder_identity.is_some());
        while is_held(&self.lease) || !self.set_holder(Some(OWNER)).await? {
            self.lease = self.api.get(&self.name).await?;
        }
        ensure!(self.set_holder(None).await?);
        Ok(())
    }
}

pub(crate) const NATIVE: Subject =
    bare(|url, name| erase(async move { Ok(Record(open(&url).await?, name)) }));

struct Record(Arc<dyn Backend>, String);

impl Locker for Record {
    async fn cycle(&mut self) -> Result<()> {
        let write = |expected, bytes: &str| {
            self.0.write(vec![Write::new(self.1.clone(), expected, bytes.into())], Vec::new())
        };
        let version = loop {
            if let Some(version) = write(0, OWNER).await? {
                break version;
            }
        };
        ensure!(write(version, "").await?.is_some());
        Ok(())
    }
}
