//! Measures many `dlock` processes that want one lock.

use std::path::Path;
use std::process::{Child, Command};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use comfy_table::Table;
use dlock::Client;
use engines::{Kubernetes, Postgres, Process};
use testkit::ProcessExt;

use crate::common::{median, table};
use crate::engine::{Engine, PROGRAM};

const NAME: &str = "crowd";

pub(crate) struct Report {
    table: Table,
    lines: Vec<String>,
    is_smoke_test: bool,
}

impl Report {
    pub(crate) fn new(is_smoke_test: bool) -> Self {
        Self {
            table: table(["ms per job", "20 waiters", "200 waiters", "ratio"]),
            lines: Vec::new(),
            is_smoke_test,
        }
    }

    /// Returns `full`, or 1 in a smoke test.
    fn size(&self, full: usize) -> usize {
        if self.is_smoke_test { 1 } else { full }
    }

    /// Alternates two measurements, and returns their medians and their median ratio.
    fn compare(&self, measure: impl Fn(bool) -> Result<f64>) -> Result<[f64; 3]> {
        let rounds = (0..self.size(3)).map(|_| Ok((measure(false)?, measure(true)?)));
        let rounds = rounds
            .map(|it: Result<_>| it.map(|(a, b)| [a, b, b / a]))
            .collect::<Result<Vec<_>>>()?;
        Ok([0, 1, 2].map(|column| median(rounds.iter().map(|round| round[column]))))
    }

    pub(crate) fn measure(&mut self, name: &str, engine: &Engine, client: &Client) -> Result<()> {
        let url = engine.url.as_str();
        let costs =
            self.compare(|is_long| drain(client, url, self.size(if is_long { 200 } else { 20 })))?;
        self.table.add_row([name.to_owned()].into_iter().chain(costs.map(|it| format!("{it:.2}"))));
        if let Some(directory) = url.strip_prefix("file:") {
            let plain = format!("{directory}/plain");
            let commands = [
                vec!["flock", &plain, "true"],
                vec![PROGRAM, "lock", "--url", url, NAME, "--", "true"],
            ];
            let [theirs, ours, ratio] =
                self.compare(|is_ours| rush(&commands[usize::from(is_ours)], self.size(200)))?;
            self.lines.push(format!("200 processes on file: take {ours:.2} s, and with flock {theirs:.2} s ({ratio:.1} ×)."));
        }
        if let Some(postgres) = engine.server::<Postgres>() {
            let _holder = client.lock(NAME).wait()?;
            let _waiters =
                queue(client, &format!("{url}?application_name=waiter"), self.size(40), "true")?;
            sleep(Duration::from_secs(self.size(8) as u64));
            let count = postgres
                .query("SELECT count(*) FROM pg_stat_activity WHERE application_name = 'waiter'")?;
            self.lines.push(format!(
                "40 waiting processes use {} connections to PostgreSQL.",
                count.trim()
            ));
        }
        if let Some(cluster) = engine.server::<Kubernetes>() {
            let _candidates = queue(client, url, self.size(12), "sleep 600")?;
            let (before, started) = (requests(cluster)?, Instant::now());
            sleep(Duration::from_secs(self.size(120) as u64));
            let rate = (requests(cluster)? - before) / started.elapsed().as_secs_f64();
            self.lines.push(format!(
                "12 idle candidates send {rate:.1} requests per second to Kubernetes."
            ));
        }
        Ok(())
    }

    pub(crate) fn print(&self) {
        if !self.table.is_empty() {
            println!("{}\n{}", self.table, self.lines.join("\n"));
        }
    }
}

/// Starts `count` candidates in groups of ten, and waits until they have joined.
fn queue(client: &Client, url: &str, count: usize, job: &str) -> Result<Vec<Process>> {
    let length = || client.inspect(NAME).wait().map(|it| it.holders.len() + it.waiters.len());
    let (before, mut processes) = (length()?, Vec::new());
    while processes.len() < count {
        for _ in 0..10.min(count - processes.len()) {
            let mut command = Process::command(Path::new(PROGRAM));
            command.args(["elect", "--url", url, NAME, "--"]).args(job.split(' '));
            processes.push(Process::spawn(command)?);
        }
        while length()? < before + processes.len() {
            ensure!(processes.iter_mut().all(Process::is_alive), "a candidate has exited");
            sleep(Duration::from_millis(100));
        }
    }
    Ok(processes)
}

/// Returns the milliseconds per job in which a queue of `count` instant jobs drains.
fn drain(client: &Client, url: &str, count: usize) -> Result<f64> {
    let holder = client.lock(NAME).wait()?;
    let (mut waiters, started) = (queue(client, url, count, "true")?, Instant::now());
    holder.release().wait()?;
    for waiter in &mut waiters {
        ensure!(waiter.child().wait()?.success(), "a job has failed");
    }
    Ok(started.elapsed().as_secs_f64() * 1_000.0 / count as f64)
}

/// Starts a command `count` times at once, and returns the seconds until all have ended.
fn rush(words: &[&str], count: usize) -> Result<f64> {
    let started = Instant::now();
    let children = (0..count).map(|_| Command::new(words[0]).args(&words[1..]).spawn());
    for mut child in children.collect::<Result<Vec<Child>, _>>()? {
        ensure!(child.wait()?.success(), "{} has failed", words[0]);
    }
    Ok(started.elapsed().as_secs_f64())
}

/// Returns the number of requests for Leases so far, including those of the API server itself.
fn requests(cluster: &Kubernetes) -> Result<f64> {
    let metrics = cluster.request("GET", "/metrics", "")?;
    let series = metrics.lines().filter(|it| {
        it.starts_with("apiserver_request_total") && it.contains("resource=\"leases\"")
    });
    Ok(series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum())
}
