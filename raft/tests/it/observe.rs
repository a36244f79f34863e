//! Tests of the metrics and log events that a group emits.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster::{Cluster, Fault};
use metrics::{
    Counter, Gauge, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};
use raft::{CallError, Change, Group};
use testkit::news;

use crate::handles::{await_leader, crash_all, eventually, write_all};
use crate::journal::Journal;
use crate::manual_cluster::n;

/// A metrics recorder that stores every metric by name and labels.
#[derive(Clone, Default)]
struct Metrics(Arc<Mutex<BTreeMap<String, Arc<AtomicU64>>>>);

/// A histogram that only counts its samples.
struct Count(Arc<AtomicU64>);

impl HistogramFn for Count {
    fn record(&self, seconds: f64) {
        assert!((0.0..60.0).contains(&seconds), "{seconds}");
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl Metrics {
    fn of(&self, key: &Key) -> Arc<AtomicU64> {
        let labels: Vec<_> =
            key.labels().map(|it| format!("{}={}", it.key(), it.value())).collect();
        let name = format!("{} {}", key.name(), labels.join(" "));
        Arc::clone(self.0.lock().unwrap().entry(name).or_default())
    }

    /// Returns the raw values of all metrics whose name and labels start with `name`.
    fn raw(&self, name: &str) -> Vec<u64> {
        let figures = self.0.lock().unwrap();
        let named = figures.iter().filter(|(key, _)| key.starts_with(name));
        let values: Vec<_> = named.map(|(_, value)| value.load(Ordering::SeqCst)).collect();
        assert!(!values.is_empty(), "no metric {name}");
        values
    }

    fn count(&self, name: &str) -> u64 {
        self.raw(name).into_iter().sum()
    }

    fn gauges(&self, name: &str) -> Vec<f64> {
        self.raw(name).into_iter().map(f64::from_bits).collect()
    }
}

impl Recorder for Metrics {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.of(key))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.of(key))
    }

    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(Arc::new(Count(self.of(key))))
    }
}

/// Returns `Some` if a log event of `group` contains all of `parts`.
fn told(group: &str, parts: &[&str]) -> Option<()> {
    let group = format!(" group={group:?}");
    news::told(&[&[&*group], parts].concat()).map(|_| ())
}

/// Starts a group called `name`, and captures its metrics and log events.
fn start(name: &str, outstanding_max: usize) -> (Group<Journal>, Metrics) {
    news::listen("raft");
    let figures = Metrics::default();
    let builder = Group::builder(Journal::default()).name(name).outstanding_max(outstanding_max);
    let builder = builder.config(|config| config.with_snapshot_every(20).with_keep_behind(0));
    let group = metrics::with_local_recorder(&figures, || builder.start().unwrap());
    (group, figures)
}

/// Calls are counted by outcome, and the latency of answered calls is recorded.
#[test]
fn calls_are_counted_and_timed() {
    let (mut group, figures) = start("calls", 1);
    let handle = group.handle();
    write_all(&handle, 0..5);
    handle.read(()).wait().unwrap();
    assert!(told("calls", &["DEBUG span=call", "call=read"]).is_some());
    assert_eq!(handle.transfer(Some(n(9))).wait(), Err(CallError::NoSuchMember));
    let ended = |call: &str, outcome: &str| {
        figures.count(&format!("raft_calls_total group=calls call={call} outcome={outcome}"))
    };
    assert_eq!((ended("write", "answered"), ended("read", "answered")), (5, 1));
    assert_eq!(figures.count("raft_call_seconds group=calls call=write"), 5);
    assert_eq!((ended("session", "answered"), ended("transfer", "refused")), (1, 1));
    assert_eq!(ended("status", ""), 0, "the observer's own calls are not counted");
    assert!(told("calls", &["WARN", "call=transfer", "call refused"]).is_some());
    crash_all(&mut group);
    let held = handle.write(9);
    assert_eq!(handle.write(9).wait(), Err(CallError::Overloaded));
    drop(held);
    assert_eq!(ended("write", "overloaded"), 1);
    assert!(told("calls", &["DEBUG", "call=write", "call refused"]).is_some());
    let hasty = handle.with_timeout(Duration::from_millis(100));
    assert!(hasty.write(9).wait().is_err());
    assert_eq!(ended("write", "unavailable") + ended("write", "unknown"), 1);
    assert!(figures.count("raft_call_retries_total group=calls call=write") > 0);
    assert!(told("calls", &["WARN", "call=write", "call failed"]).is_some());
}

/// Elections, snapshots, crashes and restarts are reported per node.
#[test]
fn node_state_is_reported_in_metrics_and_logs() {
    let (mut group, figures) = start("nodes", 100);
    let handle = group.handle();
    write_all(&handle, 0..50);
    let leader = await_leader(&handle);
    let node = format!("node={}", leader.node);
    eventually("no election event", || told("nodes", &["INFO", &node, "elected leader"]));
    eventually("no snapshot event", || {
        told("nodes", &["DEBUG", &node, "snapshot taken", "upto=40"])
    });
    let changes = || figures.count("raft_leader_changes_total group=nodes");
    assert!(changes() >= 1 && figures.count("raft_snapshots_taken_total group=nodes") >= 1);
    eventually("not all nodes are reported as up and caught up", || {
        let applied = figures.gauges("raft_applied_index group=nodes");
        let up = figures.gauges("raft_up group=nodes");
        (up == [1.0; 3] && applied.iter().all(|&index| index >= 50.0)).then_some(())
    });
    let before = changes();
    group.cluster().inject(&Fault::Crash { node: leader.node }).unwrap();
    eventually("no leader change", || (changes() > before).then_some(()));
    let of_leader = |figure: &str| figures.gauges(&format!("{figure} group=nodes {node}"));
    eventually("still reported as up", || (of_leader("raft_up") == [0.0]).then_some(()));
    let why = ["WARN", &node, "does not answer", "error="];
    eventually("the crash was not logged", || told("nodes", &why));
    group.cluster().inject(&Fault::Restart { node: leader.node }).unwrap();
    eventually("the restart was not logged", || told("nodes", &["INFO", &node, "message=up"]));
    eventually("the new term was not reported", || {
        (of_leader("raft_term")[0] > leader.term.get() as f64).then_some(())
    });
    eventually("elections were not counted", || {
        (figures.count("raft_elections_total group=nodes") >= 2).then_some(())
    });
    let leader = await_leader(&handle).node;
    let other = if leader == n(1) { n(2) } else { n(1) };
    handle.change(Change::Demote(other)).wait().unwrap();
    let node = format!("node={other}");
    eventually("no demotion event", || told("nodes", &["INFO", &node, "has no vote"]));
    group.shutdown();
    assert_eq!(figures.gauges("raft_up group=nodes"), [0.0; 3], "all nodes are down");
}
