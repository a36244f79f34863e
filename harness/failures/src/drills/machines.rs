//! Real servers that run in this process and that a drill can start, stop and wipe.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use cluster::net::{ClusterId, NetNode, Server, StartError};
use cluster::{NodeId, Role};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementation::World;

/// The timeout for a condition that a drill waits for.
const DEADLINE: Duration = Duration::from_secs(30);
/// The polling interval.
const STEP: Duration = Duration::from_millis(10);
/// The name of the cluster.
pub(super) const CLUSTER: &str = "drill";
/// The index of the node that the drills operate on.
pub(super) const THIRD: usize = 2;

/// A node type that drills can run.
pub(super) trait Operated: NetNode<Record: Serialize + DeserializeOwned> {
    /// Returns the configuration of the cluster.
    fn config() -> Self::Config;
    /// Returns a configuration that is incompatible with `config`, and the name of the setting that differs.
    fn other_config() -> (Self::Config, &'static str);
}

/// Three machines and a spare, each with a listening socket and a directory that outlive its server.
pub(super) struct Machines<'a, N: Operated> {
    pub(super) servers: [Option<Server<N>>; 4],
    /// The number of machines in the member list that newly started nodes receive.
    pub(super) listed: usize,
    /// The machines that start by joining through the first machine, instead of with the member list.
    pub(super) joiners: Vec<usize>,
    listeners: Vec<(TcpListener, SocketAddr)>,
    root: TempDir,
    #[cfg_attr(
        not(any(feature = "mutants", feature = "processes")),
        expect(dead_code, reason = "only planted bugs and TLS use it")
    )]
    setup: &'a Setup,
}

impl Drill {
    /// Returns a drill that runs on servers of `N`.
    pub(super) fn on_servers<N: Operated>(
        name: &'static str,
        procedure: fn(&Setup) -> Outcome,
    ) -> Self {
        Self { name, implementation: N::PATTERN, world: World::Threads, procedure }
    }
}

impl<'a, N: Operated> Machines<'a, N> {
    /// Starts a new cluster, and waits until every node has a leader or is an available replica.
    pub(super) fn found(setup: &'a Setup) -> Outcome<Self> {
        let listen = |_| {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            listener.local_addr().map(|address| (listener, address))
        };
        let listeners = (0..4).map(listen).collect::<io::Result<_>>().map_err(text)?;
        let root = tempfile::tempdir().map_err(text)?;
        let mut machines = Self {
            servers: [None, None, None, None],
            listed: 3,
            joiners: Vec::new(),
            listeners,
            root,
            setup,
        };
        (0..3).try_for_each(|node| machines.start(node))?;
        machines.wait_until_connected()?;
        let takes_part = |server: &Server<N>| {
            let standing = server.state().standing()?;
            let gauges = server.gauges()?;
            let is_available = gauges.contains(&(cluster::AVAILABLE_PERCENT, 100))
                && gauges.contains(&(cluster::DISK_REPLACED, 0));
            Some(standing.leader.is_some() || standing.role == Role::Replica && is_available)
        };
        wait("every node to take part", || {
            machines.servers.iter().flatten().all(|it| takes_part(it) == Some(true)).then_some(())
        })?;
        Ok(machines)
    }

    pub(super) fn directory(&self, node: usize) -> PathBuf {
        self.root.path().join(format!("n{}", node + 1))
    }

    /// Returns the member list.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (NodeId, SocketAddr)> {
        (0..self.listed).map(|node| (id(node), self.listeners[node].1))
    }

    /// Starts the node at index `node`, unless it is running.
    pub(super) fn start(&mut self, node: usize) -> Outcome {
        match self.servers[node] {
            Some(_) => Ok(()),
            None => self.start_with(node, N::config()).map_err(text),
        }
    }

    pub(super) fn start_with(&mut self, node: usize, config: N::Config) -> Result<(), StartError> {
        let cloned = self.listeners[node].0.try_clone();
        let listener = cloned
            .map_err(|source| StartError::System { attempt: "cannot listen".into(), source })?;
        let builder = Server::builder(ClusterId::new(CLUSTER)?, id(node), config)
            .listener(listener)
            .directory(self.directory(node));
        let builder = match self.joiners.contains(&node) {
            true => builder.node(id(node), self.listeners[node].1).join(self.listeners[0].1),
            false => builder.nodes(self.nodes()),
        };
        #[cfg(feature = "mutants")]
        let builder = self.setup.server_bug.into_iter().fold(builder, |it, bug| it.plant_bug(bug));
        #[cfg(feature = "processes")]
        let builder = match &self.setup.certificates {
            Some(directory) => {
                builder.tls(super::credentials::load(directory, id(node)).map_err(|error| {
                    let source = io::Error::other(error);
                    StartError::System { attempt: "cannot load the certificate".into(), source }
                })?)
            }
            None => builder,
        };
        #[cfg(feature = "processes")]
        let builder =
            self.setup.roles.iter().fold(builder, |it, &(name, role)| it.grant(name, role));
        self.servers[node] = Some(builder.start()?);
        Ok(())
    }

    pub(super) fn stop(&mut self, node: usize) {
        self.servers[node].take().into_iter().for_each(Server::shutdown);
    }

    /// Stops `node` and gives it a new socket, whose address is returned. The member list keeps the old address.
    pub(super) fn relocate(&mut self, node: usize) -> Outcome<SocketAddr> {
        self.stop(node);
        self.listeners[node].0 = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(text)?;
        self.listeners[node].0.local_addr().map_err(text)
    }

    pub(super) fn restart(&mut self, node: usize) -> Outcome {
        self.stop(node);
        self.start(node)
    }

    pub(super) fn wipe(&mut self, node: usize) -> Outcome {
        self.stop(node);
        fs::remove_dir_all(self.directory(node)).map_err(text)
    }

    /// Stops `node` and copies its directory.
    pub(super) fn back_up(&mut self, node: usize) -> Outcome {
        self.stop(node);
        copy(&self.directory(node), &self.directory(node).with_extension("copy")).map_err(text)
    }

    /// Stops `node` and replaces its directory with the copy that [`back_up`](Self::back_up) made.
    pub(super) fn put_back(&mut self, node: usize) -> Outcome {
        self.wipe(node)?;
        copy(&self.directory(node).with_extension("copy"), &self.directory(node)).map_err(text)
    }

    /// Closes the connections that wait at the sockets, as the exit of a process would. All nodes must be stopped.
    pub(super) fn drop_waiting_connections(&self) -> Outcome {
        self.listeners.iter().try_for_each(|(listener, _)| {
            listener.set_nonblocking(true).map_err(text)?;
            while listener.accept().is_ok() {}
            Ok(())
        })
    }

    pub(super) fn peers(&self, node: usize) -> usize {
        self.servers[node].as_ref().map_or(0, |server| server.peers().count())
    }

    /// Waits until every node has a connection to the running process of every other.
    pub(super) fn wait_until_connected(&self) -> Outcome {
        wait("all nodes to connect", || (0..3).all(|node| self.peers(node) == 2).then_some(()))
    }
}

/// Returns the id of the machine at index `node`.
pub(super) fn id(node: usize) -> NodeId {
    NodeId::new(node as u32 + 1)
}

/// Polls `condition` until it returns a value.
pub(super) fn wait<T>(goal: &str, mut condition: impl FnMut() -> Option<T>) -> Outcome<T> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        match condition() {
            Some(value) => return Ok(value),
            None if Instant::now() < deadline => std::thread::sleep(STEP),
            None => return Err(format!("timed out after {DEADLINE:?} waiting for {goal}")),
        }
    }
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy(&entry.path(), &target)?,
            false => drop(fs::copy(entry.path(), target)?),
        }
    }
    Ok(())
}

pub(super) fn text(error: impl ToString) -> String {
    error.to_string()
}
