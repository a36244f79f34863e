//! The leader's view of one follower's progress.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::snapshot::Held;
use crate::snapshot::transfer::Transfer;
use crate::{Kind, LogIndex, Position, Round};

/// The time allowed for one byte to reach a follower's disk, in nanoseconds. It allows for a distant follower.
const BYTE_ARRIVES_IN: u64 = 1_000;
/// The time allowed for restoring and writing one byte of a snapshot, in nanoseconds.
const RESTORES_BYTE_IN: u64 = 32;

/// Returns the time allowed for `bytes` to reach another node's disk.
pub(crate) fn transit_time(bytes: u64) -> Duration {
    Duration::from_nanos(bytes.saturating_mul(BYTE_ARRIVES_IN))
}

/// The replication progress of a follower, as seen by the leader.
///
/// While the leader does not know where the two logs match, it *probes* with one append at a time. Once an append is
/// accepted, the leader *streams*, sending a bounded number of appends without waiting. After a rejection, for example
/// due to a lost message, the leader probes again. A follower that needs compacted entries *installs* a snapshot first.
///
/// Invariant: `matched < next`.
#[derive(Debug, Clone, Hash)]
pub(crate) struct Progress {
    /// The index up to which the follower's log is durable and matches the leader's log. It decreases only if the
    /// follower's disk [changes](Progress::unknown) or [has lost entries](Progress::refused).
    pub(crate) matched: LogIndex,
    /// Whether the follower has restarted since it last acknowledged `matched`.
    pub(crate) has_restarted: bool,
    pub(crate) next: LogIndex,
    pub(crate) state: ProgressState,
    /// The latest read round that the follower has acknowledged.
    pub(crate) round: Round,
    /// Whether the next flush must send a message, even without new entries.
    pub(crate) due: bool,
    /// The number of consecutive unanswered heartbeats. Only counted while the leader has a snapshot.
    pub(crate) silent: u16,
    /// The number of futile snapshot transfers since the last successful transfer. A transfer is futile if the follower
    /// cannot read the snapshot, or if the entries after the snapshot are compacted before it ends.
    pub(crate) in_vain: u32,
    /// Whether this removed node has the entry that removes it, and was notified that the entry is committed.
    pub(crate) told: bool,
    /// The kind that the leader expects the follower to be.
    pub(crate) kind: Kind,
    /// Whether the follower is a [spare](super::spares).
    pub(crate) is_spare: bool,
}

#[derive(Debug, Clone, Hash)]
pub(crate) enum ProgressState {
    /// The leader sends one append at a time.
    Probe {
        /// The size of the unacknowledged append, if any.
        asked: Option<usize>,
    },
    /// The leader sends appends without waiting for acknowledgements.
    Replicate {
        /// The last index and the size of each unacknowledged append.
        inflight: VecDeque<(LogIndex, usize)>,
        /// The sum of the sizes in `inflight`.
        bytes: usize,
    },
    /// The leader sends a snapshot instead of appends.
    Snapshot(Transfer),
}

impl Progress {
    /// Creates the progress of a follower whose log is unknown, for a leader whose log ends at `last`.
    pub(crate) fn unknown(last: LogIndex, kind: Kind) -> Self {
        Self {
            matched: LogIndex::ZERO,
            has_restarted: false,
            next: last.next(),
            state: ProgressState::Probe { asked: None },
            round: Round::ZERO,
            due: true,
            silent: 0,
            in_vain: 0,
            told: false,
            kind,
            is_spare: false,
        }
    }

    /// Records that the follower's log matches up to `index`. A stale acknowledgement never lowers `matched`.
    pub(crate) fn matched(&mut self, index: LogIndex) {
        self.has_restarted &= index < self.matched;
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched.next());
        match &mut self.state {
            ProgressState::Probe { .. } => {
                self.state = ProgressState::Replicate { inflight: VecDeque::new(), bytes: 0 };
            }
            ProgressState::Replicate { inflight, bytes } => {
                while let Some((_, size)) = inflight.pop_front_if(|(last, _)| *last <= index) {
                    *bytes -= size;
                }
            }
            ProgressState::Snapshot(transfer) => {
                if index >= transfer.covers() {
                    self.in_vain = 0;
                    self.state = ProgressState::Replicate { inflight: VecDeque::new(), bytes: 0 };
                }
            }
        }
    }

    /// Records that the follower lacks the leader's entry at `prev`, and that the logs may match up to `agree`.
    ///
    /// Changes nothing if the rejection is stale. The rejection of an acknowledged entry is stale, unless the follower
    /// has restarted since the acknowledgement. The follower then runs on a copy of its disk that lacks the entry.
    pub(crate) fn refused(&mut self, prev: LogIndex, agree: LogIndex) {
        if self.has_restarted && prev <= self.matched {
            self.matched = LogIndex::ZERO;
        }
        let current = match &self.state {
            ProgressState::Probe { .. } => prev == self.next.prev(),
            ProgressState::Replicate { .. } => true,
            ProgressState::Snapshot(_) => false,
        };
        if !current || prev <= self.matched {
            return;
        }
        self.next = agree.next().min(prev).max(self.matched.next());
        self.state = ProgressState::Probe { asked: None };
    }

    /// Returns `true` if a non-empty append may be sent, given the limits on the number and total size of
    /// unacknowledged appends. A single append is allowed regardless of its size.
    pub(crate) fn may_send(&self, (inflight_max, bytes_max): (usize, usize)) -> bool {
        match &self.state {
            ProgressState::Probe { asked } => asked.is_none(),
            ProgressState::Replicate { inflight, bytes } => {
                inflight.len() < inflight_max && *bytes < bytes_max
            }
            ProgressState::Snapshot(_) => false,
        }
    }

    /// Records that `count` entries starting at `next` were sent, with a total of `size` bytes.
    pub(crate) fn sent(&mut self, count: usize, size: usize) {
        match &mut self.state {
            // A heartbeat does not replace the probe that is still in transit.
            ProgressState::Probe { asked } => *asked = Some(size).max(*asked),
            ProgressState::Replicate { inflight, bytes } => {
                if count > 0 {
                    self.next = self.next.plus(count);
                    inflight.push_back((self.next.prev(), size));
                    *bytes += size;
                }
            }
            ProgressState::Snapshot(_) => {}
        }
    }

    /// Returns the follower's snapshot transfer, and starts a transfer if the follower needs compacted entries. `base`
    /// is the base of the leader's log.
    #[inline]
    pub(crate) fn transfer(
        &mut self,
        base: Position,
        latest: impl FnOnce() -> Option<Arc<Held>>,
    ) -> Option<&mut Transfer> {
        let lacks = match &self.state {
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => {
                self.next.prev() < base.index
            }
            // The entries after the snapshot being sent have been compacted too.
            ProgressState::Snapshot(transfer) => transfer.covers() < base.index,
        };
        if lacks {
            let rests = match &self.state {
                ProgressState::Probe { .. } | ProgressState::Replicate { .. } => 0,
                ProgressState::Snapshot(transfer) => {
                    self.in_vain = self.in_vain.saturating_add(1);
                    transfer.rests
                }
            };
            let transfer = Transfer::new(latest()?, rests);
            self.next = transfer.covers().next();
            self.state = ProgressState::Snapshot(transfer);
        }
        match &mut self.state {
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => None,
            ProgressState::Snapshot(transfer) => Some(transfer),
        }
    }

    /// Restarts the transfer with `latest` if the follower was waiting for a snapshot whose bytes are in memory.
    pub(crate) fn offer(&mut self, latest: &Arc<Held>) {
        if let ProgressState::Snapshot(transfer) = &mut self.state
            && transfer.awaits_bytes()
        {
            *transfer = Transfer::new(Arc::clone(latest), transfer.rests);
            self.next = transfer.covers().next();
        }
    }

    /// Returns the extra time that the follower may stay silent while the data sent to it is in transit or being
    /// processed.
    pub(crate) fn busy_for(&self) -> Duration {
        let (sent, whole) = match &self.state {
            ProgressState::Probe { asked } => (asked.unwrap_or(0) as u64, 0),
            ProgressState::Replicate { bytes, .. } => (*bytes as u64, 0),
            ProgressState::Snapshot(transfer) => transfer.under_way(),
        };
        transit_time(sent) + Duration::from_nanos(whole.saturating_mul(RESTORES_BYTE_IN))
    }

    /// Returns the index after which the leader must retain its log for this follower.
    pub(crate) fn needs(&self) -> LogIndex {
        match &self.state {
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => self.matched,
            ProgressState::Snapshot(transfer) => transfer.covers(),
        }
    }
}
