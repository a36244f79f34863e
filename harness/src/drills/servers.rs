//! Drills of the checks between servers, for all four patterns.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use bully::Bully;
use cluster::net::{ClusterId, NetNode, Reason, Server, StartError};
use cluster::{DISK_REPLACED, NodeId, Role};
use dlock::LockNode;
use quorum::Replica;
use raft::Raft;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use super::store::Outcome;
use super::{Drill, Setup};
use crate::implementation::World;
use crate::implementations::raft::{self as logs, Registers};

/// How long an operator waits for something that must happen.
const DEADLINE: Duration = Duration::from_secs(30);
/// How often an operator looks.
const STEP: Duration = Duration::from_millis(10);
/// The index of the node that the drills operate on.
const THIRD: usize = 2;

/// A pattern that the drills operate.
trait Operated: NetNode<Record: Serialize + DeserializeOwned> {
    /// Returns the configuration of the cluster.
    fn config() -> Self::Config;
    /// Returns a configuration that must not be mixed with it, and the name of the setting that differs.
    fn other_config() -> (Self::Config, &'static str);
}

impl Operated for Bully {
    fn config() -> bully::Config {
        bully::Config::default()
    }

    fn other_config() -> (bully::Config, &'static str) {
        (Self::config().with_timeout(Duration::from_secs(3)), "timeout")
    }
}

impl Operated for Raft<Registers> {
    fn config() -> raft::Config<Registers> {
        logs::config()
    }

    fn other_config() -> (raft::Config<Registers>, &'static str) {
        (Self::config().with_lease(logs::DRIFT_PPM), "lease")
    }
}

impl Operated for LockNode {
    fn config() -> dlock::Config {
        dlock::Config::default()
    }

    fn other_config() -> (dlock::Config, &'static str) {
        (Self::config().trusting_disks(), "trusting-disks")
    }
}

impl Operated for Replica {
    fn config() -> quorum::Config {
        quorum::Config::default()
    }

    fn other_config() -> (quorum::Config, &'static str) {
        (Self::config().with_write_quorum(1), "write-quorum")
    }
}

pub(super) fn drills() -> impl Iterator<Item = Drill> {
    [of::<Bully>(), of::<Raft<Registers>>(), of::<LockNode>(), of::<Replica>()]
        .into_iter()
        .flatten()
}

fn of<N: Operated>() -> [Drill; 3] {
    let drill = |name, procedure| Drill {
        name,
        implementation: N::PATTERN,
        world: World::Threads,
        procedure,
    };
    [
        drill("other-settings", other_settings::<N> as fn(&Setup) -> Outcome),
        drill("old-copy", old_copy::<N>),
        drill("emptied-disk", emptied_disk::<N>),
    ]
}

/// A replacement starts with a different setting. It must be refused, with the name of the setting.
fn other_settings<N: Operated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.wipe(THIRD)?;
    let (config, setting) = N::other_config();
    machines.start_with(THIRD, config).map_err(text)?;
    let mismatch = wait("n3 to be accepted or refused", || match machines.peers(THIRD) {
        0 => machines.servers[THIRD].as_ref()?.mismatch().map(Ok),
        _ => Some(Err(format!("n3 is accepted although its setting `{setting}` differs"))),
    })??;
    match mismatch.field == setting {
        true => Ok(()),
        false => Err(format!("n3 is refused for `{mismatch}`, expected the setting `{setting}`")),
    }
}

/// A node starts in an old copy of its directory. It must stay refused when it and its peers restart.
fn old_copy<N: Operated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    let (directory, backup) = (machines.directory(THIRD), machines.root.path().join("backup"));
    machines.stop(THIRD);
    copy(&directory, &backup).map_err(text)?;
    machines.start(THIRD)?;
    machines.wait_until_connected()?;
    machines.wipe(THIRD)?;
    copy(&backup, &directory).map_err(text)?;
    let is_refused = |machines: &mut Machines<'_, N>| match machines.start_with(THIRD, N::config())
    {
        Err(StartError::Directory(_)) => Ok(true),
        started => started.map(|()| false).map_err(text),
    };
    for attempt in 1..=3 {
        // The copy's boot count overtakes the original's while its peers are down.
        (0..3).for_each(|node| machines.stop(node));
        is_refused(&mut machines)?;
        machines.stop(THIRD);
        (0..THIRD).try_for_each(|node| machines.start(node))?;
        if is_refused(&mut machines)? {
            continue;
        }
        wait("n3 to be accepted or refused", || {
            let server = machines.servers[THIRD].as_ref()?;
            if machines.peers(THIRD) > 0 {
                return Some(Err(format!("the old copy of n3 is accepted at attempt {attempt}")));
            }
            (server.refusal().is_some() && server.refused(Reason::Incarnation) > 0)
                .then_some(Ok(()))
        })??;
    }
    // The advice of the error works.
    machines.wipe(THIRD)?;
    (0..3).try_for_each(|node| machines.start(node))?;
    machines.wait_until_connected()
}

/// A node loses its disk while another is down. It must not count, and must say so.
fn emptied_disk<N: Operated>(setup: &Setup) -> Outcome {
    let mut machines = Machines::<N>::found(setup)?;
    machines.stop(0);
    machines.wipe(THIRD)?;
    machines.start(THIRD)?;
    wait("n3 to notice that its disk is new", || {
        let server = machines.servers[THIRD].as_ref()?;
        if server.state().leads() {
            return Some(Err("n3 leads with a new disk, while n1 is down".to_owned()));
        }
        server.gauges()?.contains(&(DISK_REPLACED, 1)).then_some(Ok(()))
    })?
}

/// Three machines, each with a listening socket and a directory that outlive its server.
struct Machines<'a, N: Operated> {
    servers: [Option<Server<N>>; 3],
    listeners: Vec<(TcpListener, SocketAddr)>,
    root: TempDir,
    #[cfg_attr(
        not(feature = "mutants"),
        expect(dead_code, reason = "it only names a planted bug")
    )]
    setup: &'a Setup,
}

impl<'a, N: Operated> Machines<'a, N> {
    /// Starts a new cluster, and waits until every node takes part.
    fn found(setup: &'a Setup) -> Outcome<Self> {
        let listen = |_| {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            listener.local_addr().map(|address| (listener, address))
        };
        let listeners = (0..3).map(listen).collect::<io::Result<_>>().map_err(text)?;
        let root = tempfile::tempdir().map_err(text)?;
        let mut machines = Self { servers: [None, None, None], listeners, root, setup };
        (0..3).try_for_each(|node| machines.start(node))?;
        machines.wait_until_connected()?;
        let takes_part = |server: &Server<N>| {
            let standing = server.state().standing()?;
            let is_available = server.gauges()?.contains(&(cluster::AVAILABLE_PERCENT, 100));
            Some(standing.leader.is_some() || standing.role == Role::Replica && is_available)
        };
        wait("every node to take part", || {
            machines.servers.iter().flatten().all(|it| takes_part(it) == Some(true)).then_some(())
        })?;
        Ok(machines)
    }

    fn directory(&self, node: usize) -> PathBuf {
        self.root.path().join(format!("n{}", node + 1))
    }

    /// Starts the node at index `node`, unless it is running.
    fn start(&mut self, node: usize) -> Outcome {
        match self.servers[node] {
            Some(_) => Ok(()),
            None => self.start_with(node, N::config()).map_err(text),
        }
    }

    fn start_with(&mut self, node: usize, config: N::Config) -> Result<(), StartError> {
        let ids = || (1..).map(NodeId::new);
        let cloned = self.listeners[node].0.try_clone();
        let listener = cloned
            .map_err(|source| StartError::System { attempt: "cannot listen".into(), source })?;
        let builder =
            Server::builder(ClusterId::new("drill")?, NodeId::new(node as u32 + 1), config)
                .nodes(ids().zip(self.listeners.iter().map(|&(_, address)| address)))
                .listener(listener)
                .directory(self.directory(node));
        #[cfg(feature = "mutants")]
        let builder = self.setup.server_bug.into_iter().fold(builder, |it, bug| it.plant_bug(bug));
        self.servers[node] = Some(builder.start()?);
        Ok(())
    }

    fn stop(&mut self, node: usize) {
        self.servers[node].take().into_iter().for_each(Server::shutdown);
    }

    fn wipe(&mut self, node: usize) -> Outcome {
        self.stop(node);
        fs::remove_dir_all(self.directory(node)).map_err(text)
    }

    fn peers(&self, node: usize) -> usize {
        self.servers[node].as_ref().map_or(0, |server| server.peers().count())
    }

    /// Waits until every node has a connection to the running process of every other.
    fn wait_until_connected(&self) -> Outcome {
        wait("all nodes to connect", || (0..3).all(|node| self.peers(node) == 2).then_some(()))
    }
}

/// Polls `condition` until it returns a value.
fn wait<T>(goal: &str, mut condition: impl FnMut() -> Option<T>) -> Outcome<T> {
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

fn text(error: impl ToString) -> String {
    error.to_string()
}
