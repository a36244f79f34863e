//! Three nodes of the ready-made machine, with the default settings.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use raft::ReadLevel;
use raft::cluster::NodeId;
use raft::cluster::net::Server;
use raft::sqlite::{Database, Error, Replica};

use crate::load::{Client, INSERT, SCHEMA, SELECT, text};

#[derive(Clone)]
pub struct Ours {
    db: Database,
    local: Database,
}

/// Returns the servers, and a client next to the leader.
pub fn start(root: &Path) -> Result<(impl Sized + use<>, Ours)> {
    let (mut nodes, mut listeners, mut servers) = (Vec::new(), Vec::new(), Vec::new());
    for id in (1..=3).map(NodeId::new) {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        nodes.push((id, listener.local_addr()?));
        listeners.push((id, listener));
    }
    for (id, listener) in listeners {
        let directory = root.join(id.to_string());
        let replica = Replica::new(directory.join("items.db"));
        let server = Server::builder("bench".parse()?, id, replica.config());
        servers.push((
            replica,
            server.nodes(nodes.clone()).listener(listener).directory(directory).start()?,
        ));
    }
    let (replica, server) = &servers[0];
    let db = replica.database(raft::Client::over(server.port()?));
    db.client().transfer(Some(server.id())).wait()?;
    db.migrate(&SCHEMA).wait()?;
    Ok((servers, Ours { local: db.with_level(ReadLevel::Local), db }))
}

impl Client for Ours {
    async fn insert(&self, text: String) -> Result<()> {
        Ok(self.db.execute(INSERT, [text]).await.map(drop)?)
    }

    async fn read(&self, key: i64, is_local: bool) -> Result<String> {
        Ok(if is_local { &self.local } else { &self.db }.query_one(SELECT, [key]).await?)
    }
}

/// Returns the 99th percentile of one client's writes during `span`, optionally beside a query that computes as long.
pub fn write_tail(ours: &Ours, span: Duration, is_beside_query: bool) -> Result<Duration> {
    let endless = "WITH RECURSIVE n(i) AS (SELECT max(id) FROM items UNION ALL SELECT i FROM n) SELECT count(*) FROM n";
    let query = is_beside_query.then(|| ours.db.with_timeout(span).query::<i64>(endless, ()));
    let (begun, mut latencies) = (Instant::now(), Vec::new());
    while begun.elapsed() < span {
        let sent = Instant::now();
        ours.db.execute(INSERT, [text()]).wait()?;
        latencies.push(sent.elapsed());
    }
    ensure!(
        query.is_none_or(|it| matches!(it.wait(), Err(Error::Call(_)))),
        "the query has ended early"
    );
    latencies.sort_unstable();
    Ok(latencies[latencies.len() * 99 / 100])
}
