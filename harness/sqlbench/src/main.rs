//! Inserts and reads by key, on three nodes in one process and on plain SQLite. `docs/performance.md` has the method.
//!
//! Arguments select the rows whose names contain one of them.

#[cfg(feature = "rivals")]
mod hiqlite;
mod load;
mod ours;
mod plain;

use std::time::Duration;

use anyhow::Result;
use tokio::runtime::Runtime;

use crate::load::{Contender, Operation};

const ROUNDS: usize = 5;
const CLIENTS: [usize; 3] = [1, 64, 256];

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn main() -> Result<()> {
    let filters = Vec::from_iter(std::env::args().skip(1));
    let is_selected = |name: &str| filters.is_empty() || filters.iter().any(|it| name.contains(it));
    // The directory for temporary files may be in memory.
    let root = tempfile::tempdir_in(std::env::current_exe()?.with_file_name(""))?;
    let runtime = Runtime::new()?;
    let (servers, ours) = ours::start(&root.path().join("ours"))?;
    let contenders: &[(&str, &dyn Contender)] = &[
        ("`raft`", &ours),
        ("plain SQLite", &plain::Plain::open(&root.path().join("plain"))?),
        #[cfg(feature = "rivals")]
        ("hiqlite", &runtime.block_on(hiqlite::start(&root.path().join("synced"), true))?),
        #[cfg(feature = "rivals")]
        (
            "hiqlite without waiting for syncs",
            &runtime.block_on(hiqlite::start(&root.path().join("default"), false))?,
        ),
    ];
    let others = Vec::from_iter(contenders[1..].iter().map(|it| format!("÷ {}", it.0)));
    println!(
        "| operation, clients | per second | {} |\n|{}",
        others.join(" | "),
        "---|".repeat(contenders.len() + 1)
    );
    for (name, operation) in Operation::ALL {
        for clients in CLIENTS.into_iter().filter(|it| is_selected(&format!("{name}, {it}"))) {
            let round =
                |_| contenders.iter().map(|it| it.1.rate(&runtime, operation, clients)).collect();
            let rounds: Vec<Vec<f64>> = (0..ROUNDS).map(round).collect::<Result<_>>()?;
            let ratio = |other: usize| {
                format!("{:.2}", median(rounds.iter().map(|it| it[0] / it[other]).collect()))
            };
            let ratios = Vec::from_iter((1..contenders.len()).map(ratio)).join(" | ");
            println!(
                "| {name}, {clients} | {:.0} | {ratios} |",
                median(rounds.iter().map(|it| it[0]).collect())
            );
        }
    }
    if is_selected("slow query") {
        let tail = |is_beside| {
            ours::write_tail(&ours, Duration::from_secs(4), is_beside)
                .map(|it| it.as_secs_f64() * 1e3)
        };
        let (alone, beside) =
            (0..ROUNDS).map(|_| Ok((tail(false)?, tail(true)?))).collect::<Result<_>>()?;
        println!(
            "\n99th percentile of writes: {:.2} ms alone, {:.2} ms beside a 4 s query",
            median(alone),
            median(beside)
        );
    }
    // hiqlite panics if its runtime stops first, and its own shutdown takes seconds.
    drop((servers, root));
    std::process::exit(0)
}
