//! One life of an application whose nodes are servers. The first node founds the cluster, and the others join it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::call::Call;
use cluster::embed::WithServer;
use cluster::net::{Address, Limits, Server};
use cluster::{NodeId, Rng};
use platform::thread::sleep;
use raft::{Client, Config};

use super::clients;
use super::history::History;
use super::list::List;
use crate::site::{CLUSTER, DATA, GLANCE, SECOND};

/// The time within which a joining node must become a voter.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(30);

type Node = WithServer<Config<List>>;

/// Starts `count` nodes, and restarts some of them during calls.
pub(super) fn run(
    config: &Config<List>,
    count: usize,
    history: &Arc<History>,
) -> anyhow::Result<()> {
    let mut rng = Rng::from_seed(platform::random());
    let started = (1..=count as u32).map(|id| start(config, id));
    let (mut nodes, mut calls) = (started.collect::<Result<Vec<_>, _>>()?, Vec::new());
    for _ in 0..4 {
        for _ in 0..rng.below(16) {
            calls.push(clients::start(history, 0, &nodes[rng.index(count)].0, &mut rng));
            sleep(rng.span(Duration::ZERO..=GLANCE));
        }
        let (_, server) = nodes.swap_remove(rng.index(count));
        let id = server.id();
        history.note(format_args!("{id} restarts"));
        match rng.below(2) {
            0 => server.retire(SECOND, Server::hand_over),
            _ => server.shutdown(),
        }
        sleep(rng.span(Duration::ZERO..=2 * SECOND));
        nodes.push(start(config, id.get())?);
    }
    calls.into_iter().for_each(Call::wait);
    nodes.iter().try_for_each(await_vote)?;
    // A call to a specific node fails at once until the client has reconnected.
    sleep(2 * Limits::default().rest_max);
    nodes.iter().try_for_each(|(client, _)| clients::audit(history, 0, client))
}

fn start(config: &Config<List>, id: u32) -> anyhow::Result<Node> {
    let address = |id: u32| format!("db-1:{}", 7000 + id);
    let nodes = Vec::from_iter((1..=id).map(|it| format!("{it}={}", address(it)))).join(",");
    let seed: Address = address(1).parse()?;
    Client::builder(CLUSTER, config.clone())
        .directory(format!("{DATA}/{id}"))
        .serve_with(NodeId::new(id), &nodes, |it| {
            if id == 1 { it } else { it.join(seed) }.insecurely()
        })
        .with_context(|| format!("cannot start n{id}"))
}

fn await_vote((client, server): &Node) -> anyhow::Result<()> {
    let (id, since) = (server.id(), platform::now());
    while !client.status(id).wait().is_ok_and(|it| it.configuration.votes(id)) {
        ensure!(platform::since(since) < PROMOTION_TIMEOUT, "{id} does not become a voter");
        sleep(GLANCE);
    }
    Ok(())
}
