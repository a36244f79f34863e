//! How a leader replicates (§5.3) and commits (§5.4.2).

use std::sync::Arc;

use cluster::{Now, RequestId};

use crate::log::Log;
use crate::log::entries::Entries;
use crate::log::size::{fitting, payload_size};
use crate::message::{Append, Appended, Message};
use crate::mutants::Mutant;
use crate::node::{Raft, RoleState};
use crate::replication::leadership::Leadership;
use crate::replication::progress::Progress;
use crate::request::Event;
use crate::{
    Config, Entry, Error, Kind, LogIndex, Payload, Position, Round, SessionId, StateMachine,
    Submission, Term,
};

// What is asked of a leader.
impl<S: StateMachine> Raft<S> {
    /// Appends `command` to the log and returns its index. It is written and sent by
    /// [`flush_core`](Raft::flush_core), and is applied once committed, if it ever is:
    /// [`Completed::Applied`](crate::Completed::Applied) at that index and in this term, with `request`, says so;
    /// [`Completed::Failed`](crate::Completed::Failed) with [`Error::Deposed`] says that this node will not know.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::TooLarge`], [`Error::Transferring`] and [`Error::Overloaded`];
    /// nothing is done then.
    pub fn propose(
        &mut self,
        _now: Now,
        request: Option<RequestId>,
        command: S::Command,
    ) -> Result<LogIndex, Error> {
        self.propose_payload(request, Payload::Command(command))
    }

    /// Asks for a session, and returns the index of the entry that is to open it:
    /// [`Completed::Opened`](crate::Completed::Opened) names it once it is open.
    ///
    /// # Errors
    /// As [`propose`](Raft::propose).
    pub fn open_session(
        &mut self,
        _now: Now,
        request: Option<RequestId>,
    ) -> Result<LogIndex, Error> {
        let (disk, sessions_max) = (self.identities.metadata.own.disk, self.config.sessions_max);
        self.propose_payload(request, Payload::OpenOn { disk, sessions_max })
    }

    /// Ends a session at the returned index, if it is still open then:
    /// [`Completed::Closed`](crate::Completed::Closed) says so.
    ///
    /// # Errors
    /// As [`propose`](Raft::propose).
    pub fn close_session(
        &mut self,
        _now: Now,
        request: Option<RequestId>,
        session: SessionId,
    ) -> Result<LogIndex, Error> {
        self.propose_payload(request, Payload::Close(session))
    }

    /// As [`propose`](Raft::propose), for a command that is applied once however often it comes:
    /// [`Completed::Applied`](crate::Completed::Applied) or [`Completed::Repeated`](crate::Completed::Repeated), or [`Completed::Failed`](crate::Completed::Failed) with
    /// [`Error::SessionExpired`].
    ///
    /// # Errors
    /// As [`propose`](Raft::propose).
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
        // One that cannot be written has no size, whatever the limit.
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
        // What earlier leaders left is not of its clients' making: after a restart that may be the whole log.
        let own = last.since(self.replica.applied.max(leadership.term_start));
        if is_much || own >= self.config.pending_max {
            return Err(Error::Overloaded);
        }
        // Once it is in the log, no node could start with it.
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

// What a leader does.
impl<S: StateMachine> Raft<S> {
    /// A majority has voted for this node in its term.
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

    /// What a leader's first entry holds: nothing, or, in an empty log, the configuration by which it was
    /// elected, disks and all, so that everyone has the same from here on.
    fn first_payload(&self) -> Payload<S::Command> {
        let effective = self.log.effective();
        if self.config.trusts_disks || effective.index > LogIndex::ZERO {
            Payload::Noop
        } else {
            Payload::Configuration(Arc::clone(&effective.configuration))
        }
    }

    /// The answer of the member at `place` to an append.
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
        match outcome {
            Appended::Matched(index) if index <= last => follower.matched(index),
            Appended::Refused { prev, hint } if prev <= last => {
                // The follower's hint goes back a whole term of its log at once, and this one a
                // whole term of ours (§5.3, "the protocol can be optimized").
                let agree = self.log.agree_at_most(hint.index.min(prev.prev()), hint.term).index;
                self.config.planted.refused(follower, prev, agree);
            }
            Appended::Matched(_)
            | Appended::Refused { .. }
            | Appended::Stale
            | Appended::Misfit => {
                self.counts.dropped += 1;
                return;
            }
        }
        // It names this leader's term, whether the append fitted or not.
        if round <= leadership.reads.round {
            follower.round = follower.round.max(round);
        }
        leadership.heard_from(now, place);
    }

    /// "If there exists an N such that N > commitIndex, a majority of matchIndex[i] ≥ N, and
    /// log[N].term == currentTerm: set commitIndex = N" (figure 2; §5.4.2).
    pub(crate) fn advance_commit(&mut self) {
        let RoleState::Leader(leadership) = &mut self.role else { return };
        // What was not handed to this disk was not sent to any other.
        if self.commit >= self.log.saved_index() {
            return;
        }
        let planted = self.config.planted;
        // The leader counts itself only for what is on its disk.
        let own = (self.place, planted.own_match(self.log.durable(), self.log.last_index()));
        let reached =
            leadership.majority_match(self.log.effective(), &self.identities.peers, own, planted);
        // The first entry of the term and all after it are of the term.
        if reached >= leadership.term_start || planted.is(Mutant::CommitsOldTerms) {
            self.commit = self.commit.max(reached);
        }
    }

    /// Sends each follower what it lacks, and something at all if that is due.
    ///
    /// Ungated: the entries may leave before they are on this node's own disk, since it counts
    /// itself only once they are (§10.2.1 of the thesis). Its term is durable since its election.
    pub(crate) fn replicate(&mut self, now: Now) {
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
        // Followers that lack the same are sent the same.
        let mut batch = None;
        let Leadership { followers, targets, .. } = &mut **leadership;
        for &place in targets.iter().filter(|&&place| place != self.place) {
            let follower = &mut followers[place];
            if config.planted.rests(follower) {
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

/// What stands before `next` in the log of a leader that sends on from there.
fn before<C>(log: &Log<C>, next: LogIndex) -> Position {
    let index = next.prev();
    let term = log.term_at(index).expect("a leader sends on from what it holds");
    Position { term, index }
}

/// What one append carries.
struct Batch<C> {
    /// From where on, up to where at most, and which node gets it.
    end: (LogIndex, LogIndex, Kind),
    prev: Position,
    entries: Entries<C>,
    count: usize,
    /// How large they are together.
    bytes: usize,
}

impl<C> Batch<C> {
    /// As much from `first` on, up to `last`, as one append may carry to a member of that kind; at least
    /// one entry, if there is one.
    fn from<S: StateMachine<Command = C>>(
        (first, last, kind): (LogIndex, LogIndex, Kind),
        log: &Log<C>,
        config: &Config<S>,
    ) -> Self {
        let mut shared = log.share(first, config.entries_max.min(last.next().since(first)));
        let (count, bytes, whole) = fitting::<S>(&shared, config.append_bytes_max);
        debug_assert!(count > 0, "what is sent was saved by this flush, at the latest");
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
