//! Compares the `raft` key-value server with openraft, etcd and Redis under the same workload.
//!
//! The servers run as processes on loopback and share one disk. Values have 256 bytes, and each write is durable on a
//! majority before it is acknowledged. openraft is a library, so it is wrapped in the same server components as `raft`
//! (`open_raft.rs`).
//!
//! Each client keeps one request outstanding and sends it to the leader. All systems except etcd use RESP clients,
//! which have one connection each and share a single-threaded event loop (`clients.rs`). The etcd clients also run on
//! one thread. They speak gRPC over a bare HTTP/2 library, and share connections like etcd's `benchmark` tool
//! (`grpc.rs`). The first fifth of each slice is an unmeasured warm-up.
//!
//! The systems take turns, so that background load affects all of them equally. The tables show the median and the
//! range over the rounds. Fresh servers are started for each workload and round, and one system is under load at a time.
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
//! The summary shows the throughput of `SET` and `GET` as ratios to Redis. If `PREVIOUS_RELEASE_BIN` names a directory
//! with the programs `raft` and `dlock`, those are measured too. They must be built with optimizations.
//!
//! Pass `--test` for one quick round. Other arguments select workloads (`puts`, `gets`, `mixed`, `scripts`, `locks`,
//! `failover`) or systems (`ours`, `previous`, `floor`, `openraft`, `etcd`, `redis`). The last three systems need the
//! `rivals` feature.

#![allow(clippy::print_stdout)]

#[path = "../common/mod.rs"]
mod common;
mod floor;
mod locks;
#[cfg(feature = "rivals")]
mod open_raft;
#[cfg(feature = "rivals")]
mod redis;
mod scripts;
#[path = "../servers/mod.rs"]
mod servers;
mod summary;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;

use common::{filters, has_flag, is_selected, min_median_max, table};
use servers::directory::{self, with_logs};
use servers::nodes::{Nodes, Resp, start_ours};
use servers::process::{self, ServerProcess};
use servers::rounds::{self, OUR_SYNC, QUICK, Row, Scale};
use servers::workload::Workload;

/// The allocator of the `raft` program, so that the openraft nodes have it too.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const FULL: Scale = Scale { rounds: 5, span: Duration::from_secs(2), counts: &[1, 64, 256, 1024] };

/// The workload names that are accepted as filters.
const KINDS: [&str; 6] = ["puts", "gets", "mixed", "scripts", "locks", "failover"];

/// Returns a function that starts a cluster of `program` in a directory, with an election timeout in milliseconds.
fn starter(
    program: PathBuf,
    options: &'static [&str],
) -> impl Fn(&Path, u64) -> anyhow::Result<Nodes<Resp>> + Clone {
    move |directory, millis| {
        let timeout = format!("{millis}ms");
        let options = [&["--election-timeout", &timeout], options].concat();
        let (processes, addrs) = start_ours(directory, &options, |_, args, log| {
            ServerProcess::start(&program, args, log)
        })?;
        Nodes::settled(processes, addrs, Resp)
    }
}

fn our_rows() -> anyhow::Result<Vec<Row>> {
    let program = process::binary("raft", "RAFT_PROGRAM")?;
    let mut rows = Row::per_timeout("ours", OUR_SYNC, starter(program.clone(), &[]));
    let start = starter(program, &["--lease-reads"]);
    let leased = Row::new("ours, lease reads, 1 s", OUR_SYNC, move |path| start(path, 1_000));
    rows.push(Row { only: Some(Workload::Gets), ..leased });
    if let Some(program) = process::previous("raft") {
        let start = starter(program, &[]);
        rows.push(Row::new("previous release, 1 s", OUR_SYNC, move |path| start(path, 1_000)));
    }
    rows.push(floor::row());
    Ok(rows)
}

/// Returns the rows of the installed reference implementations.
#[cfg(feature = "rivals")]
fn rival_rows() -> anyhow::Result<Vec<Row>> {
    let mut rows = open_raft::rows();
    for (name, found) in [("etcd", servers::etcd::rows()), ("redis", redis::rows())] {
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

/// Kills the leader `crashes` times for each of `rows` in turn, and prints the downtimes.
fn measure_failover(rows: &[Row], crashes: usize) -> anyhow::Result<()> {
    println!("failover: {crashes} crashes each");
    let mut table = table(["failover", "median ms", "min – max", "mean"]);
    for (number, row) in rows.iter().filter(|row| row.fails_over).enumerate() {
        let directory = directory::create(&format!("failover-{number}"))?;
        let measure = || {
            let mut service = (row.start)(directory.path())?;
            (0..crashes).map(|_| service.fail_over()).collect::<anyhow::Result<Vec<Duration>>>()
        };
        let outages = with_logs(directory.path(), measure).context(row.name.clone())?;
        let millis = outages.iter().map(|outage| outage.as_secs_f64() * 1e3);
        let mean = millis.clone().sum::<f64>() / crashes as f64;
        let [min, median, max] = min_median_max(millis).map(|millis| format!("{millis:.0}"));
        table.add_row([row.name.clone(), median, format!("{min} – {max}"), format!("{mean:.0}")]);
    }
    println!("{table}");
    Ok(())
}

fn main() -> anyhow::Result<()> {
    let args = Vec::from_iter(std::env::args().skip(1));
    if let Some(result) = floor::run_child(&args) {
        return result;
    }
    #[cfg(feature = "rivals")]
    if open_raft::run_child(&args)? {
        return Ok(());
    }
    let (scale, crashes) = if has_flag("--test") { (QUICK, 1) } else { (FULL, 20) };
    let (kinds, names): (Vec<_>, Vec<_>) = filters().partition(|it| KINDS.contains(&it.as_str()));
    let mut rows = our_rows()?;
    #[cfg(feature = "rivals")]
    rows.extend(rival_rows()?);
    rows.retain(|row| is_selected(&row.name, &names));
    summary::print(&rounds::measure_all(&kinds, &rows, &scale)?, scale.counts);
    if is_selected("scripts", &kinds)
        && let Some(ours) = rows.iter().find(|row| row.name.starts_with("ours"))
    {
        scripts::measure(ours, &scale).context("scripts")?;
    }
    if is_selected("locks", &kinds) && is_selected("ours", &names) {
        locks::measure(&names, &scale).context("locks")?;
    }
    if is_selected("failover", &kinds) {
        measure_failover(&rows, crashes).context("failover")?;
    }
    println!("load average {}", process::load());
    Ok(())
}
