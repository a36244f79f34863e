//! The failure scenarios. Each scenario is written once and runs against every implementation.

pub mod case;
pub mod manual;
pub mod moves;

mod catalogue;
mod procedures;
mod rare;
mod swarm;
mod templates;

use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

use cluster::{LinkFault, NodeId, Rng};

use crate::implementation::World;
use crate::implementations::RIVALS;
use crate::scenario::moves::{Move, Split, Step, Targets};

pub use catalogue::ALL;

/// The capability that a scenario requires of an implementation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// No special capability.
    Nodes,
    /// Clients that hold locks.
    Locks,
    /// Support for membership changes.
    Voters,
}

/// A failure scenario, which generates a timed sequence of moves from a seed.
#[derive(Clone, Copy)]
pub struct Scenario {
    /// The name of the scenario on the command line.
    pub name: &'static str,
    /// A one-sentence description.
    pub summary: &'static str,
    /// The capability that the scenario requires.
    pub needs: Needs,
    /// The minimum number of faults that a run must inject to count. The minimum is lowered if a small cluster allows
    /// fewer faults.
    pub faults_min: u32,
    /// The reason why the scenario is outside the fault model of most implementations, if it is. Violations are then
    /// reported as unclaimed. See [`Scenario::beyond_of`].
    pub beyond: Option<&'static str>,
    /// The implementations that claim to survive the scenario despite `beyond`.
    pub survivors: &'static [&'static str],
    /// Whether a minimal quorum is repaired first and must serve requests before the other nodes are repaired.
    pub core_first: bool,
    /// Whether nodes are crashed and restarted right after they compact their logs.
    pub restarts_shortened: bool,
    /// Whether faults also strike at steps of the protocol, such as the arrival of a rare kind of message.
    pub(crate) strikes_steps: bool,
    /// Whether a [native client](crate::native) also sends requests.
    pub(crate) asks_natively: bool,
    /// The cluster sizes to choose from. If empty, the default size is used.
    pub(crate) sizes: &'static [usize],
    /// Whether faults begin before the first leader is elected.
    pub(crate) begins_at_once: bool,
    /// Whether the run for every twentieth seed lasts ten times as long.
    pub(crate) may_last: bool,
    /// Whether the seed also determines the implementation's [settings](crate::settings).
    pub(crate) draws_settings: bool,
    /// Whether leadership transfers are requested continuously.
    pub(crate) hands_over: bool,
    /// Whether nodes lose their disks, which an operator renews continuously. No node then trusts its disk.
    pub(crate) loses_disks: bool,
    /// If not empty, the scenario runs only in the simulator and only for these patterns.
    patterns: &'static [&'static str],
    draw: fn(&mut Plan<'_>),
}

impl Scenario {
    /// Returns the name of the group of similar scenarios whose counts a [baseline](crate::baseline) combines.
    pub(crate) fn group(&self) -> &'static str {
        match self {
            Self { faults_min: 0, .. } => "no faults",
            Self { needs: Needs::Voters, .. } => "membership",
            Self { draws_settings: true, .. } => "random settings",
            Self { patterns: [_, ..], .. } => "rare states",
            _ => "other faults",
        }
    }
}

impl fmt::Debug for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Scenario").field(&self.name).finish()
    }
}

impl PartialEq for Scenario {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// The builder for the steps of a scenario.
struct Plan<'a> {
    rng: &'a mut Rng,
    world: World,
    nodes: usize,
    /// The nodes of each datacentre, if there are several.
    datacentres: Vec<Vec<NodeId>>,
    span: Duration,
    steps: Vec<Step>,
}

impl Plan<'_> {
    /// Schedules `what` at `percent` of the fault phase, with a jitter of five percentage points.
    fn at(&mut self, percent: u32, what: Move) {
        self.all_at(percent, [what]);
    }

    /// Schedules all `moves` together at `percent` of the fault phase, with a jitter of five percentage points.
    fn all_at(&mut self, percent: u32, moves: impl IntoIterator<Item = Move>) {
        let share = self.rng.within(u64::from(percent.saturating_sub(5))..=u64::from(percent + 5));
        let at = self.span * u32::try_from(share).unwrap_or(100) / 100;
        self.steps.extend(moves.into_iter().map(|what| Step { at, what }));
    }

    /// Schedules a power loss at `percent` of the fault phase, and a restart of all nodes at `restart_percent`.
    fn outage(&mut self, percent: u32, restart_percent: u32) {
        self.at(percent, Move::PowerLoss);
        self.at(restart_percent, Move::Restart(Targets::All));
        // If the jitter reversed the steps, the nodes would stay down and miss the next power loss.
        if let [.., loss, restart] = &mut self.steps[..] {
            restart.at = restart.at.max(loss.at);
        }
    }

    /// Schedules `what` at the time `at`, without jitter.
    fn exactly(&mut self, at: Duration, what: Move) {
        self.steps.push(Step { at, what });
    }

    /// Schedules `what` a random number of milliseconds after the step that was added last.
    fn then(&mut self, millis: RangeInclusive<u64>, what: Move) {
        let at = self.steps.last().map_or(Duration::ZERO, |step| step.at) + self.millis(millis);
        self.exactly(at, what);
    }

    fn minority(&self) -> usize {
        (self.nodes - 1) / 2
    }

    fn majority(&self) -> usize {
        self.nodes / 2 + 1
    }

    fn links(&mut self, fault: LinkFault) {
        self.at(10, Move::Links(fault));
    }

    /// Schedules a partition and its later healing.
    fn split(&mut self, split: Split) {
        self.at(20, Move::Split(split));
        self.at(75, Move::Heal);
    }

    /// Returns a random whole number of milliseconds in `range`.
    fn millis(&mut self, range: RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.rng.within(range))
    }
}

impl Scenario {
    /// Generates the steps for a cluster of `nodes` nodes in `world` and a fault phase of length `span`. The steps are
    /// ordered by time.
    pub fn steps(&self, world: World, nodes: usize, span: Duration, rng: &mut Rng) -> Vec<Step> {
        self.steps_across(Vec::new(), world, nodes, span, rng)
    }

    /// Like `steps`, for a cluster that may span several `datacentres`.
    pub(crate) fn steps_across(
        &self,
        datacentres: Vec<Vec<NodeId>>,
        world: World,
        nodes: usize,
        span: Duration,
        rng: &mut Rng,
    ) -> Vec<Step> {
        let mut plan = Plan { rng, world, nodes, datacentres, span, steps: Vec::new() };
        (self.draw)(&mut plan);
        let mut steps = plan.steps;
        steps.sort_by_key(|step| step.at);
        steps
    }

    /// Returns the scenario called `name`.
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().copied().find(|scenario| scenario.name == name)
    }

    /// Returns the names of all scenarios.
    pub fn names() -> impl Iterator<Item = &'static str> {
        ALL.iter().map(|scenario| scenario.name)
    }

    /// Returns the reason why `implementation` does not claim to survive this scenario, or `None` if it claims to.
    pub fn beyond_of(&self, implementation: &str) -> Option<&'static str> {
        self.beyond.filter(|_| !self.survivors.contains(&implementation))
    }

    /// Returns `true` if the scenario applies to `implementation` in `world`.
    pub fn applies_to(&self, implementation: &str, world: World) -> bool {
        let is_named = self.patterns.iter().any(|pattern| implementation.starts_with(pattern));
        self.patterns.is_empty()
            || world == World::Sim && is_named && !RIVALS.contains(&implementation)
    }
}

// Setters for the catalogue. The fields document their meaning.
impl Scenario {
    const fn simulated_for(self, patterns: &'static [&'static str]) -> Self {
        Self { patterns, ..self }
    }

    const fn drawing_settings(self) -> Self {
        Self { draws_settings: true, ..self }
    }

    const fn losing_disks(self) -> Self {
        Self { loses_disks: true, ..self }
    }

    const fn handing_over(self) -> Self {
        Self { hands_over: true, ..self }
    }

    const fn beyond(self, why: &'static str) -> Self {
        Self { beyond: Some(why), ..self }
    }

    const fn survived_by(self, survivors: &'static [&'static str]) -> Self {
        Self { survivors, ..self }
    }

    const fn restarting_shortened(self) -> Self {
        Self { restarts_shortened: true, ..self }
    }

    const fn striking_steps(self) -> Self {
        Self { strikes_steps: true, ..self }
    }

    const fn asking_natively(self) -> Self {
        Self { asks_natively: true, ..self }
    }

    const fn beginning_at_once(self, sizes: &'static [usize]) -> Self {
        Self { sizes, begins_at_once: true, ..self }
    }

    const fn lasting(self) -> Self {
        Self { may_last: true, ..self }
    }

    const fn core_first(self) -> Self {
        Self { core_first: true, ..self }
    }
}
