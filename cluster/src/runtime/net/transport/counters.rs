//! The counters of refused connections and dropped messages.

use std::net::{IpAddr, SocketAddr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use crate::net::logging;
use crate::net::refusal::{Reason, Refused};
use crate::runtime::lock;

/// The time during which a repeated refusal is not logged as a warning.
const QUIET: Duration = Duration::from_secs(60);
/// The maximum number of refusal warnings per `QUIET` period, across all addresses.
const RECENT_MAX: usize = 256;

/// The counters of refusals by reason, and of dropped messages.
#[derive(Debug, Default)]
pub(crate) struct NetCounters {
    refused: [AtomicU64; Reason::ALL.len()],
    /// The number of messages to peers dropped for lack of a connection or of buffer space.
    dropped_outbound: AtomicU64,
    /// The number of messages from peers dropped for lack of buffer space.
    dropped_inbound: AtomicU64,
    /// The recently logged refusals.
    known: Mutex<RecentRefusals>,
}

impl NetCounters {
    /// Counts and logs a refusal of `peer`. Only a new refusal is logged as a warning.
    pub(crate) fn count_refusal(&self, peer: SocketAddr, refused: &Refused) {
        self.refused(refused.reason);
        let is_new = {
            let mut known = lock(&self.known);
            known.is_new(peer.ip(), refused.reason, platform::now())
        };
        logging::refused(peer, refused, is_new);
    }

    pub(crate) fn refused(&self, reason: Reason) {
        self.refused[reason as usize - 1].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn dropped_outbound(&self) {
        self.dropped_outbound.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn dropped_inbound(&self) {
        self.dropped_inbound.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn of(&self, reason: Reason) -> u64 {
        self.refused[reason as usize - 1].load(Ordering::Relaxed)
    }

    /// Returns all counters by name.
    pub(crate) fn figures(&self) -> Vec<(String, u64)> {
        let refused = Reason::ALL.map(|reason| (format!("net-refused-{reason}"), self.of(reason)));
        let dropped =
            [("net-unsent", &self.dropped_outbound), ("net-unheard", &self.dropped_inbound)]
                .map(|(name, count)| (name.to_owned(), count.load(Ordering::Relaxed)));
        refused.into_iter().chain(dropped).collect()
    }
}

/// The recent refusals by address and reason, so that a client that retries rapidly is logged only once a minute.
#[derive(Debug, Default)]
struct RecentRefusals(FxHashMap<(IpAddr, Reason), Instant>);

impl RecentRefusals {
    /// Returns `true`, and records the refusal, if a refusal of `ip` for `reason` should be logged as new.
    fn is_new(&mut self, ip: IpAddr, reason: Reason, now: Instant) -> bool {
        let is_recent = |at: &Instant| now.saturating_duration_since(*at) < QUIET;
        if self.0.get(&(ip, reason)).is_some_and(is_recent) {
            return false;
        }
        if self.0.len() >= RECENT_MAX {
            self.0.retain(|_, at| is_recent(at));
        }
        let has_room = self.0.len() < RECENT_MAX;
        if has_room {
            self.0.insert((ip, reason), now);
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusal_warnings_are_rate_limited_per_address_and_in_total() {
        let (mut known, start) = (RecentRefusals::default(), Instant::now());
        let ip = |last| IpAddr::from([10, 0, 0, last]);
        let mut is_new =
            |last, reason, secs| known.is_new(ip(last), reason, start + Duration::from_secs(secs));
        assert!(is_new(1, Reason::Incarnation, 0));
        assert!(!is_new(1, Reason::Incarnation, 59));
        assert!(is_new(1, Reason::Certificate, 59));
        assert!(is_new(2, Reason::Incarnation, 59));
        assert!(is_new(1, Reason::Incarnation, 60));
        let count = (0..=255).filter(|&last| is_new(last, Reason::Foreign, 60)).count();
        assert_eq!(count, RECENT_MAX - 3);
        assert!(is_new(255, Reason::Foreign, 120));
    }
}
