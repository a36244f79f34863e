//! Fingerprints a node's state for the exhaustive search of all schedules.
//!
//! The following are left out of the fingerprint, without losing any state:
//! - The settings and the members, because they never change.
//! - The configurations after the first known configuration, and `targets`, because they follow from the log and the
//!   leader's other state.
//! - The unread remainder of a snapshot in progress, because explored state machines are written in one flush.
//! - `counts`, the incarnation of the reads, the term of a transfer's last chunk and the log's truncation count,
//!   because only operators and monitors read them.
//! - The random number generator, because it is reset before every input and only produces election timeouts.
//! - A leader's election deadline, because it is chosen again before its next use. Likewise, `heartbeat_at` exists only
//!   on a leader. Each deadline is included in the roles in which it is the node's only timer.
//! - The leader's `indexes` and `rounds`, because they are scratch buffers that are cleared before use.
//! - `completed`, `events` and `ack`, because they are empty after a flush, and the search only inspects flushed nodes.
//! - Records on disk that later records supersede, because a boot discards them.
//!
//! Configurations contain actual node ids. A model that changes the configuration, or has members outside its initial
//! configuration, is therefore explored without symmetry reduction. The same applies to a model that does not trust
//! disks, because a disk id is derived from the node id and the number of disks that the node has lost. If disks are
//! trusted, nodes have no identity to include.
//!
//! Nodes are otherwise interchangeable. Votes and progress are only counted, and although broadcasts are sent in member
//! order, an unordered network hides that order.

use std::hash::{Hash, Hasher};

use cluster::explore::{Explorable, Fingerprint, Frame};
use cluster::{NodeId, Rng};

use crate::election::state::{Campaign, PreVote, Transfer};
use crate::log::Log;
use crate::membership::catch_up::Ongoing;
use crate::node::{Raft, RoleState};
use crate::reads::waiting::{Asker, FollowerReads, Reads};
use crate::replication::leadership::{Goal, Leadership};
use crate::snapshot::contents::scan;
use crate::{LogIndex, NodeMetadata, Position, Record, StateMachine, Term};

// Messages use the default fingerprint: they contain no node ids, and the search tracks the sender and receiver.
impl<S> Explorable for Raft<S>
where
    S: StateMachine + Hash + Sync,
    S::Output: Sync,
    S::Query: Sync,
    S::Answer: Sync,
    S::Snapshot: Sync,
{
    const INTERCHANGEABLE: bool = true;
    const BOOT_SEED_MATTERS: bool = false;

    fn reseed(&mut self, seed: u64) {
        self.rng = Rng::from_seed(seed);
    }

    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        debug_assert!(self.completed.is_empty() && self.events.is_empty() && self.ack.is_none());
        debug_assert!(self.snapshots.forget.is_none(), "a flush emits the pending Forget effect");
        debug_assert!(!self.hard_state_unsaved, "a flush saves term and vote");
        self.term.hash(into);
        name(self.vote, frame, into);
        name(self.leader, frame, into);
        self.fingerprint_identities(frame, into);
        self.log.fingerprint(frame, into);
        let base = self.log.history().iter().next();
        base.map(|effective| (effective.index, &effective.configuration)).hash(into);
        self.commit.hash(into);
        self.applied_index().hash(into);
        self.machine().hash(into);
        self.replica.sessions.fingerprint(into);
        self.snapshots.latest.hash(into);
        (self.snapshots.grown, self.snapshots.compaction_due).hash(into);
        self.writing_fingerprint(frame, into);
        into.write_u8(u8::from(self.snapshots.incoming.is_some()));
        if let Some(incoming) = &self.snapshots.incoming {
            (incoming.id, incoming.pieces.bytes()).hash(into);
        }
        self.proposals.requests.hash(into);
        self.reads.queries.hash(into);
        self.fingerprint_contacts(frame, into);
        match &self.role {
            RoleState::Follower => {
                into.write_u8(0);
                into.write_u64(frame.alarm(self.election.due_at));
            }
            RoleState::PreCandidate(pre_vote) => {
                into.write_u8(3);
                into.write_u64(frame.alarm(self.election.due_at));
                pre_vote.fingerprint(frame, into);
            }
            RoleState::Candidate(campaign) => {
                into.write_u8(1);
                into.write_u64(frame.alarm(self.election.due_at));
                campaign.fingerprint(frame, into);
            }
            RoleState::Leader(leadership) => {
                into.write_u8(2);
                into.write_u64(frame.alarm(leadership.heartbeat_at));
                leadership.fingerprint(self.place, frame, into);
                if self.config.check_quorum || self.config.stickiness {
                    // The time since the last contact with each member, capped where it stops affecting behaviour.
                    let patience =
                        self.config.quorum_timeout().max(self.config.election_timeout_min());
                    for place in frame.places().filter(|&place| place != self.place) {
                        into.write_u64(frame.until(leadership.heard[place] + patience));
                    }
                }
                self.fingerprint_change(leadership, frame, into);
                let full = self.log.effective().full_voters(&self.identities.peers);
                for place in full.filter(|_| leadership.has_witnesses) {
                    let Goal { index, since } = leadership.goals[place];
                    let heard = leadership.heard[place];
                    (index, heard == leadership.began).hash(into);
                    into.write_u64(frame.until(since + self.config.quorum_timeout()));
                    into.write_u64(frame.until(heard + self.config.quorum_timeout()));
                }
            }
        }
    }

    fn fingerprint_record(record: &Record<S::Command>, frame: &Frame<'_>, into: &mut Fingerprint) {
        match record {
            Record::Ballot { term, vote } => {
                into.write_u8(0);
                term.hash(into);
                name(*vote, frame, into);
            }
            Record::Entries(entries) => {
                into.write_u8(1);
                entries.hash(into);
            }
            Record::Checkpoint(checkpoint) => {
                into.write_u8(2);
                checkpoint.position.hash(into);
                checkpoint.term.hash(into);
                name(checkpoint.vote, frame, into);
                checkpoint.entries.hash(into);
                checkpoint.papers.hash(into);
            }
            Record::Piece { offset, chunk, id } => {
                into.write_u8(3);
                (offset, chunk, id).hash(into);
            }
            Record::Papers(metadata) => {
                into.write_u8(4);
                metadata.hash(into);
            }
            Record::Rest(entries) => {
                into.write_u8(5);
                entries.hash(into);
            }
        }
    }

    /// Hashes the state that [`boot_core`](Raft::boot_core) would recover from the records: the last complete snapshot,
    /// the last term and vote, and the log. Also hashes a partial snapshot that may still be completed, which would not
    /// change the term, vote or log.
    fn fingerprint_disk(records: &[Record<S::Command>], frame: &Frame<'_>, into: &mut Fingerprint) {
        let mut ballot = (Term::ZERO, None);
        let mut metadata = NodeMetadata::default();
        let mut base = Position::ZERO;
        let mut log = Vec::new();
        // Invalid records are ignored here, because the boot rejects them.
        let (whole, begun) = scan(records).unwrap_or_default();
        let start = whole.as_ref().map_or(0, |(first, _)| *first);
        for (place, record) in records.iter().enumerate().skip(start) {
            let is_first = whole.is_some() && place == start;
            match record {
                Record::Ballot { term, vote } => ballot = (*term, *vote),
                Record::Entries(entries) => {
                    let first = entries.first().map_or(LogIndex::ZERO, |entry| entry.index);
                    log.truncate(first.prev().since(base.index));
                    log.extend(entries.iter());
                }
                Record::Checkpoint(checkpoint) if is_first => {
                    ballot = (checkpoint.term, checkpoint.vote);
                    base = checkpoint.position;
                    metadata.clone_from(&checkpoint.papers);
                    log.extend(checkpoint.entries.iter());
                }
                Record::Papers(later) => metadata.clone_from(later),
                // Explored logs are too short for a checkpoint to spill entries into further records.
                Record::Checkpoint(_) | Record::Piece { .. } | Record::Rest(_) => {}
            }
        }
        whole.map(|(_, held)| held).hash(into);
        begun.map(|(_, position, pieces)| pieces.id(position)).hash(into);
        ballot.0.hash(into);
        name(ballot.1, frame, into);
        metadata.hash(into);
        log.hash(into);
    }
}

/// Hashes the name that `frame` assigns to `node`, or a placeholder for `None`.
fn name(node: Option<NodeId>, frame: &Frame<'_>, into: &mut Fingerprint) {
    into.write_u32(node.map_or(u32::MAX, |node| frame.name(node)));
}

impl<S: StateMachine> Raft<S> {
    /// Writes this node's identity, and the identities seen from the others.
    fn fingerprint_identities(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.identities.metadata.witness.hash(into);
        if self.config.trusts_disks {
            return;
        }
        debug_assert!(!self.identities.unsaved, "a flush saves the metadata");
        (&self.identities.metadata, &self.identities.bootstrap).hash(into);
        for place in frame.places() {
            self.identities.peers[place].hash(into);
        }
    }

    /// Hashes the state of leader stickiness, the disk timeout, follower reads and a pending transfer.
    fn fingerprint_contacts(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        if self.config.stickiness && !self.is_leader() {
            into.write_u64(frame.until(self.election.supports_until));
        }
        if !self.is_leader() {
            into.write_u64(frame.until(self.election.hurries_until));
        }
        if let Some(patience) = self.config.disk_patience() {
            // The number of unsynced records belongs to the runtime's part of the state.
            let since = self.disk.busy_since().map(|since| frame.until(since + patience));
            since.hash(into);
        }
        self.reads.fingerprint(into);
        if self.reads.asks() {
            into.write_u64(frame.until(self.reads.ask_again_at));
            into.write_u64(frame.until(self.election.due_at));
        }
        name(self.election.handover.map(|handover| handover.to), frame, into);
        self.election.handover.map(|handover| handover.request).hash(into);
        for place in frame.places() {
            self.election.outsiders.get(&self.members.as_slice()[place]).hash(into);
        }
    }

    /// Hashes the state of a membership change. Round and contact times are capped where they stop affecting behaviour.
    fn fingerprint_change(
        &self,
        leadership: &Leadership,
        frame: &Frame<'_>,
        into: &mut Fingerprint,
    ) {
        let patience = self.config.quorum_timeout();
        into.write_usize(leadership.leaving.len());
        for leaving in &leadership.leaving {
            (leaving.place, leaving.index).hash(into);
            into.write_u64(frame.until(leaving.silent_since(&leadership.heard) + patience));
        }
        leadership.change.as_ref().map(std::mem::discriminant).hash(into);
        match &leadership.change {
            Some(Ongoing::CatchUp(catch_up)) => {
                catch_up.fingerprint(into);
                into.write_u64(frame.until(catch_up.since + self.config.election_timeout_min()));
                for place in catch_up.newcomers() {
                    let since = catch_up.silent_since(place, &leadership.heard);
                    into.write_u64(frame.until(since + patience));
                }
            }
            Some(Ongoing::Joint(request)) => request.hash(into),
            None => {}
        }
    }

    /// Hashes a snapshot in progress. The part already written also identifies the remainder, because both are derived
    /// from the same state.
    fn writing_fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        into.write_u8(u8::from(self.snapshots.writing.is_some()));
        if let Some(writing) = &self.snapshots.writing {
            writing.pieces.id(writing.position).hash(into);
            for count in [writing.first, writing.last] {
                into.write_u64(count.map_or(u64::MAX, |count| frame.behind(count)));
            }
        }
    }
}

impl<C: Hash> Log<C> {
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.base().hash(into);
        into.write_usize(self.len());
        for entry in self.slice(self.base().index.next(), usize::MAX) {
            entry.hash(into);
        }
        self.durable().hash(into);
        self.saved_index().hash(into);
        into.write_usize(self.unsynced().len());
        for &(count, upto) in self.unsynced() {
            into.write_u64(frame.behind(count));
            upto.hash(into);
        }
    }
}

impl Campaign {
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        for place in frame.places() {
            self.votes[place].hash(into);
        }
        into.write_u64(frame.behind(self.ballot));
    }
}

impl PreVote {
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        for place in frame.places() {
            self.votes[place].hash(into);
        }
        self.agrees.hash(into);
    }
}

impl<Q> FollowerReads<Q> {
    /// Hashes everything except the deadlines and the queries, which the node hashes itself.
    fn fingerprint(&self, into: &mut Fingerprint) {
        (self.number, &self.arrived, &self.asked, &self.known).hash(into);
    }
}

impl Reads {
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.round.hash(into);
        self.asked_in.hash(into);
        for waiting in [&self.asked, &self.arrived] {
            into.write_usize(waiting.len());
            for asker in waiting {
                match *asker {
                    Asker::Here(request) => request.hash(into),
                    Asker::Follower(node, tag) => {
                        name(Some(node), frame, into);
                        tag.hash(into);
                    }
                }
            }
        }
        self.by_lease.hash(into);
        into.write_usize(self.begun.len());
        for &(round, at) in &self.begun {
            round.hash(into);
            into.write_u64(frame.span(at).cast_unsigned());
        }
        self.leased_from.map(|at| frame.span(at)).hash(into);
    }
}

impl Leadership {
    fn fingerprint(&self, own: usize, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.term_start.hash(into);
        for place in frame.places().filter(|&place| place != own) {
            self.followers[place].hash(into);
        }
        self.reads.fingerprint(frame, into);
        into.write_u8(u8::from(self.lease_void));
        name(self.transfer.map(|transfer| transfer.to), frame, into);
        if let Some(Transfer { request, until, told, .. }) = self.transfer {
            request.hash(into);
            into.write_u64(frame.until(until));
            into.write_u8(u8::from(told));
        }
        self.beyond.hash(into);
    }
}
