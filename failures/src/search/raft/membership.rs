//! Model checking of membership changes.
//!
//! Nodes have different roles in the configuration, so symmetry reduction is off in these models.

use std::collections::BTreeSet;

use ::raft::{Change, Config, Request};
use cluster::NodeId;
use cluster::explore::{Ask, Bounds, Limits, OpeningStep, Report};

use super::properties::Figure3;
use super::{Cell, LED, N1, N2, N3, config, explore, free, model};
use crate::search::{Expected, Run};

fn change(change: Change) -> Ask<Request<Cell>> {
    Ask::of(N1, Request::Change(change))
}

/// Explores the change `wish`, starting with `n1` as the leader of the voters `first` and all other nodes as learners.
/// The model allows one crash, one further election and at most two messages in flight.
fn changing(config: Config<Cell>, first: &[NodeId], wish: Change, limits: &Limits) -> Report {
    let learners: Vec<NodeId> = [N2, N3].into_iter().filter(|id| !first.contains(id)).collect();
    let mut script: Vec<_> = learners.iter().map(|&id| change(Change::AddLearner(id))).collect();
    let mut opening = LED.to_vec();
    for place in 0..script.len() {
        opening.extend([OpeningStep::Ask(place, N1), OpeningStep::Settle]);
    }
    script.push(change(wish));
    let bounds = Bounds { crashes: 1, flight: 2, symmetry: false, ..free(1, 1) };
    let config = config.with_voters(first.iter().copied());
    explore(&model(config, script, &opening, bounds), Figure3::default(), limits)
}

fn voters(ids: &[NodeId]) -> Change {
    Change::Voters(ids.iter().copied().collect::<BTreeSet<_>>())
}

/// Replaces the only voter with the two other nodes, so that the old and new majorities are disjoint.
pub(in crate::search) fn joint(config: Config<Cell>, limits: &Limits) -> Report {
    changing(config, &[N1], voters(&[N2, N3]), limits)
}

/// Replaces one of two voters.
pub(super) fn replacement(config: Config<Cell>, limits: &Limits) -> Report {
    changing(config, &[N1, N2], Change::Replace { old: N2, new: N3 }, limits)
}

/// Removes the leader of a three-node cluster.
pub(super) fn removal(config: Config<Cell>, limits: &Limits) -> Report {
    changing(config, &[N1, N2, N3], Change::Remove(N1), limits)
}

/// The runs that are part of every build.
pub(in crate::search) const RUNS: &[Run] = &[
    Run {
        pattern: "raft",
        name: "joint consensus",
        about: "n2 and n3 replace the leader and only voter n1; 1 crash, 1 election, 2 in flight",
        expected: Expected::Holds,
        explore: |limits| joint(config(), limits),
    },
    Run {
        pattern: "raft",
        name: "replacement",
        about: "n1 and n2 vote, n3 replaces n2; 1 crash, 1 election, 2 in flight",
        expected: Expected::Holds,
        explore: |limits| replacement(config(), limits),
    },
    Run {
        pattern: "raft",
        name: "removal",
        about: "3 nodes, the leader removes itself; 1 crash, 1 election, 2 in flight",
        expected: Expected::Holds,
        explore: |limits| removal(config(), limits),
    },
];
