//! Starts the engines, and lists the implementations of a lock on each.

use std::any::Any;
use std::io;

use engines::{Etcd, Kubernetes, Port, Postgres, Process, Redis, Result, User};
use tempfile::TempDir;

use crate::bare;
use crate::locker::{self, Subject};
#[cfg(feature = "rivals")]
use crate::rivals;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_lockbench-dlock");

pub(crate) struct Engine {
    pub(crate) url: String,
    /// `dlock`, the bare transactions, and then other libraries, each with the URL of its engine.
    pub(crate) subjects: Vec<(Subject, String)>,
    servers: Vec<Box<dyn Any>>,
}

type Start = fn() -> Result<Engine>;

pub(crate) const ENGINES: [(&str, Start); 6] = [
    ("file", file),
    ("postgres", postgres),
    ("redis", redis),
    ("kubernetes", kubernetes),
    ("etcd", etcd),
    ("dlock", native),
];

impl Engine {
    fn new(url: String, bare: Subject, servers: impl Any) -> Self {
        Self { url, subjects: Vec::new(), servers: vec![Box::new(servers)] }
            .with([locker::DLOCK, bare])
    }

    pub(crate) fn server<T: Any>(&self) -> Option<&T> {
        self.servers[0].downcast_ref()
    }

    fn with(mut self, subjects: impl IntoIterator<Item = Subject>) -> Self {
        self.subjects.extend(subjects.into_iter().map(|subject| (subject, self.url.clone())));
        self
    }
}

/// The directory for data. The system's temporary directory may be in memory.
fn directory() -> io::Result<TempDir> {
    TempDir::new_in(env!("CARGO_TARGET_TMPDIR"))
}

fn file() -> Result<Engine> {
    let directory = directory()?;
    let engine = Engine::new(format!("file:{}", directory.path().display()), bare::FILE, directory);
    #[cfg(feature = "rivals")]
    let engine = engine.with([rivals::DISTRIBUTED_FILE]);
    Ok(engine)
}

fn postgres() -> Result<Engine> {
    let server = Postgres::start("--max_connections=1000 --ssl=off")?;
    server.query(bare::POSTGRES_SCHEMA)?;
    let engine = Engine::new(server.url(), bare::POSTGRES, server);
    #[cfg(feature = "rivals")]
    let engine = engine.with([rivals::DISTRIBUTED_POSTGRES]);
    Ok(engine)
}

fn redis() -> Result<Engine> {
    let server = Redis::start("")?;
    // `distributed-lock` does not decode the escape in the default password.
    server.run("CONFIG SET requirepass plain")?;
    let engine = Engine::new(server.url().replace("secret%40", "plain"), bare::REDIS, server);
    #[cfg(feature = "rivals")]
    let engine = engine.with([rivals::RSLOCK, rivals::DISTRIBUTED_REDIS]);
    Ok(engine)
}

fn kubernetes() -> Result<Engine> {
    let cluster = Kubernetes::start("")?;
    let url = format!("kubernetes:?kubeconfig={}", cluster.kubeconfig(User::Admin)?.display());
    Ok(Engine::new(url, bare::KUBERNETES, cluster))
}

fn etcd() -> Result<Engine> {
    let cluster = Etcd::start(3, "")?;
    // All subjects talk to the leader, which saves each of them a forwarded request.
    let url = format!("etcd://{}", cluster.members[cluster.leader()?].address());
    Ok(Engine::new(url, bare::ETCD, cluster).with([locker::ETCD_LOCK]))
}

/// Starts three nodes of `dlock run`. etcd's lock takes part in the same rounds, for comparison.
fn native() -> Result<Engine> {
    let ports = [Port::reserve()?, Port::reserve()?, Port::reserve()?];
    let addresses = [1, 2, 3].map(|id| format!("{id}={}", ports[id - 1].address())).join(",");
    let start = |id: u32| {
        let (directory, mut command) = (directory()?, Process::command(PROGRAM.as_ref()));
        command.args(["run", "--cluster", "bench", "--id", &id.to_string(), "--nodes", &addresses]);
        command.args(["--log", "warn", "--data"]).arg(directory.path());
        Ok((Process::spawn(command)?, directory))
    };
    let nodes = (1..=3).map(start).collect::<io::Result<Vec<_>>>()?;
    let mut engine =
        Engine::new(format!("dlock://{addresses}/bench"), bare::NATIVE, (nodes, ports));
    if let Some(etcd) = engines::or_skip(etcd()) {
        engine.subjects.push((locker::ETCD_LOCK, etcd.url));
        engine.servers.extend(etcd.servers);
    }
    Ok(engine)
}
