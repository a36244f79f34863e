//! Runs the same workload against several services in alternating rounds.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};

use super::directory::{self, with_logs};
use super::measured::{self, Measured};
use super::nodes::Service;
use super::process;
use super::workload::{Load, Workload};
use crate::common::is_selected;

/// The durability of an acknowledged write in `raft` and `quorum`.
pub(crate) const OUR_SYNC: &str =
    "a synced write to a journal once per batch, on two of three nodes before it is acknowledged";

/// A service under test, which is one row in each table.
pub(crate) struct Row {
    pub(crate) name: String,
    /// A description of the durability of an acknowledged write, and of the setting that provides it.
    pub(crate) sync: &'static str,
    /// Whether throughput is measured.
    pub(crate) measures_throughput: bool,
    /// The only workload to measure, or `None` for all workloads.
    pub(crate) only: Option<Workload>,
    /// Whether failover is measured, which requires a leader and followers.
    pub(crate) fails_over: bool,
    pub(crate) start: Box<Start>,
}

/// Starts a service in the given directory.
type Start = dyn Fn(&Path) -> Result<Box<dyn Service>>;

impl Row {
    /// Creates the row of a service without failover.
    pub(crate) fn new<S: Service + 'static>(
        name: &str,
        sync: &'static str,
        start: impl Fn(&Path) -> Result<S> + 'static,
    ) -> Self {
        let start: Box<Start> = Box::new(move |directory| Ok(Box::new(start(directory)?)));
        Self {
            name: name.to_owned(),
            sync,
            measures_throughput: true,
            only: None,
            fails_over: false,
            start,
        }
    }

    /// Creates a row for each election timeout, which `start` receives in milliseconds. The timeouts are the default
    /// of etcd and the shortest that its "Tuning" page allows. Throughput is measured only with the default.
    pub(crate) fn per_timeout<S: Service + 'static>(
        name: &str,
        sync: &'static str,
        start: impl Fn(&Path, u64) -> Result<S> + Clone + 'static,
    ) -> Vec<Self> {
        let row = |label, millis| {
            let (name, start) = (format!("{name}, {label}"), start.clone());
            Self { fails_over: true, ..Self::new(&name, sync, move |path| start(path, millis)) }
        };
        vec![row("1 s", 1_000), Self { measures_throughput: false, ..row("100 ms", 100) }]
    }
}

/// The size of the benchmark.
pub(crate) struct Scale {
    pub(crate) rounds: usize,
    pub(crate) span: Duration,
    pub(crate) counts: &'static [usize],
}

/// The size of a smoke test.
pub(crate) const QUICK: Scale =
    Scale { rounds: 1, span: Duration::from_millis(200), counts: &[1, 64] };

/// The results of one service under one workload.
pub(crate) struct Series {
    pub(crate) name: String,
    pub(crate) work: Workload,
    /// For each number of clients, the result of each round.
    pub(crate) runs: Vec<Vec<Measured>>,
}

/// Describes the setup, and measures the workloads that `kinds` selects.
pub(crate) fn measure_all(kinds: &[String], rows: &[Row], scale: &Scale) -> Result<Vec<Series>> {
    process::raise_limits()?;
    directory::check_disk().context("cannot create a directory on disk")?;
    println!("load average {}", process::load());
    for row in rows {
        println!("{}: {}", row.name, row.sync);
    }
    let mut all = Vec::new();
    for (kind, work) in
        [("puts", Workload::Puts), ("gets", Workload::Gets), ("mixed", Workload::Mixed)]
    {
        if is_selected(kind, kinds) {
            all.extend(measure(kind, work, rows, scale).context(kind)?);
        }
    }
    Ok(all)
}

/// Measures one workload with each number of clients in `scale`, and prints the tables.
pub(crate) fn measure(
    kind: &str,
    work: Workload,
    rows: &[Row],
    scale: &Scale,
) -> Result<Vec<Series>> {
    let Scale { rounds, span, counts } = *scale;
    let rows: Vec<&Row> = rows
        .iter()
        .filter(|row| row.measures_throughput && row.only.is_none_or(|only| only == work))
        .collect();
    println!("{kind}: {rounds} rounds of {span:?} each");
    let series =
        |row: &&Row| Series { name: row.name.clone(), work, runs: vec![Vec::new(); counts.len()] };
    let mut all: Vec<_> = rows.iter().map(series).collect();
    for round in 0..rounds {
        for (row, Row { name, start, .. }) in rows.iter().enumerate() {
            let directory = directory::create(&format!("{kind}-{round}-{row}"))?;
            let measure = || {
                let mut service = start(directory.path())?;
                service.drive(Load { work: Workload::Fill, clients: 64, span: Duration::ZERO })?;
                let drive = |&count| {
                    let measured = service.drive(Load { work, clients: count, span });
                    measured.with_context(|| format!("{count} clients"))
                };
                counts.iter().map(drive).collect::<Result<Vec<_>>>()
            };
            let measured = with_logs(directory.path(), measure).context(name.clone())?;
            all[row].runs.iter_mut().zip(measured).for_each(|(runs, it)| runs.push(it));
        }
    }
    for (index, count) in counts.iter().enumerate() {
        let title = format!("{kind}, {count} clients");
        measured::print(&title, all.iter().map(|it| (it.name.as_str(), it.runs[index].clone())));
    }
    Ok(all)
}
