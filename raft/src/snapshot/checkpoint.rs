//! Taking snapshots and compacting the log (§7; chapter 5 of the thesis).
//!
//! ```text
//!  on disk   ▒▒▒▒▒▒▒▒▒▒▒▒│checkpoint│piece│ i9 │piece│ i10 i11 │last piece│ i12 …
//!            needed until │          ╰─ the state up to i6, ─ ─ ─ ─ ─ ╯ once durable, earlier
//!            then         ╰─ term, vote, and the log after i6             records may be deleted
//!
//!  in memory        i3 i4 i5 i6│i7 i8 i9 i10 i11 i12
//!                   ╰ kept for followers a little behind
//! ```
//! A boot starts at the last checkpoint whose snapshot is complete, and ignores any earlier records. A crash between
//! any two steps is therefore harmless, and the store may delete the earlier records at any time.

use cluster::PersistCount;
use cluster::encoding::round_trip;

use crate::log::size::{in_records, payload_size};
use crate::mutants::{Bug, Mutant};
use crate::node::{Raft, RoleState};
use crate::replication::apply::Sessions;
use crate::replication::progress::ProgressState;
use crate::request::Event;
use crate::snapshot::contents::prefix;
use crate::snapshot::writing::Writing;
use crate::snapshot::{Held, Snapshot, SnapshotId, Unreadable, small_max};
use crate::{Checkpoint, Entry, LogIndex, Position, Record, StateMachine};

/// The number of snapshot bytes after which a flush stops writing. This bounds the work between two inputs.
const STEP: usize = 1 << 20;
/// The number of unanswered heartbeats after which the leader stops retaining entries for a follower. A follower that
/// is still processing data gets extra time.
const SILENT_MAX: u32 = 20;

/// Returns the maximum total size of the commands before a snapshot that are retained for slightly lagging followers.
fn behind_bytes_max() -> usize {
    platform::limit("bytes kept behind", 16 << 20, 0..=1024)
}

// Taking and writing snapshots.
impl<S: StateMachine> Raft<S> {
    /// Returns the next index at which all nodes take a snapshot.
    pub(crate) fn next_snapshot(&mut self) -> LogIndex {
        if self.replica.applied >= self.snapshots.next_at {
            // The result is cached to avoid a division per entry.
            let every = self.config.snapshot_every;
            let number = (self.replica.applied.get() / every).saturating_add(1);
            self.snapshots.next_at = LogIndex::new(number.saturating_mul(every));
        }
        self.snapshots.next_at
    }

    /// Takes a snapshot if one is due and no other snapshot is being written.
    pub(crate) fn begin_snapshot_if_due(&mut self) {
        let last = self.snapshots.latest.as_ref().map_or(0, |held| held.id.bytes);
        let due = self.replica.applied == self.snapshots.next_at && self.is_log_as_large_as(last)
            || self.snapshots.grown >= self.config.snapshot_bytes.max(last / 2);
        if self.config.planted.has(Bug::RelabelsPendingSnapshot)
            && let Some(writing) = self.snapshots.writing.as_mut().filter(|_| due)
            && self.log.term_at(self.replica.applied) == Some(writing.position.term)
        {
            writing.position.index = self.replica.applied;
        }
        if due && self.snapshots.writing.is_none() {
            self.begin_snapshot();
        }
    }

    /// Returns `true` if the last snapshot, of `last` bytes, is small or the log since then is at least as large. This
    /// amortizes the cost of a large snapshot over enough commands.
    fn is_log_as_large_as(&self, last: u64) -> bool {
        let covered = self.snapshots.stretches.back().map_or(LogIndex::ZERO, |&(end, _)| end);
        let covered = covered.max(self.snapshot_index());
        let entries = self.replica.applied.since(covered) * size_of::<Entry<S::Command>>();
        last <= small_max() || self.snapshots.grown.max(entries as u64) >= last
    }

    /// Takes a snapshot if a follower needs a snapshot and the bytes of the latest snapshot are not in memory.
    pub(crate) fn begin_snapshot_if_awaited(&mut self) {
        let may_succeed = self.snapshots.unreadable_at != Some(self.replica.applied);
        if self.snapshots.writing.is_none() && may_succeed && self.is_snapshot_awaited() {
            self.begin_snapshot();
        }
    }

    fn is_snapshot_awaited(&self) -> bool {
        let RoleState::Leader(leadership) = &self.role else { return false };
        let mut states = leadership.followers.iter().map(|follower| &follower.state);
        states.any(
            |state| matches!(state, ProgressState::Snapshot(transfer) if transfer.awaits_bytes()),
        )
    }

    pub(crate) fn begin_snapshot(&mut self) {
        let index = self.replica.applied;
        let Some(term) = self.log.term_at(index) else { return };
        self.snapshots.stretches.push_back((index, std::mem::take(&mut self.snapshots.grown)));
        if self.check_snapshot().is_err() {
            // Keep the log, because no snapshot can replace it.
            self.snapshots.unreadable_at = Some(index);
            self.counts.unreadable += 1;
            self.events.push(Event::SnapshotUnreadable { upto: index });
            return;
        }
        // A durable machine stores the sessions itself.
        let omits = self.replica.is_external || self.config.planted.is(Mutant::ForgetsSessions);
        let none = Sessions::new();
        let sessions = if omits { &none } else { &self.replica.sessions };
        let buffer = prefix(self.log.history().at(index), sessions);
        let source = (!self.lacks_commands()).then(|| S::Snapshot::take(&self.replica.machine));
        self.counts.snapshots += 1;
        let position = Position { term, index };
        let is_awaited = self.is_snapshot_awaited();
        self.snapshots.writing = Some(Writing::taken(position, (buffer, source), is_awaited));
    }

    /// Checks that a snapshot of the current state could be restored. Every snapshot is checked, because it replaces
    /// the log and may contain kinds of values that earlier snapshots did not.
    fn check_snapshot(&self) -> Result<(), Unreadable> {
        if !self.lacks_commands() {
            S::Snapshot::check(&self.replica.machine)?;
        }
        round_trip(&self.replica.sessions).map_err(Unreadable)
    }

    /// Hands the next part of the pending snapshot to the disk. A snapshot from the leader is written all at once.
    pub(crate) fn save_snapshot(&mut self) {
        let Some(writing) = &mut self.snapshots.writing else { return };
        if writing.last.is_some() || self.snapshots.only_synced && writing.first.is_some() {
            return;
        }
        let position = writing.position;
        if writing.first.is_none() {
            let planted = self.config.planted;
            let omits_tail = planted.is(Mutant::CheckpointForgetsTail)
                || planted.is(Mutant::LaterCheckpointsForgetTail) && self.counts.snapshots > 3;
            let mut rest =
                in_records::<S>(&self.log, position.index.next()).take_while(|_| !omits_tail);
            writing.first = Some(self.out.persist(Record::Checkpoint(Box::new(Checkpoint {
                position,
                term: self.term,
                vote: self.vote.filter(|_| !planted.is(Mutant::CheckpointForgetsVote)),
                entries: rest.next().unwrap_or_default(),
                papers: self.identities.metadata.clone(),
            }))));
            for entries in rest {
                self.out.persist(Record::Rest(entries));
            }
        }
        if let Some(held) = &writing.whole {
            for (offset, chunk) in held.pieces.iter() {
                let last = offset + chunk.len() as u64 == held.id.bytes;
                let id = last.then_some(held.id);
                let piece = Record::Piece { offset: *offset, chunk: chunk.clone(), id };
                writing.last = Some(self.out.persist(piece));
            }
            return;
        }
        let mut done = 0;
        while done < platform::limit("snapshot step", STEP, 1..=2048)
            && let Some((chunk, last)) = writing.next_chunk(self.config.chunk_bytes)
        {
            let offset = writing.pieces.bytes();
            done += chunk.len();
            writing.pieces.push(chunk.clone());
            let id = last.then(|| writing.pieces.id(position));
            if !writing.is_awaited {
                writing.pieces.let_go_if_large();
            }
            let count = self.out.persist(Record::Piece { offset, chunk, id });
            if last {
                writing.last = Some(count);
                if self.config.planted.is(Mutant::ForgetsBeforeDurable) {
                    self.snapshots.forget = writing.first;
                }
                break;
            }
        }
    }

    /// Completes the pending snapshot if it is among the first `upto` records, which have become durable. The records
    /// and entries that it covers can then be discarded.
    #[inline]
    pub(crate) fn snapshot_durable(&mut self, upto: PersistCount) {
        let last = self.snapshots.writing.as_ref().and_then(|writing| writing.last);
        if last.is_some_and(|last| last <= upto) {
            self.rely_on_snapshot();
        }
    }

    fn rely_on_snapshot(&mut self) {
        let Some(writing) = self.snapshots.writing.take() else { return };
        self.snapshots.forget = writing.first;
        let Writing { position, pieces, whole, .. } = writing;
        if whole.is_none() {
            self.events.push(Event::SnapshotTaken { upto: position.index });
        }
        let held = whole.unwrap_or_else(|| Held::new(position, pieces));
        self.snapshots.kept_from = self.little_behind(position.index);
        self.snapshots.compaction_due = true;
        if let RoleState::Leader(leadership) = &mut self.role {
            if held.is_here() {
                leadership.followers.iter_mut().for_each(|follower| follower.offer(&held));
            }
            let mut followers = leadership.followers.iter();
            let beside =
                followers.any(|follower| matches!(follower.state, ProgressState::Snapshot(_)));
            self.counts.beside += u64::from(beside);
        }
        self.snapshots.latest = Some(held.kept());
    }

    /// Returns the index after which entries up to `covered` are retained for slightly lagging followers, within the
    /// limits on their number and size.
    fn little_behind(&self, covered: LogIndex) -> LogIndex {
        let least = LogIndex::new(covered.get().saturating_sub(self.config.keep_behind));
        let least = least.max(self.log.base().index);
        let (mut from, mut bytes) = (covered, 0_usize);
        // Reuse the total sizes between snapshots, which were measured when the commands were applied.
        let ends = self.snapshots.stretches.iter().rev();
        for (&(end, size), &(start, _)) in ends.clone().zip(ends.skip(1)) {
            let sum = bytes.saturating_add(size as usize);
            if end != from || sum > behind_bytes_max() {
                break;
            }
            (from, bytes) = (start.max(least), sum);
        }
        while from > least
            && let Some(entry) = self.log.get(from)
        {
            bytes = bytes.saturating_add(payload_size::<S>(&entry.payload));
            if bytes > behind_bytes_max() {
                break;
            }
            from = from.prev();
        }
        from
    }

    /// Compacts the log if a snapshot has become durable. Compaction waits for the next message or timer, so that an
    /// observer that inspects the node after each batch sees every entry before it is removed.
    #[inline]
    pub(crate) fn compact_if_due(&mut self) {
        if std::mem::take(&mut self.snapshots.compaction_due) {
            self.compact();
        }
    }

    /// Removes the entries that the snapshot covers from memory, except for entries that followers may need.
    ///
    /// Every node retains entries for slightly lagging followers. A leader also retains entries for followers that are
    /// further behind but still respond, so that a follower can continue from an installed snapshot without needing
    /// another.
    pub(crate) fn compact(&mut self) {
        let Some(snapshot) = &self.snapshots.latest else { return };
        let covered = snapshot.id.position.index.get();
        let mut upto = self.snapshots.kept_from.get();
        if let RoleState::Leader(leadership) = &self.role
            && !self.config.planted.is(Mutant::CompactsPastInstalls)
        {
            let others = leadership.targets.iter().filter(|&&place| place != self.place);
            let needed = others
                .map(|&place| &leadership.followers[place])
                .filter(|follower| {
                    let heartbeat = self.config.heartbeat;
                    let timeout = heartbeat * SILENT_MAX + follower.busy_for();
                    heartbeat * u32::from(follower.silent) < timeout
                })
                .map(|follower| follower.needs().get())
                .min();
            let least = covered.saturating_sub(self.config.lag_max);
            upto = upto.min(needed.unwrap_or(upto)).max(least);
        }
        let least = self.fits_in_memory(snapshot.id).min(snapshot.id.position.index);
        self.log.compact(LogIndex::new(upto).max(least).max(self.log.base().index));
        let base = self.log.base().index;
        self.replica.skipped.compact(base);
        while self.snapshots.stretches.front().is_some_and(|&(end, _)| end <= base) {
            self.snapshots.stretches.pop_front();
        }
    }

    /// Returns the index after which the commands before the latest snapshot fit within the memory limit.
    fn fits_in_memory(&self, snapshot: SnapshotId) -> LogIndex {
        let mut left = self.config.kept_bytes_max.max(snapshot.bytes.saturating_mul(2));
        let too_large = |&&(_, bytes): &&(LogIndex, u64)| match left.checked_sub(bytes) {
            Some(rest) => {
                left = rest;
                false
            }
            None => true,
        };
        self.snapshots
            .stretches
            .iter()
            .rev()
            .find(too_large)
            .map_or(LogIndex::ZERO, |&(end, _)| end)
    }
}
