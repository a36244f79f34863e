//! The requests that a backup or a restore has sent and not yet waited for.

use std::collections::VecDeque;

/// A bounded queue of in-flight requests with their sizes, oldest first.
pub(crate) struct InFlight<T> {
    requests: VecDeque<(T, usize)>,
    bytes: usize,
    count_max: usize,
    bytes_max: usize,
}

impl<T> InFlight<T> {
    /// Creates an empty queue. The newest request does not count towards `bytes_max`, so a request of any size can be
    /// sent.
    pub(crate) fn new(count_max: usize, bytes_max: usize) -> Self {
        Self { requests: VecDeque::new(), bytes: 0, count_max, bytes_max }
    }

    /// Removes and returns the oldest request if the queue is full. The caller must wait for that request before
    /// sending another.
    pub(crate) fn pop_if_full(&mut self) -> Option<T> {
        if self.requests.len() < self.count_max && self.bytes <= self.bytes_max {
            return None;
        }
        let (oldest, bytes) = self.requests.pop_front()?;
        self.bytes -= bytes;
        Some(oldest)
    }

    pub(crate) fn push(&mut self, request: T, bytes: usize) {
        self.requests.push_back((request, bytes));
        self.bytes += bytes;
    }

    pub(crate) fn into_requests(self) -> impl Iterator<Item = T> {
        self.requests.into_iter().map(|(request, _)| request)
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
            done.extend(std::iter::from_fn(|| in_flight.pop_if_full()));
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
}
