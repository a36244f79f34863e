//! The leader's side of log replication (§5.3) and commitment (§5.4.2).

use std::sync::Arc;

use cluster::{Now, RequestId};

use crate::log::Log;
use crate::log::entries::Entries;
use crate::log::size::{fitting, payload_size};
use crate::message::{Append, Appended, Message};
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::replication::leadership::Leadership;
use crate::replication::progress::{Progress, ProgressState};
use crate::replication::readiness_target::ReadinessTarget;
use crate::request::Event;
use crate::{
    Config, Entry, Error, Kind, LogIndex, Payload, Position, Round, SessionId, StateMachine,
    Submission, Term,
};

// Proposals.
impl<S: StateMachine> Raft<S> {
    /// Appends `command` to the log and returns its index.
    ///
    /// The entry is written and sent by the next [`flush_core`](Raft::flush_core), and is applied if and when it is
    /// committed. Success is reported as [`Completed::Applied`](crate::Completed::Applied) with that index and
    /// `request`. [`Completed::Failed`](crate::Completed::Failed) with [`Error::Deposed`] means that this node lost
    /// leadership before it learned the outcome.
    ///
    /// # Errors
    /// Fails without effect with [`Error::NotLeader`], [`Error::TooLarge`], [`Error::Transferring`] or
    /// [`Error::Overloaded`].
    pub fn propose(
        &mut self,
        _now: Now,
        request: Option<RequestId>,
        command: S::Command,
    ) -> Result<LogIndex, Error> {
        self.propose_payload(request, Payload::Command(command))
    }

    /// Proposes an entry that opens a session, and returns its index. [`Completed::Opened`](crate::Completed::Opened)
    /// reports the session's id once the entry is applied.
    ///
    /// # Errors
    /// The same as for [`propose`](Raft::propose).
    pub fn open_session(
        &mut self,
        _now: Now,
        request: Option<RequestId>,
    ) -> Result<LogIndex, Error> {
        let (disk, sessions_max) = (self.identities.metadata.own.disk, self.config.sessions_max);
        self.propose_payload(request, Payload::OpenOn { disk, sessions_max })
    }

    /// Proposes an entry that closes `session` if it is still open, and returns the entry's index.
    /// [`Completed::Closed`](crate::Completed::Closed) is reported once the entry is applied.
    ///
    /// # Errors
    /// The same as for [`propose`](Raft::propose).
    pub fn close_session(
        &mut self,
        _now: Now,
        request: Option<RequestId>,
        session: SessionId,
    ) -> Result<LogIndex, Error> {
        self.propose_payload(request, Payload::Close(session))
    }

    /// Like [`propose`](Raft::propose), but the command is applied at most once, even if it is submitted again.
    ///
    /// The result is [`Completed::Applied`](crate::Completed::Applied) for a new command,
    /// [`Completed::Repeated`](crate::Completed::Repeated) for a duplicate, or
    /// [`Completed::Failed`](crate::Completed::Failed) with [`Error::SessionExpired`] if the session has ended.
    ///
    /// # Errors
    /// The same as for [`propose`](Raft::propose).
    pub fn submit(
        &mut self,
        _now: Now,
        request: Option<RequestId>,
        submission: Submission<S::Command>,
    ) -> Result<LogIndex, Error> {
        self.propose_payload(request, Payload::Submit(Box::new(submission)))
    }

    fn propose_payload(
        &mut self,
        request: Option<RequestId>,
        payload: Payload<S::Command>,
    ) -> Result<LogIndex, Error> {
        let RoleState::Leader(leadership) = &self.role else {
            return Err(Error::NotLeader { leader: self.leader });
        };
        let (bytes, limit) = (payload_size::<S>(&payload), self.config.entry_bytes_max);
        // `usize::MAX` marks a command that cannot be encoded, which is rejected regardless of the limit.
        if bytes > limit || bytes == usize::MAX {
            return Err(Error::TooLarge { bytes, limit });
        }
        if let Some(to) = leadership.hands_over(self.id)
            && !self.config.planted.is(Mutant::ProposesDuringTransfer)
        {
            return Err(Error::Transferring { to });
        }
        let last = self.log.last_index();
        let pending = self.proposals.pending.saturating_add(bytes);
        let is_much = self.proposals.pending > 0 && pending > self.config.pending_bytes_max;
        // Do not count entries from earlier terms, which after a restart may be the whole log.
        let own = last.since(self.replica.applied.max(leadership.term_start));
        if is_much || own >= self.config.pending_max {
            return Err(Error::Overloaded);
        }
        // An undecodable command in the log would prevent every node from starting.
        let readable = match &payload {
            Payload::Command(command) => self.proposals.readable.check(command),
            Payload::Submit(submission) => self.proposals.readable.check(&submission.command),
            _ => Ok(()),
        };
        if readable.is_err() {
            return Err(Error::TooLarge { bytes: usize::MAX, limit });
        }
        self.proposals.pending = pending;
        let (term, index) = (self.term, last.next());
        self.proposals.unsaved = self.proposals.unsaved.saturating_add(bytes);
        self.log.push(Entry { term, index, payload });
        if let Some(request) = request {
            self.proposals.requests.push_back((index, request));
        }
        Ok(index)
    }
}

// Replication.
impl<S: StateMachine> Raft<S> {
    /// Becomes the leader after winning an election.
    pub(crate) fn lead(&mut self, now: Now) {
        let last = self.log.last_index();
        self.proposals.pending = 0;
        let arrived = self.take_follower_reads();
        self.fail_handover();
        let configuration = self.configuration();
        let unknown = |node| Progress::unknown(last, configuration.kind(node));
        let followers = self.members.iter().map(unknown).collect();
        let mut leadership = Box::new(Leadership::new(now, last.next(), followers));
        leadership.heartbeat_at = now.monotonic + self.config.heartbeat;
        leadership.reads.arrived = arrived;
        leadership.retarget(&self.log.effective().everyone);
        self.role = RoleState::Leader(leadership);
        self.leader = Some(self.id);
        self.readiness_target = Some(ReadinessTarget::REACHED);
        self.counts.leaderships += 1;
        let (term, index) = (self.term, last.next());
        let payload = self.first_payload();
        self.log.push(Entry { term, index, payload });
        if self.config.planted.is(Mutant::NoopTwice) {
            let index = index.next();
            self.log.push(Entry { term, index, payload: Payload::Noop });
        }
        self.events.push(Event::ElectedLeader { term });
    }

    /// Returns the payload of a leader's first entry, which is normally a no-op. The first leader instead writes the
    /// initial configuration with its disk ids, so that all nodes agree on these ids.
    fn first_payload(&self) -> Payload<S::Command> {
        let effective = self.log.effective();
        if self.config.trusts_disks || effective.index > LogIndex::ZERO {
            Payload::Noop
        } else {
            Payload::Configuration(Arc::clone(&effective.configuration))
        }
    }

    /// Handles the response to an append from the member at index `place`.
    pub(crate) fn on_appended(
        &mut self,
        now: Now,
        place: usize,
        term: Term,
        round: Round,
        outcome: Appended,
    ) {
        if term != self.term && !self.config.planted.is(Mutant::CountsOldAnswers) {
            return;
        }
        if outcome == Appended::Misfit {
            return self.on_wrong_kind(place);
        }
        let last = self.log.last_index();
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let follower = &mut leadership.followers[place];
        follower.silent = 0;
        let planted = self.config.planted;
        match outcome {
            Appended::Matched(index) if index <= last => follower.matched(index),
            Appended::Refused { prev, .. } if planted.is(Mutant::NeverProbes) && prev <= last => {}
            Appended::Refused { prev, hint } if prev <= last => {
                // The follower's hint skips a whole term of its log, and this step skips a whole term of the leader's
                // log (§5.3, "the protocol can be optimized").
                let mut agree =
                    self.log.agree_at_most(hint.index.min(prev.prev()), hint.term).index;
                if planted.is(Mutant::BacktracksByOne) {
                    agree = prev.prev();
                }
                if planted.is(Mutant::WindowStaysShut)
                    && matches!(follower.state, ProgressState::Replicate { .. })
                {
                    follower.next = agree.next().max(follower.matched.next());
                } else {
                    // "After a rejection, the leader decrements nextIndex and retries the AppendEntries RPC" (§5.3).
                    follower.refused(prev, agree);
                }
            }
            Appended::Matched(_)
            | Appended::Refused { .. }
            | Appended::Stale
            | Appended::Misfit => {
                self.counts.dropped += 1;
                return;
            }
        }
        leadership.heard_from(now, place, round);
    }

    /// "If there exists an N such that N > commitIndex, a majority of matchIndex[i] ≥ N, and
    /// log[N].term == currentTerm: set commitIndex = N" (figure 2; §5.4.2).
    pub(crate) fn advance_commit(&mut self) {
        let RoleState::Leader(leadership) = &mut self.role else { return };
        // Entries are sent only after they are handed to the local disk, so no unsaved entry can be committed.
        if self.commit >= self.log.saved_index() {
            return;
        }
        let planted = self.config.planted;
        // The leader counts only its durable entries.
        let mut own = (self.place, self.log.durable());
        if planted.is(Mutant::CountsItselfBeforeDurable) {
            own.1 = self.log.last_index();
        }
        let reached =
            leadership.majority_match(self.log.effective(), &self.identities.peers, own, planted);
        // All entries from `term_start` onward belong to the current term.
        if reached >= leadership.term_start || planted.is(Mutant::CommitsOldTerms) {
            self.commit = self.commit.max(reached);
        }
    }

    /// Sends each follower its missing entries, or an empty append if a message is due.
    ///
    /// Entries may be sent before they are durable on the leader, because the leader counts itself only once they are
    /// (§10.2.1 of the thesis). The leader's term has been durable since the election.
    pub(crate) fn replicate(&mut self, now: Now) {
        let defers_spares = self.defers_spares(now);
        let RoleState::Leader(leadership) = &mut self.role else { return };
        let (term, commit, round) = (self.term, self.commit, leadership.reads.round);
        let (log, config) = (&self.log, &self.config);
        let last = log.last_index();
        let (whom, ends) =
            ((log.effective(), &*self.identities.peers, self.place), (last, log.durable()));
        let witnessed = leadership.witnessed_upto(now, whom, ends, config);
        let append = |kind, prev: Position, entries: Entries<S::Command>| {
            Message::Append(Append { term, prev, entries, commit, round, kind })
        };
        // Reuse the batch for followers that need the same entries.
        let mut batch = None;
        let Leadership { followers, targets, spares, .. } = &mut **leadership;
        for &place in targets.iter().filter(|&&place| place != self.place) {
            let follower = &mut followers[place];
            if config.planted.is(Mutant::BacksOffForEver) && follower.silent.count_ones() > 1 {
                continue;
            }
            let to = self.members.as_slice()[place];
            let (due, kind) = (follower.due, follower.kind);
            let last = if kind == Kind::Full { last } else { witnessed };
            let snapshot = || self.snapshots.latest.as_ref().map(|held| held.of_kind(kind, log));
            if let Some(transfer) = follower.transfer(log.base(), snapshot) {
                transfer.send(to, (term, round, kind), due, &mut self.out);
                follower.due = false;
                continue;
            }
            let window = (config.inflight_max, config.inflight_bytes_max);
            if defers_spares && follower.is_spare {
                spares.is_deferred |= due || follower.next <= last && follower.may_send(window);
                continue;
            }
            while follower.next <= last && follower.may_send(window) {
                let first = follower.next;
                let end = (first, last, kind);
                if batch.as_ref().is_some_and(|batch: &Batch<_>| batch.end != end) {
                    batch = None;
                }
                let batch = batch.get_or_insert_with(|| Batch::from::<S>(end, log, config));
                self.out.send_now(to, append(kind, batch.prev, batch.entries.clone()));
                follower.sent(batch.count, batch.bytes);
                follower.due = false;
            }
            if follower.due {
                self.out.send_now(to, append(kind, before(log, follower.next), Entries::default()));
                follower.sent(0, 0);
                follower.due = false;
            }
        }
    }
}

/// Returns the position before `next` in the leader's log.
fn before<C>(log: &Log<C>, next: LogIndex) -> Position {
    let index = next.prev();
    let term = log.term_at(index).expect("the leader's log contains the entry before `next`");
    Position { term, index }
}

/// The contents of one append.
struct Batch<C> {
    /// The key for reusing this batch: the first index, the highest allowed index, and the receiver's kind.
    end: (LogIndex, LogIndex, Kind),
    prev: Position,
    entries: Entries<C>,
    count: usize,
    /// The total size of the commands, in bytes.
    bytes: usize,
}

impl<C> Batch<C> {
    /// Collects as many entries from `first` to `last` as fit into one append for a member of the given kind. The first
    /// entry always fits.
    fn from<S: StateMachine<Command = C>>(
        (first, last, kind): (LogIndex, LogIndex, Kind),
        log: &Log<C>,
        config: &Config<S>,
    ) -> Self {
        let mut shared = log.share(first, config.entries_max.min(last.next().since(first)));
        let (count, bytes, whole) = fitting::<S>(&shared, config.append_bytes_max);
        debug_assert!(count > 0, "entries are saved before they are sent");
        if !whole {
            shared = log.share(first, count);
        }
        let prev = before(log, first);
        let (entries, bytes) = match kind {
            Kind::Full => (shared, bytes),
            Kind::Witness => (shared.withheld(), 0),
        };
        Self { end: (first, last, kind), prev, entries, count, bytes }
    }
}
