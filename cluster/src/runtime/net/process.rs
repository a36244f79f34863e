//! Signal handling and health checks for a server process.
//!
//! ```no_run
//! # fn run<N: cluster::net::NetNode>(
//! #     server: cluster::net::Server<N>,
//! #     hand_over: impl FnOnce(&cluster::net::Server<N>),
//! # ) -> Result<(), Box<dyn std::error::Error>> {
//! use cluster::net::process::{HealthServer, Stop};
//!
//! let stop = Stop::listen()?;
//! let _health = HealthServer::start("127.0.0.1:9001".parse()?, &server, String::new)?;
//! stop.wait_beside(&server)?;
//! server.retire(std::time::Duration::from_secs(10), hand_over);
//! # Ok(())
//! # }
//! ```

mod catalog;
pub(crate) mod exposition;
mod http;
mod readiness;
mod stop;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use crossbeam_channel::RecvTimeoutError;

use self::http::HttpServer;
use super::node::NetNode;
use super::server::handle::Server;
use super::server::request_metrics::RequestMetrics;
use super::server::running::Running;
use super::server::state::{self, ServerState};
use super::transport::tls::Tls;
use crate::runtime::lock;
use crate::runtime::threads::mailbox::{Control, NEEDS_ATTENTION, NodeReport};
#[cfg(doc)]
use crate::{AVAILABLE_PERCENT, CATCHING_UP, DISK_REPLACED};
use crate::{NodeState, Role};

pub use self::stop::{NodeDown, Stop, ignored_signals, is_ignored};

/// The timeout for querying a node that has never responded. Such a node is usually booting, which can take longer than
/// a probe waits. Kubernetes probes time out after a second.
const BOOT_PATIENCE: Duration = Duration::from_millis(200);
/// The supported HTTP methods, as listed in the `Allow` header.
const METHODS: &str = "GET, HEAD, OPTIONS";

/// A function that returns `true` while a thread is stalled.
type StallCheck = Box<dyn Fn() -> bool + Send>;

/// The checks of the threads that connect a node to its peers and clients. Clones share the checks.
#[derive(Clone)]
pub(crate) struct StallChecks(Arc<Mutex<Vec<StallCheck>>>);

impl StallChecks {
    /// Creates a list with the check of the connection thread of `server`.
    pub(crate) fn new(server: &Running) -> Self {
        let checks = Self(Arc::default());
        checks.add(server.reactor.stall_check(state::PATIENCE));
        checks
    }

    pub(crate) fn add(&self, is_stalled: impl Fn() -> bool + Send + 'static) {
        lock(&self.0).push(Box::new(is_stalled));
    }

    pub(crate) fn any_stalled(&self) -> bool {
        lock(&self.0).iter().any(|is_stalled| is_stalled())
    }
}

impl fmt::Debug for StallChecks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StallChecks").finish_non_exhaustive()
    }
}

/// An HTTP server for health checks and metrics, which runs on its own thread until it is dropped.
///
/// | path | response |
/// |---|---|
/// | `/live` | 200 while the node is booting, up or paused. Otherwise 503, in which case a restart may help |
/// | `/ready` | 200 while the node is up and participating in the cluster. Otherwise 503 |
/// | `/metrics` | the node's metrics and certificate expiry, in Prometheus's text format, version 0.0.4 |
///
/// A node counts as down if the node or its connection thread is unresponsive for two seconds. A slow disk or a large
/// snapshot can cause this temporarily, so wait for several failed checks before restarting the node.
///
/// `HEAD` and `OPTIONS` return the same status as `GET`, without a body. `OPTIONS /` and `OPTIONS *`, which HAProxy
/// uses for health checks by default, are treated as `/ready`.
///
/// A node participates while it is the leader or is connected to the leader. In a leaderless protocol, a node
/// participates while its gauge [`AVAILABLE_PERCENT`] is at least 50. Without that gauge, the node must reach a
/// majority of the nodes, including itself. In all cases, the gauges [`DISK_REPLACED`] and [`CATCHING_UP`] must be 0
/// or absent. (A multi-group server counts as leaderless, so its readiness does not imply that its groups have leaders.)
///
/// A rolling restart that waits for readiness therefore never stops a node before the previous node has rejoined. A
/// node that is waiting to be added is not ready either.
///
/// Requests are served concurrently, and a client has one second to send its request. There is no authentication, so
/// expose the port only on a trusted network.
#[derive(Debug)]
pub struct HealthServer {
    http: HttpServer,
    pub(crate) stalls: StallChecks,
    is_stopping: Arc<AtomicBool>,
}

impl HealthServer {
    /// Starts a health server for `server` on `address`. `server` may be stopped before the health server.
    ///
    /// The text that `further` returns is appended to the metrics. Use it for the output of a recorder, in the same
    /// format. After this call, the node's requests are counted and timed in the global recorder of the `metrics`
    /// crate, if a recorder is installed.
    ///
    /// # Errors
    /// Returns an error if the address cannot be bound or the thread cannot be spawned.
    pub fn start<N: NetNode>(
        address: SocketAddr,
        server: &Server<N>,
        further: impl Fn() -> String + Send + 'static,
    ) -> io::Result<Self> {
        Self::start_boxed(address, &server.running, Box::new(further))
    }

    fn start_boxed(
        address: SocketAddr,
        server: &Running,
        further: Box<dyn Fn() -> String + Send>,
    ) -> io::Result<Self> {
        let server_state = Arc::clone(&server.state);
        // Record the end of the boot, so that a node that hangs before the first probe is not reported as booting.
        let weak = Arc::downgrade(&server_state);
        let booted = move |_| {
            weak.upgrade().inspect(|it| it.has_answered.store(true, Ordering::Relaxed));
        };
        server_state.inbox.control(Control::Gauges(Box::new(booted)));
        server_state.inbox.gate().measure(RequestMetrics::register(server.state.here));
        let stalls = StallChecks::new(server);
        let is_stopping = Arc::new(AtomicBool::new(false));
        let further = Mutex::new(further);
        let watch = Watch {
            server_state,
            stalls: stalls.clone(),
            further,
            is_stopping: Arc::clone(&is_stopping),
        };
        let name = format!("health {}", server.state.here);
        let http =
            HttpServer::start(address, name, Arc::new(move |request| watch.answer(request)))?;
        Ok(Self { http, stalls, is_stopping })
    }

    /// Returns the listen address.
    pub fn addr(&self) -> SocketAddr {
        self.http.addr()
    }

    /// Makes `/live` and `/ready` fail while `is_stalled` returns `true`. Use this for other threads that clients depend
    /// on, such as those of a frontend. `is_stalled` must not block.
    pub fn add_stall_check(&self, is_stalled: impl Fn() -> bool + Send + 'static) {
        self.stalls.add(is_stalled);
    }

    /// Makes `/ready` fail permanently. Call this before the node hands over and stops accepting requests.
    pub fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

struct Watch {
    server_state: Arc<ServerState>,
    stalls: StallChecks,
    further: Mutex<Box<dyn Fn() -> String + Send>>,
    is_stopping: Arc<AtomicBool>,
}

impl Watch {
    /// Returns the complete HTTP response to the request line `question`.
    fn answer(&self, question: &str) -> String {
        let mut words = question.split_ascii_whitespace();
        let method = words.next().unwrap_or_default();
        let path = words.next().unwrap_or_default().split('?').next().unwrap_or_default();
        let (status, body) = match (method, path) {
            ("OPTIONS", "/" | "*") => self.page("/ready"),
            ("GET" | "HEAD" | "OPTIONS", _) => self.page(path),
            _ => ("405 Method Not Allowed", format!("{METHODS}\n")),
        };
        // `HEAD` reports the length of the `GET` body. `OPTIONS` has an empty body.
        let (length, body) = match method {
            "HEAD" => (body.len(), String::new()),
            "OPTIONS" => (0, String::new()),
            _ => (body.len(), body),
        };
        format!(
            "HTTP/1.1 {status}\r\nAllow: {METHODS}\r\n\
             Content-Type: text/plain; version=0.0.4; charset=utf-8\r\n\
             Content-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        )
    }

    fn page(&self, path: &str) -> (&'static str, String) {
        let verdict = |holds| match holds {
            true => ("200 OK", "yes\n".to_owned()),
            false => ("503 Service Unavailable", "no\n".to_owned()),
        };
        match path {
            "/live" => verdict(self.report().is_none_or(|it| it.state != NodeState::Down)),
            "/ready" => verdict(self.report().is_some_and(|it| self.is_ready(&it))),
            "/metrics" => ("200 OK", self.metrics()),
            _ => ("404 Not Found", "/live, /ready or /metrics\n".to_owned()),
        }
    }

    /// Returns the node's report, or `None` while the node is booting.
    fn report(&self) -> Option<NodeReport> {
        let down = NodeReport {
            state: NodeState::Down,
            gauges: Vec::new(),
            problem: None,
            is_founding: false,
        };
        if self.stalls.any_stalled() {
            return Some(down);
        }
        let has_answered = self.server_state.has_answered.load(Ordering::Relaxed);
        let patience = if has_answered { state::PATIENCE } else { BOOT_PATIENCE };
        match self.server_state.ask(Control::Report, patience) {
            Ok(report) => Some(report),
            Err(RecvTimeoutError::Timeout) if !has_answered => None,
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => Some(down),
        }
    }

    fn is_ready(&self, report: &NodeReport) -> bool {
        let server = &self.server_state;
        let is_stopping = self.is_stopping.load(Ordering::Relaxed) || server.inbox.gate().is_shut();
        !is_stopping
            && !server.promotion.is_pending()
            && readiness::is_ready(
                server.here,
                report,
                &Vec::from_iter(server.peers()),
                server.majority(),
            )
    }

    fn metrics(&self) -> String {
        let report = self.report();
        let up = report.as_ref().and_then(|it| it.state.standing());
        let standing = [
            ("up", up.is_some().into()),
            ("ready", report.as_ref().is_some_and(|it| self.is_ready(it)).into()),
            ("leader", up.is_some_and(|it| it.role == Role::Leader).into()),
            ("epoch", up.map_or(0, |it| it.epoch.get())),
            (NEEDS_ATTENTION, report.as_ref().is_some_and(|it| it.problem.is_some()).into()),
        ];
        let named = |(name, count): (&str, u64)| (name.to_owned(), count);
        let gauges = report.map(|it| it.gauges).unwrap_or_default();
        let certificate = self.server_state.net.tls.iter().flat_map(Tls::samples);
        let samples = standing.into_iter().chain(gauges).chain(certificate).map(named);
        let samples = samples.chain(self.server_state.traffic());
        let own = exposition::render_samples(self.server_state.here, samples);
        own + &lock(&self.further)()
    }
}

#[doc(hidden)]
pub use crate::compat::process::{Fallen, Lookout};
