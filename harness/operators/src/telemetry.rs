//! Collects the logs and the metrics of simulated processes.
//!
//! The crates `tracing` and `metrics` have one global collector each, which all runs share. The collectors here forward
//! to the current run or process.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once, OnceLock};

use machines::{Machine, Process};
use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use platform::process::Global;
use platform::sync::lock;

static RECORDED: Global<OnceLock<Arc<Recorded>>> = Global::new(OnceLock::new);

/// The value of each metric of a process. A gauge has the bits of an `f64`, and a histogram its number of samples.
type Recorded = Mutex<BTreeMap<Key, (&'static str, Arc<AtomicU64>)>>;

/// One value of a metric.
#[derive(Clone, Debug)]
pub(crate) struct Sample {
    pub(crate) name: String,
    /// `counter`, `gauge` or `histogram`.
    pub(crate) kind: String,
    /// The labels, as in Prometheus's text format.
    pub(crate) labels: String,
    pub(crate) value: u64,
}

/// All metrics of a node.
#[derive(Clone, Debug)]
pub(crate) struct Metrics(pub(crate) Vec<Sample>);

/// The processes that may be running, with their machines and their metrics.
#[derive(Default)]
pub(crate) struct Recorders(Mutex<Vec<(IpAddr, Process, Arc<Recorded>)>>);

/// Installs the global collectors.
pub(crate) fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let format = tracing_subscriber::fmt().without_time().with_target(false).with_ansi(false);
        format.with_writer(|| Forwarder).init();
        metrics::set_global_recorder(Forwarder).expect("no other recorder is installed");
    });
}

impl Metrics {
    /// Returns the sum of the samples of `name`, or `None` if there are none.
    pub(crate) fn get(&self, name: &str) -> Option<u64> {
        self.0.iter().filter(|it| it.name == name).map(|it| it.value).reduce(|sum, it| sum + it)
    }

    /// Returns the sum of the samples of `name` that have a label with `value`.
    pub(crate) fn labelled(&self, name: &str, value: &str) -> u64 {
        let value = format!("=\"{value}\"");
        let samples = self.0.iter().filter(|it| it.name == name && it.labels.contains(&value));
        samples.map(|it| it.value).sum()
    }
}

impl Recorders {
    /// Starts a process whose metrics are kept.
    pub(crate) fn spawn(
        &self,
        machine: &Machine,
        arguments: &[&str],
        main: impl FnOnce() -> u8 + Send + 'static,
    ) -> Process {
        let recorded = Arc::<Recorded>::default();
        let own = Arc::clone(&recorded);
        let process = machine.spawn(arguments, move || {
            RECORDED.with(|it| drop(it.set(own)));
            main()
        });
        let all = &mut *lock(&self.0);
        all.retain(|it| it.1.exit().is_none());
        all.push((machine.ip(), process.clone(), recorded));
        process
    }

    /// Parses the `page` of the node on `machine`. Adds the recorded metrics, which a simulated node cannot serve itself.
    pub(crate) fn complete(&self, machine: &Machine, page: &str) -> Metrics {
        let (mut samples, mut kind) = (Vec::new(), "");
        for line in page.lines() {
            if let Some(declaration) = line.strip_prefix("# TYPE ") {
                kind = declaration.rsplit(' ').next().unwrap_or_default();
            } else if let Some((name, rest)) =
                line.split_once('{').filter(|_| !line.starts_with('#'))
                && let Some((labels, value)) = rest.rsplit_once("} ")
                && let Ok(value) = value.parse()
            {
                let [name, kind, labels] = [name, kind, labels].map(str::to_owned);
                samples.push(Sample { name, kind, labels, value });
            }
        }
        let all = lock(&self.0);
        for (.., recorded) in all.iter().filter(|it| it.0 == machine.ip() && it.1.exit().is_none())
        {
            samples.extend(lock(recorded).iter().map(|(key, (kind, value))| {
                let bits = value.load(Ordering::Relaxed);
                let labels = key.labels().map(|it| format!("{}=\"{}\"", it.key(), it.value()));
                Sample {
                    name: key.name().to_owned(),
                    kind: (*kind).to_owned(),
                    labels: Vec::from_iter(labels).join(","),
                    value: if *kind == "gauge" { f64::from_bits(bits).abs() as u64 } else { bits },
                }
            }));
        }
        Metrics(samples)
    }
}

struct Forwarder;

struct SampleCount(Arc<AtomicU64>);

fn register(key: &Key, kind: &'static str) -> Arc<AtomicU64> {
    let value = |recorded: &Arc<Recorded>| {
        Arc::clone(&lock(recorded).entry(key.clone()).or_insert((kind, Arc::default())).1)
    };
    RECORDED.with(|it| it.get().map(value)).unwrap_or_default()
}

impl Recorder for Forwarder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(register(key, "counter"))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(register(key, "gauge"))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(Arc::new(SampleCount(register(key, "histogram"))))
    }
}

impl HistogramFn for SampleCount {
    fn record(&self, _: f64) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl io::Write for Forwarder {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        machines::log(String::from_utf8_lossy(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
