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
/// The upper limit of the retransmission timeout, as a multiple of the lower limit.
const BACKOFF_MAX: u32 = 32;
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
    /// The retransmission timeout: twice the time that the previous part took, doubled after each retransmission.
    timeout: Duration,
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
            timeout: Duration::ZERO,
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
        self.timeout = (self.timeout * 2).clamp(timeout_min, timeout_min * BACKOFF_MAX);
        self.fetch_at = now + self.timeout;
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
        self.timeout = now.since(self.fetched_at);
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
