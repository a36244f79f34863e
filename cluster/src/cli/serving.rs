//! One node as a process.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use metrics_exporter_prometheus::PrometheusHandle;
use serde::Serialize;
use serde::de::DeserializeOwned;
use signal_hook::consts::SIGTERM;
use tracing::{error, info, warn};

use super::manager::Manager;
use super::output::{FlushOnDrop, Output, detached_stderr};
use super::values::listen_address;
use super::{Failure, Peers, mebibytes, node};
use crate::net::process::{HealthServer, NodeDown, Stop, connections_hang, exposition};
use crate::net::{Limits, NetNode, Server};
use crate::{DISK_REPLACED, Epoch, InvalidConfig, NodeId, NodeState, Settings, Standing};

/// How often to look how the node is.
const GLANCE: Duration = Duration::from_millis(100);
/// How often to put the metrics in order: what was measured takes room until then.
const UPKEEP: Duration = Duration::from_secs(5);
/// How long a node that stops waits for what it has under way.
const PATIENCE: Duration = Duration::from_secs(5);

/// A node that serves its cluster until it is told to stop.
#[derive(Clone, Debug, clap::Args)]
pub struct Serving {
    /// Which of the nodes this is
    #[arg(long, value_parser = node)]
    id: NodeId,
    #[command(flatten)]
    peers: Peers,
    /// The node's own directory, which must exist. On a mounted volume, take one inside the mount point: if the volume
    /// is missing, the node then does not start, instead of starting empty
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// Where it listens, if that is not the address that the others know
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    listen: Option<SocketAddr>,
    /// Where it answers HTTP: /live, /ready and /metrics (Prometheus)
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    watch: Option<SocketAddr>,
    /// Let other machines connect without TLS: any machine that connects may do everything. Nodes that have
    /// certificates still speak TLS to each other
    #[arg(long)]
    insecurely: bool,
    /// How much may wait in the buffers of its connections, in MiB or with a unit (`1GiB`)
    #[arg(long, value_name = "MIB", default_value_t = 256, value_parser = mebibytes(128..=65_536))]
    memory_max: u32,
    /// How many clients may be connected
    #[arg(long, value_name = "COUNT", default_value_t = 8192, value_parser = clap::value_parser!(u32).range(1..))]
    clients_max: u32,
    /// Stop also when standard input ends, as it does with the process that started this one
    #[arg(long, hide = true)]
    until_input_ends: bool,
}

/// A node that serves, and what is around it.
pub struct Running<N: NetNode> {
    server: Server<N>,
    told: Receiver<()>,
    health: Option<HealthServer>,
    _upkeep: Upkeep,
    /// The last field, so that it flushes what the others log when they are dropped.
    _log: Option<FlushOnDrop>,
}

impl Serving {
    /// Which node it is.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// The node's own directory.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// That a front for clients, which has no TLS, may listen at `address`.
    ///
    /// # Errors
    /// [`Failure::Invalid`], naming `field`, if other machines may connect there without the operator's word.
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

    /// Starts the node, and listens for the signals that end it.
    ///
    /// # Errors
    /// Says which setting makes no sense, or what did not work. Nothing is left running.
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
        // Each connection is an open file, and where few may be open the server takes few clients, as does the front
        // for those of Redis. If the limit cannot be raised, it is as it is.
        let _ = rlimit::increase_nofile_limit(u64::MAX);
        self.check_data()?;
        let told = self.listen_for_the_end()?;
        // Before the node, which begins to measure at once.
        let (metrics, upkeep) = collect_metrics()?;
        let limits = Limits {
            memory_max: (self.memory_max as usize) << 20,
            clients_max: self.clients_max as usize,
            ..Limits::default()
        };
        let mut builder = Server::builder(self.peers.cluster.clone(), self.id, config)
            .nodes(self.peers.nodes())
            .directory(&self.data)
            .settings(settings)
            .limits(limits);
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
            health.map_err(Failure::system(format!("listen on {address} (--watch)")))
        };
        let health = self.watch.map(watched).transpose()?;
        info!(cluster = %self.peers.cluster, %node, %at, %life, "started");
        let log = detached_stderr().cloned().map(FlushOnDrop);
        Ok(Running { server, told, health, _upkeep: upkeep, _log: log })
    }

    /// A node that begins on an empty disk, since its own was not mounted yet, has forgotten what it promised.
    fn check_data(&self) -> Result<(), Failure> {
        if self.data.is_dir() {
            return Ok(());
        }
        let expected =
            "a directory that is there: make it before the first start (is its disk mounted?)";
        Err(InvalidConfig::new("data", self.data.display(), expected).into())
    }

    /// Where it is told that the process is to end.
    fn listen_for_the_end(&self) -> Result<Receiver<()>, Failure> {
        let stop = Stop::listen().map_err(Failure::system("listen for signals"))?;
        let (sender, told) = crossbeam_channel::bounded(1);
        spawn("stop", move || {
            stop.wait();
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
    /// The node.
    pub fn server(&self) -> &Server<N> {
        &self.server
    }

    /// Serves until the process is told to end, and then [retires](Server::retire) the node.
    ///
    /// # Errors
    /// Returns [`Failure::Fallen`] if the node goes down, and [`Failure::Invalid`] if its settings
    /// [differ from the majority's](Server::mismatch).
    pub fn until_told(self, hand_over: impl FnOnce(&Server<N>)) -> Result<(), Failure> {
        let node = self.server.id();
        let (mut was_up, mut led, mut counts) = (false, None, true);
        let (mut manager, mut problem) = (Manager::new(), None);
        while self.told.recv_timeout(GLANCE) == Err(RecvTimeoutError::Timeout) {
            NodeDown::look(&self.server).inspect_err(|down| error!("{down}"))?;
            if let Some(mismatch) = self.server.mismatch() {
                error!(%node, "has another setting than a majority of the nodes: {mismatch}");
                return Err(mismatch.into());
            }
            let state = self.server.state();
            match state {
                NodeState::Down if !was_up => manager.boots(),
                NodeState::Down => {}
                _ if was_up && connections_hang(&self.server) => {}
                _ if was_up => manager.is_alive(),
                _ => {
                    info!(%node, "up");
                    manager.is_ready();
                    was_up = true;
                }
            }
            if let NodeState::Up(standing) = state {
                tell_leader(node, standing, &mut led, &manager);
                let latest = self.server.problem();
                if let Some(latest) = latest.as_ref().filter(|_| latest != problem) {
                    warn!(%node, "{latest}");
                }
                problem = latest;
                let replaced = |&(name, count): &_| name == DISK_REPLACED && count > 0;
                if self.server.gauges().is_some_and(|it| it.iter().any(replaced) == counts) {
                    counts = !counts;
                    match counts {
                        true => info!(%node, "counts again"),
                        false => warn!(%node, "is known by another disk: it does not count"),
                    }
                }
            }
        }
        info!(%node, "told to stop: handing over");
        self.health.iter().for_each(HealthServer::set_stopping);
        manager.stops();
        self.server.retire(PATIENCE, hand_over);
        info!(%node, "stopped");
        Ok(())
    }
}

/// Tells who leads, as far as `node` knows, if that was another one before.
fn tell_leader(
    node: NodeId,
    standing: Standing,
    led: &mut Option<(NodeId, Epoch)>,
    manager: &Manager,
) {
    let leads = standing.leader.map(|leader| (leader, standing.epoch));
    if leads == *led {
        return;
    }
    match leads {
        Some((leader, epoch)) => {
            info!(%node, %leader, %epoch, "has a leader");
            manager.knows(&format!("{leader} leads"));
        }
        None => {
            info!(%node, "knows no leader");
            manager.knows("knows no leader");
        }
    }
    *led = leads;
}

/// Keeps the metrics in order. Dropping it ends that.
struct Upkeep {
    _end: Sender<()>,
}

fn collect_metrics() -> Result<(PrometheusHandle, Upkeep), Failure> {
    let recorder = exposition::recorder();
    let handle = recorder.handle();
    let installed = metrics::set_global_recorder(recorder);
    let installed = installed.map_err(|error| io::Error::other(error.to_string()));
    installed.map_err(Failure::system("collect metrics"))?;
    let (end, ended) = crossbeam_channel::bounded::<()>(0);
    let kept = handle.clone();
    spawn("metrics", move || {
        while ended.recv_timeout(UPKEEP) == Err(RecvTimeoutError::Timeout) {
            kept.run_upkeep();
        }
    })?;
    Ok((handle, Upkeep { _end: end }))
}

/// Returns the metrics of the process around `node`.
fn render(node: NodeId, recorded: &PrometheusHandle) -> String {
    let dropped = detached_stderr().map_or(0, Output::dropped);
    let samples = [("log_lines_dropped_total".to_owned(), dropped)];
    exposition::render_samples(node, samples.into_iter()) + &exposition::render(recorded)
}

pub(super) fn spawn(
    name: &str,
    task: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, Failure> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    thread.spawn(task).map_err(Failure::system("start a thread"))
}
