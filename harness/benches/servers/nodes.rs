//! Clusters of server processes, with and without a leader.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;

use super::clients::{self, Repeated, RespWire, Wire};
use super::measured::Measured;
use super::process::{ServerProcess, addresses, wait_for};
use super::workload::Load;

pub(crate) const NODES: usize = 3;
pub(crate) const CLUSTER: &str = "bench";

/// A running service. Its processes are killed on drop.
pub(crate) trait Service {
    fn drive(&mut self, load: Load) -> Result<Measured>;

    /// Like [`drive`](Self::drive), but every request is the Redis command `command`.
    fn repeat(&mut self, _command: Repeated, _load: Load) -> Result<Measured> {
        anyhow::bail!("this service has no leader")
    }

    /// Kills the leader with SIGKILL, and returns the time until another node acknowledged a write. On return, all
    /// nodes are running again and agree on a leader.
    fn fail_over(&mut self) -> Result<Duration> {
        anyhow::bail!("this service has no leader")
    }
}

/// Starts three nodes of `raft` or `quorum` with the additional arguments `options`. `spawn` receives the index, the
/// arguments and the log file of each node. Returns the processes and their addresses for Redis clients.
pub(crate) fn start_ours(
    directory: &Path,
    options: &[&str],
    spawn: impl Fn(usize, &[OsString], &Path) -> Result<ServerProcess>,
) -> Result<(Vec<ServerProcess>, [SocketAddr; NODES])> {
    let (ports, [peers, addrs]) = addresses::<NODES, 2>()?;
    let start = |index: usize| {
        let redis = ["--redis", &addrs[index].to_string(), "--redis-clients-max", "4096"];
        let (args, log) = run_args(directory, &peers, index, &[&redis, options].concat())?;
        spawn(index, &args, &log).map(|it| it.holding(&ports))
    };
    Ok(((0..NODES).map(start).collect::<Result<_>>()?, addrs))
}

/// Creates the data directory of the node at `index`. Returns the node's arguments and its log file.
pub(crate) fn run_args(
    directory: &Path,
    peers: &[SocketAddr],
    index: usize,
    options: &[&str],
) -> Result<(Vec<OsString>, PathBuf)> {
    let id = (index + 1).to_string();
    let (data, log) = (directory.join(&id), directory.join(format!("{id}.log")));
    std::fs::create_dir_all(&data)?;
    let args = ["run", "--id", &id, "--cluster", CLUSTER, "--nodes", &node_list(peers)];
    let args = [&args, options, &["--data"]].concat();
    Ok((args.iter().map(Into::into).chain([data.into()]).collect(), log))
}

/// Returns the value of `--nodes`.
pub(crate) fn node_list(peers: &[SocketAddr]) -> String {
    (1..).zip(peers).map(|(id, at)| format!("{id}={at}")).collect::<Vec<_>>().join(",")
}

/// A cluster whose clients are spread over all nodes.
pub(crate) struct Leaderless<W> {
    pub(crate) processes: Vec<ServerProcess>,
    /// The client address of each node.
    pub(crate) addrs: Vec<SocketAddr>,
    pub(crate) wire: W,
}

impl<W: Wire> Service for Leaderless<W> {
    fn drive(&mut self, load: Load) -> Result<Measured> {
        let servers = self.processes.iter().map(ServerProcess::id).collect();
        clients::drive(&mut self.wire, &self.addrs, servers, load)
    }
}

/// The protocol that clients use to access the nodes.
pub(crate) trait Protocol {
    /// Returns the index of the leader, if all nodes currently agree on it.
    fn leader(&self, addrs: &[SocketAddr; NODES]) -> Option<usize>;

    /// Runs `load` against `leader`. `servers` contains the process ids of all nodes.
    fn drive(&self, leader: SocketAddr, servers: Vec<u32>, load: Load) -> Result<Measured>;

    /// Returns the time from killing `leader` until any of the `survivors` acknowledges a write.
    fn outage(&self, survivors: &[SocketAddr], leader: &mut ServerProcess) -> Result<Duration>;
}

/// A cluster whose clients use the protocol `S`.
pub(crate) struct Nodes<S> {
    processes: Vec<ServerProcess>,
    /// The client address of each node.
    addrs: [SocketAddr; NODES],
    protocol: S,
}

impl<S: Protocol> Nodes<S> {
    /// Creates the cluster from running processes, and waits until they agree on a leader.
    pub(crate) fn settled(
        processes: Vec<ServerProcess>,
        addrs: [SocketAddr; NODES],
        protocol: S,
    ) -> Result<Self> {
        let nodes = Self { processes, addrs, protocol };
        nodes.leader()?;
        Ok(nodes)
    }

    /// Waits until all nodes agree on a leader, and returns the leader's index.
    fn leader(&self) -> Result<usize> {
        wait_for("all nodes to name one leader", || self.protocol.leader(&self.addrs))
    }
}

impl<S: Protocol> Service for Nodes<S> {
    fn drive(&mut self, load: Load) -> Result<Measured> {
        let servers = self.processes.iter().map(ServerProcess::id).collect();
        self.protocol.drive(self.addrs[self.leader()?], servers, load)
    }

    fn repeat(&mut self, mut command: Repeated, load: Load) -> Result<Measured> {
        let servers = self.processes.iter().map(ServerProcess::id).collect();
        let leader = self.leader()?;
        let addrs =
            if command.on_all_nodes { &self.addrs[..] } else { &self.addrs[leader..=leader] };
        clients::drive(&mut command, addrs, servers, load)
    }

    fn fail_over(&mut self) -> Result<Duration> {
        let leader = self.leader()?;
        let survivors: Vec<SocketAddr> =
            (0..NODES).filter(|&index| index != leader).map(|index| self.addrs[index]).collect();
        let killed = &mut self.processes[leader];
        let outage = self.protocol.outage(&survivors, killed)?;
        killed.restart()?;
        self.leader()?;
        Ok(outage)
    }
}

/// The Redis protocol. The nodes are named n1, n2 and n3, and report the leader in `INFO`.
pub(crate) struct Resp;

impl Protocol for Resp {
    fn leader(&self, addrs: &[SocketAddr; NODES]) -> Option<usize> {
        let named = |addr: &SocketAddr| {
            let reply = clients::probe(*addr, b"INFO\r\n", is_complete)?;
            (0..NODES).find(|index| reply.contains(&format!("n{}:role=Leader", index + 1)))
        };
        let leaders: Vec<usize> = addrs.iter().map(named).collect::<Option<_>>()?;
        leaders.iter().all(|it| it == &leaders[0]).then_some(leaders[0])
    }

    fn drive(&self, leader: SocketAddr, servers: Vec<u32>, load: Load) -> Result<Measured> {
        clients::drive(&mut RespWire, &[leader], servers, load)
    }

    fn outage(&self, survivors: &[SocketAddr], leader: &mut ServerProcess) -> Result<Duration> {
        clients::outage(survivors, leader)
    }
}

/// Returns `true` if `reply` is a complete RESP bulk string.
fn is_complete(reply: &str) -> bool {
    let answer = reply.strip_prefix('$').and_then(|reply| reply.split_once("\r\n"));
    answer.is_some_and(|(len, text)| text.strip_suffix("\r\n").map(str::len) == len.parse().ok())
}
