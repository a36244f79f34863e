//! The reasons for refusing connections, and the counters of refusals.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use super::logging;

/// The time during which a repeated refusal is not logged as a warning.
const QUIET: Duration = Duration::from_secs(60);
/// The maximum number of refusal warnings per `QUIET` period, across all addresses.
const RECENT_MAX: usize = 256;

/// The error for a connection that was refused or closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}: {detail}")]
pub struct Refused {
    /// The category of the refusal.
    pub reason: Reason,
    /// A human-readable description of the problem.
    pub detail: String,
}

impl Refused {
    pub(super) fn new(reason: Reason, detail: impl Into<String>) -> Self {
        Self { reason, detail: detail.into() }
    }
}

/// The category of a refusal. The discriminants are part of the wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Reason {
    /// The received data does not belong to this wire protocol.
    Foreign = 1,
    /// The other side uses a different version of the wire protocol.
    Version = 2,
    /// The other side belongs to another cluster, or has different [settings](crate::Node::settings).
    Cluster = 3,
    /// The other side expected to reach a different node at this address.
    Address = 4,
    /// The other side identifies as a node that is not a member of this cluster.
    Stranger = 5,
    /// The other side is an outdated or duplicate incarnation of a node. It runs on a copy of the node's disk, or is a
    /// process that was presumed dead.
    Incarnation = 6,
    /// The other side's certificate is not acceptable. See `Tls`.
    Certificate = 7,
    /// The other side sent invalid data: a wrong checksum, an unknown or unexpected frame kind, or an undecodable body.
    Garbled = 8,
    /// The other side announced a frame that exceeds the size limit.
    TooLong = 9,
    /// The other side did not complete the handshake in time.
    Silent = 10,
    /// The limit on connected clients or on pending handshakes has been reached.
    Full = 11,
    /// The buffer budget is exhausted. See [`Limits::memory_max`](super::Limits::memory_max).
    Overloaded = 12,
    /// The same node has opened a newer connection.
    Replaced = 13,
    /// The other side runs a different protocol. For example, a `dlock` client has connected to a `bully` node.
    Pattern = 14,
}

impl Reason {
    /// All reasons.
    pub const ALL: [Self; 14] = [
        Self::Foreign,
        Self::Version,
        Self::Cluster,
        Self::Address,
        Self::Stranger,
        Self::Incarnation,
        Self::Certificate,
        Self::Garbled,
        Self::TooLong,
        Self::Silent,
        Self::Full,
        Self::Overloaded,
        Self::Replaced,
        Self::Pattern,
    ];

    pub(super) fn of(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|reason| *reason as u8 == code)
    }

    /// Returns `true` if the refusal persists until either side is reconfigured.
    pub(super) const fn is_lasting(self) -> bool {
        match self {
            Self::Foreign
            | Self::Version
            | Self::Cluster
            | Self::Address
            | Self::Certificate
            | Self::Pattern => true,
            Self::Stranger
            | Self::Incarnation
            | Self::Garbled
            | Self::TooLong
            | Self::Silent
            | Self::Full
            | Self::Overloaded
            | Self::Replaced => false,
        }
    }

    /// Returns the name used in logs and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Foreign => "foreign",
            Self::Version => "version",
            Self::Cluster => "cluster",
            Self::Address => "address",
            Self::Stranger => "stranger",
            Self::Incarnation => "incarnation",
            Self::Certificate => "certificate",
            Self::Garbled => "garbled",
            Self::TooLong => "too-long",
            Self::Silent => "silent",
            Self::Full => "full",
            Self::Overloaded => "overloaded",
            Self::Replaced => "replaced",
            Self::Pattern => "pattern",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The counters of refusals by reason, and of dropped messages.
#[derive(Debug, Default)]
pub(super) struct NetCounters {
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
    pub(super) fn count_refusal(&self, peer: SocketAddr, refused: &Refused) {
        self.refused(refused.reason);
        let is_new = {
            let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
            known.is_new(peer.ip(), refused.reason, Instant::now())
        };
        logging::refused(peer, refused, is_new);
    }

    pub(super) fn refused(&self, reason: Reason) {
        self.refused[reason as usize - 1].fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn dropped_outbound(&self) {
        self.dropped_outbound.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn dropped_inbound(&self) {
        self.dropped_inbound.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn of(&self, reason: Reason) -> u64 {
        self.refused[reason as usize - 1].load(Ordering::Relaxed)
    }

    /// Returns all counters by name.
    pub(super) fn figures(&self) -> Vec<(String, u64)> {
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
