//! The requests that a backup or a restore has sent and not yet waited for.
//!
//! The number of requests adapts to their latency. A fixed number would fill a slow link with a queue that exceeds the
//! timeout, both for these requests and for those of other clients.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The latency in addition to the lowest one at which fewer requests are sent.
const DELAY_MAX: Duration = Duration::from_millis(100);

/// A bounded queue of in-flight requests with their sizes and start times, oldest first.
pub(crate) struct InFlight<T> {
    requests: VecDeque<(T, usize, Instant)>,
    bytes: usize,
    /// The current limit on the number of requests.
    window: usize,
    latency_min: Duration,
    count_max: usize,
    bytes_max: usize,
}

impl<T> InFlight<T> {
    /// Creates an empty queue. The newest request does not count towards `bytes_max`, so a request of any size can be
    /// sent.
    pub(crate) fn new(count_max: usize, bytes_max: usize) -> Self {
        let (requests, latency_min) = (VecDeque::new(), Duration::MAX);
        Self { requests, bytes: 0, window: 1, latency_min, count_max, bytes_max }
    }

    /// Passes the oldest requests to `wait`, until another request may be sent.
    pub(crate) fn make_room<E>(
        &mut self,
        mut wait: impl FnMut(T) -> Result<(), E>,
    ) -> Result<(), E> {
        while (self.requests.len() >= self.window || self.bytes > self.bytes_max)
            && let Some((oldest, bytes, start)) = self.requests.pop_front()
        {
            self.bytes -= bytes;
            wait(oldest)?;
            self.adapt(platform::since(start));
        }
        Ok(())
    }

    fn adapt(&mut self, latency: Duration) {
        self.latency_min = self.latency_min.min(latency);
        self.window = match latency - self.latency_min < DELAY_MAX {
            true => self.count_max.min(self.window + 1),
            false => 1.max(self.window - 1),
        };
    }

    pub(crate) fn push(&mut self, request: T, bytes: usize) {
        self.requests.push_back((request, bytes, platform::now()));
        self.bytes += bytes;
    }

    pub(crate) fn into_requests(self) -> impl Iterator<Item = T> {
        self.requests.into_iter().map(|it| it.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends requests of the given sizes, with limits of 3 requests and 100 bytes. Returns the number in flight after
    /// each send.
    fn in_flight_after(sizes: &[usize]) -> Vec<usize> {
        let (mut in_flight, mut done, mut counts) = (InFlight::new(3, 100), Vec::new(), Vec::new());
        for (nth, &bytes) in sizes.iter().enumerate() {
            // Keep the window open, however long this thread is delayed.
            (in_flight.window, in_flight.latency_min) = (3, Duration::MAX);
            let Ok(()) = in_flight.make_room(|it| {
                done.push(it);
                Ok::<_, std::convert::Infallible>(())
            });
            in_flight.push(nth, bytes);
            counts.push(nth + 1 - done.len());
        }
        done.extend(in_flight.into_requests());
        assert!(
            done.iter().copied().eq(0..sizes.len()),
            "requests must complete once, in order: {done:?}"
        );
        counts
    }

    #[test]
    fn requests_in_flight_are_limited_by_count_and_by_bytes() {
        assert_eq!(in_flight_after(&[1, 1, 1, 1, 1]), [1, 2, 3, 3, 3]);
        assert_eq!(in_flight_after(&[60, 60, 60, 60]), [1, 2, 2, 2]);
        assert_eq!(in_flight_after(&[1, 500, 1, 1, 1]), [1, 2, 1, 2, 3]);
    }

    #[test]
    fn window_follows_the_delay_above_the_lowest_latency() {
        let mut in_flight = InFlight::<()>::new(3, 100);
        let windows = [300, 399, 300, 400, 900, 400, 350].map(|millis| {
            in_flight.adapt(Duration::from_millis(millis));
            in_flight.window
        });
        assert_eq!(windows, [2, 3, 3, 2, 1, 1, 2]);
    }
}
