//! Tracks the batches in progress, and decides when the next batch starts.

use std::time::{Duration, Instant};

/// The number of clients from which a batch is limited by the processor instead of by the latency of the store.
const LARGE: usize = 128;

/// The batches that are being executed or answered, excluding those of lane threads.
pub(crate) struct Batches {
    /// The maximum number of concurrent batches.
    max: usize,
    /// The maximum number of concurrent batches if they are [`LARGE`] and the store makes progress.
    large_max: usize,
    /// The maximum time that a busy store holds back a batch, or zero if the store does not gather requests.
    gathering_max: Duration,
    running: usize,
    /// The number of clients in the running batches.
    clients: usize,
    /// The number of those clients that still wait for the store.
    in_store: usize,
    last_start: Instant,
}

impl Batches {
    /// Creates the state for a server with `threads` threads, on a machine with `cores` cores.
    pub(crate) fn new(threads: usize, cores: usize, gathering_max: Duration) -> Self {
        Self {
            // One thread always stays free to accept clients, and needs a core to read their requests.
            max: threads - 1,
            large_max: cores.saturating_sub(1).max(1),
            gathering_max,
            running: 0,
            clients: 0,
            in_store: 0,
            last_start: platform::now(),
        }
    }

    /// Starts a batch of the `waiting` clients. Returns `false` if they must keep waiting.
    pub(crate) fn try_start(&mut self, waiting: usize, now: Instant) -> bool {
        if waiting == 0 || self.running == self.max || self.holds_back(waiting, now) {
            return false;
        }
        self.running += 1;
        self.clients += waiting;
        self.in_store += waiting;
        self.last_start = now;
        true
    }

    fn holds_back(&self, waiting: usize, now: Instant) -> bool {
        // Gathering splits the clients into two halves that alternate. Otherwise the first client to send another
        // request would be served alone, and the others would wait for it.
        let is_gathering = waiting < self.in_store;
        // Large batches that compete for a core overtake each other, which raises the tail latency.
        let lacks_core = self.running >= self.large_max && self.clients.max(waiting) >= LARGE;
        // Only the store can block. A thread that is writing replies soon returns for the waiting clients.
        let is_overdue = self.in_store > 0 && now - self.last_start >= self.gathering_max;
        !self.gathering_max.is_zero() && (is_gathering || lacks_core) && !is_overdue
    }

    /// Records that the store has executed a batch of `clients`.
    pub(crate) fn record_executed(&mut self, clients: usize) {
        self.in_store -= clients;
    }

    /// Records that the replies to a batch of `clients` are written. The caller must then try to start another batch.
    pub(crate) fn record_answered(&mut self, clients: usize) {
        self.running -= 1;
        self.clients -= clients;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(10);

    /// Returns the state of a server with four threads, and the time at which its batch of `clients` started.
    fn serving(clients: usize, cores: usize, gathering_max: Duration) -> (Batches, Instant) {
        let (mut batches, now) = (Batches::new(4, cores, gathering_max), Instant::now());
        assert!(batches.try_start(clients, now));
        (batches, now)
    }

    #[test]
    fn small_batch_overlaps_once_it_matches_the_running_one() {
        let (mut batches, now) = serving(8, 2, TIMEOUT);
        assert!(!batches.try_start(7, now));
        assert!(batches.try_start(8, now));
    }

    #[test]
    fn large_batches_overlap_only_on_free_cores() {
        let overlaps = |cores, gathering_max| {
            let (mut batches, now) = serving(LARGE, cores, gathering_max);
            batches.try_start(LARGE, now)
        };
        assert_eq!([1, 2, 3].map(|cores| overlaps(cores, TIMEOUT)), [false, false, true]);
        assert!(overlaps(2, Duration::ZERO), "the store does not gather");
    }

    #[test]
    fn blocked_store_delays_clients_until_the_timeout() {
        let (mut batches, now) = serving(LARGE, 2, TIMEOUT);
        assert!(!batches.try_start(1, now + TIMEOUT / 2));
        assert!(batches.try_start(1, now + TIMEOUT));
    }

    #[test]
    fn clients_wait_for_the_replies_to_a_large_batch() {
        let (mut batches, now) = serving(LARGE, 2, TIMEOUT);
        batches.record_executed(LARGE);
        assert!(!batches.try_start(1, now + TIMEOUT));
        batches.record_answered(LARGE);
        assert!(batches.try_start(1, now));
        assert!(batches.try_start(1, now), "the finished batch no longer counts");
    }

    #[test]
    fn one_thread_stays_free() {
        let (mut batches, now) = serving(1, 8, Duration::ZERO);
        assert_eq!([1, 1, 1].map(|waiting| batches.try_start(waiting, now)), [true, true, false]);
    }
}
