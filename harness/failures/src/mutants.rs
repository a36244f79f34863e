//! Mutation testing of the harness itself. Bugs are planted one at a time, and each must be caught. Harmless changes
//! are planted too, and none may be reported as a bug.
//!
//! This module requires the `mutants` feature. A build without that feature contains no planted bugs.

mod known;

use std::fmt;
use std::sync::Arc;

use cluster::sim;
use rayon::iter::{IndexedParallelIterator, IntoParallelIterator, ParallelIterator};

use crate::checkers::guarantee::Guarantee;
use crate::implementation::{Implementation, World};
use crate::implementations;
use crate::run::{Options, run};
use crate::scenario::{self, Scenario};
use crate::search;
use crate::suite::SPAN;

/// A planted bug or harmless change, with the implementation that contains it.
#[derive(Clone, Debug)]
pub struct Planted {
    /// The location: a pattern's crate, or `world` for the simulator.
    pub place: &'static str,
    /// The name of the bug.
    pub name: String,
    /// The implementation with the bug enabled.
    pub implementation: Implementation,
}

/// The run that caught a bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Caught {
    /// The name of the scenario.
    pub scenario: &'static str,
    /// The violated guarantee.
    pub guarantee: Guarantee,
    /// The number of seeds tried, including the seed that caught the bug.
    pub seeds: u64,
}

impl fmt::Display for Planted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.place, self.name)
    }
}

/// Returns every planted bug, except those that only [drills](crate::drills::planted) reach.
pub fn all() -> Vec<Planted> {
    let bullies = bully::Mutant::ALL.map(bully);
    let is_listed = |it: &raft::Mutant| known::scenario("raft", &format!("{it:?}")).is_some();
    let rafts = raft::Mutant::judged().chain(raft::Mutant::OWN.into_iter().filter(is_listed));
    let rafts = rafts.map(raft);
    let locks = dlock::Mutant::ALL.map(dlock);
    let stores = quorum::Mutant::judged().map(quorum);
    let worlds = sim::Mutant::ALL.map(world);
    let mutants = bullies.into_iter().chain(rafts).chain(locks).chain(stores).chain(worlds);
    mutants.chain(bugs()).collect()
}

/// Returns the variants of the `Bug` enums, each in the configuration that the ordinary suite runs.
fn bugs() -> impl Iterator<Item = Planted> {
    use implementations::{bully as elections, dlock as locks, quorum as stores, raft as logs};
    let bullies = bully::Bug::ALL.iter().map(|&bug| {
        planted("bully", bug, elections::with(bully::Config::default().plant_bug(bug)))
    });
    let rafts = raft::Bug::ALL.iter().map(|&bug| {
        use raft::Bug::{
            CommitsWithoutOutputs, CompactsBeforeCommit, WatchHidesCompaction, WatchRepeatsRetries,
        };
        let implementation = match bug {
            CommitsWithoutOutputs
            | CompactsBeforeCommit
            | WatchHidesCompaction
            | WatchRepeatsRetries => logs::durable::with(move |config| config.plant_bug(bug)),
            _ => logs::with(logs::config().with_lease(logs::DRIFT_PPM).plant_bug(bug)),
        };
        planted("raft", bug, implementation)
    });
    let dlocks = dlock::Bug::ALL
        .iter()
        .map(|&bug| planted("dlock", bug, locks::with(locks::config().plant_bug(bug))));
    let quorums = quorum::Bug::ALL.iter().map(|&bug| {
        use quorum::Bug::{
            ForwardsFirstOfBatch, MergesSiblingsOnlyToRepair, SiblingReadsClaimLinearizable,
        };
        let config = stores::config().plant_bug(bug);
        let implementation = match bug {
            ForwardsFirstOfBatch => stores::across(config),
            MergesSiblingsOnlyToRepair | SiblingReadsClaimLinearizable => {
                stores::siblings_with(config.with_speculative_reads(true))
            }
            _ => stores::with(config),
        };
        planted("quorum", bug, implementation)
    });
    let all = bullies.chain(rafts).chain(dlocks).chain(quorums);
    all.filter(|it| !crate::drills::bugs::needs_drill(it.place, &it.name))
}

/// Returns the harmless changes, which violate no guarantee.
pub fn harmless() -> Vec<Planted> {
    let bullies = bully::Mutant::HARMLESS.map(bully);
    let rafts = raft::Mutant::HARMLESS.map(raft);
    let locks = dlock::Mutant::HARMLESS.map(dlock);
    let stores = quorum::Mutant::HARMLESS.map(quorum);
    bullies.into_iter().chain(rafts).chain(locks).chain(stores).collect()
}

fn planted(
    place: &'static str,
    mutant: impl fmt::Debug,
    implementation: Implementation,
) -> Planted {
    Planted { place, name: format!("{mutant:?}"), implementation }
}

fn bully(mutant: bully::Mutant) -> Planted {
    use bully::Mutant::{CoordinatorFromLowerId, TwoLeadersKeptAfterHealing};
    let config = bully::Config::default().plant(mutant);
    let implementation = match mutant {
        CoordinatorFromLowerId | TwoLeadersKeptAfterHealing => {
            implementations::bully::textbook_with(config)
        }
        _ => implementations::bully::with(config),
    };
    planted("bully", mutant, implementation)
}

fn raft(mutant: raft::Mutant) -> Planted {
    use implementations::raft::{DRIFT_PPM, config, with, witnessed_with};
    use raft::Mutant::{
        AnyNumberOfWitnesses, BacksOffForEver, ChangesBeforeNoop, ChangesTwiceAtOnce,
        CheckpointForgetsTail, CheckpointForgetsVote, ForgetsConfiguration, HeartbeatsTwiceAsOften,
        KeepsTruncatedConfiguration, LaterCheckpointsForgetTail, LeaseNeverEnds, NoopTwice,
        StaysJoint, WitnessStands, WitnessVotesForAll, WitnessesBeforeDisks, WitnessesFirst,
    };
    let config = match mutant {
        AnyNumberOfWitnesses | WitnessStands | WitnessVotesForAll | WitnessesBeforeDisks
        | WitnessesFirst => {
            let config = config().with_lease(DRIFT_PPM).plant(mutant);
            return planted("raft", mutant, witnessed_with(config));
        }
        _ if raft::Mutant::OWN.contains(&mutant) => config().with_lease(DRIFT_PPM),
        BacksOffForEver
        | ChangesBeforeNoop
        | ChangesTwiceAtOnce
        | CheckpointForgetsTail
        | CheckpointForgetsVote
        | ForgetsConfiguration
        | KeepsTruncatedConfiguration
        | LaterCheckpointsForgetTail
        | LeaseNeverEnds
        | StaysJoint => config().with_lease(DRIFT_PPM),
        // Harmless changes need a configuration that meets every claim. With only the paper's elections, a removed node
        // may depose leader after leader (§4.2.3 of the thesis).
        HeartbeatsTwiceAsOften | NoopTwice => config().with_lease(DRIFT_PPM),
        // Bugs in the core algorithm are easiest to find with frequent elections and without snapshots that would mask
        // them.
        _ => {
            let never = u64::MAX;
            config().with_textbook_elections().with_snapshot_every(never).with_snapshot_bytes(never)
        }
    };
    planted("raft", mutant, with(config.plant(mutant)))
}

fn dlock(mutant: dlock::Mutant) -> Planted {
    let config = match mutant {
        dlock::Mutant::SnapshotForgetsToken
        | dlock::Mutant::SnapshotForgetsEnded
        | dlock::Mutant::RenewalShortens
        | dlock::Mutant::LeaseInherited => implementations::dlock::config(),
        _ => dlock::Config::default(),
    };
    planted("dlock", mutant, implementations::dlock::with(config.plant(mutant)))
}

fn quorum(mutant: quorum::Mutant) -> Planted {
    use implementations::quorum::{across, cells_with, config, latest_with, siblings_with, with};
    use quorum::Mutant::{
        AcceptsBelowPromise, AcceptsSuperseded, AnswersForwarder, CountsCopies, FetchesNoPromises,
        ForgetsBeforeDurable, ForgetsOwnSiblings, KeepsNewerSiblings, LocalCountsAll,
        PromisesBeforeDurable, RepeatsChanges, RewriteForgetsEarlierLives, RewriteForgetsHints,
        RewriteForgetsPromises,
    };
    let usual = quorum::Config::default().plant(mutant);
    let implementation = match mutant {
        AnswersForwarder | LocalCountsAll => across(usual),
        AcceptsBelowPromise
        | CountsCopies
        | FetchesNoPromises
        | PromisesBeforeDurable
        | RepeatsChanges
        | RewriteForgetsPromises => cells_with(config().plant(mutant)),
        AcceptsSuperseded => latest_with(usual),
        ForgetsOwnSiblings | KeepsNewerSiblings => siblings_with(usual),
        ForgetsBeforeDurable | RewriteForgetsHints | RewriteForgetsEarlierLives => {
            with(config().plant(mutant))
        }
        _ => with(usual),
    };
    planted("quorum", mutant, implementation)
}

/// Plants a bug in the simulator and runs `raft` on it. Because `raft` would detect skipped damage by itself, that bug
/// runs under a `quorum` store that keeps its records and trusts its disks.
fn world(mutant: sim::Mutant) -> Planted {
    let sound = match mutant {
        sim::Mutant::SkipsDamage => {
            implementations::quorum::with(quorum::Config::default().trusting_disks())
        }
        _ => implementations::raft::raft(),
    };
    let start = Arc::clone(&sound.start);
    let start = move |setting: &crate::implementation::Setting| {
        let mut setting = setting.clone();
        setting.sim = setting.sim.plant(mutant);
        start(&setting)
    };
    planted("world", mutant, Implementation { start: Arc::new(start), ..sound })
}

/// Runs `scenario` with up to `seeds` seeds, starting at `base`. Returns the first run that violates a claim.
pub fn hunt(planted: &Planted, scenario: &Scenario, base: u64, seeds: u64) -> Option<Caught> {
    Vec::from_iter(0..seeds).into_par_iter().by_exponential_blocks().find_map_first(|nth| {
        let options =
            Options { world: World::Sim, seed: base + nth, nodes: None, span: SPAN, trace: false };
        let report = run(&planted.implementation, scenario, &options).ok()?;
        let claims = planted.implementation.claims;
        let broken = report.violations.iter().find(|it| claims.contains(&it.guarantee))?;
        Some(Caught { scenario: scenario.name, guarantee: broken.guarantee, seeds: nth + 1 })
    })
}

/// Hunts with up to `seeds` seeds from each of [`BASES`], and returns the hunt with the median number of seeds. Returns
/// `None` if any hunt misses the bug.
fn median(planted: &Planted, scenario: &Scenario, seeds: u64) -> Option<Caught> {
    let hunts = BASES.iter().map(|&base| hunt(planted, scenario, base, seeds));
    let mut hunts = hunts.collect::<Option<Vec<_>>>()?;
    hunts.sort_by_key(|caught| caught.seeds);
    Some(hunts[hunts.len() / 2])
}

/// Returns the scenarios that planted changes are tested with.
fn scenarios() -> impl Iterator<Item = &'static Scenario> {
    scenario::ALL.iter().filter(|scenario| scenario.beyond.is_none())
}

/// Finds the scenario that catches `planted` with the fewest seeds, measured as the median of several hunts with at
/// most [`SEEDS`] seeds each.
pub fn scan(planted: &Planted) -> Option<Caught> {
    let caught = scenarios().filter_map(|scenario| median(planted, scenario, SEEDS));
    caught.min_by_key(|caught| caught.seeds)
}

/// The number of seeds within which a bug must be caught. An ordinary run uses as many per implementation and scenario.
pub const SEEDS: u64 = 200;
/// The first seed of each hunt. Several hunts ensure that a bug is not caught only by a lucky seed.
const BASES: [u64; 3] = [1, 10_001, 20_001];

/// The result of testing a planted change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The change was reported as a bug.
    Caught {
        /// The method that detected the change.
        by: Detector,
        /// The number of seeds needed, as the median of several hunts. It is 1 for an exhaustive search.
        seeds: u64,
    },
    /// The change was not detected.
    Missed,
}

impl Verdict {
    fn by_suite(Caught { scenario, guarantee, seeds }: Caught) -> Self {
        Self::Caught { by: Detector::Suite { scenario, guarantee }, seeds }
    }
}

/// The method that caught a bug.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Detector {
    /// The fault-injection suite.
    Suite {
        /// The name of the scenario.
        scenario: &'static str,
        /// The violated guarantee.
        guarantee: Guarantee,
    },
    /// An exhaustive search of all schedules.
    Exhaustive {
        /// The name of the search.
        run: &'static str,
        /// The violated invariant.
        invariant: &'static str,
    },
}

/// Checks that the scenario listed for `planted` catches it within [`SEEDS`] seeds from each of several starting seeds.
/// If no scenario is listed, uses the exhaustive search instead.
pub fn judge(planted: &Planted) -> Verdict {
    let Some(scenario) = known::scenario(planted.place, &planted.name) else {
        return search(planted);
    };
    let scenario = Scenario::named(scenario).expect("the known scenarios exist");
    median(planted, &scenario, SEEDS).map_or(Verdict::Missed, Verdict::by_suite)
}

/// Checks whether an exhaustive search of all schedules finds `planted`.
fn search(planted: &Planted) -> Verdict {
    match search::hunt(planted.place, &planted.name) {
        Some((run, invariant)) => {
            Verdict::Caught { by: Detector::Exhaustive { run, invariant }, seeds: 1 }
        }
        None => Verdict::Missed,
    }
}

/// Checks whether any scenario reports the harmless change `planted` as a bug.
pub fn judge_harmless(planted: &Planted) -> Verdict {
    let caught = scenarios().find_map(|scenario| hunt(planted, scenario, 1, SEEDS / 10));
    caught.map_or(Verdict::Missed, Verdict::by_suite)
}
