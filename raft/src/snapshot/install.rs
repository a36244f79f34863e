//! Snapshot transfer from the leader to a follower (§7, figure 13; §5.2 of the thesis).
//!
//! If a follower needs compacted entries, the leader sends its latest snapshot instead, in chunks, with a few chunks in
//! flight. Each response reports how many contiguous bytes the follower has, and whether a chunk arrived after a gap.
//! This has three benefits:
//!
//! - A lost, duplicated or reordered chunk costs only a retransmission.
//! - A chunk that is merely slow is not resent.
//! - A new leader that has the same snapshot resumes where the previous leader stopped.
//!
//! Once all bytes have arrived, the follower verifies them, and the snapshot replaces its state machine and the covered
//! log. The follower acknowledges the snapshot like entries, once it is durable.
//!
//! The follower keeps the chunks in memory until the snapshot is complete, so the transfer starts over after a restart.

use std::sync::Arc;

use cluster::{NodeId, Now};

use crate::log::entries::Entries;
use crate::message::{Append, Appended, Install, Installed, Message};
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::replication::progress::ProgressState;
use crate::request::{Completed, Event};
use crate::snapshot::contents::Restored;
use crate::snapshot::transfer::{Incoming, RESTS_MAX};
use crate::snapshot::writing::Writing;
use crate::snapshot::{Held, Pieces, SnapshotId, Unreadable};
use crate::{Kind, Round, StateMachine, Term};

// The leader's side.
impl<S: StateMachine> Raft<S> {
    /// Handles the response to a snapshot chunk from the member at index `place`.
    pub(crate) fn on_installed(
        &mut self,
        now: Now,
        place: usize,
        (term, round): (Term, Round),
        id: SnapshotId,
        outcome: Installed,
    ) {
        if term != self.term {
            return;
        }
        let RoleState::Leader(leadership) = &mut self.role else { return };
        leadership.heard_from(now, place, round);
        let follower = &mut leadership.followers[place];
        follower.silent = 0;
        let ProgressState::Snapshot(transfer) = &mut follower.state else { return };
        if transfer.snapshot.id != id {
            return;
        }
        match outcome {
            Installed::Holds(bytes) => transfer.holds(bytes),
            Installed::Lacks(_) if self.config.planted.is(Mutant::ResendsSnapshots) => {
                transfer.lacks(0);
            }
            Installed::Lacks(bytes) => transfer.lacks(bytes),
            Installed::Unreadable => {
                // The follower could not read the snapshot, so back off exponentially before each retry.
                let rests = 1 << follower.in_vain.min(RESTS_MAX);
                (transfer.acknowledged, transfer.sent, transfer.rests) = (0, 0, rests);
                follower.in_vain = follower.in_vain.saturating_add(1);
            }
        }
    }
}

// The follower's side.
impl<S: StateMachine> Raft<S> {
    /// Handles an InstallSnapshot message (figure 13).
    pub(crate) fn on_install(&mut self, now: Now, from: NodeId, install: Install) {
        self.save_hard_state();
        let Install { term, id, offset, chunk, round, kind } = install;
        if term < self.term {
            return self.reject(from, round, Appended::Stale);
        }
        let fits = offset.checked_add(chunk.len() as u64).is_some_and(|end| end <= id.bytes);
        if term > self.term || !fits || id.position.term > term || id.bytes == 0 {
            self.counts.dropped += 1;
            return;
        }
        if !self.accept_leader(now, from) || !self.holds_kind((from, round), kind) {
            return;
        }
        if id.position.index <= self.commit {
            // This node's committed entries already cover the snapshot, and they match the leader's log.
            self.snapshots.incoming = None;
            return self.acknowledge_later(from, id.position.index, round);
        }
        if self.snapshots.incoming.as_ref().is_none_or(|incoming| incoming.id != id) {
            self.counts.transfers += 1;
            self.snapshots.incoming = Some(Incoming { id, pieces: Pieces::default(), term });
        }
        let Some(incoming) = &mut self.snapshots.incoming else { return };
        if offset == incoming.pieces.bytes() && !chunk.is_empty() {
            self.counts.resumed += u64::from(incoming.term < term);
            incoming.term = term;
            incoming.pieces.push(chunk);
        }
        let bytes = incoming.pieces.bytes();
        let outcome = if offset > bytes {
            Installed::Lacks(bytes)
        } else if bytes < id.bytes {
            Installed::Holds(bytes)
        } else if self.install(kind) {
            return self.acknowledge_later(from, id.position.index, round);
        } else {
            Installed::Unreadable
        };
        self.out.send(from, Message::Installed { term, round, id, outcome, by: self.identity() });
    }

    /// Replaces the state machine and the covered log with the received snapshot. Returns `false` and keeps the current
    /// state if the snapshot is invalid.
    pub(crate) fn install(&mut self, kind: Kind) -> bool {
        let Some(Incoming { id, pieces, .. }) = self.snapshots.incoming.take() else {
            return false;
        };
        let held = Held::new(id.position, pieces);
        let verified = held.id == id || self.config.planted.is(Mutant::UnverifiedSnapshot);
        let restored = match verified {
            true => Restored::read(&held, kind, self.config.machine.clone()),
            false => Err(Unreadable("its bytes do not match the announced snapshot id".to_owned())),
        };
        let Restored { machine, sessions, configured } = match restored {
            Ok(restored) => restored,
            Err(Unreadable(reason)) => {
                self.counts.unreadable += 1;
                let (upto, reason) = (id.position.index, reason.into());
                self.events.push(Event::SnapshotRefused { upto, reason });
                return false;
            }
        };
        if kind == Kind::Witness {
            self.become_witness();
        }
        (self.replica.machine, self.replica.sessions) = (machine, sessions);
        let keeps_conflict = self.config.planted.is(Mutant::KeepsConflictAfterInstall);
        self.log.restart(id.position, configured, keeps_conflict);
        (self.commit, self.replica.applied) = (id.position.index, id.position.index);
        self.snapshots.grown = 0;
        self.snapshots.stretches.clear();
        self.counts.installs += 1;
        self.completed.push(Completed::Restored { upto: id.position.index });
        self.events.push(Event::SnapshotInstalled { upto: id.position.index });
        self.snapshots.writing = Some(Writing::received(Arc::clone(&held)));
        self.snapshots.latest = Some(held);
        self.save_snapshot();
        true
    }

    /// Removes from `append` the entries that this node has compacted. These entries are committed, so they must match.
    /// Returns `false` if they do not, in which case no correct leader sent the append.
    pub(crate) fn skip_covered(&self, append: &mut Append<S::Command>) -> bool {
        let base = self.log.base();
        if append.prev.index >= base.index || self.config.planted.is(Mutant::RefusesBelowSnapshot) {
            return true;
        }
        let covered = base.index.since(append.prev.index);
        let entries = std::mem::take(&mut append.entries);
        append.entries = match entries.iter().nth(covered - 1) {
            Some(entry) if entry.position() != base => return false,
            Some(_) => entries.skip(covered),
            None => Entries::default(),
        };
        append.prev = base;
        true
    }
}
