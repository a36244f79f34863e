//! Compares the `quorum` program with Garage and etcd under the same workload.
//!
//! Each system runs as three processes on loopback that share one disk. There are 1,000 keys with values of 256 bytes.
//! Each write is durable on two nodes before it is acknowledged.
//!
//! | | protocol | a write is acknowledged | reads |
//! |---|---|---|---|
//! | ours | RESP, to all nodes | once it is durable on two of three nodes | linearizable: R = W = 2 |
//! | Garage | K2V API (HTTP/1.1), to all nodes | the same, with `metadata_fsync` | from two of three nodes |
//! | etcd | gRPC, to the leader | once it is durable on a majority | linearizable |
//!
//! Each client keeps one request outstanding, and all clients of a service run on one thread. The etcd clients, the
//! event loop and the tables are shared with the `net` benchmark. K2V keeps concurrent writes as siblings and returns
//! all of them to a reader. The Garage clients therefore write a new key each time, which is the cheapest workload for
//! Garage.
//!
//! The systems take turns, so that background load affects all of them equally. The tables show the median and the
//! range over the rounds. Fresh servers are started for each workload and round, and only one system runs at a time.
//!
//! `memory` runs the library on threads of this process, with in-memory disks. It is compared with a lower bound on the
//! cost of three copies: three sharded maps that threads access directly.
//!
//! `space` fills stores with one million and ten million keys. It measures a node's memory and disk use, its restart
//! time, and the time to rebuild a lost disk. It takes minutes and runs only if named explicitly. If `QUORUM_CGROUP` is
//! set to the directory of a cgroup, each node runs in a child cgroup with a limit of 512 MB, including the page cache.
//!
//! Pass `--test` for one quick round. Other arguments select workloads (`puts`, `gets`, `mixed`, `memory`, `space`) or
//! systems (`ours`, `garage`, `etcd`). Without the `rivals` feature, only `quorum` is measured.

#![allow(clippy::print_stdout)]

mod cgroup;
mod equals;
#[cfg(feature = "rivals")]
mod garage;
mod memory;
mod ours;
mod space;

// Modules shared with the `net` benchmark. Parts of them are unused here.
#[allow(dead_code)]
#[path = "../net/clients.rs"]
mod clients;
#[cfg(feature = "rivals")]
#[allow(dead_code)]
#[path = "../net/etcd.rs"]
mod etcd;
#[allow(dead_code)]
#[path = "../net/failover.rs"]
mod failover;
#[cfg(feature = "rivals")]
#[allow(dead_code)]
#[path = "../net/grpc.rs"]
mod grpc;
#[path = "../net/measured.rs"]
mod measured;
#[allow(dead_code)]
#[path = "../net/nodes.rs"]
mod nodes;
#[path = "../net/place.rs"]
mod place;
#[allow(dead_code)]
#[path = "../net/process.rs"]
mod process;
#[allow(dead_code)]
#[path = "../net/rounds.rs"]
mod rounds;
#[allow(dead_code)]
#[path = "../net/served.rs"]
mod served;
#[path = "../net/table.rs"]
mod table;

use std::time::Duration;

use anyhow::Context;

use place::Place;
use rounds::{Extent, Row};
use served::Work;

const WHOLE: Extent =
    Extent { rounds: 5, span: Duration::from_secs(2), counts: &[1, 64, 256], crashes: 0 };
const QUICK: Extent =
    Extent { rounds: 1, span: Duration::from_millis(200), counts: &[1, 64], crashes: 0 };

/// The workload names that are accepted as filters.
const KINDS: [&str; 5] = ["puts", "gets", "mixed", "memory", "space"];

fn rows() -> Vec<Row> {
    let rows = vec![ours::row()];
    #[cfg(feature = "rivals")]
    let rows = beside_rivals(rows);
    rows
}

/// Appends the rows of the installed reference implementations to `rows`.
#[cfg(feature = "rivals")]
fn beside_rivals(mut rows: Vec<Row>) -> Vec<Row> {
    match garage::row() {
        Some(row) => rows.push(row),
        None => println!("garage: skipped: it is not in the PATH (conda-forge: garage)"),
    }
    match etcd::rows() {
        Ok(found) => rows.extend(found.into_iter().filter(|row| row.works)),
        Err(why) => println!("etcd: skipped: {why}"),
    }
    rows
}

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let is_quick = args.iter().any(|arg| arg == "--test");
    let extent = if is_quick { QUICK } else { WHOLE };
    // Cargo passes `--bench`. Any argument that is not an option is a filter, as in the other benchmarks.
    let filters = args.iter().filter(|arg| !arg.starts_with("--"));
    let (kinds, names): (Vec<&String>, Vec<&String>) =
        filters.partition(|filter| KINDS.contains(&filter.as_str()));
    let wanted = |kind: &str| kinds.is_empty() || kinds.iter().any(|it| *it == kind);
    let mut rows = rows();
    rows.retain(|row| names.is_empty() || names.iter().any(|name| row.name.contains(*name)));
    process::raise_limits()?;
    let place = Place::new().context("cannot create a directory on disk")?;
    println!("{place}; load average {}", process::load());
    for row in &rows {
        println!("{}: {}", row.name, row.sync);
    }
    for (kind, work) in [("puts", Work::Puts), ("gets", Work::Gets), ("mixed", Work::Mixed)] {
        if wanted(kind) {
            rounds::measure(kind, work, &rows, &extent, &place).with_context(|| kind.to_owned())?;
        }
    }
    if wanted("memory") {
        memory::measure(&extent)?;
    }
    if kinds.iter().any(|kind| *kind == "space") {
        let counts: &[u64] = if is_quick { &[10_000] } else { &[1_000_000, 10_000_000] };
        space::measure(counts, &place).context("space")?;
    }
    println!("load average {}", process::load());
    Ok(())
}
