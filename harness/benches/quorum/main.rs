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
//! range over the rounds. Fresh servers are started for each workload and round, and one system is under load at a time.
//!
//! `memory` runs the library on threads of this process, with in-memory disks. It is compared with a lower bound on the
//! cost of three copies: three sharded maps that threads access directly.
//!
//! `space` fills stores with one million and ten million keys. It measures a node's memory and disk use, its restart
//! time, and the time to rebuild a lost disk. It takes minutes and runs only if named explicitly. If `QUORUM_CGROUP` is
//! set to the directory of a cgroup, each node runs in a child cgroup with a limit of 512 MB, including the page cache.
//!
//! Pass `--test` for one quick round. Other arguments select workloads (`puts`, `gets`, `mixed`, `memory`, `space`) or
//! systems (`ours`, `previous`, `garage`, `etcd`). Without the `rivals` feature, only `quorum` is measured. The previous
//! release is measured if `PREVIOUS_RELEASE_BIN` names the directory of its optimized program.

#![allow(clippy::print_stdout)]

mod cgroup;
#[path = "../common/mod.rs"]
mod common;
#[cfg(feature = "rivals")]
mod garage;
mod memory;
mod ours;
#[path = "../servers/mod.rs"]
mod servers;
mod space;

use std::time::Duration;

use anyhow::Context;

use common::{filters, has_flag, is_selected};
use servers::process;
use servers::rounds::{self, OUR_SYNC, QUICK, Row, Scale};

const FULL: Scale = Scale { rounds: 5, span: Duration::from_secs(2), counts: &[1, 64, 256] };

/// The workload names that are accepted as filters.
const KINDS: [&str; 5] = ["puts", "gets", "mixed", "memory", "space"];

/// Appends the rows of the installed reference implementations to `rows`.
#[cfg(feature = "rivals")]
fn add_rivals(rows: &mut Vec<Row>) {
    match garage::row() {
        Some(row) => rows.push(row),
        None => println!("garage: skipped: it is not in the PATH (conda-forge: garage)"),
    }
    match servers::etcd::rows() {
        Ok(found) => rows.extend(found.into_iter().filter(|row| row.measures_throughput)),
        Err(why) => println!("etcd: skipped: {why}"),
    }
}

fn main() -> anyhow::Result<()> {
    let is_quick = has_flag("--test");
    let scale = if is_quick { QUICK } else { FULL };
    let (kinds, names): (Vec<_>, Vec<_>) = filters().partition(|it| KINDS.contains(&it.as_str()));
    let mut rows = vec![Row::new("ours", OUR_SYNC, |directory| ours::start(directory, &[], &[]))];
    rows.extend(process::previous("quorum").map(|program| {
        Row::new("previous release", OUR_SYNC, move |path| {
            ours::start_program(&program, path, &[], &[])
        })
    }));
    #[cfg(feature = "rivals")]
    add_rivals(&mut rows);
    rows.retain(|row| is_selected(&row.name, &names));
    rounds::measure_all(&kinds, &rows, &scale)?;
    if is_selected("memory", &kinds) {
        memory::measure(&scale)?;
    }
    if kinds.iter().any(|kind| *kind == "space") {
        let counts: &[u64] = if is_quick { &[10_000] } else { &[1_000_000, 10_000_000] };
        space::measure(counts).context("space")?;
    }
    println!("load average {}", process::load());
    Ok(())
}
