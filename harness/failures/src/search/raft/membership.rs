//! Model checking of membership changes.
//!
//! Nodes have different roles in the configuration, so symmetry reduction is off in these models.

use ::raft::{Change, Config, Request};
use cluster::NodeId;
use cluster::explore::{Ask, Bounds, Limits, OpeningStep, Report};

use super::{Cell, LED, check_safety, config};
use crate::search::Run;
use crate::search::model::{N1, N2, N3, free, model};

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
    check_safety(&model(config, script, &opening, bounds), limits)
}

/// Replaces the only voter with the two other nodes, so that the old and new majorities are disjoint.
pub(in crate::search) fn joint(config: Config<Cell>, limits: &Limits) -> Report {
    changing(config, &[N1], Change::Voters([N2, N3].into()), limits)
}

/// Replaces one of two voters.
pub(super) fn replacement(config: Config<Cell>, limits: &Limits) -> Report {
    changing(config, &[N1, N2], Change::Replace { old: N2, new: N3 }, limits)
}

/// Removes the leader of a three-node cluster.
pub(super) fn removal(config: Config<Cell>, limits: &Limits) -> Report {
    changing(config, &[N1, N2, N3], Change::Remove(N1), limits)
}

pub(in crate::search) const RUNS: &[Run] = &[
    Run::new("raft", "joint consensus", |limits| joint(config(), limits))
        .about("n2 and n3 replace the leader and only voter n1; 1 crash, 1 election, 2 in flight"),
    Run::new("raft", "replacement", |limits| replacement(config(), limits))
        .about("n1 and n2 vote, n3 replaces n2; 1 crash, 1 election, 2 in flight"),
    Run::new("raft", "removal", |limits| removal(config(), limits))
        .about("3 nodes, the leader removes itself; 1 crash, 1 election, 2 in flight"),
];
