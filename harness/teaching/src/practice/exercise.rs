//! The exercises: the workload, required guarantees and scenarios for each pattern.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster::Members;

use failures::checkers::guarantee::Guarantee;
use failures::implementation::{Implementation, NoStart, Workload, World, majority};
use failures::scenario::Scenario;
use failures::scenario::case::{Case, Options};
use failures::suite::SPAN;

use super::process::Program;
use super::protocol::Protocol;
use super::rules::script::{BrokenRule, GRACE, Rule};
use super::rules::{elections, locks, logs, registers, votes};

/// The scenarios within Maelstrom's fault model, in which nodes have no disk and messages are not duplicated.
const MAELSTROM_SCENARIOS: &[&str] =
    &["steady", "halves-partition", "bridge-partition", "lossy-network", "reordering-network"];
/// The phases of a run in real time. The election timeout of Maelstrom's Raft is up to four seconds.
const MAELSTROM_WARM_UP: Duration = Duration::from_secs(5);
const MAELSTROM_SPAN: Duration = Duration::from_secs(10);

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
    rules: &'static [&'static [Rule]],
    pub(super) protocol: Protocol,
}

/// One exercise per pattern, in the order of the study guide.
pub const ALL: [Exercise; 4] = [
    Exercise {
        name: "bully",
        summary: "the highest node that is up leads",
        workload: Workload::Elections,
        protocol: Protocol::Extended,
        rules: &[elections::RULES],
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
        protocol: Protocol::Extended,
        rules: &[registers::RULES, logs::RULES, votes::RULES],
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
        protocol: Protocol::Extended,
        rules: &[locks::RULES],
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
        protocol: Protocol::Extended,
        rules: &[registers::RULES],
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

    /// Starts `program` to detect its protocol. If it uses Maelstrom's protocol without the extensions, returns the
    /// variant of the exercise that judges it.
    ///
    /// The variant runs in real time, injects only network faults, and requires only safety. Only the exercises with
    /// registers have a variant, because Maelstrom has no workload for leaders or locks.
    pub fn for_maelstrom(&self, program: &Program) -> Option<Self> {
        let members = Members::first(self.nodes).expect("an exercise has at least one node");
        let applies = self.workload == Workload::Registers
            && Protocol::detect(program, &members) == Protocol::Maelstrom;
        applies.then_some(Self {
            protocol: Protocol::Maelstrom,
            claims: &[Guarantee::Linearizability, Guarantee::Durability],
            scenarios: MAELSTROM_SCENARIOS,
            rules: &[],
            ..*self
        })
    }

    /// Returns `true` if the exercise has rules that [`Exercise::check_rules`] checks.
    pub fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    /// Runs `program` through a fixed script for each rule of the exercise, and returns the first broken rule.
    ///
    /// # Errors
    /// Returns an error if the directory for the program's output cannot be created.
    pub fn check_rules(&self, program: &Program) -> io::Result<Option<BrokenRule>> {
        let mut rules = self.rules.iter().copied().flatten();
        rules.find_map(|rule| rule.check(program).transpose()).transpose()
    }

    /// Generates the case of `scenario` for `seed`.
    pub(super) fn case(&self, scenario: &Scenario, seed: u64) -> Case {
        let draw = |span| {
            let options = Options { world: World::Sim, seed, nodes: None, span, trace: true };
            Case::draw(&self.implementation(), scenario, &options)
        };
        match self.protocol {
            Protocol::Extended => draw(SPAN),
            Protocol::Maelstrom => Case { warm_up: MAELSTROM_WARM_UP, ..draw(MAELSTROM_SPAN) },
        }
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
            grace: GRACE,
            start: Arc::new(|_| Err(NoStart::Unborn("no program was named".to_owned()))),
            serve: None,
        }
    }
}
