//! The exercises: the workload, required guarantees and scenarios for each pattern.

use std::sync::Arc;
use std::time::Duration;

use failures::checkers::guarantee::Guarantee;
use failures::implementation::{Implementation, NoStart, Workload, World, majority};
use failures::scenario::Scenario;

/// A pattern for a student to implement.
#[derive(Debug)]
pub struct Exercise {
    /// The pattern's name.
    pub name: &'static str,
    summary: &'static str,
    workload: Workload,
    claims: &'static [Guarantee],
    disclaims: &'static [Guarantee],
    nodes: usize,
    /// The names of the scenarios, from easiest to hardest.
    scenarios: &'static [&'static str],
}

/// One exercise per pattern, in the order of the study guide.
pub const ALL: [Exercise; 4] = [
    Exercise {
        name: "bully",
        summary: "the highest node that is up leads",
        workload: Workload::Elections,
        claims: &[Guarantee::LeaderAgreement, Guarantee::HighestLeads, Guarantee::Availability],
        // The textbook algorithm assumes that a silent node has crashed.
        disclaims: &[Guarantee::NoSplitBrain],
        nodes: 3,
        scenarios: &[
            "steady",
            "leader-crash",
            "node-recovery",
            "pause-resume",
            "rolling-restart",
            "majority-partition",
            "minority-partition",
            "flapping-links",
            "reordering-network",
            "swarm",
        ],
    },
    Exercise {
        name: "raft",
        summary: "a majority has every entry of the log, in one order",
        workload: Workload::Registers,
        claims: &[
            Guarantee::ElectionSafety,
            Guarantee::LeaderAgreement,
            Guarantee::Linearizability,
            Guarantee::Durability,
            Guarantee::Availability,
        ],
        disclaims: &[],
        nodes: 3,
        scenarios: &[
            "steady",
            "leader-crash",
            "node-recovery",
            "minority-partition",
            "pause-resume",
            "heal-then-crash",
            "lossy-network",
            "power-loss",
            "crash-mid-batch",
            "restart-storm",
            "swarm",
        ],
    },
    Exercise {
        name: "dlock",
        summary: "one client at a time holds a lock, with a lease and an increasing token",
        workload: Workload::Locks,
        claims: &[
            Guarantee::LeaseExclusion,
            Guarantee::FencedMutualExclusion,
            Guarantee::Linearizability,
            Guarantee::DeadlockFreedom,
            Guarantee::Availability,
        ],
        disclaims: &[Guarantee::MutualExclusion],
        nodes: 1,
        scenarios: &[
            "steady",
            "lock-holder-crash",
            "lock-holder-pause",
            "client-crash",
            "rolling-restart",
            "pause-resume",
            "clock-skew",
            "power-loss",
            "crash-mid-batch",
        ],
    },
    Exercise {
        name: "quorum",
        summary: "two of three nodes take each write, and two are asked for each read",
        workload: Workload::Registers,
        claims: &[
            Guarantee::Linearizability,
            Guarantee::RegularReads,
            Guarantee::MonotonicReads,
            Guarantee::ReadYourWrites,
            Guarantee::Durability,
            Guarantee::Availability,
        ],
        disclaims: &[],
        nodes: 3,
        scenarios: &[
            "steady",
            "node-recovery",
            "rolling-restart",
            "majority-partition",
            "flapping-links",
            "lossy-network",
            "reordering-network",
            "power-loss",
            "crash-mid-batch",
            "swarm",
        ],
    },
];

impl Exercise {
    /// Returns the exercise for the pattern with the given name.
    pub fn named(name: &str) -> Option<&'static Self> {
        const { &ALL }.iter().find(|exercise| exercise.name == name)
    }

    /// Returns the exercise's scenarios, from easiest to hardest.
    pub fn scenarios(&self) -> impl Iterator<Item = Scenario> {
        self.scenarios.iter().map(|name| Scenario::named(name).expect("the scenario exists"))
    }

    /// Returns the exercise as an `Implementation`. The caller must set `start` before running it.
    pub(super) fn implementation(&self) -> Implementation {
        Implementation {
            name: self.name,
            summary: self.summary,
            claims: self.claims,
            disclaims: self.disclaims,
            workload: self.workload,
            reads: &[],
            reconfigures: false,
            witness: |_| false,
            worlds: &[World::Sim],
            nodes: self.nodes,
            service_needs: majority,
            grace: Duration::from_millis(1_500),
            start: Arc::new(|_| Err(NoStart::Unborn("no program was named".to_owned()))),
            serve: None,
        }
    }
}
