//! Runs a real etcd cluster of three processes, and accesses it over HTTP.
//!
//! Each member is an `etcd` process (Debian package `etcd-server`) on a separate host, or on loopback if hosts cannot
//! be created. See [`hosts`](failures::processes), which also describes how each fault is injected. A client sends
//! requests to its assigned member through the JSON gateway (`/v3/kv/put`, `/v3/kv/range`). Range requests are
//! linearizable by default. Each register is stored as one etcd key.
//!
//! The heartbeat interval is 50 ms and the election timeout is 500 ms, following etcd's "Tuning" page for short round
//! trips. Pre-vote is enabled, which is the default in later releases.

mod client;
mod driver;

use std::sync::Arc;
use std::time::Duration;

use failures::checkers::guarantee::Guarantee;
use failures::implementation::{Implementation, Start, World};
use failures::processes::Cluster;

use super::Absent;
use crate::common::consensus;

pub use client::Client;
pub use driver::Etcd;

/// The name of this implementation on the command line.
pub const NAME: &str = "etcd";

/// Returns the implementation that runs the etcd installed on this machine.
///
/// # Errors
/// Returns [`Absent`] if etcd is not installed.
pub fn etcd() -> Result<Implementation, Absent> {
    let installed = Etcd::installed(Duration::from_millis(50), Duration::from_millis(500))?;
    let summary = "etcd as installed: three processes, over HTTP, with its own disk";
    let start: Arc<Start> =
        Arc::new(move |setting| Ok(Box::new(Cluster::start(installed.clone(), setting)?)));
    Ok(Implementation {
        // According to etcd's "KV API guarantees", operations are linearizable by default, and "any completed
        // operations are durable".
        claims: &[
            Guarantee::LeaderAgreement,
            Guarantee::Linearizability,
            Guarantee::Durability,
            Guarantee::Availability,
        ],
        worlds: &[World::Net],
        nodes: 3,
        grace: Duration::from_millis(2_500),
        ..consensus(NAME, summary, start)
    })
}
