//! The main function of a node process.

use std::error::Error;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::exit;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use cluster::command::complain;
use cluster::net::process::Stop;
use cluster::net::{ClusterId, NetNode, Server};
use cluster::store::{Journal, OpenError, Opened, Store, StoreError};
use cluster::{Fault, NodeId, PersistCount, threads};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wal::Os;

use crate::implementations;

use super::super::driver::{NodeFaults, NodeView};
use super::disk::{Disk, Files};
use super::orders::{self, Order, Report};
use super::{CLUSTER, NODE_PROGRAM};

/// The environment variable that holds a node process's [`ProcessConfig`].
const CONFIG_VARIABLE: &str = "HOSTS_POST";
/// The subdirectory of the node's directory that holds the write-ahead log.
pub(super) const JOURNAL: &str = "journal";
/// The timeout for each phase of a graceful shutdown: the handover, and then the replies to pending requests.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// The segment size of the write-ahead log. It is small, so that a run of a few seconds fills several segments.
const SEGMENT: u64 = 256 << 10;

/// The configuration of a node process.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProcessConfig {
    /// The name of the implementation.
    pub implementation: String,
    /// The id of this node.
    pub here: NodeId,
    /// The address to dial for each node, including this node.
    pub nodes: Vec<(NodeId, SocketAddr)>,
    /// The listen address for peers and clients.
    pub listen: SocketAddr,
    /// The listen address for the suite's control commands.
    pub orders: SocketAddr,
    /// The data directory.
    pub dir: PathBuf,
    /// The seed from which the node's boot seed is derived.
    pub seed: u64,
    /// The faults that are active at startup.
    pub ills: NodeFaults,
    /// Whether the disk acknowledges syncs without performing them, once the write-ahead log is open.
    pub lying: bool,
}

impl ProcessConfig {
    pub(super) fn to_env(&self) -> (OsString, OsString) {
        let text = serde_json::to_string(self).expect("it is plain data");
        (CONFIG_VARIABLE.into(), text.into())
    }
}

/// A function that runs a node with the given configuration. It returns after the node has shut down.
pub type Serve = dyn Fn(ProcessConfig) -> Result<(), Box<dyn Error>> + Send + Sync;

/// Runs this process as a node if a cluster started it as one. In that case, this function does not return.
///
/// Otherwise, registers the current executable as the node program for later clusters and returns immediately. Call
/// this at the start of `main` in any program that starts clusters of processes.
pub fn become_node() {
    match std::env::var(CONFIG_VARIABLE) {
        Err(_) => {
            if let Ok(program) = std::env::current_exe() {
                NODE_PROGRAM.get_or_init(|| program);
            }
        }
        Ok(process) => exit(match run_node(&process) {
            Ok(()) => 0,
            Err(error) => {
                complain!("{error}");
                1
            }
        }),
    }
}

fn run_node(process: &str) -> Result<(), Box<dyn Error>> {
    let process: ProcessConfig = serde_json::from_str(process)?;
    let known = implementations::named(&process.implementation).and_then(|it| it.serve);
    let serve =
        known.ok_or_else(|| format!("unknown implementation {}", process.implementation))?;
    serve(process)
}

/// The reason why the process exits.
enum End {
    /// The process received a stop signal.
    Stopped,
    /// The node dropped its store, which means that it has died.
    Died,
}

/// Runs a node until it is stopped, and then sends it the handover request `farewell`.
///
/// # Errors
/// Returns an error if the node fails to start or dies.
pub(crate) fn serve<N: NetNode<Config: Sync, Record: Serialize + DeserializeOwned>>(
    config: N::Config,
    farewell: Option<N::Request>,
    process: ProcessConfig,
) -> Result<(), Box<dyn Error>> {
    let (ended, end) = channel();
    forward_stop_signal(ended.clone())?;
    let disk = Disk::new(process.ills.disk);
    let ProcessConfig { here, orders, ills, .. } = process;
    let server = start::<N>(config, process, &disk, ended)?;
    server.inject(&Fault::Clock { node: here, clock: ills.clock })?;
    let server = Arc::new(RwLock::new(Some(server)));
    let obeying = Arc::clone(&server);
    let handler = move |order| {
        let server = obeying.read().unwrap_or_else(PoisonError::into_inner);
        server.as_ref().map_or(Report::Refused, |server| obey::<N>(server, &disk, order))
    };
    orders::listen(orders, Arc::new(handler))?;
    let end = end.recv()?;
    let server = server.write().unwrap_or_else(PoisonError::into_inner).take();
    let server = server.ok_or("the server has already been taken")?;
    match end {
        End::Stopped => {
            server.retire(SHUTDOWN_TIMEOUT, |server| {
                if let Some(request) = farewell {
                    // The shutdown proceeds after any reply or a timeout.
                    let _ = server.ask(request, SHUTDOWN_TIMEOUT);
                }
            });
            Ok(())
        }
        End::Died => Err(match server.refusal() {
            Some(refusal) => refusal.into(),
            None => "the node died".into(),
        }),
    }
}

fn forward_stop_signal(ended: Sender<End>) -> Result<(), Box<dyn Error>> {
    let stop = Stop::listen()?;
    std::thread::Builder::new().spawn(move || {
        stop.wait();
        ended.send(End::Stopped)
    })?;
    Ok(())
}

fn start<N: NetNode<Config: Sync, Record: Serialize + DeserializeOwned>>(
    config: N::Config,
    process: ProcessConfig,
    disk: &Arc<Disk>,
    ended: Sender<End>,
) -> Result<Server<N>, Box<dyn Error>> {
    let ProcessConfig { here, nodes, listen, dir, seed, lying, .. } = process;
    let (journal, disk, ended) = (dir.join(JOURNAL), Arc::clone(disk), Mutex::new(Some(ended)));
    let open = move || -> Opened<_, _> {
        // The store opens only once, because a node that has died restarts in a new process.
        let over = || OpenError::Failed { because: "its process is about to end".to_owned() };
        let ended = ended.lock().unwrap_or_else(PoisonError::into_inner).take().ok_or_else(over)?;
        // Create the guard first, so that a failure to open the store also ends the process.
        let guard = DeathGuard(ended);
        let failed = |error: std::io::Error| OpenError::Failed { because: error.to_string() };
        let files = Files::new(Os::open(&journal).map_err(failed)?, &disk);
        let options = Journal::<N::Record>::options();
        let options = options.segment_bytes(SEGMENT).prepare_bytes(SEGMENT);
        let (journal, records) = Journal::open_in(files, options)?;
        if lying {
            disk.lie();
        }
        Ok((GuardedJournal { journal, _guard: guard }, records))
    };
    // These are a server's default options, except for the seed.
    let options = threads::Options { seed, spins: 0, ..threads::Options::default() };
    let server = Server::<N>::builder(ClusterId::new(CLUSTER)?, here, config)
        .nodes(nodes)
        .listen(listen)
        // No other process is on the node's network.
        .insecurely()
        .options(options)
        .directory_on(dir, open);
    Ok(server.start()?)
}

/// A write-ahead log that reports when its node drops it.
struct GuardedJournal<R> {
    journal: Journal<R, Files>,
    _guard: DeathGuard,
}

/// A guard that sends `End::Died` when dropped.
struct DeathGuard(Sender<End>);

impl Drop for DeathGuard {
    fn drop(&mut self) {
        // The receiver is gone if the process is already exiting.
        let _ = self.0.send(End::Died);
    }
}

impl<R: Serialize + DeserializeOwned> Store<R> for GuardedJournal<R> {
    fn append(&mut self, record: R) -> Result<(), StoreError> {
        self.journal.append(record)
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.journal.sync()
    }

    fn forget(&mut self, before: PersistCount) -> Result<(), StoreError> {
        self.journal.forget(before)
    }
}

fn obey<N: NetNode>(server: &Server<N>, disk: &Disk, order: Order) -> Report {
    match order {
        Order::Look => Report::Looks(server.state().standing().map(|standing| NodeView {
            name: u64::from(server.id().get()),
            role: standing.role,
            epoch: standing.epoch,
            leader: standing.leader.map(|leader| u64::from(leader.get())),
        })),
        Order::Take(Fault::Disk { disk: fault, .. }) => {
            disk.misbehave(fault);
            Report::Done
        }
        Order::Take(fault) => match server.inject(&fault) {
            Ok(()) => Report::Done,
            Err(_) => Report::Refused,
        },
    }
}
