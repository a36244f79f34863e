//! Runs openraft as three child processes of this program. The library has no server, so it is wrapped in the same
//! components as `raft`. Only the replication differs.
//!
//! ```text
//!  Redis clients ─▶ front.rs ─▶ openraft ─▶ log.rs (disk), links.rs (other nodes)
//! ```
//! The `resp` crate serves the clients and batches their commands. The writes of a batch form one entry, and the reads
//! share one leadership check. openraft 0.9 depends heavily on this batching, because it waits for the disk after each
//! client entry before sending the entry to the followers. With one entry per write, 64 clients reach less than a fifth
//! of the throughput. A frontend built on tokio tasks would save a single client some thread switches, which take about
//! a tenth of its latency.
//!
//! The log uses the same write-ahead log as `raft`. It is never compacted and is also kept in memory, so the final
//! memory use is not meaningful.

mod front;
mod links;
mod log;
mod map;
mod server;

use std::ffi::OsString;
use std::path::Path;

use crate::servers::nodes::{NODES, Nodes, Resp};
use crate::servers::process::{ServerProcess, addresses};
use crate::servers::rounds::Row;

pub(crate) use server::run_child;

/// The command-line argument that makes this program run as an openraft node.
const ARGUMENT: &str = "--serve-openraft";
const SYNC: &str = "a synced write to a journal once per entry, which holds a batch, on two of three nodes before \
                    it is acknowledged";

pub(crate) fn rows() -> Vec<Row> {
    Row::per_timeout("openraft", SYNC, start)
}

/// Starts a cluster with an effective election timeout of one to two times `timeout` milliseconds.
fn start(directory: &Path, timeout: u64) -> anyhow::Result<Nodes<Resp>> {
    let (ports, [links, addrs]) = addresses::<NODES, 2>()?;
    let program = std::env::current_exe()?;
    let start = |(id, addr)| {
        let mut args: Vec<OsString> = vec![ARGUMENT.into(), directory.join(format!("{id}")).into()];
        args.extend([format!("{timeout}"), format!("{id}"), format!("{addr}")].map(Into::into));
        args.extend(links.iter().map(|link| link.to_string().into()));
        ServerProcess::start(&program, &args, &directory.join(format!("{id}.log")))
            .map(|it| it.holding(&ports))
    };
    let processes = (1..=NODES).zip(&addrs).map(start).collect::<anyhow::Result<_>>()?;
    Nodes::settled(processes, addrs, Resp)
}
