//! The state of a snapshot transfer, on the leader and on the follower.

use cluster::NodeId;

use crate::message::{Install, Message};
use crate::record::Outbox;
use crate::snapshot::{Arc, Chunk, Held, Pieces, SnapshotId};
use crate::{Kind, LogIndex, Round, Term};

/// The maximum number of unacknowledged chunks in flight.
const AHEAD: u64 = 4;
/// The base-2 logarithm of the maximum backoff, in heartbeats, between attempts to send an unreadable snapshot.
pub(crate) const RESTS_MAX: u32 = 10;

/// The leader's state for a snapshot that is being sent to a follower.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Transfer {
    /// The snapshot being sent. It is kept until the transfer completes, even if the leader takes a newer snapshot.
    pub(crate) snapshot: Arc<Held>,
    /// The number of bytes that the follower has acknowledged.
    pub(crate) acknowledged: u64,
    /// The number of bytes sent. Invariant: `acknowledged <= sent`.
    pub(crate) sent: u64,
    /// Whether the leader still has to probe the follower for the number of bytes it already has.
    pub(crate) asks: bool,
    /// Whether the follower has reported its offset. The leader sends no data before that. Otherwise a transfer would
    /// never progress if sending the first chunk took longer than a leader's term.
    known: bool,
    /// Whether a heartbeat has passed since the follower last made progress, or since the last retransmission.
    stalled: bool,
    /// The remaining backoff: the number of heartbeats to wait before sending data.
    pub(crate) rests: u32,
}

#[derive(Clone, Debug)]
pub(crate) struct Incoming {
    pub(crate) id: SnapshotId,
    pub(crate) pieces: Pieces,
    /// The term of the leader that sent the most recent chunk. Used only for diagnostics.
    pub(crate) term: Term,
}

impl Transfer {
    pub(crate) fn new(snapshot: Arc<Held>, rests: u32) -> Self {
        let (asks, known, stalled) = (true, false, false);
        Self { snapshot, acknowledged: 0, sent: 0, asks, known, stalled, rests }
    }

    /// Returns `true` if the snapshot must be taken again, because this node has not kept its bytes in memory.
    pub(crate) fn awaits_bytes(&self) -> bool {
        !self.snapshot.is_here()
    }

    /// Returns the number of bytes in flight, and the number of bytes that the follower must restore. The second is
    /// zero until the whole snapshot has been sent.
    pub(crate) fn under_way(&self) -> (u64, u64) {
        let is_whole = self.sent == self.snapshot.id.bytes;
        (self.sent - self.acknowledged, if is_whole { self.sent } else { 0 })
    }

    /// Returns the index of the last entry that the snapshot covers.
    pub(crate) fn covers(&self) -> LogIndex {
        self.snapshot.id.position.index
    }

    /// Records that the follower has the first `bytes` bytes. A stale acknowledgement does not lower the offset.
    pub(crate) fn holds(&mut self, bytes: u64) {
        let bytes = bytes.min(self.snapshot.id.bytes);
        if bytes > self.acknowledged {
            self.acknowledged = bytes;
            self.sent = self.sent.max(bytes);
            self.stalled = false;
        }
        self.known = true;
    }

    /// Records that the follower has the first `bytes` bytes and missed the next chunk.
    ///
    /// The transfer restarts from that offset at most once per heartbeat, because every later chunk in flight triggers
    /// the same reply. An offset below `acknowledged` means that the follower has restarted.
    pub(crate) fn lacks(&mut self, bytes: u64) {
        self.holds(bytes);
        if self.stalled {
            let bytes = bytes.min(self.snapshot.id.bytes);
            (self.acknowledged, self.sent, self.stalled) = (bytes, bytes, false);
        }
    }

    /// Records that a heartbeat interval has passed.
    pub(crate) fn beat(&mut self) {
        (self.stalled, self.rests) = (true, self.rests.saturating_sub(1));
    }

    /// Sends as many chunks as the window allows. If there are none, sends an empty chunk when a message is `due` or
    /// the follower must be probed.
    pub(crate) fn send<C, P, E>(
        &mut self,
        to: NodeId,
        (term, round, kind): (Term, Round, Kind),
        due: bool,
        out: &mut Outbox<C, P, E>,
    ) {
        let id = self.snapshot.id;
        let mut silent = std::mem::take(&mut self.asks) || due;
        while let Some(chunk) = self.next_part() {
            let offset = self.sent;
            self.sent += chunk.len() as u64;
            out.send_now(to, Message::Install(Install { term, id, offset, chunk, round, kind }));
            silent = false;
        }
        if silent {
            let (offset, chunk) = (self.sent, Vec::new().into());
            out.send_now(to, Message::Install(Install { term, id, offset, chunk, round, kind }));
        }
    }

    /// Returns the next chunk, or `None` if no chunk may be sent yet or all have been sent.
    fn next_part(&self) -> Option<Chunk> {
        if !self.known || self.rests > 0 {
            return None;
        }
        let chunk = self.snapshot.pieces.from(self.sent)?;
        (self.sent - self.acknowledged < AHEAD * chunk.len() as u64).then_some(chunk)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_rewinds_the_transfer_only_after_a_heartbeat_without_progress() {
        let mut pieces = Pieces::default();
        (0..6).for_each(|_| pieces.push(vec![0; 10].into()));
        let rests = [0, 3, 59, 60].map(|offset| pieces.from(offset).map(|it| it.len()));
        assert_eq!(rests, [Some(10), Some(7), Some(1), None]);
        let mut transfer = Transfer::new(Held::new(crate::Position::ZERO, pieces), 0);
        for (beats, received, messages, under_way) in [
            (false, 0, 4, (40, 0)),
            (true, 10, 1, (40, 0)),
            (false, 10, 0, (40, 0)),
            (true, 10, 4, (40, 0)),
            (false, 10, 0, (40, 0)),
            (false, 30, 1, (30, 60)),
        ] {
            if beats {
                transfer.beat();
            }
            transfer.lacks(received);
            let mut out = Outbox::<(), (), ()>::new();
            transfer.send(NodeId::new(2), Default::default(), false, &mut out);
            assert_eq!((out.drain().count(), transfer.under_way()), (messages, under_way));
        }
    }
}
