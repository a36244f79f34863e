//! Compares the `raft` key-value server with openraft, etcd and Redis under the same workload.
//!
//! The servers run as processes on loopback and share one disk. Values have 256 bytes, and each write is durable on a
//! majority before it is acknowledged. openraft is a library, so it is wrapped in the same server components as `raft`
//! (`open_raft.rs`).
//!
//! Each client keeps one request outstanding and sends it to the leader. All systems except etcd use RESP clients,
//! which have one connection each and share a single-threaded event loop (`clients.rs`). The etcd clients also run on
//! one thread. They speak gRPC over a bare HTTP/2 library, and share connections like etcd's `benchmark` tool
//! (`grpc.rs`). The first fifth of each run is an unmeasured warm-up.
//!
//! The systems take turns, so that background load affects all of them equally. The tables show the median and the
//! range over the rounds. Fresh servers are started for each workload and round, and only one system runs at a time.
//! Redis is a baseline rather than a competitor: it is a single process that syncs each batch of writes and does not
//! replicate.
//!
//! Each row's name includes the minimum election timeout. In all systems, an election starts after one to two times
//! that duration. Throughput is measured with etcd's default timeout. A shorter timeout would only add the cost of
//! spurious elections on a busy machine.
//!
//! "Failover" is the time from the `kill -9` of the leader to the first acknowledgement of a write that was sent after
//! it. A new write is sent to every survivor every few milliseconds, regardless of the outcome of earlier writes.
//!
//! Pass `--test` for one quick round. Other arguments select workloads (`puts`, `gets`, `mixed`, `failover`) or systems
//! (`ours`, `openraft`, `etcd`, `redis`). Without the `rivals` feature, only `raft` is measured.

#![allow(clippy::print_stdout)]

mod clients;
#[cfg(feature = "rivals")]
mod etcd;
mod failover;
#[cfg(feature = "rivals")]
mod grpc;
mod measured;
mod nodes;
#[cfg(feature = "rivals")]
mod open_raft;
mod ours;
mod place;
mod process;
#[cfg(feature = "rivals")]
mod redis;
mod rounds;
mod served;
mod table;

use std::time::Duration;

use anyhow::Context;

use place::Place;
use rounds::{Extent, Row};
use served::Work;

const WHOLE: Extent =
    Extent { rounds: 5, span: Duration::from_secs(2), counts: &[1, 64, 256, 1024], crashes: 20 };
const QUICK: Extent =
    Extent { rounds: 1, span: Duration::from_millis(200), counts: &[1, 64], crashes: 1 };

fn rows() -> anyhow::Result<Vec<Row>> {
    let rows = ours::rows()?;
    #[cfg(feature = "rivals")]
    let rows = beside_rivals(rows)?;
    Ok(rows)
}

/// Appends the rows of the installed reference implementations to `rows`.
#[cfg(feature = "rivals")]
fn beside_rivals(mut rows: Vec<Row>) -> anyhow::Result<Vec<Row>> {
    rows.extend(open_raft::rows());
    for (name, found) in [("etcd", etcd::rows()), ("redis", redis::rows())] {
        match found {
            Ok(found) => rows.extend(found),
            Err(why) => {
                println!("{name}: skipped: {why}");
                anyhow::ensure!(std::env::var_os("CI_REQUIRE_ENGINES").is_none(), "{name}: {why}");
            }
        }
    }
    Ok(rows)
}

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    #[cfg(feature = "rivals")]
    if open_raft::served(&args)? {
        return Ok(());
    }
    let extent = if args.iter().any(|arg| arg == "--test") { QUICK } else { WHOLE };
    // Cargo passes `--bench`. Any argument that is not an option is a filter, as in the other benchmarks.
    let filters: Vec<&String> = args.iter().filter(|arg| !arg.starts_with("--")).collect();
    let (kinds, names): (Vec<&String>, Vec<&String>) =
        filters.into_iter().partition(|filter| KINDS.contains(&filter.as_str()));
    let wanted = |filters: &[&String], what: &str| {
        filters.is_empty() || filters.iter().any(|filter| what.contains(filter.as_str()))
    };
    let mut rows = rows()?;
    rows.retain(|row| wanted(&names, row.name));
    process::raise_limits()?;
    let place = Place::new().context("cannot create a directory on disk")?;
    println!("{place}; load average {}", process::load());
    for row in &rows {
        println!("{}: {}", row.name, row.sync);
    }
    for (kind, work) in [("puts", Work::Puts), ("gets", Work::Gets), ("mixed", Work::Mixed)] {
        if wanted(&kinds, kind) {
            rounds::measure(kind, work, &rows, &extent, &place).with_context(|| kind.to_owned())?;
        }
    }
    if wanted(&kinds, "failover") {
        failover::measure(&rows, extent.crashes, &place).context("failover")?;
    }
    println!("load average {}", process::load());
    Ok(())
}

/// The workload names that are accepted as filters.
const KINDS: [&str; 4] = ["puts", "gets", "mixed", "failover"];
