//! The failures that every implementation is put through, each written once.

pub mod case;
pub mod moves;

mod catalogue;
mod procedures;
mod rare;
mod swarm;

use std::fmt;
use std::time::Duration;

use cluster::{LinkFault, NodeId, Rng};

use crate::implementation::World;
use crate::implementations::RIVALS;
use crate::scenario::moves::{Move, Split, Step};

pub use catalogue::ALL;

/// What an implementation must have for a scenario to make sense.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Needs {
    /// Nothing in particular.
    Nodes,
    /// Clients that hold locks.
    Locks,
    /// Voters that can be changed.
    Voters,
}

/// A scenario: moves in time, drawn by a seed.
#[derive(Clone, Copy)]
pub struct Scenario {
    /// What it is called on the command line.
    pub name: &'static str,
    /// What happens, in a sentence.
    pub summary: &'static str,
    /// What it makes sense for.
    pub needs: Needs,
    /// How many faults it must have injected by its end, or the run proves nothing; fewer if a small
    /// cluster leaves it fewer to inject.
    pub faults_min: u32,
    /// Why implementations do not claim to come through it, if they do not: what it breaks is shown as
    /// what is not claimed. See [`Scenario::beyond_of`].
    pub beyond: Option<&'static str>,
    /// The implementations that claim it all the same.
    pub survivors: &'static [&'static str],
    /// Whether just enough nodes are repaired first, and must serve, before all are.
    pub core_first: bool,
    /// Whether nodes die, and come back, right after they have shortened their logs.
    pub(crate) restarts_shortened: bool,
    /// Whether a [native client](crate::native) asks, too.
    pub(crate) asks_natively: bool,
    /// How many nodes a cluster has, one of these; as many as usual if there are none.
    pub(crate) sizes: &'static [usize],
    /// Whether faults begin before the first leader is elected.
    pub(crate) begins_at_once: bool,
    /// Whether every twentieth seed lasts ten times as long.
    pub(crate) may_last: bool,
    /// Whether the seed also draws the implementation's [settings](crate::settings).
    pub(crate) draws_settings: bool,
    /// Whether leaders are asked to hand over all the time.
    pub(crate) hands_over: bool,
    /// Whether an operator renews disks all the time, and changes nothing else.
    pub(crate) renews_disks: bool,
    /// If not empty, it runs only in the simulated world, and only for these patterns.
    patterns: &'static [&'static str],
    draw: fn(&mut Plan<'_>),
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

/// A scenario while it is drawn.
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
    /// `what`, when `percent` of the span have passed, give or take five.
    fn at(&mut self, percent: u32, what: Move) {
        self.all_at(percent, [what]);
    }

    /// All of `moves` at once, when `percent` of the span have passed, give or take five.
    fn all_at(&mut self, percent: u32, moves: impl IntoIterator<Item = Move>) {
        let share = self.rng.within(u64::from(percent.saturating_sub(5))..=u64::from(percent + 5));
        let at = self.span * u32::try_from(share).unwrap_or(100) / 100;
        self.steps.extend(moves.into_iter().map(|what| Step { at, what }));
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

    /// The network falls apart, and heals.
    fn split(&mut self, split: Split) {
        self.at(20, Move::Split(split));
        self.at(75, Move::Heal);
    }

    /// A whole number of milliseconds.
    fn millis(&mut self, range: std::ops::RangeInclusive<u64>) -> Duration {
        Duration::from_millis(self.rng.within(range))
    }
}

impl Scenario {
    /// The steps for a cluster of `nodes` nodes in `world` and a fault phase of `span`, as `rng` draws
    /// them, ordered by time.
    pub fn steps(&self, world: World, nodes: usize, span: Duration, rng: &mut Rng) -> Vec<Step> {
        self.steps_across(Vec::new(), world, nodes, span, rng)
    }

    /// The same, for nodes in these datacentres, if there are several.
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

    /// The scenario of that name.
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().copied().find(|scenario| scenario.name == name)
    }

    /// Every name.
    pub fn names() -> impl Iterator<Item = &'static str> {
        ALL.iter().map(|scenario| scenario.name)
    }

    /// Why the implementation of that name does not claim to come through it, if it does not.
    pub fn beyond_of(&self, implementation: &str) -> Option<&'static str> {
        self.beyond.filter(|_| !self.survivors.contains(&implementation))
    }

    /// Returns whether it is meant for the implementation of that name in `world`.
    pub fn applies_to(&self, implementation: &str, world: World) -> bool {
        let is_named = self.patterns.iter().any(|pattern| implementation.starts_with(pattern));
        self.patterns.is_empty()
            || world == World::Sim && is_named && !RIVALS.contains(&implementation)
    }

    /// The same, in the simulated world alone and for these patterns alone.
    const fn simulated_for(self, patterns: &'static [&'static str]) -> Self {
        Self { patterns, ..self }
    }

    /// The same, with settings that the seed draws.
    const fn drawing_settings(self) -> Self {
        Self { draws_settings: true, ..self }
    }

    /// The same, in which an operator renews disks.
    const fn renewing_disks(self) -> Self {
        Self { renews_disks: true, ..self }
    }

    /// The same, in which leaders hand over all the time.
    const fn handing_over(self) -> Self {
        Self { hands_over: true, ..self }
    }

    /// The same, of which no implementation claims to come through.
    const fn beyond(self, why: &'static str) -> Self {
        Self { beyond: Some(why), ..self }
    }

    /// The same, of which these claim to come through.
    const fn but_not_of(self, survivors: &'static [&'static str]) -> Self {
        Self { survivors, ..self }
    }

    /// The same, in which nodes die right after they have shortened their logs.
    const fn restarting_shortened(self) -> Self {
        Self { restarts_shortened: true, ..self }
    }

    /// The same, in which a native client asks, too.
    const fn asking_natively(self) -> Self {
        Self { asks_natively: true, ..self }
    }

    /// The same, in clusters of one of these sizes, in which faults begin at once.
    const fn beginning_at_once(self, sizes: &'static [usize]) -> Self {
        Self { sizes, begins_at_once: true, ..self }
    }

    /// The same, of which some runs are long.
    const fn lasting(self) -> Self {
        Self { may_last: true, ..self }
    }

    /// The same, ending with a repair of just enough nodes.
    const fn core_first(self) -> Self {
        Self { core_first: true, ..self }
    }
}
