//! Runs the same workload against several services in alternating rounds.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::directory::{self, with_logs};
use super::measured::{self, Measured};
use super::nodes::Service;
use super::process;
use super::workload::{Load, Workload};
use crate::common::is_selected;

/// The durability of an acknowledged write in `raft` and `quorum`.
pub(crate) const OUR_SYNC: &str =
    "a synced write to a journal once per batch, on two of three nodes before it is acknowledged";

/// The maximum time for which one service is under load before the next. The speed of a shared machine drifts within
/// seconds.
const SLICE: Duration = Duration::from_millis(500);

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
        let start = |row: &&Row| Running::start(row, kind);
        let mut services = rows.iter().map(start).collect::<Result<Vec<_>>>()?;
        for (index, &clients) in counts.iter().enumerate() {
            let measured = alternate(&mut services, Load { work, clients, span }, round)?;
            all.iter_mut().zip(measured).for_each(|(series, it)| series.runs[index].push(it));
        }
    }
    for (index, count) in counts.iter().enumerate() {
        let title = format!("{kind}, {count} clients");
        measured::print(&title, all.iter().map(|it| (it.name.as_str(), it.runs[index].clone())));
    }
    Ok(all)
}

/// Runs `load` against each service, in alternating slices. Odd rounds reverse the order of the services.
fn alternate(services: &mut [Running], load: Load, round: usize) -> Result<Vec<Measured>> {
    let count = load.span.div_duration_f64(SLICE).ceil() as u32;
    let mut slices = vec![Vec::new(); services.len()];
    let mut order: Vec<_> = services.iter_mut().zip(&mut slices).collect();
    if round % 2 == 1 {
        order.reverse();
    }
    for _ in 0..count {
        for (service, slices) in &mut order {
            slices.push(service.drive(Load { span: load.span / count, ..load })?);
        }
    }
    Ok(slices.iter().map(|slices| Measured::merge(slices)).collect())
}

/// A service with its data directory, which is removed after the service has stopped.
struct Running {
    name: String,
    service: Box<dyn Service>,
    directory: TempDir,
}

impl Running {
    /// Starts the service of `row`, and writes every key once.
    fn start(row: &Row, kind: &str) -> Result<Self> {
        let (name, directory) = (row.name.clone(), directory::create(kind)?);
        let service =
            with_logs(directory.path(), || (row.start)(directory.path())).context(name.clone())?;
        let mut running = Self { name, service, directory };
        running.drive(Load { work: Workload::Fill, clients: 64, span: Duration::ZERO })?;
        Ok(running)
    }

    fn drive(&mut self, load: Load) -> Result<Measured> {
        with_logs(self.directory.path(), || self.service.drive(load))
            .with_context(|| format!("{}: {} clients", self.name, load.clients))
    }
}
