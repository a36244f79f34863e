//! What a leader knows of one follower.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use crate::snapshot::Held;
use crate::snapshot::transfer::Transfer;
use crate::{Kind, LogIndex, Position, Round};

/// How many nanoseconds a byte may take to a follower and its disk: it may be far away.
const BYTE_ARRIVES_IN: u64 = 1_000;
/// How many nanoseconds it may take to restore a byte of a snapshot, and to write it to the disk.
const RESTORES_BYTE_IN: u64 = 32;

/// How far one follower has come, as its leader sees it.
///
/// A leader that does not know where the follower's log agrees with its own *probes*: one append at
/// a time. Once one is accepted it *streams*: it sends ahead without waiting, up to a bound. When
/// something is refused, as it is after a loss, it probes again. A follower that lacks what the
/// leader no longer has *installs* a snapshot first.
///
/// Guarantee: `matched < next`.
#[derive(Debug, Clone, Hash)]
pub(crate) struct Progress {
    /// Invariant: up to here the follower's log equals the leader's, durably. Never decreases, for what is known of
    /// another disk is [forgotten](Progress::unknown).
    pub(crate) matched: LogIndex,
    /// The next index to send.
    pub(crate) next: LogIndex,
    pub(crate) state: ProgressState,
    /// The latest round of reading that the follower has answered.
    pub(crate) round: Round,
    /// Whether something must be sent in the next flush, be it empty.
    pub(crate) due: bool,
    /// How many heartbeats it has left unanswered, since the leader holds a snapshot.
    pub(crate) silent: u16,
    /// How many snapshots were sent to it in vain since it last had one: it could not read them, or the log
    /// had gone too far on before it had them.
    pub(crate) in_vain: u32,
    /// Whether it takes no part any more, holds the entry that says so, and was told that this is
    /// committed.
    pub(crate) told: bool,
    /// What it is taken for.
    pub(crate) kind: Kind,
}

#[derive(Debug, Clone, Hash)]
pub(crate) enum ProgressState {
    /// One append at a time.
    Probe {
        /// How large the append is that awaits an answer; none if none does.
        asked: Option<usize>,
    },
    /// Ahead of the answers.
    Replicate {
        /// The last index and the size of each append that is not answered.
        inflight: VecDeque<(LogIndex, usize)>,
        /// Invariant: the sum of their sizes.
        bytes: usize,
    },
    /// No appends; a snapshot.
    Snapshot(Transfer),
}

impl Progress {
    /// Of a follower that nothing is known of, for a leader with a log up to `last`.
    pub(crate) fn unknown(last: LogIndex, kind: Kind) -> Self {
        Self {
            matched: LogIndex::ZERO,
            next: last.next(),
            state: ProgressState::Probe { asked: None },
            round: Round::ZERO,
            due: true,
            silent: 0,
            in_vain: 0,
            told: false,
            kind,
        }
    }

    /// The follower matches up to `index`. An old acknowledgement changes nothing.
    pub(crate) fn matched(&mut self, index: LogIndex) {
        self.matched = self.matched.max(index);
        self.next = self.next.max(self.matched.next());
        match &mut self.state {
            ProgressState::Probe { .. } => {
                self.state = ProgressState::Replicate { inflight: VecDeque::new(), bytes: 0 };
            }
            ProgressState::Replicate { inflight, bytes } => {
                while let Some(&(_, size)) = inflight.front().filter(|(last, _)| *last <= index) {
                    inflight.pop_front();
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

    /// The follower did not hold the leader's entry at `prev`; the logs may agree up to `agree`.
    /// False if this is old news, or contradicts what the follower acknowledged: then nothing has
    /// changed.
    pub(crate) fn refused(&mut self, prev: LogIndex, agree: LogIndex) -> bool {
        let current = match &self.state {
            ProgressState::Probe { .. } => prev == self.next.prev(),
            ProgressState::Replicate { .. } => true,
            ProgressState::Snapshot(_) => false,
        };
        if !current || prev <= self.matched {
            return false;
        }
        self.next = agree.next().min(prev).max(self.matched.next());
        self.state = ProgressState::Probe { asked: None };
        true
    }

    /// Whether an append with entries may be sent now, if so many appends of so many bytes together
    /// may be without an answer. One may be, however large it is.
    pub(crate) fn may_send(&self, (inflight_max, bytes_max): (usize, usize)) -> bool {
        match &self.state {
            ProgressState::Probe { asked } => asked.is_none(),
            ProgressState::Replicate { inflight, bytes } => {
                inflight.len() < inflight_max && *bytes < bytes_max
            }
            ProgressState::Snapshot(_) => false,
        }
    }

    /// `count` entries from `next` on are on their way, of `size` bytes together.
    pub(crate) fn sent(&mut self, count: usize, size: usize) {
        match &mut self.state {
            ProgressState::Probe { asked } => *asked = Some(size),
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

    /// The snapshot that the follower is to be sent, if it needs one: `base` is where its leader's
    /// log begins.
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
            // What follows that snapshot is gone as well.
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

    /// The leader has the bytes of `latest`, for which the follower may have waited.
    pub(crate) fn offer(&mut self, latest: &Arc<Held>) {
        if let ProgressState::Snapshot(transfer) = &mut self.state
            && transfer.awaits_bytes()
        {
            *transfer = Transfer::new(Arc::clone(latest), transfer.rests);
            self.next = transfer.covers().next();
        }
    }

    /// How long the follower may be silent because of what it was sent: that is on its way, or it takes it up and
    /// answers nothing meanwhile.
    pub(crate) fn busy_for(&self) -> Duration {
        let (sent, whole) = match &self.state {
            ProgressState::Probe { asked } => (asked.unwrap_or(0) as u64, 0),
            ProgressState::Replicate { bytes, .. } => (*bytes as u64, 0),
            ProgressState::Snapshot(transfer) => transfer.under_way(),
        };
        let arrives = sent.saturating_mul(BYTE_ARRIVES_IN);
        Duration::from_nanos(arrives.saturating_add(whole.saturating_mul(RESTORES_BYTE_IN)))
    }

    /// The first index after which the leader must keep its log for this follower.
    pub(crate) fn needs(&self) -> LogIndex {
        match &self.state {
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => self.matched,
            ProgressState::Snapshot(transfer) => transfer.covers(),
        }
    }
}
