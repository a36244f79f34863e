//! The process of one openraft node.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, bail};
use openraft::{Config, EmptyNode, Raft, SnapshotPolicy};
use rivals::openraft::adapter::{Network, StateMachine};

use super::ARGUMENT;
use super::front::Front;
use super::links::{self, Links};
use super::log;
use super::map::{Map, Types};

/// Runs a node until the process is killed, if `args` requests this. Otherwise returns `Ok(false)`.
pub(crate) fn run_child(args: &[String]) -> anyhow::Result<bool> {
    let [argument, directory, timeout, id, addr, links @ ..] = args else { return Ok(false) };
    if argument != ARGUMENT {
        return Ok(false);
    }
    let links = links.iter().map(|link| link.parse()).collect::<Result<Vec<SocketAddr>, _>>()?;
    let nodes = (1..).zip(links).collect();
    serve(Path::new(directory), timeout.parse()?, id.parse()?, addr.parse()?, &nodes)?;
    Ok(true)
}

fn serve(
    directory: &Path,
    timeout: u64,
    id: u64,
    addr: SocketAddr,
    nodes: &BTreeMap<u64, SocketAddr>,
) -> anyhow::Result<()> {
    let (log, map) = (log::open(directory)?, Map::default());
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let listener = tokio::net::TcpListener::bind(nodes[&id]).await.context("cannot bind")?;
        let (config, links) = (Arc::new(config(timeout).validate()?), Links::new(nodes));
        let raft =
            Raft::new(id, config, Network::new(links), log, StateMachine::new(map.clone())).await?;
        let links = tokio::spawn(links::serve(listener, raft.clone()));
        if id == 1 && !raft.is_initialized().await? {
            initialize(&raft, nodes).await?;
        }
        // Accept clients only once there is a leader.
        raft.wait(None).metrics(|seen| seen.current_leader.is_some(), "a leader").await?;
        let addr = TcpListener::bind(addr).context("cannot bind the client port")?;
        let front = Front { raft, map, runtime: runtime.handle().clone() };
        let limits = resp::Limits { connections_max: 4096, ..resp::Limits::default() };
        let _front = resp::Server::start(front, addr, limits)?;
        links.await?;
        bail!("the peer listener has stopped")
    })
}

/// Returns openraft's default configuration, except for the timeouts and the snapshot policy.
fn config(timeout: u64) -> Config {
    Config {
        // A follower campaigns after the maximum timeout plus a random timeout without contact. Including its tick
        // interval, the total is one to two times `timeout`.
        election_timeout_min: timeout / 4,
        election_timeout_max: timeout * 85 / 100,
        // A fifth of the timeout, as in `raft`. This is also the timeout for a follower's response.
        heartbeat_interval: timeout / 5,
        // Snapshots would free the space of old entries, but cost time.
        snapshot_policy: SnapshotPolicy::Never,
        ..Config::default()
    }
}

/// Initializes a cluster of `nodes` as soon as all of them are reachable.
async fn initialize(raft: &Raft<Types>, nodes: &BTreeMap<u64, SocketAddr>) -> anyhow::Result<()> {
    for &addr in nodes.values() {
        links::reached(addr).await;
    }
    let members: BTreeMap<u64, EmptyNode> = nodes.keys().map(|&id| (id, EmptyNode {})).collect();
    Ok(raft.initialize(members).await?)
}
