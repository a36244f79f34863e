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
use cluster::net::{ClusterId, Server};
use cluster::store::{Journal, OpenError, Opened, Store, StoreError};
use cluster::{Fault, Node, NodeId, PersistCount, threads};
use serde::{Deserialize, Serialize};
use wal::Os;

use crate::implementations;

use super::super::driver::{NodeFaults, NodeView};
use super::disk::{Disk, Files};
use super::orders::{self, Order, Report};
use super::{ABLE, CLUSTER, OwnPattern};

/// The environment variable that holds a node process's [`ProcessConfig`].
const POST: &str = "HOSTS_POST";
/// The subdirectory of the node's directory that holds the write-ahead log.
pub(super) const JOURNAL: &str = "journal";
/// The timeout for each phase of a graceful shutdown: the handover, and then the replies to pending requests.
const FAREWELL: Duration = Duration::from_secs(2);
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
        (POST.into(), text.into())
    }
}

/// A function that runs a node with the given configuration. It returns after the node has shut down.
pub type Serve = dyn Fn(ProcessConfig) -> Result<(), Box<dyn Error>> + Send + Sync;

/// Runs this process as a node if a cluster started it as one. In that case, this function does not return.
///
/// Otherwise, registers the current executable as the node program for later clusters and returns immediately. Call
/// this at the start of `main` in any program that starts clusters of processes.
pub fn become_node() {
    match std::env::var(POST) {
        Err(_) => {
            if let Ok(program) = std::env::current_exe() {
                ABLE.get_or_init(|| program);
            }
        }
        Ok(post) => exit(match be(&post) {
            Ok(()) => 0,
            Err(error) => {
                complain!("{error}");
                1
            }
        }),
    }
}

fn be(post: &str) -> Result<(), Box<dyn Error>> {
    let post: ProcessConfig = serde_json::from_str(post)?;
    let known = implementations::named(&post.implementation).and_then(|it| it.serve);
    let serve = known.ok_or_else(|| format!("unknown implementation {}", post.implementation))?;
    serve(post)
}

/// The reason why the process exits.
enum End {
    /// The process received a stop signal.
    Told,
    /// The node dropped its store, which means that it has died.
    Died,
}

/// Runs a node of `P` with `config` and the process settings `post`, until it is stopped.
///
/// # Errors
/// Returns an error if the node fails to start or dies.
pub(crate) fn serve<P: OwnPattern>(
    config: <P::Node as Node>::Config,
    post: ProcessConfig,
) -> Result<(), Box<dyn Error>> {
    let (ended, end) = channel();
    let stop = Stop::listen()?;
    let told = ended.clone();
    std::thread::Builder::new().spawn(move || {
        stop.wait();
        told.send(End::Told)
    })?;
    let disk = Disk::new(post.ills.disk);
    let ProcessConfig { here, orders, ills, .. } = post;
    let server = start::<P>(config, post, &disk, ended)?;
    server.inject(&Fault::Clock { node: here, clock: ills.clock })?;
    let server = Arc::new(RwLock::new(Some(server)));
    let obeying = Arc::clone(&server);
    orders::listen(orders, move |order| {
        let server = obeying.read().unwrap_or_else(PoisonError::into_inner);
        server.as_ref().map_or(Report::Refused, |server| obey::<P>(server, &disk, order))
    })?;
    let end = end.recv()?;
    let server = server.write().unwrap_or_else(PoisonError::into_inner).take();
    let server = server.ok_or("the server has already been taken")?;
    match end {
        End::Told => {
            server.retire(FAREWELL, hand_over::<P>);
            Ok(())
        }
        End::Died => Err(match server.refusal() {
            Some(refusal) => refusal.into(),
            None => "the node died".into(),
        }),
    }
}

fn start<P: OwnPattern>(
    config: <P::Node as Node>::Config,
    post: ProcessConfig,
    disk: &Arc<Disk>,
    ended: Sender<End>,
) -> Result<Server<P::Node>, Box<dyn Error>> {
    let ProcessConfig { here, nodes, listen, dir, seed, lying, .. } = post;
    let (journal, disk, ended) = (dir.join(JOURNAL), Arc::clone(disk), Mutex::new(Some(ended)));
    let open = move || -> Opened<_, _> {
        // The store opens only once, because a node that has died restarts in a new process.
        let over = || OpenError::Failed { because: "its process is about to end".to_owned() };
        let ended = ended.lock().unwrap_or_else(PoisonError::into_inner).take().ok_or_else(over)?;
        // Create the guard first, so that a failure to open the store also ends the process.
        let life = Life(ended);
        let failed = |error: std::io::Error| OpenError::Failed { because: error.to_string() };
        let files = Files::new(Os::open(&journal).map_err(failed)?, &disk);
        let options = Journal::<<P::Node as Node>::Record>::options();
        let options = options.segment_bytes(SEGMENT).prepare_bytes(SEGMENT);
        let (journal, records) = Journal::open_in(files, options)?;
        if lying {
            disk.lie();
        }
        Ok((Kept { journal, _life: life }, records))
    };
    // These are a server's default options, except for the seed.
    let options = threads::Options { seed, spins: 0, ..threads::Options::default() };
    let server = Server::<P::Node>::builder(ClusterId::new(CLUSTER)?, here, config)
        .nodes(nodes)
        .listen(listen)
        // No other process is on the node's network.
        .insecurely()
        .options(options)
        .directory_on(dir, open);
    Ok(server.start()?)
}

/// A write-ahead log that reports when its node drops it.
struct Kept<R> {
    journal: Journal<R, Files>,
    _life: Life,
}

/// A guard that sends `End::Died` when dropped.
struct Life(Sender<End>);

impl Drop for Life {
    fn drop(&mut self) {
        // The receiver is gone if the process is already exiting.
        let _ = self.0.send(End::Died);
    }
}

impl<R: Serialize + serde::de::DeserializeOwned> Store<R> for Kept<R> {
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

fn obey<P: OwnPattern>(server: &Server<P::Node>, disk: &Disk, order: Order) -> Report {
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

/// Sends the pattern's handover request to the node, and waits for the reply.
fn hand_over<P: OwnPattern>(server: &Server<P::Node>) {
    if let Some(request) = P::farewell() {
        // The shutdown proceeds after any reply or a timeout.
        let _ = server.ask(request, FAREWELL);
    }
}
