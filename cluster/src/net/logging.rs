//! News, by the facade `tracing`, with the target `cluster::net`: what an operator would want to read.

use std::net::SocketAddr;
use std::path::Path;

use tracing::{debug, info, warn};

use super::connection::ConnectionError;
use super::destination::Destination;
use super::frame::Unsendable;
use super::handshake::Initiator;
use super::refusal::Refused;
use crate::NodeId;

/// A connection to `node` is open. A process has one as a node, and as many as clients as it has clients.
pub(super) fn on_open(initiator: Initiator, node: NodeId, at: SocketAddr) {
    match initiator {
        Initiator::Node { .. } => info!(target: "cluster::net", %node, %at, "connected"),
        Initiator::Client => debug!(target: "cluster::net", %node, %at, "connected as a client"),
    }
}

/// The name of the host of `node` was found before, or never looked up, and is not found now.
pub(super) fn unknown(
    initiator: Initiator,
    node: NodeId,
    at: &Destination,
    error: &std::io::Error,
) {
    if let Initiator::Node { .. } = initiator {
        info!(target: "cluster::net", %node, %at, %error, "name not found");
    }
}

/// A connection to `node` was lost, or not made. While a node is down, each of its peers and clients tries that
/// again and again, which is news once.
pub(super) fn lost(
    initiator: Initiator,
    node: NodeId,
    at: &Destination,
    broken: &ConnectionError,
    is_new: bool,
) {
    match (broken, initiator) {
        (ConnectionError::Io(error), Initiator::Node { .. }) if is_new => {
            info!(target: "cluster::net", %node, %at, %error, "connection lost");
        }
        (ConnectionError::Io(error), _) => {
            debug!(target: "cluster::net", %node, %at, %error, "not connected");
        }
        (ConnectionError::Refused(Refused { reason, detail }), _) if is_new => {
            warn!(target: "cluster::net", %node, %at, %reason, detail, "refused by, or refusing, a node");
        }
        (ConnectionError::Refused(refused), _) => {
            debug!(target: "cluster::net", %node, %at, %refused, "refused again");
        }
    }
}

/// A node starts in a directory in which it was started before, and there is no journal: it is gone, or there
/// never was one.
pub(super) fn forgot(node: NodeId, directory: &Path) {
    let directory = directory.display();
    warn!(target: "cluster::net", %node, %directory, "was started here before, but there is no journal: it begins with nothing");
}

/// The identity file cannot be written. The node retries every second.
pub(super) fn identity_unsaved(node: NodeId, error: &super::DataDirError) {
    warn!(target: "cluster::net", %node, %error, "cannot save the identity file: an old copy of a directory may go unnoticed");
}

/// A node was to end, and does not.
pub(super) fn left(node: NodeId) {
    warn!(target: "cluster::net", %node, "does not stop, as if its disk hung: left as it is, until the process ends");
}

/// The node refused or closed a connection.
pub(super) fn refused(peer: SocketAddr, refused: &Refused, is_new: bool) {
    let Refused { reason, detail } = refused;
    if is_new {
        warn!(target: "cluster::net", %peer, %reason, detail, "refused");
    } else {
        debug!(target: "cluster::net", %peer, %reason, detail, "refused again");
    }
}

/// A message or an answer is no frame, and was dropped.
pub(super) fn unsendable(peer: SocketAddr, problem: &Unsendable) {
    warn!(target: "cluster::net", %peer, %problem, "dropped what cannot be sent");
}

/// No connection can be taken.
pub(super) fn cannot_accept(error: &std::io::Error) {
    warn!(target: "cluster::net", %error, "cannot take connections");
}

/// New certificates are in use.
#[cfg(feature = "tls")]
pub(super) fn reloaded(certificate: &Path) {
    let certificate = certificate.display();
    info!(target: "cluster::net", %certificate, "certificates reloaded");
}

/// The files of the certificates cannot be used.
#[cfg(feature = "tls")]
pub(super) fn stale(error: &str) {
    warn!(target: "cluster::net", %error, "the earlier certificates are used on");
}

/// A certificate expires in so many days, or has expired if they are none.
#[cfg(feature = "tls")]
pub(super) fn expiring(certificate: &Path, days: u64) {
    let certificate = certificate.display();
    warn!(target: "cluster::net", %certificate, days, "expires soon, or has expired: no connection is made after that");
}
