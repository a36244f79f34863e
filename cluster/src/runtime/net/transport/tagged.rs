//! The bodies of the frames that a client and a server match by their tags.

use serde::{Deserialize, Serialize};

use crate::{NoAnswer, NodeId};

/// A request, with the tag that identifies its response.
#[derive(Serialize, Deserialize)]
pub(crate) struct RequestFrame<Q> {
    pub(crate) tag: u64,
    pub(crate) request: Q,
}

/// The outcome of the request with the same tag.
#[derive(Serialize, Deserialize)]
pub(crate) struct ResponseFrame<P> {
    pub(crate) tag: u64,
    pub(crate) outcome: Result<P, NoAnswer>,
}

/// The node's gauges by name, in reply to the gauges request with the same tag.
#[derive(Serialize, Deserialize)]
pub(crate) struct GaugesFrame<S> {
    pub(crate) tag: u64,
    pub(crate) gauges: Vec<(S, u64)>,
}

/// The start of the name of each [`link_gauge`].
pub(crate) const LINK_GAUGE: &str = "connected with";

/// Returns the name of the gauge that a server adds for a listed `peer`. It is 1 while the connections in both directions
/// are open.
pub(crate) fn link_gauge(peer: NodeId) -> String {
    format!("{LINK_GAUGE} {peer}")
}
