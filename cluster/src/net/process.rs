//! What a process around a server needs: to be told to stop, and to be looked at.
//!
//! ```no_run
//! # fn run<N: cluster::net::Spoken>(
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
mod requests;

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crossbeam_channel::RecvTimeoutError;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::iterator::Signals;

use self::http::HttpServer;
pub(super) use self::requests::RequestMetrics;
use super::reactor::Activity;
use super::server_state::{self, ServerState};
use super::tls::Tls;
use super::{NetNode, Server};
use crate::threads::Refusal;
use crate::threads::mailbox::{Control, Mail};
use crate::{AVAILABLE_PERCENT, DISK_REPLACED, NodeId, NodeState, Role, Standing};

/// How often to look how a node is.
const GLANCE: Duration = Duration::from_millis(100);
/// How long a node that has never answered may take to say how it is. It boots, as a rule, which takes longer than
/// any probe waits: Kubernetes' own give up after a second.
const BOOT_PATIENCE: Duration = Duration::from_millis(200);
/// What may be asked, as a header names it.
const METHODS: &str = "GET, HEAD, OPTIONS";

/// That the process is told to stop: by SIGTERM, by SIGINT, or by SIGHUP, as when its terminal closes. What `nohup` has
/// it ignore it ignores.
#[derive(Debug)]
pub struct Stop(Signals);

impl Stop {
    /// Listens from now on: the first such signal does not end the process. A second SIGTERM or SIGINT ends it at once,
    /// as without this.
    ///
    /// # Errors
    /// When the system does not let it listen.
    pub fn listen() -> io::Result<Self> {
        let told = Arc::new(AtomicBool::new(false));
        for signal in [SIGTERM, SIGINT] {
            // In this order: the first signal finds that none came before.
            flag::register_conditional_default(signal, Arc::clone(&told))?;
            flag::register(signal, Arc::clone(&told))?;
        }
        // A terminal that closes may say so twice.
        let hangs_up = (!is_ignored(SIGHUP)).then_some(SIGHUP);
        Signals::new([SIGTERM, SIGINT].into_iter().chain(hangs_up)).map(Self)
    }

    /// Waits for it.
    pub fn wait(mut self) {
        self.0.forever().next();
    }

    /// Waits for it, as long as the node of `server` does not go down by itself.
    ///
    /// # Errors
    /// [`NodeDown`] says how it did: a process without a running node serves no client, and had better end.
    pub fn wait_beside<N: NetNode>(mut self, server: &Server<N>) -> Result<(), NodeDown> {
        while self.0.pending().next().is_none() {
            NodeDown::look(server)?;
            std::thread::sleep(GLANCE);
        }
        Ok(())
    }
}

/// Whether this process ignores `signal`, as `nohup` and shells have what they start do with some. Only Linux tells
/// without `unsafe`: elsewhere it is that of SIGHUP, for all that is known.
pub fn is_ignored(signal: i32) -> bool {
    let Ok(status) = std::fs::read_to_string("/proc/self/status") else { return signal == SIGHUP };
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or_default();
    // The lowest bit is for the first.
    mask >> (signal - 1) & 1 == 1
}

/// How a node has gone down though no one stopped it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeDown {
    /// It cannot use its disk, or what that holds.
    #[error("{node} is down: {refusal}")]
    Down {
        /// Which.
        node: NodeId,
        /// Why.
        refusal: Refusal,
    },
    /// It has panicked, and said so on its thread.
    #[error("{node} has panicked")]
    Panicked {
        /// Which.
        node: NodeId,
    },
}

impl NodeDown {
    /// # Errors
    /// If the node of `server` has gone down.
    pub(crate) fn look<N: NetNode>(server: &Server<N>) -> Result<(), Self> {
        let node = server.id();
        match server.refusal() {
            Some(refusal) => Err(Self::Down { node, refusal }),
            None if server.is_over() => Err(Self::Panicked { node }),
            None => Ok(()),
        }
    }
}

/// Whether the thread that serves the connections of `server` hangs.
#[cfg(feature = "cli")]
pub(crate) fn connections_hang<N: NetNode>(server: &Server<N>) -> bool {
    server.reactor.activity().is_stalled_for(server_state::PATIENCE)
}

/// Answers those who watch a server, by HTTP, on a thread of its own. Dropping it ends that.
///
/// | page | answer |
/// |---|---|
/// | `/live` | 200 while the node boots, is up, or is paused; otherwise 503: to start it again may help. A node counts as down if it, or the thread of its connections, hangs for two seconds. A slow disk or a large snapshot can do that for a while, so let several checks fail before you restart it |
/// | `/ready` | 200 while the node is up and takes part; otherwise 503 |
/// | `/metrics` | what it counts, and when its certificate expires, in Prometheus's text format, version 0.0.4 |
///
/// `HEAD` is answered as `GET` is, but for the body, and so is `OPTIONS`, by which HAProxy checks health; that of `/`
/// or `*`, which HAProxy asks for unless told otherwise, as `/ready`.
///
/// A node takes part while it leads or is connected to its leader. In a pattern without leaders, it takes part while its gauge
/// [`AVAILABLE_PERCENT`] is at least 50 or, if it has no such gauge, while it reaches a majority of the nodes, itself
/// among them. Its gauge [`DISK_REPLACED`], if it has one, must be 0. (A server of many groups counts as a pattern
/// without a leader: whether its groups have one, this does not say.) So a rollout that waits for each node to be
/// ready takes none down before the last one counts again. A node that waits to be added is not ready either: to add
/// some, roll out the longer list of nodes first, then start the new ones.
///
/// Requests are served concurrently, and a client has one second to send its request. There is no authentication: the
/// port is meant for the operator's own network.
#[derive(Debug)]
pub struct HealthServer {
    http: HttpServer,
    is_stopping: Arc<AtomicBool>,
}

impl HealthServer {
    /// Watches `server`, which may be stopped before this is, and listens at `address`. What `further`
    /// returns is put behind the metrics: what a recorder has collected, in the same format.
    ///
    /// From now on, the node's requests are counted and timed in the global recorder of the `metrics` crate, if one is
    /// installed.
    ///
    /// # Errors
    /// When it cannot listen there, or start a thread.
    pub fn start<N: NetNode>(
        address: SocketAddr,
        server: &Server<N>,
        further: impl Fn() -> String + Send + 'static,
    ) -> io::Result<Self> {
        let server_state = Arc::clone(&server.server_state);
        // Notes the end of the boot, so that a node that hangs before the first probe is not taken to be booting.
        let weak = Arc::downgrade(&server_state);
        let booted = move |_| {
            weak.upgrade().inspect(|it| it.has_answered.store(true, Ordering::Relaxed));
        };
        let _ = server_state.intake.mailbox.send(Mail::Control(Control::Gauges(Box::new(booted))));
        server_state.intake.measure(RequestMetrics::register(server.id()));
        let connections = server.reactor.activity().clone();
        let is_stopping = Arc::new(AtomicBool::new(false));
        let further = Mutex::new(further);
        let watch =
            Watch { server_state, connections, further, is_stopping: Arc::clone(&is_stopping) };
        let name = format!("health {}", server.id());
        let http = HttpServer::start(address, name, move |request| watch.answer(request))?;
        Ok(Self { http, is_stopping })
    }

    /// Where it listens.
    pub fn addr(&self) -> SocketAddr {
        self.http.addr()
    }

    /// Makes `/ready` fail from now on. Call it before the node hands over and stops taking requests.
    pub fn set_stopping(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}

/// What a node that is up says of itself.
struct NodeReport {
    standing: Standing,
    gauges: Vec<(&'static str, u64)>,
}

struct Watch<N: NetNode, F> {
    server_state: Arc<ServerState<N>>,
    /// The thread that serves the connections of peers and clients.
    connections: Activity,
    further: Mutex<F>,
    is_stopping: Arc<AtomicBool>,
}

impl<N: NetNode, F: Fn() -> String> Watch<N, F> {
    /// The whole HTTP response to a request that begins with `question`, its first line.
    fn answer(&self, question: &str) -> String {
        let mut words = question.split_ascii_whitespace();
        let method = words.next().unwrap_or_default();
        let path = words.next().unwrap_or_default().split('?').next().unwrap_or_default();
        let (status, body) = match (method, path) {
            ("OPTIONS", "/" | "*") => self.page("/ready"),
            ("GET" | "HEAD" | "OPTIONS", _) => self.page(path),
            _ => ("405 Method Not Allowed", format!("{METHODS}\n")),
        };
        // A length is that of the body that `GET` has; `OPTIONS` has none of its own.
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
            "/live" => verdict(self.state() != Some(NodeState::Down)),
            "/ready" => verdict(self.report().is_some_and(|it| self.is_ready(&it))),
            "/metrics" => ("200 OK", self.metrics()),
            _ => ("404 Not Found", "/live, /ready or /metrics\n".to_owned()),
        }
    }

    /// How the node is; none while it boots.
    fn state(&self) -> Option<NodeState> {
        if self.connections.is_stalled_for(server_state::PATIENCE) {
            return Some(NodeState::Down);
        }
        let has_answered = self.server_state.has_answered.load(Ordering::Relaxed);
        let patience = if has_answered { server_state::PATIENCE } else { BOOT_PATIENCE };
        match self.server_state.ask(Control::State, patience) {
            Ok(state) => Some(state),
            Err(RecvTimeoutError::Timeout) if !has_answered => None,
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                Some(NodeState::Down)
            }
        }
    }

    fn report(&self) -> Option<NodeReport> {
        let standing = self.state()?.standing()?;
        Some(NodeReport { standing, gauges: self.server_state.gauges()? })
    }

    fn is_ready(&self, NodeReport { standing, gauges }: &NodeReport) -> bool {
        // Where there are leaders, to reach the others says little: they may not count this node, or have elected no
        // leader yet. Nor is it needed, since some of them may be spare, and switched off.
        let takes_part = standing.leader.is_some() || {
            let reached = self.server_state.peers().count() + 1;
            match gauges.iter().find(|&&(name, _)| name == AVAILABLE_PERCENT) {
                Some(&(_, percent)) => percent >= 50,
                None => {
                    standing.role == Role::Replica
                        && reached >= self.server_state.members.majority()
                }
            }
        };
        // A follower forwards requests to its leader, or sends clients there.
        let reaches_leader = standing.leader.is_none_or(|leader| {
            leader == self.server_state.here || self.server_state.peers().any(|it| it == leader)
        });
        let is_stopping = self.is_stopping.load(Ordering::Relaxed);
        if !reaches_leader || is_stopping || self.server_state.intake.is_shut() {
            return false;
        }
        takes_part && gauges.iter().all(|&(name, count)| name != DISK_REPLACED || count == 0)
    }

    fn metrics(&self) -> String {
        let report = self.report();
        let of = |figure: &dyn Fn(&NodeReport) -> u64| report.as_ref().map_or(0, figure);
        let standing = [
            ("up", of(&|_| 1)),
            ("ready", of(&|it| self.is_ready(it).into())),
            ("leader", of(&|it| (it.standing.role == Role::Leader).into())),
            ("epoch", of(&|it| it.standing.epoch.get())),
        ];
        let named = |(name, count): (&str, u64)| (name.to_owned(), count);
        let gauges = report.map(|it| it.gauges).unwrap_or_default();
        let certificate = self.server_state.net.tls.iter().flat_map(Tls::samples);
        let samples = standing.into_iter().chain(gauges).chain(certificate).map(named);
        let samples = samples.chain(self.server_state.traffic());
        let own = exposition::render_samples(self.server_state.here, samples);
        own + &self.further.lock().unwrap_or_else(PoisonError::into_inner)()
    }
}

// Names of earlier releases.
#[doc(hidden)]
pub use {HealthServer as Lookout, NodeDown as Fallen};
