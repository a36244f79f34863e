//! Whether an idle thread spins before it sleeps.
//!
//! To wake a thread takes longer than most requests do, so spinning pays while work comes often. Where it comes rarely,
//! spinning only takes the cores from other threads. A thread goes by the length of its last sleep.

use std::thread;
use std::time::{Duration, Instant};

/// After a longer sleep than this, a thread does not spin.
const LONG_SLEEP: Duration = Duration::from_micros(200);

/// How one thread waits.
#[derive(Debug)]
pub(super) struct Spinner {
    /// [`Options::spins`](super::Options::spins).
    max: u32,
    spins: u32,
}

impl Spinner {
    pub(super) fn new(max: u32) -> Self {
        Self { max, spins: max }
    }

    /// Yields and looks by turns, until `look` finds something or the thread should sleep.
    pub(super) fn spin<T>(&self, mut look: impl FnMut() -> Option<T>) -> Option<T> {
        (0..self.spins).find_map(|_| {
            thread::yield_now();
            look()
        })
    }

    /// Calls `sleep`, and notes how long it took.
    pub(super) fn sleep<T>(&mut self, sleep: impl FnOnce() -> T) -> T {
        let start = Instant::now();
        let found = sleep();
        self.slept(start.elapsed());
        found
    }

    fn slept(&mut self, time: Duration) {
        self.spins = if time > LONG_SLEEP { 0 } else { self.max };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn looks(spinner: &Spinner) -> u32 {
        let mut looks = 0;
        spinner.spin(|| {
            looks += 1;
            None::<()>
        });
        looks
    }

    #[test]
    fn a_thread_spins_only_while_its_sleeps_are_short() {
        let mut spinner = Spinner::new(5);
        assert_eq!(looks(&spinner), 5);
        spinner.slept(Duration::from_millis(1));
        assert_eq!(looks(&spinner), 0);
        spinner.slept(Duration::from_micros(50));
        assert_eq!(looks(&spinner), 5);
    }
}
