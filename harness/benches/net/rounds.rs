//! Runs the same workload against several services in alternating rounds.

use std::path::Path;
use std::time::Duration;

use anyhow::Context;

use crate::measured::Measured;
use crate::place::{self, Place};
use crate::served::{Served, Work};
use crate::table;

/// A service under test, which is one row in each table.
pub(crate) struct Row {
    pub(crate) name: &'static str,
    /// A description of the durability of an acknowledged write, and of the setting that provides it.
    pub(crate) sync: &'static str,
    /// Whether throughput is measured.
    pub(crate) works: bool,
    /// Whether failover is measured, which requires a leader and followers.
    pub(crate) fails_over: bool,
    pub(crate) start: fn(&Path) -> anyhow::Result<Box<dyn Served>>,
}

/// The size of the benchmark.
pub(crate) struct Extent {
    pub(crate) rounds: usize,
    pub(crate) span: Duration,
    pub(crate) counts: &'static [usize],
    pub(crate) crashes: usize,
}

/// Measures one workload with each number of clients in `extent`, and prints the tables.
pub(crate) fn measure(
    kind: &str,
    work: Work,
    rows: &[Row],
    extent: &Extent,
    place: &Place,
) -> anyhow::Result<()> {
    let Extent { rounds, span, counts, .. } = *extent;
    let rows: Vec<&Row> = rows.iter().filter(|row| row.works).collect();
    println!("{kind}: {rounds} rounds of {span:?} each");
    let mut runs: Vec<Vec<Vec<Measured>>> = vec![vec![Vec::new(); rows.len()]; counts.len()];
    for round in 0..rounds {
        for (row, &Row { name, start, .. }) in rows.iter().copied().enumerate() {
            let directory = place.fresh(&format!("{kind}-{round}-{row}"))?;
            let measure = || {
                let mut served = start(directory.path())?;
                served.drive(Work::Fill, 64, Duration::ZERO)?;
                let drive = |&count| {
                    let measured = served.drive(work, count, span);
                    measured.with_context(|| format!("{count} clients"))
                };
                counts.iter().map(drive).collect::<anyhow::Result<Vec<_>>>()
            };
            let measured = place::telling_why(directory.path(), measure).context(name)?;
            runs.iter_mut().zip(measured).for_each(|(runs, it)| runs[row].push(it));
        }
    }
    for (count, runs) in counts.iter().zip(runs) {
        let title = format!("{kind}, {count} clients");
        table::print(&title, rows.iter().map(|row| row.name).zip(runs));
    }
    Ok(())
}
