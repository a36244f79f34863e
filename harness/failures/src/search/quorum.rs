//! Model checking of a `quorum` register with three replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use ::quorum::{Config, Key, Repair, Replica, Reply, Request, Response, Ring, Value, Version};
use cluster::NodeId;
use cluster::explore::{
    Always, Ask, Bounds, Broken, Disk, Limits, Links, Model, OpeningStep, Report, View,
};

use super::Run;
use super::atomic::{Atomic, Does, LINEARIZABILITY, Says};
use super::model::{N1, N2, N3, deliver, explore, free, lose, members, model};

const KEY: &str = "x";

/// Checks that all replicas store the same value for a given version.
fn one_value(view: &View<'_, Replica>) -> Result<(), Broken> {
    let mut values: BTreeMap<Version, (NodeId, Option<&Value>)> = BTreeMap::new();
    for (id, replica, _) in view.nodes() {
        for (_, entry) in replica.entries() {
            let value = entry.value.as_ref();
            let (first, known) = *values.entry(entry.version).or_insert((id, value));
            if known != value {
                let version = entry.version;
                let what = format!("{version} is {known:?} on {first}, {value:?} on {id}");
                return Err(Broken { guarantee: "a version has one value", what });
            }
        }
    }
    Ok(())
}

fn says(response: &Response) -> Says {
    match response {
        Ok(Reply::Written { .. }) => Says::Written,
        Ok(Reply::Value { value, .. }) => {
            let number = |value: &Value| std::str::from_utf8(value.as_bytes()).ok()?.parse().ok();
            Says::Saw(value.as_ref().and_then(number))
        }
        Ok(Reply::Status(_)) => Says::Unknown,
        Err(error) if error.is_without_effect() => Says::Refused,
        Err(_) => Says::Unknown,
    }
}

fn write(value: u64) -> Request {
    Request::put(KEY, value.to_string())
}

fn read() -> Request {
    Request::get(KEY)
}

/// Disables probes and retransmissions, so that each request is sent once and has its deadline as the only timer.
fn quiet(config: Config) -> Config {
    let hour = Duration::from_secs(3600);
    config.with_probe_interval(hour).with_suspect_after(hour).with_resend_interval(hour)
}

fn does(request: &Request) -> Does {
    match request {
        Request::Put { value, .. } => {
            let text = std::str::from_utf8(value.as_bytes()).expect("scripts write numbers");
            Does::Write(text.parse().expect("scripts write numbers"))
        }
        Request::Delete { .. } => Does::Delete,
        Request::Get { .. } => Does::Read,
        _ => Does::Nothing,
    }
}

fn check(mut model: Model<Replica>, limits: &Limits) -> Report {
    model.config = quiet(model.config);
    let register = Atomic::new(model.script.iter().map(|ask| does(&ask.request)), says);
    explore(&model, (register, Always(one_value)), limits)
}

/// Returns the configuration for the runs that must hold: N=3, R=2 and W=2, with version tags and read write-back.
pub(super) fn config() -> Config {
    checked().trusting_disks()
}

/// Returns the same configuration as `config`, but with detection of wiped disks.
fn checked() -> Config {
    // Key placement is irrelevant, because every node stores every key.
    Config::default().with_virtual_nodes(1)
}

/// Explores a write that is concurrent with two sequential reads, each at a different node.
pub(super) fn readers(config: Config, limits: &Limits) -> Report {
    let script = vec![Ask::of(N1, write(1)), Ask::of(N2, read()), Ask::of(N3, read()).after(1)];
    check(model(config, script, &[], Bounds::default()), limits)
}

/// Explores two concurrent writes.
pub(super) fn writers(config: Config, limits: &Limits) -> Report {
    let script = vec![Ask::of(N1, write(1)), Ask::of(N2, write(2))];
    let bounds = Bounds { disk: Disk::Instant, ..Bounds::default() };
    check(model(config, script, &[], bounds), limits)
}

/// Explores a write followed by a read, with one crash of any node.
pub(super) fn crash(config: Config, limits: &Limits) -> Report {
    let script = vec![Ask::of(N1, write(1)), Ask::of(N2, read()).after(0)];
    check(model(config, script, &[], Bounds { crashes: 1, ..Bounds::default() }), limits)
}

/// Explores two writes at the same node, which may crash between them.
pub(super) fn reborn(config: Config, limits: &Limits) -> Report {
    let script = vec![Ask::of(N1, write(1)), Ask::of(N1, write(2)).after(0)];
    check(model(config, script, &[], Bounds { crashes: 1, ..Bounds::default() }), limits)
}

/// Explores a write followed by a read, with one duplicated message. Both requests go to the only node of four that is
/// not a replica.
pub(super) fn twice(config: Config, limits: &Limits) -> Report {
    let members = members(4);
    let ring = Ring::new(&members, config.virtual_nodes(), 3).expect("as configured");
    let replicas = ring.replicas(&KEY.into());
    let outsider = members.iter().find(|node| !replicas.contains(node)).expect("one of four");
    let script = vec![Ask::of(outsider, write(1)), Ask::of(outsider, read()).after(0)];
    let bounds = Bounds { duplicates: 1, disk: Disk::Instant, ..Bounds::default() };
    check(Model { members, ..model(config, script, &[], bounds) }, limits)
}

/// Explores a write and a read after an earlier write has missed a replica and left a hint.
pub(super) fn hinted(config: Config, limits: &Limits) -> Report {
    let script =
        vec![Ask::of(N1, write(1)), Ask::of(N2, write(2)).after(0), Ask::of(N3, read()).after(1)];
    let opening = [
        OpeningStep::Ask(0, N1),
        lose(N1, N3),
        // n1 queries the highest version, then stores the value.
        deliver(N1, N2),
        deliver(N2, N1),
        lose(N1, N3),
        deliver(N1, N2),
        OpeningStep::Sync(N1),
        OpeningStep::Sync(N2),
        deliver(N2, N1),
        // n1 times out waiting for n3 and stores a hint.
        OpeningStep::Fire(N1),
        OpeningStep::Sync(N1),
    ];
    let bounds = Bounds { disk: Disk::Instant, ..free(1, 1) };
    check(model(config, script, &opening, bounds), limits)
}

/// Explores a write followed by a read in a bootstrapped cluster, in which one disk is wiped at any point.
fn wiped(config: Config, limits: &Limits) -> Report {
    let script = vec![Ask::of(N1, write(1)), Ask::of(N3, read()).after(0)];
    let bounds =
        Bounds { wipes: 1, disk: Disk::Instant, links: Links::Ordered, ..Bounds::default() };
    check(model(config, script, &[OpeningStep::Settle], bounds), limits)
}

/// Explores a write, a deletion and a read, in sequence.
pub(super) fn deletion(config: Config, limits: &Limits) -> Report {
    let script = vec![
        Ask::of(N1, write(1)),
        Ask::of(N2, Request::delete(KEY)).after(0),
        Ask::of(N3, read()).after(1),
    ];
    let bounds = Bounds { disk: Disk::Instant, ..Bounds::default() };
    check(model(config, script, &[], bounds), limits)
}

/// Explores two concurrent writes to a CAS register, and a read after the first write.
fn cells(config: Config, limits: &Limits) -> Report {
    let change = |value: u64| Request::put(Key::cell(KEY), value.to_string());
    let read = Request::get(Key::cell(KEY));
    let script = vec![Ask::of(N1, change(1)), Ask::of(N2, change(2)), Ask::of(N3, read).after(0)];
    let bounds = Bounds { disk: Disk::Instant, links: Links::Ordered, ..Bounds::default() };
    check(model(config, script, &[], bounds), limits)
}

/// Explores a write followed by a read, with four nodes and three replicas.
pub(super) fn outsider(config: Config, limits: &Limits) -> Report {
    let script = vec![Ask::of(N1, write(1)), Ask::of(N2, read()).after(0)];
    let bounds = Bounds { disk: Disk::Instant, ..Bounds::default() };
    check(Model { members: members(4), ..model(config, script, &[], bounds) }, limits)
}

pub(super) const RUNS: &[Run] = &[
    Run::new("quorum", "readers", |limits| readers(config(), limits))
        .about("3 replicas, R=2, W=2, write-back: a write concurrent with 2 sequential reads"),
    Run::new("quorum", "readers, no write-back", |limits| {
        readers(config().with_repair(Repair::Background), limits)
    })
    .about("the same, but readers repair in the background: a new value, then the old one")
    .breaks(LINEARIZABILITY),
    Run::new("quorum", "writers", |limits| writers(config(), limits))
        .about("3 replicas: 2 concurrent writes"),
    Run::new("quorum", "crash", |limits| crash(config(), limits))
        .about("3 replicas: a write, then a read; 1 crash"),
    Run::new("quorum", "reborn", |limits| reborn(config(), limits))
        .about("3 replicas: 2 writes in a row by one node; 1 crash"),
    Run::new("quorum", "wiped", |limits| wiped(checked(), limits))
        .about("3 bootstrapped replicas: a write, then a read; 1 disk is emptied"),
    Run::new("quorum", "twice", |limits| twice(config(), limits))
        .about("4 nodes, 3 replicas: a write, then a read, by the fourth; 1 message arrives twice"),
    Run::new("quorum", "deletion", |limits| deletion(config(), limits))
        .about("3 replicas: a write, a deletion, a read"),
    Run::new("quorum", "outsider", |limits| outsider(config(), limits))
        .about("4 nodes, 3 replicas: a write, then a read elsewhere"),
    Run::new("quorum", "cells", |limits| cells(config(), limits))
        .about("3 replicas of a cell: 2 concurrent changes and a read"),
    Run::new("quorum", "hinted", |limits| hinted(config(), limits))
        .about("3 replicas: a write that missed a replica and left a hint, another write, a read"),
];
