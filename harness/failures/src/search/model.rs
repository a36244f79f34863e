//! The building blocks that all models share.

use cluster::explore::{
    Ask, Bounds, Broken, Clocks, Disk, Explorable, Limits, Model, OpeningStep, Property, Report,
};
use cluster::{Members, NodeId};

pub(super) const N1: NodeId = NodeId::new(1);
pub(super) const N2: NodeId = NodeId::new(2);
pub(super) const N3: NodeId = NodeId::new(3);

pub(super) fn deliver(from: NodeId, to: NodeId) -> OpeningStep {
    OpeningStep::Deliver { from, to }
}

pub(super) fn lose(from: NodeId, to: NodeId) -> OpeningStep {
    OpeningStep::Lose { from, to }
}

/// Returns bounds in which timers fire at any moment: `firings` times in total, and `firings_each` times per node.
pub(super) fn free(firings: u8, firings_each: u8) -> Bounds {
    Bounds { clocks: Clocks::Free { firings, firings_each }, ..Bounds::default() }
}

/// Returns bounds with synchronized clocks, instant disks and no message delays.
pub(super) fn synchronous(ticks: u8, faults_before: u8) -> Bounds {
    let clocks = Clocks::Alike { ticks, delay_max: 0, faults_before };
    Bounds { clocks, disk: Disk::Instant, ..Bounds::default() }
}

/// Returns a model of three nodes.
pub(super) fn model<N: Explorable>(
    config: N::Config,
    script: Vec<Ask<N::Request>>,
    opening: &[OpeningStep],
    bounds: Bounds,
) -> Model<N> {
    Model { config, members: members(3), script, opening: opening.to_vec(), bounds }
}

pub(super) fn members(count: usize) -> Members {
    Members::first(count).expect("the count is not zero")
}

pub(super) fn explore<N: Explorable>(
    model: &Model<N>,
    property: impl Property<N>,
    limits: &Limits,
) -> Report {
    model.explore(property, limits).expect("the model is valid")
}

pub(super) fn broken(guarantee: &'static str, what: String) -> Result<(), Broken> {
    Err(Broken { guarantee, what })
}
