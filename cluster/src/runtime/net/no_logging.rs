//! No-op logging functions, used when the `tracing` feature is disabled.

use std::net::SocketAddr;
use std::path::Path;

use super::boot::Initiator;
use super::destination::Destination;
use super::frame::Unsendable;
use super::refusal::{ConnectionError, Refused};
use crate::NodeId;

pub(super) fn on_open(_caller: Initiator, _node: NodeId, _at: SocketAddr) {}

pub(super) fn unknown(_: Initiator, _node: NodeId, _at: &Destination, _error: &std::io::Error) {}

pub(super) fn lost(
    _: Initiator,
    _node: NodeId,
    _at: &Destination,
    _: &ConnectionError,
    _is_news: bool,
) {
}

pub(super) fn forgot(_node: NodeId, _directory: &Path) {}

pub(super) fn refused(_peer: SocketAddr, _refused: &Refused, _is_news: bool) {}

pub(super) fn unsendable(_peer: SocketAddr, _problem: &Unsendable) {}

pub(super) fn identity_unsaved(_node: NodeId, _error: &super::DataDirError) {}

pub(super) fn left(_node: NodeId) {}

pub(super) fn cannot_accept(_error: &std::io::Error) {}

#[cfg(feature = "tls")]
pub(super) fn reloaded(_certificate: &Path) {}

#[cfg(feature = "tls")]
pub(super) fn stale(_error: &str) {}

#[cfg(feature = "tls")]
pub(super) fn expiring(_certificate: &Path, _days: u64) {}
