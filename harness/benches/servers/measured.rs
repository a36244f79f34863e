//! Measures the throughput, latency and resource use of a run.

use std::time::{Duration, Instant};

use super::process;
use super::workload::{Load, Op, Workload};
use crate::common::{cpu_time, median, memory, min_median_max, quantile, table};

/// The results of one run.
#[derive(Clone, Debug)]
pub(crate) struct Measured {
    /// The throughput, in requests per second.
    pub(crate) rate: f64,
    /// The median latency. The next two fields are the 99th and 99.9th percentiles.
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
    pub(crate) p999: Duration,
    /// The CPU time of all servers per request.
    pub(crate) cpu_servers: Duration,
    /// The CPU time of the clients per request.
    pub(crate) cpu_clients: Duration,
    /// The thread wake-ups of all servers per request, including the warm-up.
    pub(crate) wakeups: f64,
    /// The total resident memory of the servers at the end of the run, in bytes.
    pub(crate) resident: u64,
    /// The latency of each request. Empty after a [merge](Self::merge).
    latencies: Vec<Duration>,
}

impl Measured {
    /// Merges runs of equal duration. The percentiles cover the requests of all runs.
    pub(crate) fn merge(runs: &[Self]) -> Self {
        let mut latencies: Vec<_> = runs.iter().flat_map(|run| &run.latencies).copied().collect();
        latencies.sort_unstable();
        let share = |run: &Self| run.latencies.len() as f64 / latencies.len().max(1) as f64;
        Self {
            rate: runs.iter().map(|run| run.rate).sum::<f64>() / runs.len() as f64,
            p50: quantile(&latencies, 500),
            p99: quantile(&latencies, 990),
            p999: quantile(&latencies, 999),
            cpu_servers: runs.iter().map(|run| run.cpu_servers.mul_f64(share(run))).sum(),
            cpu_clients: runs.iter().map(|run| run.cpu_clients.mul_f64(share(run))).sum(),
            wakeups: runs.iter().map(|run| run.wakeups * share(run)).sum(),
            resident: runs.last().map_or(0, |run| run.resident),
            latencies: Vec::new(),
        }
    }
}

/// Generates the requests of a run, and collects the measurements.
pub(crate) struct Recorder {
    servers: Vec<u32>,
    load: Load,
    begun: Instant,
    /// The servers' wake-ups at the start. Counting them during the run would delay requests.
    wakeups: u64,
    sent: u64,
    received: u64,
    is_over: bool,
    /// The end of the warm-up, and the CPU time that the servers and the clients had used by then.
    warm: Option<(Instant, Duration, Duration)>,
    latencies: Vec<Duration>,
}

impl Recorder {
    /// Starts timing a run against the processes in `servers`.
    pub(crate) fn start(servers: Vec<u32>, load: Load) -> Self {
        let (wakeups, begun) = (process::wakeups_of(&servers), Instant::now());
        Self {
            servers,
            load,
            begun,
            wakeups,
            sent: 0,
            received: 0,
            is_over: false,
            warm: None,
            latencies: Vec::new(),
        }
    }

    /// Returns the next request, or `None` if the workload is complete or the time is up.
    pub(crate) fn next_request(&mut self) -> Option<Op> {
        let request = self.load.work.request(self.sent).filter(|_| !self.is_over)?;
        self.sent += 1;
        Some(request)
    }

    /// Records the response to a request that was sent at `sent_at`.
    pub(crate) fn answered(&mut self, sent_at: Instant) {
        let now = Instant::now();
        self.received += 1;
        self.is_over = self.load.work != Workload::Fill && now - self.begun >= self.load.span;
        if self.warm.is_none() && now - self.begun >= self.load.span / 5 {
            self.warm = Some((now, process::cpu_of(&self.servers), cpu_time()));
        }
        if self.warm.is_some() {
            self.latencies.push(now - sent_at);
        }
    }

    /// Stops timing and returns the results.
    pub(crate) fn stop(mut self) -> Measured {
        let now = Instant::now();
        let (since, servers, clients) = self.warm.unwrap_or((now, Duration::ZERO, Duration::ZERO));
        self.latencies.sort_unstable();
        let done = self.latencies.len();
        let each = |cpu: Duration| cpu.div_f64(done.max(1) as f64);
        Measured {
            rate: done as f64 / (now - since).as_secs_f64().max(f64::MIN_POSITIVE),
            p50: quantile(&self.latencies, 500),
            p99: quantile(&self.latencies, 990),
            p999: quantile(&self.latencies, 999),
            cpu_servers: each(process::cpu_of(&self.servers).saturating_sub(servers)),
            cpu_clients: each(cpu_time().saturating_sub(clients)),
            wakeups: process::wakeups_of(&self.servers).saturating_sub(self.wakeups) as f64
                / self.received.max(1) as f64,
            resident: self.servers.iter().filter_map(|&id| memory(id, "VmRSS")).sum(),
            latencies: self.latencies,
        }
    }
}

/// Prints one row per service with the medians of its runs, and their ratio to the first "ours" row if there is such a
/// row.
pub(crate) fn print<'a>(title: &str, rows: impl Iterator<Item = (&'a str, Vec<Measured>)>) {
    let mut table = table([
        title,
        "k/s",
        "min – max",
        "ours ÷ this",
        "p50 ms",
        "ours ÷ this",
        "p99 ms",
        "p99.9 ms",
        "CPU µs, servers",
        "clients",
        "wake-ups",
        "MiB",
    ]);
    let mut ours = None;
    for (name, runs) in rows {
        let [min, rate, max] = min_median_max(runs.iter().map(|run| run.rate / 1e3));
        let millis = |of: fn(&Measured) -> Duration| {
            median(runs.iter().map(|run| of(run).as_secs_f64() * 1e3))
        };
        let p50 = millis(|run| run.p50);
        if name.starts_with("ours") {
            ours.get_or_insert((rate, p50));
        }
        let ratio = |ratio: Option<f64>| ratio.map_or("–".to_owned(), |it| format!("{it:.2}"));
        let resident = median(runs.iter().map(|run| run.resident as f64));
        table.add_row([
            name.to_owned(),
            format!("{rate:.1}"),
            format!("{min:.1} – {max:.1}"),
            ratio(ours.map(|(our_rate, _)| our_rate / rate)),
            format!("{p50:.3}"),
            ratio(ours.map(|(_, our_p50)| our_p50 / p50)),
            format!("{:.3}", millis(|run| run.p99)),
            format!("{:.3}", millis(|run| run.p999)),
            format!("{:.1}", millis(|run| run.cpu_servers) * 1e3),
            format!("{:.1}", millis(|run| run.cpu_clients) * 1e3),
            format!("{:.2}", median(runs.iter().map(|run| run.wakeups))),
            format!("{:.0}", resident / f64::from(1 << 20)),
        ]);
    }
    println!("{table}");
}
