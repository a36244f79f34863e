//! Compares our Raft with other consensus libraries on the same workload: three replicas in one process, 256-byte
//! commands, an in-memory log, and a state machine that discards each command.
//!
//! The same two loops (`drive.rs`) drive every library: all replicas on one thread, and one thread per replica. A loop
//! delivers all pending inputs to a replica and then flushes it once. Idle replicas are skipped. Messages are moved,
//! never encoded. Each library batches as well as it can, as described in its own file. A single client keeps a given
//! number of commands outstanding.
//!
//! Three multi-threaded rows are driven differently. openraft consists of async tasks and has its own driver
//! (`open_raft.rs`). "Runtime" is our core on the `threads` runtime, where any worker thread runs any replica that has
//! work. "Client" is our library as users run it, which adds a session, retries and a deadline for each command.
//!
//! The libraries take turns, so that background load affects all of them equally. The tables show the median over all
//! rounds and a confidence interval for it.
//!
//! "On disk" is the same workload with each replica's log on the real disk, synced before any message that depends on
//! it is sent. The files already have their full size: the plain log file is filled with zeroes beforehand, and our
//! WALs are warmed up. Disk latency dominates and varies from moment to moment, so there are many rounds, and the
//! replicas stay up between them.
//!
//! The reference implementation has two rows on disk. One uses a file zeroed in large writes. The other uses a file
//! zeroed in small writes, which Linux syncs faster. Part of our lead over both is due to the WAL, which bypasses the
//! page cache, and not to Raft. With one command outstanding, a baseline row measures the disk alone: three threads
//! concurrently append 4 KiB to such a file and sync it.
//!
//! After each loop, the benchmark prints a table of ratios for all numbers of outstanding commands, and the path of a
//! chart. "memory" measures the memory used per log entry (`memory.rs`).
//!
//! Arguments: `--test` runs one quick round, a word selects the loops whose title contains it, and numbers select the
//! counts of outstanding commands. Without the `rivals` feature, only our library runs.

#![allow(clippy::print_stdout)]

#[path = "../common/mod.rs"]
mod common;
mod drive;
mod memory;
#[cfg(feature = "rivals")]
mod omni;
#[cfg(feature = "rivals")]
mod open_raft;
mod ours;
mod plain;
mod plot;
#[cfg(feature = "rivals")]
mod raft_rs;
mod table;

use std::time::Duration;

use common::{filters, has_flag, is_selected};
use drive::{MultiThreaded, PerRun, Replica, Running, on_one_thread};
use memory::Library;
use ours::OnJournals;
use plain::Appends;
use table::Row;

/// A library as measured in a loop. It produces a row of the result tables.
#[derive(Clone)]
struct System {
    name: &'static str,
    /// The index of our row to compare with. A bare protocol core is compared with our core, and a library that also
    /// serves clients with our `Client`.
    baseline: usize,
    start: fn() -> Box<dyn Running>,
}

impl System {
    fn new(name: &'static str, start: fn() -> Box<dyn Running>) -> Self {
        Self { name, baseline: 0, start }
    }
}

fn one_thread<R: Replica>() -> System {
    System::new(R::NAME, || Box::new(PerRun(on_one_thread::<R>)))
}

fn threads<R: Replica>() -> System {
    System::new(R::NAME, || {
        Box::new(PerRun(|count, span| MultiThreaded::<R>::start().run(count, span)))
    })
}

#[cfg(feature = "rivals")]
fn on_file<R: Replica>() -> System {
    System::new(R::NAME, || Box::new(MultiThreaded::<R>::start()))
}

/// A benchmark loop: the libraries to measure and the numbers of outstanding commands.
struct Loop {
    title: &'static str,
    systems: Vec<System>,
    counts: &'static [usize],
    rounds: Rounds,
}

/// The number of rounds per library, and the length of each round.
#[derive(Clone, Copy)]
struct Rounds {
    count: usize,
    span: Duration,
}

/// Enough rounds that the median is unaffected by background load, which can halve the throughput of a round.
const IN_MEMORY: Rounds = Rounds { count: 15, span: Duration::from_millis(400) };
const ON_DISK: Rounds = Rounds { count: 25, ..IN_MEMORY };
/// With one command outstanding, two consecutive syncs dominate for every library, so the differences are small.
const ONE_ON_DISK: Rounds = Rounds { count: 75, ..IN_MEMORY };
/// A smoke test.
const QUICK: Rounds = Rounds { count: 1, span: Duration::from_millis(10) };

fn loops() -> Vec<Loop> {
    let on_disk = vec![
        System::new("raft (ours), runtime", || Box::new(OnJournals::start())),
        #[cfg(feature = "rivals")]
        on_file::<raft_rs::RaftRs<{ plain::MEBIBYTE }>>(),
        #[cfg(feature = "rivals")]
        on_file::<raft_rs::RaftRs<{ plain::SMALL }>>(),
    ];
    let appends = System::new("4 KiB appends, three at once", || Box::new(Appends::start()));
    vec![
        Loop {
            title: "one thread",
            systems: vec![
                one_thread::<ours::Ours>(),
                #[cfg(feature = "rivals")]
                one_thread::<omni::Omni>(),
                #[cfg(feature = "rivals")]
                one_thread::<raft_rs::RaftRs>(),
            ],
            counts: &[1, 64, 256, 1024, 4096],
            rounds: IN_MEMORY,
        },
        Loop {
            title: "a thread a replica",
            systems: vec![
                threads::<ours::Ours>(),
                System::new("raft (ours), Client", || Box::new(PerRun(ours::through_client))),
                System::new("raft (ours), runtime", || Box::new(PerRun(ours::on_runtime))),
                #[cfg(feature = "rivals")]
                threads::<omni::Omni>(),
                #[cfg(feature = "rivals")]
                threads::<raft_rs::RaftRs>(),
                #[cfg(feature = "rivals")]
                System {
                    name: open_raft::NAME,
                    baseline: 1,
                    start: || Box::new(PerRun(open_raft::run)),
                },
            ],
            counts: &[1, 64, 256, 1024, 4096],
            rounds: IN_MEMORY,
        },
        Loop {
            title: "on disk, one at a time",
            systems: [on_disk.as_slice(), &[appends]].concat(),
            counts: &[1],
            rounds: ONE_ON_DISK,
        },
        Loop { title: "on disk", systems: on_disk, counts: &[64, 256, 1024], rounds: ON_DISK },
    ]
}

fn libraries() -> Vec<Library> {
    vec![
        Library::of::<ours::Ours>(),
        #[cfg(feature = "rivals")]
        Library::of::<omni::Omni>(),
        #[cfg(feature = "rivals")]
        Library::of::<raft_rs::RaftRs>(),
        #[cfg(feature = "rivals")]
        Library { name: open_raft::NAME, replicate: open_raft::replicate },
    ]
}

fn main() -> anyhow::Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if memory::run_child(&args, &libraries())? {
        return Ok(());
    }
    let numbers: Vec<usize> = filters().filter_map(|arg| arg.parse().ok()).collect();
    let titles: Vec<String> = filters().filter(|arg| arg.parse::<usize>().is_err()).collect();
    let wanted = |title| is_selected(title, &titles);
    for Loop { title, systems, counts, rounds } in loops().into_iter().filter(|it| wanted(it.title))
    {
        let Rounds { count: rounds, span } = if has_flag("--test") { QUICK } else { rounds };
        let is_asked = |count: &usize| numbers.is_empty() || numbers.contains(count);
        let counts: Vec<usize> = counts.iter().copied().filter(is_asked).collect();
        if counts.is_empty() {
            println!("{title}: skipped, since it is not measured with {numbers:?} outstanding");
            continue;
        }
        println!("{title}: {rounds} rounds of {span:?} each");
        let mut rows: Vec<_> = systems
            .iter()
            .map(|&System { name, baseline, .. }| Row { name, baseline, runs: Vec::new() })
            .collect();
        let mut running: Vec<_> = systems.iter().map(|system| (system.start)()).collect();
        for (at, &outstanding) in counts.iter().enumerate() {
            rows.iter_mut().for_each(|row| row.runs.push(Vec::new()));
            for _ in 0..rounds {
                for (running, row) in running.iter_mut().zip(&mut rows) {
                    row.runs[at].push(running.run(outstanding, span));
                }
            }
            table::print(outstanding, &rows, at);
        }
        table::ratios(&counts, &rows);
        if counts.len() > 1 {
            println!("chart: {}", plot::draw(title, &counts, &rows)?.display());
        }
    }
    if wanted("memory") {
        const COUNTS: [usize; 2] = [1, 64];
        let measure = |library: Library| {
            let bytes = COUNTS.map(|outstanding| memory::measure(&library, outstanding));
            Ok((library.name, bytes.into_iter().collect::<anyhow::Result<Vec<u64>>>()?))
        };
        let rows = libraries().into_iter().map(measure).collect::<anyhow::Result<Vec<_>>>()?;
        table::memory(&COUNTS, &rows);
    }
    Ok(())
}
