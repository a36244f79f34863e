//! Constructors for the common kinds of scenarios.

use super::{Needs, Plan, Scenario};

pub(super) const fn nodes(
    name: &'static str,
    summary: &'static str,
    faults_min: u32,
    draw: fn(&mut Plan<'_>),
) -> Scenario {
    Scenario {
        name,
        summary,
        needs: Needs::Nodes,
        faults_min,
        beyond: None,
        survivors: &[],
        core_first: false,
        restarts_shortened: false,
        strikes_steps: false,
        asks_natively: false,
        sizes: &[],
        begins_at_once: false,
        may_last: false,
        draws_settings: false,
        hands_over: false,
        loses_disks: false,
        patterns: &[],
        draw,
    }
}

pub(super) const fn voters(
    name: &'static str,
    summary: &'static str,
    faults_min: u32,
    draw: fn(&mut Plan<'_>),
) -> Scenario {
    Scenario { needs: Needs::Voters, ..nodes(name, summary, faults_min, draw) }
}

pub(super) const fn locks(
    name: &'static str,
    summary: &'static str,
    draw: fn(&mut Plan<'_>),
) -> Scenario {
    Scenario { needs: Needs::Locks, ..nodes(name, summary, 1, draw) }
}

/// The reason why most implementations do not survive a wiped disk.
pub(super) const FORGETS_PROMISES: &str =
    "a node that forgets its promises can make conflicting promises";
/// The implementations that survive a wiped disk.
pub(super) const SURVIVE_WIPES: &[&str] = &[
    "bully",
    "bully-candidates",
    "raft",
    "raft-durable",
    "dlock",
    "quorum",
    "quorum-latest",
    "quorum-siblings",
    "quorum-cells",
    "quorum-regular",
    "quorum-datacentres",
];
