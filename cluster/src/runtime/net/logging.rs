//! Log events for operators, emitted through `tracing` with the target `cluster::net`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

#[cfg(feature = "tracing")]
use tracing::{debug, info, warn};

use super::address::Address;
use super::refusal::{ConnectionError, Refused};
use crate::NodeId;
#[cfg(feature = "tracing")]
use crate::runtime::store::remedy_for;

#[cfg(not(feature = "tracing"))]
macro_rules! discard {
    ($($event:tt)*) => {{}};
}
#[cfg(not(feature = "tracing"))]
use {discard as debug, discard as info, discard as warn};

/// The time for which [`Recent`] suppresses a repeated warning.
const QUIET: Duration = Duration::from_secs(10);

/// The warnings that were logged lately. A failure that comes and goes would otherwise flood the log.
#[derive(Debug, Default)]
pub(super) struct Recent(BTreeMap<String, Instant>);

impl Recent {
    /// Records `warning` and returns `true`, unless it is recent.
    pub(super) fn admit(&mut self, warning: &dyn Display) -> bool {
        let (now, warning) = (platform::now(), warning.to_string());
        self.0.retain(|_, at| now < *at + QUIET);
        !self.0.contains_key(&warning) && self.0.insert(warning, now).is_none()
    }
}

/// Logs a new connection to `node`. Client connections use the debug level, because a process may have many.
pub(super) fn on_open(is_peer: bool, node: NodeId, at: SocketAddr) {
    if is_peer {
        info!(target: "cluster::net", %node, %at, "connected");
    } else {
        debug!(target: "cluster::net", %node, %at, "connected as a client");
    }
}

/// Logs the first of a series of failed lookups of the host name of `node`.
pub(super) fn unknown(is_peer: bool, node: NodeId, at: &dyn Display, error: &std::io::Error) {
    if is_peer {
        info!(target: "cluster::net", %node, %at, %error, "name not found");
    }
}

/// Logs a lost or failed connection to `node`. Peers and clients keep retrying while a node is down, so repeated
/// failures use the debug level.
pub(super) fn lost(
    is_peer: bool,
    node: NodeId,
    at: &dyn Display,
    broken: &ConnectionError,
    is_new: bool,
) {
    match (broken, is_peer) {
        (ConnectionError::Io(error), true) if is_new => {
            info!(target: "cluster::net", %node, %at, %error, "connection lost");
        }
        (ConnectionError::Io(error), _) => {
            debug!(target: "cluster::net", %node, %at, %error, "not connected");
        }
        (ConnectionError::Refused(Refused { reason, detail }), _) if is_new => {
            warn!(target: "cluster::net", %node, %at, %reason, detail, "connection to a node was refused");
        }
        (ConnectionError::Refused(refused), _) => {
            debug!(target: "cluster::net", %node, %at, %refused, "refused again");
        }
    }
}

/// Logs that `node` waits for a member at one of the addresses `seeds`.
pub(super) fn joining(node: NodeId, seeds: &[Address], timeout: Duration) {
    let at = Vec::from_iter(seeds.iter().map(Address::to_string)).join(",");
    info!(target: "cluster::net", %node, %at, ?timeout, "contacting the cluster to join");
}

/// Logs that `node` is an empty founder, and that the node at `at` belongs to a cluster.
pub(super) fn late_founder(node: NodeId, at: &Address) {
    warn!(target: "cluster::net", %node, %at, "the cluster exists already: this empty initial voter waits for `members renew` or `members add`; for a new cluster, empty the directories of all nodes");
}

/// Logs that a node has run in this directory before, but its WAL is missing or was never created.
pub(super) fn forgot(node: NodeId, directory: &Path) {
    let directory = directory.display();
    warn!(target: "cluster::net", %node, %directory, "was started here before, but there is no journal: starting empty");
}

pub(super) fn recovery_waits(node: NodeId, survivor: NodeId) {
    warn!(target: "cluster::net", %node, %survivor, "the recovery waits for a survivor: start it with this release and check `--nodes`, or repeat `recover` without it");
}

/// Logs that the identity file cannot be written. The node retries every second.
pub(super) fn identity_unsaved(node: NodeId, error: &dyn Display) {
    warn!(target: "cluster::net", %node, %error, "cannot save the identity file: an old copy of a directory may go unnoticed");
}

pub(super) fn roster_changed(node: NodeId, nodes: impl Iterator<Item = (NodeId, Address)>) {
    let nodes: Vec<_> = nodes.map(|(id, at)| format!("{}={at}", id.get())).collect();
    info!(target: "cluster::net", %node, nodes = nodes.join(","), "the roster changed");
}

/// Logs that the running node has a new address. It keeps listening where it started.
pub(super) fn moved(node: NodeId, to: &Address) {
    warn!(target: "cluster::net", %node, %to, "this node was moved: restart it at the new address");
}

/// Logs that the node starts at the address in its stored roster, although its configuration has another one.
pub(super) fn overridden(node: NodeId, given: &Address, listed: &Address) {
    warn!(target: "cluster::net", %node, %given, %listed, "the roster overrides this node's address: correct its options, or use `members move`");
}

/// Logs that a peer's changes cannot be stored. The node retries every second.
pub(super) fn roster_unsaved(node: NodeId, error: &str) {
    warn!(target: "cluster::net", %node, error, "cannot save the roster: still using the earlier addresses");
}

/// Logs that a node did not stop within the shutdown timeout.
pub(super) fn left(node: NodeId) {
    warn!(target: "cluster::net", %node, "did not stop in time, possibly because its disk hangs: left running until the process exits");
}

/// Logs that the node refused or closed a connection.
pub(super) fn refused(peer: SocketAddr, refused: &Refused, is_new: bool) {
    let Refused { reason, detail } = refused;
    if is_new {
        warn!(target: "cluster::net", %peer, %reason, detail, "refused");
    } else {
        debug!(target: "cluster::net", %peer, %reason, detail, "refused again");
    }
}

/// Logs that a message, request or response was dropped because it cannot be encoded as a frame.
pub(super) fn unsendable(peer: SocketAddr, problem: &dyn Display) {
    warn!(target: "cluster::net", %peer, %problem, "dropped a frame that cannot be sent");
}

pub(super) fn cannot_accept(error: &std::io::Error, recent: &mut Recent) {
    if recent.admit(error) {
        warn!(target: "cluster::net", %error, "cannot accept connections{}", remedy_for(error));
    }
}

#[cfg(feature = "tls")]
pub(super) fn reloaded(certificate: &Path) {
    let certificate = certificate.display();
    info!(target: "cluster::net", %certificate, "certificates reloaded");
}

/// Logs that the certificate files could not be reloaded.
#[cfg(feature = "tls")]
pub(super) fn stale(error: &str) {
    warn!(target: "cluster::net", %error, "reload failed: still using the earlier certificates");
}

/// Logs that a node starts with a certificate that it would itself refuse.
#[cfg(feature = "tls")]
pub(super) fn unacceptable(certificate: &Path, flaw: &str) {
    let certificate = certificate.display();
    warn!(target: "cluster::net", %certificate, flaw, "peers and clients may refuse this certificate");
}

/// Logs that a certificate expires in `days` days. The value is 0 for an expired certificate.
#[cfg(feature = "tls")]
pub(super) fn expiring(certificate: &Path, days: u64) {
    let certificate = certificate.display();
    warn!(target: "cluster::net", %certificate, days, "expires soon, or has expired: new connections fail after expiry");
}

/// Logs that `node` reaches its peers, but they do not reach it.
pub(super) fn uncalled(node: NodeId, at: &Address) {
    warn!(target: "cluster::net", %node, %at, "no peer connects to this node: check its address here and on its peers, and the firewall");
}

/// Logs that `node` connects to this node, but this node cannot connect to it.
pub(super) fn unreachable_caller(node: NodeId, at: &Address) {
    warn!(target: "cluster::net", %node, %at, "this peer is running, but unreachable at its listed address: check `--nodes` here, and the firewall");
}

/// Logs a failed attempt of a joining node to become a full member. The events of a join keep their released target.
pub(super) fn not_promoted(node: NodeId, error: &dyn Display) {
    info!(target: "cluster::cli::serving", %node, %error, "not a full member yet");
}

/// Logs the end of a join, with the result of deleting its `marker`.
pub(super) fn promoted(node: NodeId, marker: &Path, deleted: std::io::Result<()>) {
    match deleted {
        Ok(()) => info!(target: "cluster::cli::serving", %node, "joined"),
        Err(error) => {
            warn!(target: "cluster::cli::serving", %node, %error, "cannot delete {}", marker.display());
        }
    }
}
