//! Runs a node as a server process.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fmt, io};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use metrics_exporter_prometheus::PrometheusHandle;
use platform::fs;
use platform::sync::receive;
use platform::thread::JoinHandle;
use sd_notify::NotifyState;
use serde::Serialize;
use serde::de::DeserializeOwned;
use signal_hook::consts::SIGTERM;
use tracing::{error, info, warn};

use super::manager::{BOOT, Watchdog, notify};
use super::output::{FlushOnDrop, Output, detached_stderr};
use super::problems::ProblemLog;
use super::values::listen_address;
use super::{Failure, Peers, mebibytes, node};
use crate::runtime::net::node_list::{Contact, clean, list};
use crate::runtime::net::process::{HealthServer, NodeDown, StallChecks, Stop, exposition};
use crate::runtime::net::promotion::Promotion;
use crate::runtime::net::{Address, Builder, Limits, NetNode, Server};
use crate::runtime::spawn_thread;
use crate::runtime::threads::mailbox::Control;
use crate::{Access, DISK_REPLACED, Epoch, InvalidConfig, NodeId, NodeState, Settings, Standing};

/// The log target. Operators name it in filters, so it does not follow the module path.
const TARGET: &str = "cluster::cli::serving";
/// The interval at which the node's state is polled.
const GLANCE: Duration = Duration::from_millis(100);
/// The interval between upkeep runs of the metrics recorder. Samples use memory until the next run.
const UPKEEP: Duration = Duration::from_secs(5);
/// The time that a stopping node waits for in-flight work.
const PATIENCE: Duration = Duration::from_secs(5);
/// The problem of a node that is no longer on the roster.
const FORGOTTEN: &str = "this node was forgotten: stop it, or add it again with `members add`";

/// The options for running a node until it receives a stop signal.
#[derive(Clone, Debug, clap::Args)]
#[command(mut_arg("nodes", |arg| arg.required(false).required_unless_present("join")))]
pub struct Serving {
    /// Id of this node
    #[arg(long, value_parser = node)]
    id: NodeId,
    #[command(flatten)]
    peers: Peers,
    /// Join the running cluster that has a node at one of these addresses, instead of listing all nodes. Once the nodes
    /// have changed, later starts use the list in the data directory
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',')]
    join: Vec<Contact>,
    /// With --join, the address at which nodes and clients reach this node [default: its address in --nodes, --listen,
    /// or the address that the cluster lists]
    #[arg(long, value_name = "HOST:PORT", requires = "join")]
    advertise: Option<Address>,
    /// Certificate names that may read. Once any role is given, clients without a role are refused
    #[arg(long, value_name = "NAME,…", requires = "tls_cert")]
    readers: Vec<String>,
    /// Certificate names that may read and write
    #[arg(long, value_name = "NAME,…", requires = "tls_cert")]
    writers: Vec<String>,
    /// Certificate names that may also change the members and the leader. Node certificates always may
    #[arg(long, value_name = "NAME,…", requires = "tls_cert")]
    admins: Vec<String>,
    /// Data directory of the node, which must exist. On a mounted volume, use a directory below the mount point: if the
    /// volume is missing, the node then fails to start instead of starting empty
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Address to listen on, if it differs from this node's address in --nodes
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    listen: Option<SocketAddr>,
    /// HTTP address for /live, /ready and /metrics (Prometheus)
    #[arg(long = "metrics-addr", alias = "watch", value_name = "ADDRESS", value_parser = listen_address)]
    watch: Option<SocketAddr>,
    /// Allow other machines to connect without TLS, which gives them full access. Nodes that have certificates still
    /// use TLS between each other
    #[arg(long)]
    insecurely: bool,
    /// Memory limit for connection buffers, in MiB or with a unit (`1GiB`)
    #[arg(long = "buffer-max", alias = "memory-max", value_name = "MIB", default_value_t = 256, value_parser = mebibytes(128..=65_536))]
    memory_max: u32,
    /// Maximum number of connected clients
    #[arg(long, value_name = "COUNT", default_value_t = 8192, value_parser = clap::value_parser!(u32).range(1..))]
    clients_max: u32,
    /// Also stop when standard input closes, for example because the parent process has exited
    #[arg(long, hide = true)]
    until_input_ends: bool,
}

/// A running node, with its signal handling, health server and metrics.
pub struct Running<N: NetNode> {
    server: Server<N>,
    told: Receiver<()>,
    health: Option<HealthServer>,
    stalls: StallChecks,
    _upkeep: Upkeep,
    /// Declared last, so that it flushes the lines that the other fields log when they are dropped.
    _log: Option<FlushOnDrop>,
}

impl Serving {
    /// Returns the node's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the ids in `--nodes`, or `None` if the node was started with `--join`.
    pub fn founders(&self) -> Option<Vec<NodeId>> {
        self.join.is_empty().then(|| self.listed())
    }

    /// Returns the ids in `--nodes`, with or without `--join`.
    pub fn listed(&self) -> Vec<NodeId> {
        self.peers.nodes().map(|(id, _)| id).collect()
    }

    /// Returns the node's data directory.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Checks that a client frontend, which has no TLS, may listen on `address`.
    ///
    /// # Errors
    /// Returns [`Failure::Invalid`], naming `field`, for a non-loopback address without `--insecurely`.
    pub(super) fn check_front(
        &self,
        field: &'static str,
        address: SocketAddr,
    ) -> Result<(), Failure> {
        if self.insecurely || address.ip().is_loopback() {
            return Ok(());
        }
        Err(InvalidConfig::new(field, address, "a loopback address, or --insecurely").into())
    }

    /// Starts the node and installs handlers for the stop signals.
    ///
    /// # Errors
    /// Returns an error that names the invalid setting or the failed operation. Nothing is left running.
    pub fn start<N>(&self, config: N::Config) -> Result<Running<N>, Failure>
    where
        N: NetNode<Record: Serialize + DeserializeOwned>,
    {
        self.start_with(config, Settings::new())
    }

    /// Starts the node as [`start`](Self::start) does, with `settings` of the program that must be equal on all nodes.
    ///
    /// # Errors
    /// The same as for [`start`](Self::start).
    pub fn start_with<N>(
        &self,
        config: N::Config,
        settings: Settings,
    ) -> Result<Running<N>, Failure>
    where
        N: NetNode<Record: Serialize + DeserializeOwned>,
    {
        // Each connection uses a file descriptor, so a low limit reduces the number of native and Redis clients. If the
        // limit cannot be raised, continue with the current limit.
        let _ = rlimit::increase_nofile_limit(u64::MAX);
        self.check_data()?;
        let is_told = Arc::<AtomicBool>::default();
        let told = self.listen_for_the_end(Arc::clone(&is_told))?;
        // Install the recorder first, because the node records metrics as soon as it starts.
        let (metrics, upkeep) = collect_metrics()?;
        let limits = Limits {
            memory_max: (self.memory_max as usize) << 20,
            clients_max: self.clients_max as usize,
            ..Limits::default()
        };
        let mut builder = Server::builder(self.peers.cluster.clone(), self.id, config)
            .nodes(self.nodes()?)
            .founders(self.peers.nodes())
            .cancelled_by(is_told)
            .directory(&self.data)
            .settings(settings)
            .limits(limits);
        builder = self.join.iter().map(|seed| seed.address.clone()).fold(builder, Builder::join);
        for (role, lists) in [
            (Access::Read, &self.readers),
            (Access::Write, &self.writers),
            (Access::Admin, &self.admins),
        ] {
            for names in lists {
                builder =
                    list(clean(names)).split(',').fold(builder, |it, name| it.grant(name, role));
            }
        }
        if let Some(address) = self.listen {
            builder = builder.listen(address);
        }
        if let Some(tls) = self.peers.tls()? {
            builder = builder.tls(tls);
        }
        if self.insecurely {
            builder = builder.insecurely();
        }
        let server = builder.start()?;
        let (node, at, life) = (self.id, server.addr(), server.incarnation());
        let watched = |address| {
            let health = HealthServer::start(address, &server, move || render(node, &metrics));
            health.map_err(Failure::system(format!("listen on {address} (--metrics-addr)")))
        };
        let health = self.watch.map(watched).transpose()?;
        let stalls = health
            .as_ref()
            .map_or_else(|| StallChecks::new(&server.running), |it| it.stalls.clone());
        info!(target: TARGET, cluster = %self.peers.cluster, %node, %at, %life, "started");
        let log = detached_stderr().cloned().map(FlushOnDrop);
        Ok(Running { server, told, health, stalls, _upkeep: upkeep, _log: log })
    }

    /// Returns the nodes to configure. A joining node configures at most itself.
    fn nodes(&self) -> Result<Vec<(NodeId, Address)>, InvalidConfig> {
        if self.join.is_empty() {
            let expected = "ID=HOST:PORT for every node, or --join";
            let node = |it: &Contact| {
                it.node().ok_or_else(|| InvalidConfig::new("nodes", &it.address, expected))
            };
            return self.peers.nodes.iter().map(node).collect();
        }
        let listed = self.peers.nodes().find(|(id, _)| *id == self.id).map(|(_, address)| address);
        let listen = self.listen.map(Address::from).filter(Address::is_connectable);
        let own = self.advertise.clone().or(listed).or(listen);
        Ok(Vec::from_iter(own.map(|address| (self.id, address))))
    }

    /// Completes `--join` by repeating the protocol's step `add`, such as becoming a voter, on a thread until it succeeds.
    ///
    /// Call this after [`start`](Self::start). It does nothing once `add` has succeeded in this data directory, so a
    /// restart does not bring back a node that was removed.
    ///
    /// # Errors
    /// Fails if the thread cannot be started.
    #[deprecated = "use `Server::complete_join`, which also keeps the node unready until it is a full member"]
    pub fn complete_join<T, E: fmt::Display>(
        &self,
        add: impl FnMut() -> Result<T, E> + Send + 'static,
    ) -> Result<(), Failure> {
        let joined_in = (!self.join.is_empty()).then_some(&*self.data);
        Ok(Promotion::new(self.id, joined_in).start(add)?)
    }

    /// Requires the data directory to exist. A node that started empty because its volume was not mounted would have
    /// lost its durable state.
    fn check_data(&self) -> Result<(), Failure> {
        let failed = Failure::system(format!("check {}", self.data.display()));
        if fs::is_dir(&self.data).map_err(failed)? {
            return Ok(());
        }
        let expected =
            "a directory that is there: create it before the first start (is its disk mounted?)";
        Err(InvalidConfig::new("data", self.data.display(), expected).into())
    }

    /// Returns a channel that receives a message when the process should stop. Sets `is_told` at the same time.
    fn listen_for_the_end(&self, is_told: Arc<AtomicBool>) -> Result<Receiver<()>, Failure> {
        let stop = Stop::listen().map_err(Failure::system("listen for signals"))?;
        let (sender, told) = crossbeam_channel::bounded(1);
        spawn("stop", move || {
            stop.wait();
            is_told.store(true, Ordering::Relaxed);
            let _ = sender.send(());
        })?;
        if self.until_input_ends {
            spawn("input", || {
                let _ = io::copy(&mut io::stdin(), &mut io::sink());
                let _ = signal_hook::low_level::raise(SIGTERM);
            })?;
        }
        Ok(told)
    }
}

impl<N: NetNode> Running<N> {
    /// Returns the node's server.
    pub fn server(&self) -> &Server<N> {
        &self.server
    }

    /// Adds a [stall check](HealthServer::add_stall_check) to the health endpoints and the service manager's watchdog.
    pub fn add_stall_check(&self, is_stalled: impl Fn() -> bool + Send + 'static) {
        self.stalls.add(is_stalled);
    }

    /// Serves until the process receives a stop signal, then [shuts the node down gracefully](Server::retire).
    ///
    /// # Errors
    /// Returns [`Failure::Fallen`] if the node goes down, and [`Failure::Invalid`] if its settings [differ from the
    /// majority's](Server::mismatch).
    pub fn until_told(self, hand_over: impl FnOnce(&Server<N>)) -> Result<(), Failure> {
        let node = self.server.id();
        let (mut was_up, mut led, mut counts) = (false, None, true);
        let (mut watchdog, mut problems) = (Watchdog::new(), ProblemLog::default());
        while receive(&self.told, GLANCE) == Err(RecvTimeoutError::Timeout) {
            NodeDown::look(&self.server).inspect_err(|down| error!(target: TARGET, "{down}"))?;
            if let Some(mismatch) = self.server.mismatch() {
                error!(target: TARGET, %node, "a setting differs from that of a majority of the nodes: {mismatch}");
                return Err(mismatch.into());
            }
            let report = self.server.running.state.question(Control::Report);
            let state = report.as_ref().map_or(NodeState::Down, |it| it.state);
            match state {
                NodeState::Down if !was_up => notify(NotifyState::ExtendTimeoutUsec(BOOT)),
                NodeState::Down => {}
                _ if was_up && self.stalls.any_stalled() => {}
                _ if was_up => watchdog.ping_if_due(),
                _ => {
                    info!(target: TARGET, %node, "up");
                    notify(NotifyState::Ready);
                    was_up = true;
                }
            }
            if let (NodeState::Up(standing), Some(report)) = (state, report) {
                tell_leader(node, standing, &mut led);
                let is_replaced = report.gauge(DISK_REPLACED).is_some_and(|count| count > 0);
                // A forgotten node receives no further changes, so its own diagnosis is out of date.
                let is_forgotten =
                    self.server.running.state.peers.latest().roster.is_forgotten(node);
                let problem = is_forgotten.then(|| FORGOTTEN.to_owned()).or(report.problem);
                if let Some(problem) = problems.update(problem, platform::now()) {
                    warn!(target: TARGET, %node, "{problem}");
                }
                if is_replaced == counts {
                    counts = !counts;
                    match counts {
                        true => info!(target: TARGET, %node, "counts in quorums again"),
                        false => {
                            warn!(target: TARGET, %node, "disk was replaced: excluded from quorums");
                        }
                    }
                }
            }
        }
        info!(target: TARGET, %node, "told to stop: handing over");
        self.health.iter().for_each(HealthServer::set_stopping);
        notify(NotifyState::Stopping);
        self.server.retire(PATIENCE, hand_over);
        info!(target: TARGET, %node, "stopped");
        Ok(())
    }
}

/// Logs the leader known to `node` and reports it to the service manager, if the leader or the epoch has changed.
fn tell_leader(node: NodeId, standing: Standing, led: &mut Option<(NodeId, Epoch)>) {
    let leads = standing.leader.map(|leader| (leader, standing.epoch));
    if leads == *led {
        return;
    }
    match leads {
        Some((leader, epoch)) => {
            info!(target: TARGET, %node, %leader, %epoch, "has a leader");
            notify(NotifyState::Status(&format!("{leader} leads")));
        }
        None => {
            info!(target: TARGET, %node, "knows no leader");
            notify(NotifyState::Status("knows no leader"));
        }
    }
    *led = leads;
}

/// A guard for the metrics upkeep thread. Dropping the guard stops the thread.
struct Upkeep {
    _end: Sender<()>,
}

fn collect_metrics() -> Result<(PrometheusHandle, Upkeep), Failure> {
    let recorder = exposition::recorder();
    let handle = recorder.handle();
    // Simulated processes would share the global recorder.
    if !platform::is_simulated() {
        let installed = platform::metrics::install(recorder).map_err(io::Error::other);
        installed.map_err(Failure::system("collect metrics"))?;
    }
    let (end, ended) = crossbeam_channel::bounded::<()>(1);
    let kept = handle.clone();
    spawn("metrics", move || {
        while receive(&ended, UPKEEP) == Err(RecvTimeoutError::Timeout) {
            kept.run_upkeep();
        }
    })?;
    Ok((handle, Upkeep { _end: end }))
}

/// Renders the process-level metrics for `node`.
fn render(node: NodeId, recorded: &PrometheusHandle) -> String {
    let dropped = detached_stderr().map_or(0, Output::dropped);
    let samples = [("log_lines_dropped_total".to_owned(), dropped)];
    exposition::render_samples(node, samples.into_iter()) + &exposition::render(recorded)
}

pub(super) fn spawn(
    name: &str,
    task: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, Failure> {
    spawn_thread(name, Box::new(task)).map_err(Failure::system("start a thread"))
}
