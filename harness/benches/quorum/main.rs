//! The program `quorum` beside Garage and etcd, at the same work: three processes each on loopback, 1,000 keys with
//! values of 256 bytes, every write on the disks of two nodes before it is acknowledged, all disks the same one.
//!
//! | | asked by | a write is acknowledged | a read is |
//! |---|---|---|---|
//! | ours | RESP, at all nodes | once two of three have it on their disks | linearizable: R = W = 2 |
//! | Garage | its K2V API (HTTP/1.1), at all nodes | the same, with `metadata_fsync` | of two of three nodes |
//! | etcd | gRPC, at the leader | once a majority has it on its disks | linearizable |
//!
//! A client keeps one request outstanding. All clients of a service run on one thread. Those of etcd are those of the bench
//! `net`, which shares its loop and its tables. K2V keeps what was written without knowledge of each other side by side,
//! and would hand a reader all of it: so clients of Garage write another key each time, which is the least that it can be
//! asked.
//!
//! Runs alternate, so that what the machine does in the meantime hits all alike; tables give the median of the rounds and
//! the spread. A row's servers are started anew for each kind of work and each round, and alone on the machine while they
//! are measured.
//!
//! `memory` compares the library, with its nodes on threads of this process and disks of memory, with the least that three
//! copies cost: a map for each, in shards, that threads write and read without a message.
//!
//! `space` fills a store with a million keys, and with ten: what a node takes in memory and on disk, how long it takes to
//! start again, and how long until a node has all again whose disk was lost. It takes minutes, and runs only when it is
//! named. If `QUORUM_CGROUP` names a cgroup's directory, the bench makes a cgroup in it for each node, and the kernel holds
//! the node to 512 MB, its page cache included.
//!
//! Arguments: `--test` for one quick round; words filter: `puts`, `gets`, `mixed`, `memory`, `space`, and `ours`, `garage`,
//! `etcd`. Without the feature `rivals` only ours runs.

#![allow(clippy::print_stdout)]

mod cgroup;
mod equals;
#[cfg(feature = "rivals")]
mod garage;
mod memory;
mod ours;
mod space;

// What the bench `net` has; not all of it is needed here.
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

/// The kinds of work, as filters name them.
const KINDS: [&str; 5] = ["puts", "gets", "mixed", "memory", "space"];

fn rows() -> Vec<Row> {
    let rows = vec![ours::row()];
    #[cfg(feature = "rivals")]
    let rows = beside_rivals(rows);
    rows
}

/// These, and after them the rivals that are installed.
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
    // Cargo passes `--bench`; what is no option is a filter, as in the other benches.
    let filters = args.iter().filter(|arg| !arg.starts_with("--"));
    let (kinds, names): (Vec<&String>, Vec<&String>) =
        filters.partition(|filter| KINDS.contains(&filter.as_str()));
    let wanted = |kind: &str| kinds.is_empty() || kinds.iter().any(|it| *it == kind);
    let mut rows = rows();
    rows.retain(|row| names.is_empty() || names.iter().any(|name| row.name.contains(*name)));
    process::raise_limits()?;
    let place = Place::new().context("a directory on the disk")?;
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
