//! A cluster of three nodes with one leader. Each node has its own client address.

use std::net::SocketAddr;
use std::time::Duration;

use crate::clients::{self, RespWire};
use crate::measured::Measured;
use crate::process::{Process, wait_for};
use crate::served::{Served, Work};

pub(crate) const NODES: usize = 3;

/// The protocol that clients use to access the nodes.
pub(crate) trait Speech {
    /// Returns the index of the leader, if all nodes currently agree on it.
    fn leader(&self, doors: &[SocketAddr; NODES]) -> Option<usize>;

    /// Runs `work` with `clients` clients against `leader` for `span`. `servers` contains the process ids of all nodes.
    fn drive(
        &self,
        leader: SocketAddr,
        servers: Vec<u32>,
        work: Work,
        clients: usize,
        span: Duration,
    ) -> anyhow::Result<Measured>;

    /// Returns the time from the start of `kill` until any of the `survivors` acknowledges a write.
    fn outage(
        &self,
        survivors: &[SocketAddr],
        kill: &mut dyn FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<Duration>;
}

/// A cluster whose clients use the protocol `S`.
pub(crate) struct Nodes<S> {
    processes: Vec<Process>,
    /// The client address of each node.
    doors: [SocketAddr; NODES],
    speech: S,
}

impl<S: Speech> Nodes<S> {
    /// Creates the cluster from running processes, and waits until they agree on a leader.
    pub(crate) fn settled(
        processes: Vec<Process>,
        doors: [SocketAddr; NODES],
        speech: S,
    ) -> anyhow::Result<Self> {
        let nodes = Self { processes, doors, speech };
        nodes.leader()?;
        Ok(nodes)
    }

    /// Waits until all nodes agree on a leader, and returns the leader's index.
    fn leader(&self) -> anyhow::Result<usize> {
        wait_for("all nodes to name one leader", || self.speech.leader(&self.doors))
    }
}

impl<S: Speech> Served for Nodes<S> {
    fn drive(&mut self, work: Work, clients: usize, span: Duration) -> anyhow::Result<Measured> {
        let servers = self.processes.iter().map(Process::id).collect();
        self.speech.drive(self.doors[self.leader()?], servers, work, clients, span)
    }

    fn fail_over(&mut self) -> anyhow::Result<Duration> {
        let leader = self.leader()?;
        let survivors: Vec<SocketAddr> =
            (0..NODES).filter(|&place| place != leader).map(|place| self.doors[place]).collect();
        let killed = &mut self.processes[leader];
        let outage = self.speech.outage(&survivors, &mut || killed.kill())?;
        killed.restart()?;
        self.leader()?;
        Ok(outage)
    }
}

/// The Redis protocol. The nodes are named n1, n2 and n3, and report the leader in `INFO`.
pub(crate) struct Resp;

impl Speech for Resp {
    fn leader(&self, doors: &[SocketAddr; NODES]) -> Option<usize> {
        let named = |door: &SocketAddr| {
            let said = clients::say(*door, b"INFO\r\n", is_whole)?;
            (0..NODES).find(|place| said.contains(&format!("n{}:role=Leader", place + 1)))
        };
        let leaders: Vec<usize> = doors.iter().map(named).collect::<Option<_>>()?;
        leaders.iter().all(|it| it == &leaders[0]).then_some(leaders[0])
    }

    fn drive(
        &self,
        leader: SocketAddr,
        servers: Vec<u32>,
        work: Work,
        clients: usize,
        span: Duration,
    ) -> anyhow::Result<Measured> {
        clients::drive(&mut RespWire, &[leader], servers, work, clients, span)
    }

    fn outage(
        &self,
        survivors: &[SocketAddr],
        kill: &mut dyn FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<Duration> {
        clients::outage(survivors, kill)
    }
}

/// Returns `true` if `said` is a complete RESP bulk string.
fn is_whole(said: &str) -> bool {
    let answer = said.strip_prefix('$').and_then(|said| said.split_once("\r\n"));
    answer.is_some_and(|(len, text)| text.strip_suffix("\r\n").map(str::len) == len.parse().ok())
}
