//! Measures the throughput, latency and resource use of a run.

use std::time::{Duration, Instant};

use crate::process;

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
    /// The total resident memory of the servers at the end of the run, in bytes.
    pub(crate) resident: u64,
}

/// Collects measurements during a run.
pub(crate) struct Stopwatch {
    servers: Vec<u32>,
    begun: Instant,
    span: Duration,
    /// The end of the warm-up, and the CPU time that the servers and the clients had used by then.
    warm: Option<(Instant, Duration, Duration)>,
    took: Vec<Duration>,
}

impl Stopwatch {
    /// Starts timing a run of length `span` against the processes in `servers`.
    pub(crate) fn start(servers: Vec<u32>, span: Duration) -> Self {
        Self { servers, begun: Instant::now(), span, warm: None, took: Vec::new() }
    }

    /// Records a request that was sent at `asked` and answered at `now`.
    pub(crate) fn answered(&mut self, asked: Instant, now: Instant) {
        if self.warm.is_none() && now - self.begun >= self.span / 5 {
            self.warm = Some((now, process::cpu_of(&self.servers), process::cpu_here()));
        }
        if self.warm.is_some() {
            self.took.push(now - asked);
        }
    }

    /// Returns `true` if the run's duration has elapsed.
    pub(crate) fn over(&self, now: Instant) -> bool {
        now - self.begun >= self.span
    }

    /// Stops timing and returns the results.
    pub(crate) fn stop(mut self) -> Measured {
        let now = Instant::now();
        let (since, servers, clients) = self.warm.unwrap_or((now, Duration::ZERO, Duration::ZERO));
        self.took.sort_unstable();
        let done = self.took.len();
        let quantile = |of_thousand: usize| {
            let place = (done * of_thousand).div_ceil(1_000).saturating_sub(1);
            self.took.get(place).copied().unwrap_or_default()
        };
        let each = |cpu: Duration| cpu.div_f64(done.max(1) as f64);
        Measured {
            rate: done as f64 / (now - since).as_secs_f64().max(f64::MIN_POSITIVE),
            p50: quantile(500),
            p99: quantile(990),
            p999: quantile(999),
            cpu_servers: each(process::cpu_of(&self.servers).saturating_sub(servers)),
            cpu_clients: each(process::cpu_here().saturating_sub(clients)),
            resident: self.servers.iter().map(|&id| process::resident(id)).sum(),
        }
    }
}
