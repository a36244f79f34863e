//! A parallel breadth-first search over a state space.
//!
//! For each visited state, the search keeps only the fingerprint and the step that first reached the state. Full states
//! are kept only for the current level. A counterexample is reconstructed by replaying from the start, and is a
//! shortest counterexample because levels are searched in order.
//!
//! The result does not depend on the number of threads: workers compute the successors of a block in parallel, and a
//! single thread merges the results in order.

#![allow(clippy::disallowed_methods, reason = "the search runs in real time")]

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::hash::{BuildHasherDefault, Hasher};
use std::num::NonZero;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use crate::Rng;

/// A state space, defined by an initial state and the choices enabled in each state.
///
/// **Two states with equal fingerprints must behave identically**: their successors must have the same fingerprints and
/// the same violations. [`Limits::audit`] tests this requirement.
pub trait Space: Sync {
    /// A state, which should be cheap to clone.
    type State: Clone + Send + Sync;
    /// A transition out of a state.
    type Choice;

    /// Returns the initial state.
    ///
    /// # Errors
    /// Returns the violation if a property fails in the initial state.
    fn start(&self) -> Result<Self::State, Broken>;

    /// Returns the transitions enabled in `state`, in a deterministic order. A terminal state has none.
    fn choices(&self, state: &Self::State) -> Vec<Self::Choice>;

    /// Returns the successor of `state` under `choice`, which must come from [`choices`](Space::choices).
    ///
    /// # Errors
    /// Returns the violation if a property fails in the successor.
    fn take(&self, state: &Self::State, choice: &Self::Choice) -> Result<Self::State, Broken>;

    /// Returns the fingerprint of `state`. The hash must be well distributed, because a collision silently skips
    /// states.
    fn fingerprint(&self, state: &Self::State) -> u128;

    /// Checks a terminal state.
    ///
    /// # Errors
    /// Returns the violation if a property that must hold in terminal states fails.
    fn end(&self, _state: &Self::State) -> Result<(), Broken> {
        Ok(())
    }

    /// Returns a human-readable description of taking `choice` in `state`.
    fn describe(&self, state: &Self::State, choice: &Self::Choice) -> String;
}

/// A violation of a property.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{guarantee}: {what}")]
pub struct Broken {
    /// The name of the violated property.
    pub guarantee: &'static str,
    /// A description of the violation.
    pub what: String,
}

/// The resource limits and options of a search.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The maximum number of distinct states. Checked after each block, so the search may exceed the limit.
    pub states: usize,
    /// The maximum number of steps from the initial state.
    pub depth: u32,
    /// The number of worker threads, or 0 for a thread per core.
    pub workers: usize,
    /// The settings for auditing fingerprints, or `None` to disable the audit.
    pub audit: Option<Audit>,
}

impl Default for Limits {
    /// Returns limits of ten million states and unlimited depth, using all cores and no audit.
    fn default() -> Self {
        Self { states: 10_000_000, depth: u32::MAX, workers: 0, audit: None }
    }
}

/// Settings for checking that states with equal fingerprints really are equivalent.
///
/// The search stores a sample of the states. When another state has the same fingerprint as a sampled state, the audit
/// runs the same random walk from both. At each step, the successors of both states must have the same fingerprints.
#[derive(Clone, Debug)]
pub struct Audit {
    /// The sampling rate: 1 in `one_in` fingerprints is sampled.
    pub one_in: u64,
    /// The maximum number of pairs to compare.
    pub pairs: u64,
    /// The length of the random walk for each pair.
    pub steps: u32,
}

/// The result and statistics of a search.
#[derive(Clone, Debug)]
pub struct Report {
    /// The number of distinct states, including the initial state.
    pub distinct: u64,
    /// The number of states generated, including duplicates.
    pub generated: u64,
    /// The greatest distance from the initial state to a visited state, in steps.
    pub depth: u32,
    /// The number of states in the largest level.
    pub widest: u64,
    /// The number of terminal states.
    pub ends: u64,
    /// The number of pairs of states that the [`Audit`] compared.
    pub audited: u64,
    /// The duration of the search.
    pub elapsed: Duration,
    /// The outcome of the search.
    pub verdict: Verdict,
}

impl Report {
    /// Returns the number of distinct states visited per second.
    pub fn rate(&self) -> f64 {
        self.distinct as f64 / self.elapsed.as_secs_f64().max(1e-9)
    }

    /// Returns the counterexample, if the search found a violation.
    pub fn counterexample(&self) -> Option<&Counterexample> {
        match &self.verdict {
            Verdict::Broken(counterexample) => Some(counterexample),
            Verdict::Exhausted | Verdict::Stopped | Verdict::Unsound(_) => None,
        }
    }
}

/// The outcome of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Every state within the bounds was reached, and every property holds in all of them.
    Exhausted,
    /// The search reached a limit. All properties hold in the states visited so far.
    Stopped,
    /// A property is violated, as the counterexample shows.
    Broken(Counterexample),
    /// Two states have the same fingerprint but behave differently, as the message describes. The fingerprints omit
    /// relevant state, so the search proves nothing.
    Unsound(String),
}

/// A shortest path to a violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counterexample {
    /// The violation.
    pub broken: Broken,
    /// The descriptions of the steps that lead to the violation, in order.
    pub steps: Vec<String>,
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, step) in self.steps.iter().enumerate() {
            writeln!(f, "{:4}. {step}", number + 1)?;
        }
        write!(f, "  ⇒   {}", self.broken)
    }
}

/// Explores `space` within `limits`.
pub fn search<S: Space>(space: &S, limits: &Limits) -> Report {
    let begun = Instant::now();
    let mut search = Search::new(space, limits);
    let verdict = search.run();
    Report { elapsed: begun.elapsed(), verdict, ..search.report }
}

/// The number of states that a worker takes at a time. `BLOCK` is the number of states expanded between merges.
const CHUNK: usize = 128;
const BLOCK: usize = 64 * CHUNK;

/// The transition by which a state was first reached.
#[derive(Clone, Copy)]
struct Origin {
    parent: u32,
    choice: u16,
}

struct Search<'a, S: Space> {
    space: &'a S,
    limits: &'a Limits,
    visited: HashSet<u128, BuildHasherDefault<Mixed>>,
    /// The origin of each state, in order of discovery.
    origins: Vec<Origin>,
    samples: HashMap<u128, S::State, BuildHasherDefault<Mixed>>,
    report: Report,
}

/// The result of expanding a chunk of states.
struct Found<T> {
    /// The successors not visited before this block, as (parent, choice, fingerprint, state).
    fresh: Vec<(u32, u16, u128, T)>,
    /// The successors that were already visited and are sampled for the audit.
    twins: Vec<(u128, T)>,
    generated: u64,
    ends: u64,
    /// The first violation, with the state number and the choice. The choice is `None` if a terminal check failed.
    broken: Option<(u32, Option<u16>, Broken)>,
}

impl<'a, S: Space> Search<'a, S> {
    fn new(space: &'a S, limits: &'a Limits) -> Self {
        let report = Report {
            distinct: 0,
            generated: 0,
            depth: 0,
            widest: 0,
            ends: 0,
            audited: 0,
            elapsed: Duration::ZERO,
            verdict: Verdict::Exhausted,
        };
        Self {
            space,
            limits,
            visited: HashSet::default(),
            origins: Vec::new(),
            samples: HashMap::default(),
            report,
        }
    }

    fn run(&mut self) -> Verdict {
        let first = match self.space.start() {
            Ok(first) => first,
            Err(broken) => return Verdict::Broken(Counterexample { broken, steps: Vec::new() }),
        };
        self.visited.insert(self.space.fingerprint(&first));
        self.origins.push(Origin { parent: 0, choice: 0 });
        (self.report.distinct, self.report.generated) = (1, 1);
        let mut level = vec![(0, first)];
        loop {
            self.report.widest = self.report.widest.max(level.len() as u64);
            if self.report.depth >= self.limits.depth {
                return Verdict::Stopped;
            }
            let mut next = Vec::new();
            for block in level.chunks(BLOCK) {
                if let Some(verdict) = self.merge(self.expand(block), &mut next) {
                    return verdict;
                }
                if self.visited.len() >= self.limits.states {
                    return Verdict::Stopped;
                }
            }
            if next.is_empty() {
                return Verdict::Exhausted;
            }
            self.report.depth += 1;
            level = next;
        }
    }

    /// Computes the successors of the states in `block`, preserving their order.
    fn expand(&self, block: &[(u32, S::State)]) -> Vec<Found<S::State>> {
        let cores = || std::thread::available_parallelism().map_or(1, NonZero::get);
        let workers = if self.limits.workers == 0 { cores() } else { self.limits.workers };
        let chunks: Vec<&[(u32, S::State)]> = block.chunks(CHUNK).collect();
        if workers == 1 || chunks.len() == 1 {
            return chunks.into_iter().map(|chunk| self.expand_chunk(chunk)).collect();
        }
        let found: Vec<_> = chunks.iter().map(|_| OnceLock::new()).collect();
        in_parallel(workers, chunks.len(), &|place| {
            found[place].get_or_init(|| self.expand_chunk(chunks[place]));
        });
        found.into_iter().filter_map(OnceLock::into_inner).collect()
    }

    fn expand_chunk(&self, chunk: &[(u32, S::State)]) -> Found<S::State> {
        let mut found =
            Found { fresh: Vec::new(), twins: Vec::new(), generated: 0, ends: 0, broken: None };
        for (number, state) in chunk {
            let choices = self.space.choices(state);
            if choices.is_empty() {
                found.ends += 1;
                if let Err(broken) = self.space.end(state) {
                    found.broken = Some((*number, None, broken));
                    return found;
                }
            }
            for (place, choice) in choices.iter().enumerate() {
                let place = u16::try_from(place).expect("fewer choices than 65536");
                found.generated += 1;
                let next = match self.space.take(state, choice) {
                    Ok(next) => next,
                    Err(broken) => {
                        found.broken = Some((*number, Some(place), broken));
                        return found;
                    }
                };
                let print = self.space.fingerprint(&next);
                if !self.visited.contains(&print) {
                    found.fresh.push((*number, place, print, next));
                } else if self.is_sampled(print) {
                    found.twins.push((print, next));
                }
            }
        }
        found
    }

    /// Merges the workers' results in order. Returns a verdict if the search is over.
    fn merge(
        &mut self,
        found: Vec<Found<S::State>>,
        next: &mut Vec<(u32, S::State)>,
    ) -> Option<Verdict> {
        for found in found {
            self.report.generated += found.generated;
            self.report.ends += found.ends;
            for (parent, choice, print, state) in found.fresh {
                let sampled = self.is_sampled(print);
                if self.visited.insert(print) {
                    self.report.distinct += 1;
                    let number = u32::try_from(self.origins.len()).expect("fewer than 2^32 states");
                    self.origins.push(Origin { parent, choice });
                    if sampled {
                        self.samples.insert(print, state.clone());
                    }
                    next.push((number, state));
                } else if sampled && let Err(why) = self.audit(print, state) {
                    return Some(Verdict::Unsound(why));
                }
            }
            for (print, twin) in found.twins {
                if let Err(why) = self.audit(print, twin) {
                    return Some(Verdict::Unsound(why));
                }
            }
            if let Some((number, choice, broken)) = found.broken {
                let steps = self.way_to(number, choice);
                self.report.depth += u32::from(choice.is_some());
                return Some(Verdict::Broken(Counterexample { broken, steps }));
            }
        }
        None
    }

    /// Describes the path to state `number`, followed by the choice `last`, if given.
    fn way_to(&self, number: u32, last: Option<u16>) -> Vec<String> {
        let mut choices: Vec<u16> = last.into_iter().collect();
        let mut at = number;
        while at != 0 {
            let Origin { parent, choice } = self.origins[at as usize];
            choices.push(choice);
            at = parent;
        }
        let mut state = self.space.start().expect("it started before");
        let mut steps = Vec::new();
        for place in choices.into_iter().rev() {
            let choice = &self.space.choices(&state)[usize::from(place)];
            steps.push(self.space.describe(&state, choice));
            match self.space.take(&state, choice) {
                Ok(next) => state = next,
                Err(_) => break,
            }
        }
        steps
    }
}

/// Calls `task` with each index below `count`, on `workers` threads.
fn in_parallel(workers: usize, count: usize, task: &(dyn Fn(usize) + Sync)) {
    let next = AtomicUsize::new(0);
    let claim = || Some(next.fetch_add(1, Ordering::Relaxed)).filter(|&index| index < count);
    let work = || std::iter::from_fn(claim).for_each(task);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        threads.into_iter().for_each(|thread| thread.join().expect("the property panicked"));
    });
}

// Auditing.
impl<S: Space> Search<'_, S> {
    fn is_sampled(&self, print: u128) -> bool {
        let Some(audit) = &self.limits.audit else { return false };
        self.report.audited < audit.pairs
            && ((print >> 64) as u64).is_multiple_of(audit.one_in.max(1))
    }

    /// Compares two states with the same fingerprint by running the same random walk from both.
    fn audit(&mut self, print: u128, twin: S::State) -> Result<(), String> {
        let (Some(audit), Some(first)) = (&self.limits.audit, self.samples.get(&print)) else {
            return Ok(());
        };
        if self.report.audited >= audit.pairs {
            return Ok(());
        }
        self.report.audited += 1;
        let mut rng = Rng::from_seed(self.report.audited);
        let mut pair = (first.clone(), twin);
        for step in 0..audit.steps {
            let (ours, theirs) = (self.follow(&pair.0), self.follow(&pair.1));
            let prints = |follow: &[Followed<S::State>]| -> Vec<_> {
                follow.iter().map(|followed| followed.print).collect()
            };
            if let Some(place) = (0..ours.len().max(theirs.len()))
                .find(|&i| prints(&ours).get(i) != prints(&theirs).get(i))
            {
                let tell = |follow: &[Followed<S::State>]| {
                    follow.get(place).map_or("nothing".to_owned(), |it| it.what.clone())
                };
                return Err(format!(
                    "two states with equal fingerprints diverge after {step} steps: {} / {}",
                    tell(&ours),
                    tell(&theirs)
                ));
            }
            let sound = |follow: Vec<Followed<S::State>>| -> Vec<S::State> {
                follow.into_iter().filter_map(|followed| followed.state).collect()
            };
            let (mut ours, mut theirs) = (sound(ours), sound(theirs));
            if ours.is_empty() {
                return Ok(());
            }
            let place = rng.index(ours.len());
            pair = (ours.swap_remove(place), theirs.swap_remove(place));
        }
        Ok(())
    }

    /// Returns all successors of `state`, sorted by fingerprint.
    fn follow(&self, state: &S::State) -> Vec<Followed<S::State>> {
        let choices = self.space.choices(state);
        let mut follow: Vec<_> = choices
            .iter()
            .map(|choice| {
                let what = self.space.describe(state, choice);
                match self.space.take(state, choice) {
                    Ok(next) => Followed {
                        print: Ok(self.space.fingerprint(&next)),
                        what,
                        state: Some(next),
                    },
                    Err(broken) => Followed { print: Err(broken.guarantee), what, state: None },
                }
            })
            .collect();
        follow.sort_by(|a, b| a.print.cmp(&b.print));
        follow
    }
}

/// A successor state in an audit.
struct Followed<T> {
    print: Result<u128, &'static str>,
    what: String,
    state: Option<T>,
}

/// A pass-through hasher for keys that are already hashes.
#[derive(Default)]
pub(super) struct Mixed(u64);

impl Hasher for Mixed {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _bytes: &[u8]) {
        unreachable!("only for fingerprints");
    }

    fn write_u128(&mut self, value: u128) {
        self.0 = value as u64;
    }
}
