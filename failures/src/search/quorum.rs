//! Model checking of a `quorum` register with three replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use ::quorum::{Config, Key, Repair, Replica, Reply, Request, Response, Ring, Value, Version};
use cluster::explore::{
    Always, Ask, Bounds, Broken, Clocks, Disk, Limits, Links, Model, OpeningStep, Report, View,
};
use cluster::{Members, NodeId};

use super::atomic::{Atomic, Does, LINEARIZABILITY, Says};
use super::{Expected, Run};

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
        Request::Status
        | Request::Read { .. }
        | Request::Write { .. }
        | Request::List { .. }
        | Request::Replace { .. }
        | Request::Usage
        | Request::Layout { .. } => Does::Nothing,
    }
}

fn explore(
    config: Config,
    nodes: usize,
    script: Vec<Ask<Request>>,
    bounds: Bounds,
    limits: &Limits,
) -> Report {
    explore_from(config, nodes, script, Vec::new(), bounds, limits)
}

fn explore_from(
    config: Config,
    nodes: usize,
    script: Vec<Ask<Request>>,
    opening: Vec<OpeningStep>,
    bounds: Bounds,
    limits: &Limits,
) -> Report {
    let members = Members::first(nodes).expect("a few nodes");
    let register = Atomic::new(script.iter().map(|ask| does(&ask.request)), says);
    let model = Model { config: quiet(config), members, script, opening, bounds };
    model.explore((register, Always(one_value)), limits).expect("the model is valid")
}

fn at(node: u32, request: Request) -> Ask<Request> {
    Ask::of(NodeId::new(node), request)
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
    let script = vec![at(1, write(1)), at(2, read()), at(3, read()).after(1)];
    explore(config, 3, script, Bounds::default(), limits)
}

/// Explores two concurrent writes.
pub(super) fn writers(config: Config, limits: &Limits) -> Report {
    let script = vec![at(1, write(1)), at(2, write(2))];
    explore(config, 3, script, Bounds { disk: Disk::Instant, ..Bounds::default() }, limits)
}

/// Explores a write followed by a read, with one crash of any node.
pub(super) fn crash(config: Config, limits: &Limits) -> Report {
    let script = vec![at(1, write(1)), at(2, read()).after(0)];
    explore(config, 3, script, Bounds { crashes: 1, ..Bounds::default() }, limits)
}

/// Explores two writes at the same node, which may crash between them.
pub(super) fn reborn(config: Config, limits: &Limits) -> Report {
    let script = vec![at(1, write(1)), at(1, write(2)).after(0)];
    explore(config, 3, script, Bounds { crashes: 1, ..Bounds::default() }, limits)
}

/// Explores a write followed by a read, with one duplicated message. Both requests go to the only node of four that is
/// not a replica.
pub(super) fn twice(config: Config, limits: &Limits) -> Report {
    let members = Members::first(4).expect("four nodes");
    let ring = Ring::new(&members, config.virtual_nodes(), 3).expect("as configured");
    let replicas = ring.replicas(&KEY.into());
    let outsider = members.iter().find(|node| !replicas.contains(node)).expect("one of four");
    let script = vec![Ask::of(outsider, write(1)), Ask::of(outsider, read()).after(0)];
    let bounds = Bounds { duplicates: 1, disk: Disk::Instant, ..Bounds::default() };
    explore(config, 4, script, bounds, limits)
}

/// Explores a write and a read after an earlier write has missed a replica and left a hint.
pub(super) fn hinted(config: Config, limits: &Limits) -> Report {
    let script = vec![at(1, write(1)), at(2, write(2)).after(0), at(3, read()).after(1)];
    let (n1, n2, n3) = (NodeId::new(1), NodeId::new(2), NodeId::new(3));
    let deliver = |from, to| OpeningStep::Deliver { from, to };
    let lose = OpeningStep::Lose { from: n1, to: n3 };
    let opening = vec![
        OpeningStep::Ask(0, n1),
        lose,
        // n1 queries the highest version, then stores the value.
        deliver(n1, n2),
        deliver(n2, n1),
        lose,
        deliver(n1, n2),
        OpeningStep::Sync(n1),
        OpeningStep::Sync(n2),
        deliver(n2, n1),
        // n1 times out waiting for n3 and stores a hint.
        OpeningStep::Fire(n1),
        OpeningStep::Sync(n1),
    ];
    let clocks = Clocks::Free { firings: 1, firings_each: 1 };
    let bounds = Bounds { clocks, disk: Disk::Instant, ..Bounds::default() };
    explore_from(config, 3, script, opening, bounds, limits)
}

/// Explores a write followed by a read in a bootstrapped cluster, in which one disk is wiped at any point.
fn wiped(config: Config, limits: &Limits) -> Report {
    let script = vec![at(1, write(1)), at(3, read()).after(0)];
    let bounds =
        Bounds { wipes: 1, disk: Disk::Instant, links: Links::Ordered, ..Bounds::default() };
    explore_from(config, 3, script, vec![OpeningStep::Settle], bounds, limits)
}

/// Explores a write, a deletion and a read, in sequence.
pub(super) fn deletion(config: Config, limits: &Limits) -> Report {
    let script =
        vec![at(1, write(1)), at(2, Request::delete(KEY)).after(0), at(3, read()).after(1)];
    explore(config, 3, script, Bounds { disk: Disk::Instant, ..Bounds::default() }, limits)
}

/// Explores two concurrent writes to a CAS register, and a read after the first write.
fn cells(config: Config, limits: &Limits) -> Report {
    let change = |value: u64| Request::put(Key::cell(KEY), value.to_string());
    let read = Request::get(Key::cell(KEY));
    let script = vec![at(1, change(1)), at(2, change(2)), at(3, read).after(0)];
    let bounds = Bounds { disk: Disk::Instant, links: Links::Ordered, ..Bounds::default() };
    explore(config, 3, script, bounds, limits)
}

/// Explores a write followed by a read, with four nodes and three replicas.
pub(super) fn outsider(config: Config, limits: &Limits) -> Report {
    let script = vec![at(1, write(1)), at(2, read()).after(0)];
    explore(config, 4, script, Bounds { disk: Disk::Instant, ..Bounds::default() }, limits)
}

/// The runs that are part of every build.
pub(super) const RUNS: &[Run] = &[
    Run {
        pattern: "quorum",
        name: "readers",
        about: "3 replicas, R=2, W=2, write-back: a write concurrent with 2 sequential reads",
        expected: Expected::Holds,
        explore: |limits| readers(config(), limits),
    },
    Run {
        pattern: "quorum",
        name: "readers, no write-back",
        about: "the same, but readers repair in the background: a new value, then the old one",
        expected: Expected::Breaks(LINEARIZABILITY),
        explore: |limits| readers(config().with_repair(Repair::Background), limits),
    },
    Run {
        pattern: "quorum",
        name: "writers",
        about: "3 replicas: 2 concurrent writes",
        expected: Expected::Holds,
        explore: |limits| writers(config(), limits),
    },
    Run {
        pattern: "quorum",
        name: "crash",
        about: "3 replicas: a write, then a read; 1 crash",
        expected: Expected::Holds,
        explore: |limits| crash(config(), limits),
    },
    Run {
        pattern: "quorum",
        name: "reborn",
        about: "3 replicas: 2 writes in a row by one node; 1 crash",
        expected: Expected::Holds,
        explore: |limits| reborn(config(), limits),
    },
    Run {
        pattern: "quorum",
        name: "wiped",
        about: "3 bootstrapped replicas: a write, then a read; 1 disk is emptied",
        expected: Expected::Holds,
        explore: |limits| wiped(checked(), limits),
    },
    Run {
        pattern: "quorum",
        name: "twice",
        about: "4 nodes, 3 replicas: a write, then a read, by the fourth; 1 message arrives twice",
        expected: Expected::Holds,
        explore: |limits| twice(config(), limits),
    },
    Run {
        pattern: "quorum",
        name: "deletion",
        about: "3 replicas: a write, a deletion, a read",
        expected: Expected::Holds,
        explore: |limits| deletion(config(), limits),
    },
    Run {
        pattern: "quorum",
        name: "outsider",
        about: "4 nodes, 3 replicas: a write, then a read elsewhere",
        expected: Expected::Holds,
        explore: |limits| outsider(config(), limits),
    },
    Run {
        pattern: "quorum",
        name: "cells",
        about: "3 replicas of a cell: 2 concurrent changes and a read",
        expected: Expected::Holds,
        explore: |limits| cells(config(), limits),
    },
    Run {
        pattern: "quorum",
        name: "hinted",
        about: "3 replicas: a write that missed a replica and left a hint, another write, a read",
        expected: Expected::Holds,
        explore: |limits| hinted(config(), limits),
    },
];
