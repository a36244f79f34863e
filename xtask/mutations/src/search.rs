//! Finds a check that catches each mutation.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::Context;
use launcher::say;

use crate::checks::{Check, Outcome};

/// The number of runs in which a real-time check must fail before the failure counts.
const ATTEMPTS: usize = 3;
/// The number of checks that a mutation must survive before it is active in the first run of each further check.
const VETERAN_MIN: usize = 12;
/// The time after which that first run is repeated without mutations.
const FIRST_RUN_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) enum Verdict {
    Caught(Check),
    Missed,
    /// No check executes the mutated code.
    Unreached,
}

/// A check that has passed.
pub(crate) struct Baseline {
    check: Check,
    /// The time after which a mutation counts as a hang.
    timeout: Duration,
}

/// The state of the search for one mutation.
#[derive(Default)]
struct Progress {
    caught_by: Option<Check>,
    /// The number of checks that have reached the mutation, and passed.
    survived: usize,
    /// Only mutations of one lane run together. Some mutations are harmless alone, but fail every check together.
    lane: usize,
}

#[derive(Default)]
struct Search {
    progress: Mutex<BTreeMap<usize, Progress>>,
}

/// Runs `checks`, and then repeats them with the mutations that they reach. Returns the verdicts for those.
pub(crate) fn switched(
    checks: &[Check],
) -> anyhow::Result<(Vec<Baseline>, BTreeMap<usize, Verdict>)> {
    let search = Search::default();
    let started = AtomicUsize::new(1);
    let baselines = in_parallel(checks, |check| {
        let number = started.fetch_add(1, Ordering::Relaxed);
        if number.is_multiple_of(100) {
            say!("── check {number} of {}", checks.len())?;
        }
        search.try_check(check)
    })?;
    let progress = std::mem::take(&mut *search.progress());
    let verdicts = progress
        .into_iter()
        .map(|(id, it)| (id, it.caught_by.map_or(Verdict::Missed, Verdict::Caught)));
    Ok((baselines.into_iter().flatten().collect(), verdicts.collect()))
}

/// Runs the checks on a build with one mutation without a switch.
pub(crate) fn applied(baselines: &[Baseline]) -> anyhow::Result<Verdict> {
    let caught_by = std::sync::OnceLock::new();
    in_parallel(baselines, |baseline| {
        if caught_by.get().is_none() && baseline.fails(&[])? {
            let _ = caught_by.set(baseline.check.clone());
        }
        Ok(())
    })?;
    Ok(caught_by.into_inner().map_or(Verdict::Missed, Verdict::Caught))
}

impl Baseline {
    fn fails(&self, active: &[usize]) -> anyhow::Result<bool> {
        for _ in 0..if self.check.is_real_time() { ATTEMPTS } else { 1 } {
            if self.check.run(active, self.timeout)?.has_passed {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Search {
    fn progress(&self) -> MutexGuard<'_, BTreeMap<usize, Progress>> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `check` to learn which mutations it reaches. Returns `None` if it fails without a mutation.
    ///
    /// Most checks catch none of the mutations that have survived many others. These are therefore active at first, which
    /// saves a run. If the check passes, they are left out of the reached mutations.
    fn run_first(&self, check: &Check) -> anyhow::Result<Option<Outcome>> {
        let is_veteran =
            |it: &Progress| it.caught_by.is_none() && it.lane == 0 && it.survived >= VETERAN_MIN;
        let veterans =
            Vec::from_iter(self.progress().iter().filter(|it| is_veteran(it.1)).map(|it| *it.0));
        if !veterans.is_empty() {
            let mut outcome = check.run(&veterans, FIRST_RUN_TIMEOUT)?;
            if outcome.has_passed {
                outcome.reached.retain(|id| !veterans.contains(id));
                return Ok(Some(outcome));
            }
        }
        let mut attempts = (0..ATTEMPTS).map(|_| check.run(&[], Duration::MAX));
        attempts.find(|it| !it.as_ref().is_ok_and(|it| !it.has_passed)).transpose()
    }

    fn try_check(&self, check: &Check) -> anyhow::Result<Option<Baseline>> {
        let Some(outcome) = self.run_first(check)? else {
            say!("skipped, because it fails without a mutation: {check}")?;
            return Ok(None);
        };
        let timeout = 5 * outcome.elapsed + Duration::from_secs(10);
        let baseline = Baseline { check: check.clone(), timeout };
        let mut open = Vec::from_iter(outcome.reached.iter().filter_map(|&id| {
            let mut all = self.progress();
            let progress = all.entry(id).or_default();
            progress.caught_by.is_none().then_some((progress.lane, progress.survived, id))
        }));
        open.sort_unstable();
        // Mutations that have survived many checks will probably survive this one, so they run together.
        while let Some(&(lane, survived, _)) = open.first() {
            let size = open.partition_point(|it| it.0 == lane).min(survived * survived / 2 + 1);
            self.try_group(&baseline, &Vec::from_iter(open.drain(..size).map(|it| it.2)))?;
        }
        Ok(Some(baseline))
    }

    /// Runs a check with all of `group`. If it fails, divides the group until single mutations remain, and returns `true`.
    fn try_group(&self, baseline: &Baseline, group: &[usize]) -> anyhow::Result<bool> {
        let is_open = |id: &usize| self.progress()[id].caught_by.is_none();
        let group = Vec::from_iter(group.iter().copied().filter(is_open));
        if group.is_empty() || !baseline.fails(&group)? {
            group.iter().for_each(|&id| self.progress().entry(id).or_default().survived += 1);
            return Ok(false);
        }
        if let [id] = group[..] {
            if baseline.fails(&[])? {
                say!("skipped, because it fails without a mutation: {}", baseline.check)?;
                return Ok(true);
            }
            self.progress().entry(id).or_default().caught_by = Some(baseline.check.clone());
            say!("mutation {id} fails `{}`", baseline.check)?;
            return Ok(true);
        }
        let (first, second) = group.split_at(group.len() / 2);
        let failed = [self.try_group(baseline, first)?, self.try_group(baseline, second)?];
        if failed == [false; 2] && group.iter().all(is_open) {
            // The shortest failing prefix ends with a mutation that takes part in the conflict.
            let (mut passing, mut failing) = (first.len(), group.len());
            while failing - passing > 1 {
                let middle = passing.midpoint(failing);
                *if baseline.fails(&group[..middle])? { &mut failing } else { &mut passing } =
                    middle;
            }
            self.progress().entry(group[passing]).or_default().lane += 1;
        }
        Ok(true)
    }
}

/// Calls `work` for each of `items`, on one thread per processor. Returns the results in the order of `items`.
fn in_parallel<T: Sync, R: Send>(
    items: &[T],
    work: impl Fn(&T) -> anyhow::Result<R> + Sync,
) -> anyhow::Result<Vec<R>> {
    let next = AtomicUsize::new(0);
    let worker = |processor: usize| {
        pin(processor);
        let indices = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        let results = indices.map_while(|index| Some((index, work(items.get(index)?))));
        let stop_on_error = |it: &(usize, anyhow::Result<R>)| {
            next.fetch_max(if it.1.is_err() { items.len() } else { 0 }, Ordering::Relaxed);
        };
        Vec::from_iter(results.inspect(stop_on_error))
    };
    let results = thread::scope(|scope| {
        let processors = 0..thread::available_parallelism().map_or(1, usize::from);
        let workers = Vec::from_iter(processors.map(|it| scope.spawn(move || worker(it))));
        workers.into_iter().map(|it| it.join().ok()).collect::<Option<Vec<_>>>()
    });
    BTreeMap::from_iter(results.context("a worker panicked")?.into_iter().flatten())
        .into_values()
        .collect()
}

/// Restricts the current thread and its children to one processor, so that each check uses one thread.
fn pin(processor: usize) {
    #[cfg(target_os = "linux")]
    if let Ok(allowed) = rustix::thread::sched_getaffinity(None) {
        let mut one = rustix::thread::CpuSet::new();
        let processors = (0..rustix::thread::CpuSet::MAX_CPU).filter(|&it| allowed.is_set(it));
        processors.skip(processor).take(1).for_each(|it| one.set(it));
        let _ = rustix::thread::sched_setaffinity(None, &one);
    }
    let _ = processor;
}
