//! Why connections are refused, and how often they were.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use super::logging;

/// For how long the same refusal is no news.
const QUIET: Duration = Duration::from_secs(60);
/// How many refusals are logged as new in that time, from all addresses together.
const RECENT_MAX: usize = 256;

/// Why a connection was refused, or closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}: {detail}")]
pub struct Refused {
    /// What kind of reason.
    pub reason: Reason,
    /// What was found and what was expected, for people.
    pub detail: String,
}

impl Refused {
    pub(super) fn new(reason: Reason, detail: impl Into<String>) -> Self {
        Self { reason, detail: detail.into() }
    }
}

/// The kinds of reasons why connections are refused. Their numbers go over the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Reason {
    /// What came is not of this protocol at all.
    Foreign = 1,
    /// It speaks another version of the protocol.
    Version = 2,
    /// It belongs to another cluster, or has other [settings](crate::Node::settings) than this one.
    Cluster = 3,
    /// It called for another node than the one that is here.
    Address = 4,
    /// It says that it is a node, which is none of this cluster's.
    Stranger = 5,
    /// It is an earlier life of a node that was met in a later one, or another in the same: a copy of its disk, or a
    /// process that was thought to be dead.
    Incarnation = 6,
    /// Its certificate is none that was asked for: see `Tls`.
    Certificate = 7,
    /// It sent what makes no sense: a wrong checksum, an unknown kind of frame or one out of place, a
    /// body that cannot be read.
    Garbled = 8,
    /// It announced a frame that is longer than frames may be.
    TooLong = 9,
    /// It connected, and did not say in time who it is.
    Silent = 10,
    /// There are as many connections as there may be, or as many that have not said who they are.
    Full = 11,
    /// Too much waits to be handled or sent: see [`Limits::memory_max`](super::Limits::memory_max).
    Overloaded = 12,
    /// The same node has connected anew.
    Replaced = 13,
    /// It speaks of another pattern: a client of locks, say, has called a leader election.
    Pattern = 14,
}

impl Reason {
    /// All of them.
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

    /// Whether it stays until the settings of one side change.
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

    /// What it is called in logs and metrics.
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

/// How often each reason was met, and how many messages were dropped.
#[derive(Debug, Default)]
pub(super) struct NetCounters {
    refused: [AtomicU64; Reason::ALL.len()],
    /// To a peer: there was no connection, or too much waited for it.
    dropped_outbound: AtomicU64,
    /// From a peer: too much waited to be handled.
    dropped_inbound: AtomicU64,
    /// Refusals that were logged lately.
    known: Mutex<RecentRefusals>,
}

impl NetCounters {
    /// Counts a refusal of `peer`, and logs it: as a warning if it is new.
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

    /// All of it, by name.
    pub(super) fn figures(&self) -> Vec<(String, u64)> {
        let refused = Reason::ALL.map(|reason| (format!("net-refused-{reason}"), self.of(reason)));
        let dropped =
            [("net-unsent", &self.dropped_outbound), ("net-unheard", &self.dropped_inbound)]
                .map(|(name, count)| (name.to_owned(), count.load(Ordering::Relaxed)));
        refused.into_iter().chain(dropped).collect()
    }
}

/// Addresses that were refused lately, and why: a client that retries several times a second is logged once a minute.
#[derive(Debug, Default)]
struct RecentRefusals(FxHashMap<(IpAddr, Reason), Instant>);

impl RecentRefusals {
    /// Whether a refusal of `ip` for this reason is new at `now`. If it is, it is remembered.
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
    fn a_refusal_is_news_once_a_minute_and_so_many_at_all() {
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
