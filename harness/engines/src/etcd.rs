//! Clusters of etcd.

use std::io;
use std::net::SocketAddr;

use testkit::Port;

use crate::error::{Error, Result};
use crate::program::{CURL, Program, curl, output};
use crate::server::{Server, retry};

pub(crate) const ETCD: Program = Program { name: "etcd", install: "apt-get install etcd-server" };

/// An etcd cluster.
pub struct Etcd {
    /// The server processes.
    pub members: Vec<Server>,
    /// The ports for health checks and metrics, which need neither TLS nor a password.
    monitors: Vec<Port>,
    _peers: Vec<Port>,
}

impl Etcd {
    /// The required programs.
    pub const PROGRAMS: &[Program] = &[ETCD, CURL];

    /// Starts `size` members. Clients need TLS if `options` has `--cert-file server.crt --key-file server.key`.
    pub fn start(size: usize, options: &str) -> Result<Self> {
        Self::start_via(size, options, |_, address| Ok(address))
    }

    /// Like [`start`](Self::start), but `relay` maps each member's index and address to the address that its peers dial.
    pub fn start_via(
        size: usize,
        options: &str,
        mut relay: impl FnMut(usize, SocketAddr) -> io::Result<SocketAddr>,
    ) -> Result<Self> {
        CURL.find()?;
        let reserve = || (0..size).map(|_| Port::reserve()).collect::<io::Result<Vec<_>>>();
        let (peers, monitors) = (reserve()?, reserve()?);
        let relays = peers.iter().enumerate().map(|(index, peer)| relay(index, peer.address()));
        let relays = relays.collect::<io::Result<Vec<_>>>()?;
        let cluster: Vec<_> = peers
            .iter()
            .zip(&relays)
            .map(|(name, relay)| format!("{name}=http://{relay}"))
            .collect();
        let scheme = if options.contains("--cert-file") { "https" } else { "http" };
        let mut members = Vec::new();
        for ((peer, monitor), relay) in peers.iter().zip(&monitors).zip(relays) {
            let monitor = monitor.address();
            let mut server = Server::new(ETCD, move |_| get(monitor, "health").map(drop))?;
            server.arguments = format!(
                "--name {peer} --data-dir data --logger zap --log-level warn --pre-vote \
                --listen-client-urls {scheme}://{clients} --advertise-client-urls {scheme}://{clients} \
                --listen-peer-urls http://{peers} --initial-advertise-peer-urls http://{relay} \
                --listen-metrics-urls http://{monitor} --initial-cluster {cluster} {options}",
                clients = server.address(),
                peers = peer.address(),
                cluster = cluster.join(","),
            );
            server.spawn()?;
            members.push(server);
        }
        members.iter_mut().try_for_each(Server::await_ready)?;
        Ok(Self { members, monitors, _peers: peers })
    }

    /// Returns a URL that lists all members.
    pub fn url(&self) -> String {
        let hosts: Vec<_> = self.members.iter().map(|it| it.address().to_string()).collect();
        format!("etcd://{}", hosts.join(","))
    }

    /// Waits until a member is the leader, and returns its index.
    pub fn leader(&self) -> Result<usize> {
        retry(|| {
            self.current_leader().ok_or_else(|| Error::Failed("etcd has no leader".to_owned()))
        })
    }

    /// Returns the index of a member that considers itself the leader.
    pub fn current_leader(&self) -> Option<usize> {
        let leads = |monitor: &Port| {
            get(monitor.address(), "metrics")
                .is_ok_and(|it| it.contains("\netcd_server_is_leader 1"))
        };
        self.monitors.iter().position(leads)
    }
}

fn get(monitor: SocketAddr, path: &str) -> Result<String> {
    output(curl(&format!("http://{monitor}/{path}"))?.args(["--max-time", "3"]))
}
