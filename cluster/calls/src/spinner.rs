//! Adaptive spinning for idle threads.
//!
//! Waking a thread takes longer than handling most requests, so spinning pays off while work arrives frequently. When
//! work is rare, spinning only takes CPU time from other threads. A thread decides based on the duration of its last
//! sleep.

use std::time::Duration;

/// A thread does not spin after a sleep that was longer than this.
const LONG_SLEEP: Duration = Duration::from_micros(200);

#[derive(Debug)]
pub struct Spinner {
    /// The spin limit after a short sleep.
    max: u32,
    spins: u32,
}

impl Spinner {
    pub const fn new(max: u32) -> Self {
        Self { max, spins: max }
    }

    /// Alternately yields and calls `look`, until `look` returns `Some` or the spin limit is reached.
    pub fn spin<T>(&self, mut look: impl FnMut() -> Option<T>) -> Option<T> {
        (0..self.spins).find_map(|_| {
            platform::thread::yield_now();
            look()
        })
    }

    /// Calls `sleep`, and adjusts the spin limit according to the time slept.
    pub fn sleep<T>(&mut self, sleep: impl FnOnce() -> T) -> T {
        let start = platform::now();
        let found = sleep();
        self.slept(platform::since(start));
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
    fn thread_busy_waits_only_if_its_last_sleep_was_short() {
        let mut spinner = Spinner::new(5);
        assert_eq!(looks(&spinner), 5);
        spinner.slept(Duration::from_millis(1));
        assert_eq!(looks(&spinner), 0);
        spinner.slept(Duration::from_micros(50));
        assert_eq!(looks(&spinner), 5);
    }
}
