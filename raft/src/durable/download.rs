//! A follower's download of a snapshot.
//!
//! The leader offers the log's snapshot, which contains no state. The follower treats that offer as a heartbeat, and
//! fetches a newer snapshot of the leader's machine, one part at a time. The download continues after a change of
//! leader for as long as its source responds.

use std::time::Duration;

use cluster::{NodeId, Timestamp};

use super::message::{Body, Part};

/// The maximum number of parts that wait for the machine.
const UNSTORED_MAX: u32 = 2;
/// The number of times that the retransmission timeout doubles. A longer backoff would prolong an outage.
const DOUBLINGS_MAX: u32 = 2;
/// The upper limit for the expected duration of a part, as a multiple of the minimum timeout.
const TRANSIT_MAX: u32 = 16;
/// The number of unanswered requests after which the source counts as lost.
const ATTEMPTS_MAX: u32 = 4;

pub(super) struct Download {
    pub(super) source: NodeId,
    pub(super) id: u64,
    /// The number of bytes that have arrived.
    pub(super) offset: u64,
    is_complete: bool,
    unstored: u32,
    /// The number of requests for the current part.
    attempts: u32,
    fetch_at: Timestamp,
    /// The time of the first request for the current part.
    fetched_at: Timestamp,
    /// The shortest time that a part has taken. On a slow link, it keeps parts in transit from being requested again.
    fastest: Option<Duration>,
}

impl Download {
    pub(super) fn new(source: NodeId, id: u64, fetch_at: Timestamp) -> Self {
        Self {
            source,
            id,
            offset: 0,
            is_complete: false,
            unstored: 0,
            attempts: 0,
            fetch_at,
            fetched_at: fetch_at,
            fastest: None,
        }
    }

    /// Returns the request for the next part, if it is due.
    pub(super) fn fetch(&mut self, now: Timestamp, timeout_min: Duration) -> Option<Body> {
        if self.is_complete || self.unstored >= UNSTORED_MAX || now < self.fetch_at {
            return None;
        }
        if self.attempts == 0 {
            self.fetched_at = now;
        }
        let transit = self.fastest.unwrap_or_default().min(timeout_min * TRANSIT_MAX);
        let backoff = timeout_min * (1 << self.attempts.min(DOUBLINGS_MAX));
        self.fetch_at = now + backoff.max(2 * transit);
        self.attempts = self.attempts.saturating_add(1);
        Some(Body::Fetch { id: self.id, offset: self.offset })
    }

    /// Returns `true` if `part` is the next part. The machine must then store it.
    pub(super) fn accept(&mut self, now: Timestamp, part: &Part) -> bool {
        if self.is_complete || part.offset != self.offset {
            return false;
        }
        (self.offset, self.is_complete) = (part.end(), part.checksum.is_some());
        (self.attempts, self.fetch_at) = (0, Timestamp::ZERO);
        // The first part says little about the link, because it waits for the source to become reachable and to commit.
        if part.offset > 0 {
            let took = now.since(self.fetched_at);
            self.fastest = Some(self.fastest.map_or(took, |fastest| fastest.min(took)));
        }
        self.unstored += 1;
        true
    }

    /// Records that the machine has stored a part.
    pub(super) fn stored(&mut self) {
        self.unstored -= 1;
    }

    /// Returns `true` if the source has left several requests unanswered.
    pub(super) fn is_stalled(&self) -> bool {
        self.attempts > ATTEMPTS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_stay_frequent_in_an_outage_and_adapt_to_a_slow_link() {
        let at = |millis| Timestamp::ZERO + Duration::from_millis(millis);
        let fetches = |download: &mut Download, times: std::ops::Range<u64>| {
            Vec::from_iter(
                times.filter(|&it| download.fetch(at(it), Duration::from_millis(10)).is_some()),
            )
        };
        let mut download = Download::new(NodeId::new(1), 1, at(0));
        assert_eq!(fetches(&mut download, 0..160), [0, 10, 30, 70, 110, 150]);
        for (offset, time, expected) in [(0, 200, 4), (1, 300, 1)] {
            assert!(
                download.accept(at(time), &Part { offset, chunk: vec![0].into(), checksum: None })
            );
            download.stored();
            assert_eq!(fetches(&mut download, time..time + 100).len(), expected);
        }
    }

    #[test]
    fn download_waits_for_the_machine_and_notices_a_lost_source() {
        let at = Timestamp::from_millis;
        let fetch =
            |it: &mut Download, time| it.fetch(at(time), Duration::from_millis(10)).is_some();
        let part = |offset, checksum| Part { offset, chunk: vec![0].into(), checksum };
        let download = &mut Download::new(NodeId::new(1), 1, at(0));
        let accepted = [1, 0, 0, 1].map(|offset| download.accept(at(1_000), &part(offset, None)));
        assert_eq!(accepted, [false, true, false, true]);
        assert!(!fetch(download, 1_000), "two parts wait for the machine");
        download.stored();
        // A part that took a second lengthens the timeout only up to a limit.
        for (attempt, time) in (1..=5).zip((1_000..).step_by(320)) {
            assert!(fetch(download, time) && !fetch(download, time + 319));
            assert_eq!(download.is_stalled(), attempt == 5);
        }
        assert!(download.accept(at(3_000), &part(2, Some(0))) && !download.is_stalled());
        download.stored();
        assert!(!fetch(download, 9_000) && !download.accept(at(9_000), &part(3, None)));
    }
}
