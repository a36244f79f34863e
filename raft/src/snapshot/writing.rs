//! The snapshot that a node is writing, and the bookkeeping for earlier snapshots.

use std::collections::VecDeque;

use cluster::PersistCount;

use crate::snapshot::transfer::Incoming;
use crate::snapshot::{Arc, Chunk, Held, Part, Pieces, Snapshot};
use crate::{LogIndex, Position, StateMachine};

/// A node's snapshot state: the latest snapshot, the snapshots in progress, and the schedule for the next.
#[derive(Clone)]
pub(crate) struct Snapshots<S: StateMachine> {
    /// The latest complete snapshot, which may exist only on disk. Invariant: it covers the base of the log.
    pub(crate) latest: Option<Arc<Held>>,
    /// Entries after this index are kept for slightly lagging followers, even if the snapshot covers them.
    pub(crate) kept_from: LogIndex,
    /// The applied index at which the state machine last produced a snapshot that it could not restore.
    pub(crate) unreadable_at: Option<LogIndex>,
    pub(crate) writing: Option<Writing<S>>,
    /// Whether the only inputs since the last flush were sync completions. In that case the node does not continue
    /// writing a snapshot: the runtime keeps syncing and flushing while there is data to sync, and delivers no messages
    /// in the meantime.
    pub(crate) only_synced: bool,
    pub(crate) incoming: Option<Incoming>,
    /// Whether the log may still contain entries that the latest snapshot has made unnecessary.
    pub(crate) compaction_due: bool,
    /// The index at which the next snapshot is due. Valid until the applied index passes it.
    pub(crate) next_at: LogIndex,
    /// The oldest record that is still needed. The next flush discards all earlier records.
    pub(crate) forget: Option<PersistCount>,
    /// The total size of the commands applied since the last snapshot was started.
    pub(crate) grown: u64,
    /// The snapshots started since boot, in ascending order. Each element holds the snapshot's
    /// last index and the total size of the commands applied since the previous snapshot.
    pub(crate) stretches: VecDeque<(LogIndex, u64)>,
}

impl<S: StateMachine> Snapshots<S> {
    /// Returns the state of a node that has no snapshot.
    pub(crate) fn new() -> Self {
        Self {
            latest: None,
            kept_from: LogIndex::ZERO,
            unreadable_at: None,
            writing: None,
            only_synced: false,
            incoming: None,
            compaction_due: false,
            next_at: LogIndex::ZERO,
            forget: None,
            grown: 0,
            stretches: VecDeque::new(),
        }
    }
}

#[derive(Clone)]
pub(crate) struct Writing<S: StateMachine> {
    pub(crate) position: Position,
    /// The source of the remaining bytes, or `None` once it is exhausted.
    source: Option<S::Snapshot>,
    /// Bytes that were read from the source and have not all been split into chunks yet.
    buffer: Vec<u8>,
    /// The number of bytes of `buffer` that were already returned in chunks.
    taken: usize,
    pub(crate) pieces: Pieces,
    /// Whether a follower is waiting for the bytes. If not, a large snapshot is not kept in memory.
    pub(crate) is_awaited: bool,
    /// Whether the last read from the source returned no data.
    waits: bool,
    /// The complete snapshot, if it was received from a leader and is therefore known from the start.
    pub(crate) whole: Option<Arc<Held>>,
    /// The number of the snapshot's checkpoint record, once that record is written.
    pub(crate) first: Option<PersistCount>,
    /// The number of the record with the snapshot's last piece, once that record is written.
    pub(crate) last: Option<PersistCount>,
}

impl<S: StateMachine> Writing<S> {
    /// Starts writing a local snapshot up to `position`. The contents are `buffer` followed by the bytes of `source`.
    pub(crate) fn taken(
        position: Position,
        (buffer, source): (Vec<u8>, Option<S::Snapshot>),
        is_awaited: bool,
    ) -> Self {
        Self {
            position,
            source,
            buffer,
            taken: 0,
            pieces: Pieces::default(),
            is_awaited,
            waits: false,
            whole: None,
            first: None,
            last: None,
        }
    }

    /// Starts writing a snapshot that was received from a leader.
    pub(crate) fn received(held: Arc<Held>) -> Self {
        Self {
            whole: Some(Arc::clone(&held)),
            ..Self::taken(held.id.position, (Vec::new(), None), false)
        }
    }

    /// Returns `true` if more data can be written immediately.
    pub(crate) fn hurries(&self) -> bool {
        self.last.is_none() && !self.waits
    }

    /// Returns the next chunk and whether it is the last, or `None` if the source has no data yet.
    ///
    /// Every chunk except the last has `size` bytes.
    pub(crate) fn next_chunk(&mut self, size: usize) -> Option<(Chunk, bool)> {
        self.waits = false;
        while let Some(source) = &mut self.source
            && self.buffer.len() - self.taken < size
        {
            // This moves less than one chunk.
            self.buffer.drain(..std::mem::take(&mut self.taken));
            match source.read(size - self.buffer.len()) {
                Part::Bytes(bytes) if !bytes.is_empty() => self.buffer.extend(bytes),
                Part::Bytes(_) | Part::Later => {
                    self.waits = true;
                    return None;
                }
                Part::End => self.source = None,
            }
        }
        // Do not move the remaining bytes, which may be the entire state.
        let end = self.buffer.len().min(self.taken + size);
        let chunk = Chunk::from(&self.buffer[self.taken..end]);
        self.taken = end;
        if end == self.buffer.len() {
            (self.buffer, self.taken) = (Vec::new(), 0);
        }
        Some((chunk, self.source.is_none() && self.buffer.is_empty()))
    }
}
