//! Three nodes of hiqlite.

use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use hiqlite::{LogSync, Node, NodeConfig};

use crate::load::{Client, INSERT, SCHEMA, SELECT};

const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The clients of all nodes. The first node founds the cluster, and leads it.
#[derive(Clone)]
pub struct Hiqlite(Vec<hiqlite::Client>);

/// Unless `is_synced`, the nodes have the default settings, with which they acknowledge a write before they sync it.
pub async fn start(root: &Path, is_synced: bool) -> Result<Hiqlite> {
    let address = || anyhow::Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string());
    let node = |id| Ok(Node { id, addr_raft: address()?, addr_api: address()? });
    let nodes: Vec<Node> = (1..=3).map(node).collect::<Result<_>>()?;
    let config = |node_id: u64| NodeConfig {
        node_id,
        nodes: nodes.clone(),
        listen_addr_api: "127.0.0.1".into(),
        listen_addr_raft: "127.0.0.1".into(),
        data_dir: root.join(node_id.to_string()).display().to_string().into(),
        wal_sync: if is_synced { LogSync::Immediate } else { NodeConfig::default().wal_sync },
        secret_raft: "a secret for the benchmark".into(),
        secret_api: "another secret for the benchmark".into(),
        ..NodeConfig::default()
    };
    let (begun, mut clients) = (Instant::now(), Vec::new());
    for starting in [1, 2, 3].map(|id| tokio::spawn(hiqlite::start_node(config(id)))) {
        clients.push(tokio::time::timeout(START_TIMEOUT, starting).await???);
    }
    let leader = &clients[0];
    while leader.metrics_db().await?.membership_config.voter_ids().count() < 3
        || !leader.is_leader_db().await
    {
        ensure!(begun.elapsed() < START_TIMEOUT, "hiqlite does not form a cluster");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    for sql in SCHEMA {
        leader.execute(sql, Vec::new()).await?;
    }
    Ok(Hiqlite(clients))
}

impl Client for Hiqlite {
    async fn insert(&self, text: String) -> Result<()> {
        Ok(self.0[0].execute(INSERT, vec![text.into()]).await.map(drop)?)
    }

    async fn read(&self, key: i64, is_local: bool) -> Result<String> {
        let mut row = match is_local {
            true => self.0[0].query_raw_one(SELECT, vec![key.into()]).await?,
            false => self.0[0]
                .query_consistent(SELECT, vec![key.into()])
                .await?
                .pop()
                .context("no row")?,
        };
        Ok(row.get("text"))
    }
}
