//! Retries vacuous real-time runs.
//!
//! On a busy machine, even a correct cluster may serve too few calls or fail to start in time.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use super::{Cell, Verdict};
use crate::run::NoRun;

/// The maximum number of retries. Each retry lasts twice as long as the previous attempt.
const RETRIES: u32 = 2;
/// The interval at which the scheduling delay is sampled.
const SAMPLE: Duration = Duration::from_millis(10);
/// The scheduling delay at which the machine counts as busy. It equals the default heartbeat interval.
const BUSY: Duration = Duration::from_millis(50);

/// Runs `work`, and returns its result with the longest wake-up delay that a sleeping thread observed meanwhile.
pub(super) fn with_delay<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let sampler = scope.spawn(move || {
            let mut longest = Duration::ZERO;
            loop {
                let start = Instant::now();
                let woken = ended.recv_timeout(SAMPLE);
                longest = longest.max(start.elapsed().saturating_sub(SAMPLE));
                if woken != Err(RecvTimeoutError::Timeout) {
                    return longest;
                }
            }
        });
        let result = work();
        drop(running);
        (result, sampler.join().expect("the sampler does not panic"))
    })
}

fn cause(delay: Duration) -> String {
    let millis = delay.as_millis();
    match delay >= BUSY {
        true => format!("the machine was busy (threads woke up to {millis} ms late)"),
        false => format!("the machine may have been busy (threads woke at most {millis} ms late)"),
    }
}

/// Retries the run of `cell` while it is vacuous, and passes each reason to `note`. A run that violated a claim is
/// never retried.
///
/// `delay` is the scheduling delay during the first run. `run` executes a new run with the given fault phase duration.
pub(super) fn until_judged(
    mut cell: Cell,
    mut delay: Duration,
    run: impl Fn(Duration) -> Result<Cell, NoRun>,
    note: &dyn Fn(&str),
) -> Result<Cell, NoRun> {
    for _ in 0..RETRIES {
        let Verdict::Vacuous { why, .. } = &cell.verdict else { return Ok(cell) };
        let Cell { implementation, scenario, world, span, .. } = cell;
        let (why, cause) = (why.lines().next().unwrap_or_default(), cause(delay));
        note(&format!("retrying {implementation} × {scenario} × {world}: {why}; {cause}"));
        let again;
        (again, delay) = with_delay(|| run(2 * span));
        cell = again?;
    }
    if let Verdict::Vacuous { why, .. } = &mut cell.verdict {
        let end = why.find('\n').unwrap_or(why.len());
        why.insert_str(end, &format!("; in {} attempts, {}", RETRIES + 1, cause(delay)));
    }
    Ok(cell)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_cause_blames_a_busy_machine_only_after_a_long_scheduling_delay() {
        let named = cause(Duration::from_millis(800));
        assert_eq!(named, "the machine was busy (threads woke up to 800 ms late)");
        assert!(!cause(Duration::from_millis(2)).contains("was busy"));
    }
}
