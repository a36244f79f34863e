//! Runs a three-member cluster of the installed etcd.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use cluster::{NodeId, Role};
use harness::processes::{Client as _, NodeFaults, NodeSpec, ProcessDriver};
use harness::rivals::Absent;
use harness::rivals::etcd::{Client, Etcd};

use super::grpc;
use super::measured::Measured;
use super::nodes::{NODES, Nodes, Protocol};
use super::process::{ServerProcess, addresses};
use super::rounds::Row;
use super::workload::Load;

const SYNC: &str = "its default: fdatasync of its log once per batch, on two of three members before it is \
                    acknowledged";

pub(crate) fn rows() -> Result<Vec<Row>, Absent> {
    installed(1_000).map(|_| Row::per_timeout("etcd", SYNC, start))
}

/// Configures etcd with ten heartbeats per election timeout, which is its default ratio.
fn installed(timeout_ms: u64) -> Result<Etcd, Absent> {
    Etcd::installed(Duration::from_millis(timeout_ms / 10), Duration::from_millis(timeout_ms))
}

/// The etcd protocol. The load uses gRPC, and the clients of the suite's adapter query the leader.
struct Members(Vec<Client>);

fn start(directory: &Path, timeout_ms: u64) -> Result<Nodes<Members>> {
    let etcd = installed(timeout_ms)?;
    let (ports, [peers, addrs]) = addresses::<NODES, 2>()?;
    let ids = (1..).map(NodeId::new);
    let all: Vec<(NodeId, SocketAddr)> = ids.zip(peers).collect();
    let (mut processes, mut clients) = (Vec::new(), Vec::new());
    for (&(id, peers), &clients_at) in all.iter().zip(&addrs) {
        let dir = directory.join(id.to_string());
        let spec = NodeSpec { id, peers, clients: clients_at, dir };
        let launch = etcd.launch(&spec, &all, &NodeFaults::default());
        let log = directory.join(format!("{id}.log"));
        processes.push(ServerProcess::start(&launch.program, &launch.args, &log)?.holding(&ports));
        clients.push(etcd.client(&spec));
    }
    Nodes::settled(processes, addrs, Members(clients))
}

impl Protocol for Members {
    fn leader(&self, _: &[SocketAddr; NODES]) -> Option<usize> {
        let looks: Vec<_> = self.0.iter().map(|client| client.look()).collect::<Option<_>>()?;
        let leader = looks[0].leader?;
        let agreed = looks.iter().all(|look| look.leader == Some(leader));
        let leads = |index: &usize| looks[*index].role == Role::Leader;
        (0..NODES).find(leads).filter(|_| agreed)
    }

    fn drive(&self, leader: SocketAddr, servers: Vec<u32>, load: Load) -> Result<Measured> {
        grpc::drive(leader, servers, load)
    }

    fn outage(&self, survivors: &[SocketAddr], leader: &mut ServerProcess) -> Result<Duration> {
        grpc::outage(survivors, leader)
    }
}
