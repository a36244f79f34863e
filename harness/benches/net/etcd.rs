//! Runs a three-member cluster of the installed etcd.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use cluster::{NodeId, Role};
use harness::processes::{Client as _, NodeFaults, NodeSpec, ProcessDriver};
use harness::rivals::Absent;
use harness::rivals::etcd::{Client, Etcd};

use crate::Row;
use crate::grpc;
use crate::measured::Measured;
use crate::nodes::{NODES, Nodes, Speech};
use crate::process::{Process, addresses};
use crate::served::{Served, Work};

const SYNC: &str = "its default: fdatasync of its log once per batch, on two of three members before it is \
                    acknowledged";
/// The default heartbeat interval and election timeout of etcd.
const DEFAULT: [Duration; 2] = [Duration::from_millis(100), Duration::from_secs(1)];
/// The shortest heartbeat interval and election timeout that etcd's "Tuning" page allows on a network without delay.
const TUNED: [Duration; 2] = [Duration::from_millis(10), Duration::from_millis(100)];

pub(crate) fn rows() -> Result<Vec<Row>, Absent> {
    Etcd::installed(DEFAULT[0], DEFAULT[1])?;
    let default = Row {
        name: "etcd, 1 s",
        sync: SYNC,
        works: true,
        fails_over: true,
        start: |directory| start(directory, DEFAULT),
    };
    let tuned = Row {
        name: "etcd, 100 ms",
        works: false,
        start: |directory| start(directory, TUNED),
        ..default
    };
    Ok(vec![default, tuned])
}

/// The etcd protocol. The load uses gRPC, and the clients of the suite's adapter query the leader.
struct Members(Vec<Client>);

fn start(directory: &Path, timeouts: [Duration; 2]) -> anyhow::Result<Box<dyn Served>> {
    let etcd = Etcd::installed(timeouts[0], timeouts[1])?;
    let [peers, doors] = addresses::<NODES, 2>()?;
    let ids = (1..).map(NodeId::new);
    let all: Vec<(NodeId, SocketAddr)> = ids.zip(peers).collect();
    let (mut processes, mut clients) = (Vec::new(), Vec::new());
    for (&(id, peers), &clients_at) in all.iter().zip(&doors) {
        let dir = directory.join(id.to_string());
        let spec = NodeSpec { id, peers, clients: clients_at, dir };
        let launch = etcd.launch(&spec, &all, &NodeFaults::default());
        let log = directory.join(format!("{id}.log"));
        processes.push(Process::start(&launch.program, &launch.args, &log)?);
        clients.push(etcd.client(&spec));
    }
    Ok(Box::new(Nodes::settled(processes, doors, Members(clients))?))
}

impl Speech for Members {
    fn leader(&self, _: &[SocketAddr; NODES]) -> Option<usize> {
        let looks: Vec<_> = self.0.iter().map(|client| client.look()).collect::<Option<_>>()?;
        let leader = looks[0].leader?;
        let agreed = looks.iter().all(|look| look.leader == Some(leader));
        let leads = |place: &usize| looks[*place].role == Role::Leader;
        (0..NODES).find(leads).filter(|_| agreed)
    }

    fn drive(
        &self,
        leader: SocketAddr,
        servers: Vec<u32>,
        work: Work,
        clients: usize,
        span: Duration,
    ) -> anyhow::Result<Measured> {
        grpc::drive(leader, servers, work, clients, span)
    }

    fn outage(
        &self,
        survivors: &[SocketAddr],
        kill: &mut dyn FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<Duration> {
        grpc::outage(survivors, kill)
    }
}
