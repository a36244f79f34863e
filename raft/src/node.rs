//! The state of a node, and the dispatch of its inputs.

mod counts;
mod disk;
mod requests;
mod role;
mod view;

pub(crate) use role::RoleState;

use std::mem;
use std::time::Duration;

use cluster::{
    Access, Boot, CorruptRecords, EffectsOf, Input, InputOf, InvalidConfig, Members, Node, NodeId,
    Now, PersistCount, Redirect, Rng, Standing, Timestamp,
};

use crate::election::state::Election;
use crate::log::Log;
use crate::log::size::{RECORD_BYTES, in_records};
use crate::membership::identity::Identities;
use crate::message::Message;
use crate::mutants::Mutant;
use crate::node::counts::Counts;
use crate::reads::waiting::FollowerReads;
use crate::record::Outbox;
use crate::replication::apply::Replica;
use crate::replication::disk_watch::DiskWatch;
use crate::replication::proposals::{Ack, Proposals};
use crate::replication::readiness_target::ReadinessTarget;
use crate::request::{Completed, Event};
use crate::snapshot::writing::{Snapshots, Writing};
use crate::{Config, Error, LogIndex, Record, Request, Response, StateMachine, Term};

/// The timeout for the leadership transfer before a shutdown.
pub(crate) const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// The effects of the core, when embedded in a node with the response type `P` and the event type `E`.
type Out<S, P, E> = Outbox<<S as StateMachine>::Command, P, E>;

/// A node of a Raft cluster, with its replica of the state machine `S`.
///
/// This type can be used directly, as a [`Node`](cluster::Node) that serves [`Request`](crate::Request)s. It can also
/// be embedded as the core of a node that does more. An embedding node calls [`boot_core`](Raft::boot_core), and then
/// does the following for each batch of inputs:
///
/// 1. Call any of [`receive`](Raft::receive), [`tick`](Raft::tick), [`durable`](Raft::durable),
///    [`propose`](Raft::propose) and [`read_index`](Raft::read_index).
/// 2. Call [`flush_core`](Raft::flush_core) once. **No proposal is written or sent before `flush_core`.**
/// 3. Call [`take_completed`](Raft::take_completed) and [`take_events`](Raft::take_events).
///
/// Do not mix the two styles, because `Node::handle` and `Node::flush` consume the completions themselves.
///
/// [`Monitor`](crate::invariants::Monitor) checks the following invariants after every simulated step:
/// 1. `applied <= commit <= last_index`, and the term, commit index and applied index never decrease while the node
///    runs.
/// 2. The node votes for at most one candidate per term.
/// 3. A leader only appends to its log.
#[derive(Clone)]
pub struct Raft<S: StateMachine> {
    pub(crate) id: NodeId,
    /// This node's member index.
    pub(crate) place: usize,
    pub(crate) members: Members,
    pub(crate) config: Config<S>,
    pub(crate) rng: Rng,
    pub(crate) identities: Identities,

    pub(crate) term: Term,
    pub(crate) vote: Option<NodeId>,
    /// Whether `term` or `vote` has changed since they were last handed to the disk.
    pub(crate) hard_state_unsaved: bool,
    pub(crate) log: Log<S::Command>,
    pub(crate) commit: LogIndex,
    pub(crate) replica: Replica<S>,

    pub(crate) role: RoleState,
    pub(crate) leader: Option<NodeId>,
    pub(crate) election: Election,
    pub(crate) proposals: Proposals,
    pub(crate) reads: FollowerReads<S::Query>,
    pub(crate) snapshots: Snapshots<S>,
    pub(crate) disk: DiskWatch,
    /// The acknowledgement that the next flush sends.
    pub(crate) ack: Option<Ack>,
    /// Affects only the gauges. `None` until this node has led or received an append.
    pub(crate) readiness_target: Option<ReadinessTarget>,
    /// The commit index in the latest append. Affects only watches.
    pub(crate) leader_commit: LogIndex,
    /// The commit index at the time when a leader last contradicted a committed entry.
    pub(crate) contradicted_at: Option<LogIndex>,

    /// The effects of the input being handled. Empty between inputs.
    pub(crate) out: Out<S, Response<S>, Event>,
    pub(crate) completed: Vec<Completed<S>>,
    pub(crate) events: Vec<Event>,
    pub(crate) counts: Counts,
}

impl<S: StateMachine> Node for Raft<S> {
    const PATTERN: &'static str = "raft";
    const TRACKS_DISKS: bool = true;
    const CHANGES_MEMBERS: bool = true;

    type Config = Config<S>;
    type Request = Request<S>;
    type Response = Response<S>;
    type Message = Message<S::Command>;
    type Record = Record<S::Command>;
    type Event = Event;

    fn validate(config: &Config<S>, members: &Members) -> Result<(), InvalidConfig> {
        config.validate(members)
    }

    /// The initial voters and witnesses are not checked, because they may have left.
    fn validate_changed(config: &Config<S>, _members: &Members) -> Result<(), InvalidConfig> {
        if config.trusts_disks && config.voters.is_none() && !config.joins {
            let expected =
                "an explicit list, because the log of trusted disks does not record them";
            return Err(InvalidConfig::new("voters", "all members", expected));
        }
        config.check_values()
    }

    /// With trusted disks, an initial voter may start after the first election.
    fn founders(config: &Config<S>) -> Option<Members> {
        Members::new(config.voters.clone().filter(|_| !config.trusts_disks)?).ok()
    }

    fn joining(config: Config<S>) -> Config<S> {
        Config { joins: true, ..config }
    }

    fn settings(config: &Config<S>, members: &Members) -> cluster::Settings {
        config.settings(members)
    }

    fn boot(
        config: &Config<S>,
        boot: Boot<Self::Record>,
        _out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        if config.machine.durable_opener().is_some() {
            let problem = "a durable machine needs a `raft::Service` node".to_owned();
            return Err(CorruptRecords { node: boot.id, position: 0, problem });
        }
        Self::boot_core(config, boot)
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        mem::swap(&mut self.out, out);
        self.on_input(now, input);
        mem::swap(&mut self.out, out);
    }

    fn on_receiving(&mut self, now: Now, peer: NodeId, out: &mut EffectsOf<Self>) {
        mem::swap(&mut self.out, out);
        self.receiving(now, peer);
        mem::swap(&mut self.out, out);
    }

    fn on_members_changed(&mut self, _now: Now, members: &Members, _out: &mut EffectsOf<Self>) {
        self.set_members(members);
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        mem::swap(&mut self.out, out);
        self.end_batch(now);
        self.report();
        mem::swap(&mut self.out, out);
    }

    fn deadline(&self) -> Option<Timestamp> {
        let hurries = self.snapshots.writing.as_ref().is_some_and(Writing::hurries);
        // An acknowledgement that was held back is due as soon as the backlog is applied.
        let has_backlog = self.replica.backlog.is_some() || self.ack.is_some();
        if has_backlog && !self.replica.is_external || hurries {
            return Some(Timestamp::ZERO);
        }
        match &self.role {
            RoleState::Leader(leadership) => {
                Some(leadership.heartbeat_at.min(leadership.spares.deadline()))
            }
            RoleState::Follower | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                let ask_again = self.reads.asks().then_some(self.reads.ask_again_at);
                Some(ask_again.map_or(self.election.due_at, |at| at.min(self.election.due_at)))
            }
        }
    }

    fn standing(&self, _now: Now) -> Standing {
        Standing { role: self.role(), epoch: self.term.into(), leader: self.leader }
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        self.metrics()
    }

    fn problem(&self) -> Option<String> {
        self.foreign_log().or_else(|| self.unlisted_member()).or_else(|| self.awaited_restore())
    }

    fn message_size(message: &Message<S::Command>) -> usize {
        message.size::<S>()
    }

    fn message_max(config: &Config<S>) -> usize {
        config.message_max()
    }

    fn handover_request() -> Option<(Self::Request, Duration)> {
        Some((Request::Transfer { to: None }, TRANSFER_TIMEOUT))
    }

    fn access(request: &Request<S>) -> Access {
        match request {
            Request::Read(_)
            | Request::ReadLocal(_)
            | Request::ReadAt(..)
            | Request::Committed { .. }
            | Request::Status => Access::Read,
            Request::Write(_) | Request::Open | Request::Submit(_) | Request::Close(_) => {
                Access::Write
            }
            Request::Transfer { .. } | Request::Change(_) => Access::Admin,
        }
    }

    fn redirect(response: &Response<S>) -> Option<Redirect> {
        match response {
            Err(Error::NotLeader { leader }) => Some(Redirect { to: *leader }),
            Err(Error::Transferring { to }) => Some(Redirect { to: Some(*to) }),
            _ => None,
        }
    }
}

// The node by itself.
impl<S: StateMachine> Raft<S> {
    #[inline]
    pub(crate) fn on_input(&mut self, now: Now, input: InputOf<Self>) {
        self.snapshots.only_synced &= matches!(input, Input::Durable(_));
        match input {
            Input::Request { id, body } => self.on_request(now, id, body),
            Input::Message { from, body } => self.on_message(now, from, body),
            Input::Ended { node } => self.ended(now, node),
            Input::Timer => self.on_timer(now),
            Input::Durable(upto) => self.on_durable(now, upto),
        }
    }

    /// Sends the responses and emits the events of a batch that has ended.
    pub(crate) fn report(&mut self) {
        self.snapshots.only_synced = true;
        self.answer();
        for event in self.events.drain(..) {
            self.out.emit(event);
        }
    }
}

// The core: inputs.
impl<S: StateMachine> Raft<S> {
    /// Handles a message from another node. Invalid messages are dropped and counted.
    pub fn receive<P, E>(
        &mut self,
        now: Now,
        from: NodeId,
        message: Message<S::Command>,
        out: &mut Out<S, P, E>,
    ) {
        self.list_in(out, |core| core.on_message(now, from, message));
    }

    /// Handles the passage of time. Call this when the node's [`deadline`](cluster::Node::deadline) is reached. Calling
    /// it earlier is harmless.
    pub fn tick<P, E>(&mut self, now: Now, out: &mut Out<S, P, E>) {
        self.list_in(out, |core| core.on_timer(now));
    }

    /// Notifies the node that the first `upto` records persisted since boot are durable.
    pub fn durable<P, E>(&mut self, now: Now, upto: PersistCount, out: &mut Out<S, P, E>) {
        self.list_in(out, |core| core.on_durable(now, upto));
    }

    /// Ends a batch of inputs. Writes and sends the new proposals, sends acknowledgements, and commits and applies
    /// entries.
    pub fn flush_core<P, E>(&mut self, now: Now, out: &mut Out<S, P, E>) {
        self.list_in(out, |core| core.end_batch(now));
    }

    /// Runs `work` for an embedding node, and appends the resulting effects to `out`.
    fn list_in<P, E>(&mut self, out: &mut Out<S, P, E>, work: impl FnOnce(&mut Self)) {
        self.out.resume(out);
        work(self);
        out.append(&mut self.out);
    }

    fn on_message(&mut self, now: Now, from: NodeId, message: Message<S::Command>) {
        let place = self.members.index_of(from).filter(|&place| place != self.place);
        let sent_in = message.term();
        let (Some(place), true) = (place, sent_in < Term::LIMIT) else {
            self.counts.dropped += 1;
            return;
        };
        if message.identity().is_some_and(|by| !self.accepts_identity(place, by)) {
            return;
        }
        self.compact_if_due();
        // Check stickiness first, because adopting a higher term makes the node forget its leader.
        let ignored = self.ignores(now, from, &message);
        let higher = sent_in > self.term && !ignored;
        let raised = higher && matches!(self.role, RoleState::PreCandidate(_));
        if higher && self.raises_term(&message) && !self.survives_term(now, from, &message) {
            self.adopt_term(now, sent_in);
        }
        match message {
            Message::RequestVote { term, .. } if ignored || term > self.term => {
                self.counts.ignored_candidates += 1;
            }
            Message::RequestVote { term, last, .. } => {
                self.on_request_vote(now, from, term, last);
            }
            Message::Vote { term, granted, .. } => self.on_vote(now, place, term, granted),
            Message::Append(append) => self.on_append(now, from, append),
            Message::Appended { term, round, outcome, .. } => {
                self.on_appended(now, place, term, round, outcome);
            }
            Message::PreVote { term, last, agrees } => {
                self.on_pre_vote(now, from, (term, last, agrees));
            }
            Message::PreVoted { .. } if raised && self.may_stand() => {
                self.pre_vote(now, self.log.last());
            }
            Message::PreVoted { asked, last, granted, .. } => {
                self.on_pre_voted(now, place, (asked, last, granted));
            }
            Message::Lent { prev, entries, .. } => self.on_missing_entries(now, prev, entries),
            Message::TimeoutNow { term } => self.on_timeout_now(now, from, term),
            Message::AskIndex { tag, .. } => self.on_ask_index(from, tag),
            Message::ReadFrom { tag, index, .. } => self.on_read_from(tag, index),
            Message::Install(install) => self.on_install(now, from, install),
            Message::Installed { term, round, id, outcome, .. } => {
                self.on_installed(now, place, (term, round), id, outcome);
            }
            Message::Hello { disk, known, asks } => self.on_hello(from, (disk, known, asks)),
        }
        self.save_hard_state();
    }

    /// Returns `true` if a higher term in `message` must be adopted. A pre-vote request never changes the term.
    fn raises_term(&self, message: &Message<S::Command>) -> bool {
        match message {
            Message::PreVote { .. } => self.config.planted.is(Mutant::PreVoteRaisesTerm),
            Message::Hello { .. } => false,
            _ => true,
        }
    }

    fn on_timer(&mut self, now: Now) {
        self.compact_if_due();
        if self.step_down_if_unfit(now) {
            return;
        }
        match &mut self.role {
            RoleState::Leader(leadership) => {
                if now.monotonic >= leadership.heartbeat_at {
                    let often = self.config.planted.is(Mutant::HeartbeatsTwiceAsOften);
                    let pause = self.config.heartbeat / if often { 2 } else { 1 };
                    leadership.heartbeat_at = now.monotonic + pause;
                    leadership.beat(self.snapshots.latest.is_some());
                    self.compact();
                    self.begin_snapshot_if_awaited();
                    self.watch_transfer(now);
                    self.renew_lease(now);
                }
            }
            RoleState::Follower | RoleState::PreCandidate(_) | RoleState::Candidate(_) => {
                if now.monotonic >= self.election.due_at {
                    self.seek_election(now);
                } else if self.reads.asks() && now.monotonic >= self.reads.ask_again_at {
                    self.ask_leader(now);
                }
            }
        }
    }

    fn on_durable(&mut self, now: Now, upto: PersistCount) {
        let before = self.log.durable();
        self.log.synced(upto);
        self.disk.synced(now, upto);
        self.snapshot_durable(upto);
        self.own_vote_durable(now, upto);
        // A follower whose leader is known to have exited counts as having no leader.
        let follows = self.leader.is_some() && !self.is_leader() && !self.hurries(now);
        if follows && self.log.durable() > before && !self.config.planted.is(Mutant::SlowDiskStands)
        {
            // The acknowledgement of these entries is only sent at this point. Restart the timer, so that disk latency
            // does not count as silence from the leader.
            self.draw_election_timeout(now);
        }
    }

    pub(crate) fn end_batch(&mut self, now: Now) {
        self.save_hard_state();
        if !self.identities.bootstrap.greeted {
            self.greet();
        }
        if self.is_leader() {
            // Commit the entries that earlier batches replicated, then handle the new entries of this batch.
            self.advance_commit();
            self.apply();
            self.drive_change(now);
            self.save_entries();
            self.confirm_reads(now);
            self.drop_departed(now);
            self.replicate(now);
            // The remaining steps concern only membership and leadership changes, not ordinary writes.
            self.renew_term(now);
            self.retire(now);
            self.tell_target(now);
        } else {
            self.acknowledge();
            self.apply();
        }
        self.follow_reads(now);
        self.disk.wrote(now, self.out.persisted());
        self.save_snapshot();
        self.log.free_some();
        if let Some(oldest) = self.snapshots.forget.take() {
            self.out.forget(oldest);
        }
    }

    /// Hands the unsaved entries to the disk, as a single record if they fit.
    pub(crate) fn save_entries(&mut self) {
        let Some(fresh) = self.log.unsaved() else { return };
        // Only local proposals can exceed a record. Entries from other nodes arrive in message-sized parts.
        let is_much = mem::take(&mut self.proposals.unsaved)
            > platform::limit("unsaved bytes", RECORD_BYTES, 0..=256);
        let count = if is_much {
            let parts = in_records::<S>(&self.log, self.log.saved_index().next());
            parts.fold(self.out.persisted(), |_, part| self.out.persist(Record::Entries(part)))
        } else {
            self.out.persist(Record::Entries(fresh))
        };
        self.log.saved(count);
    }

    /// Applies the committed entries, and starts a snapshot if one is due. If the time budget runs out, the remaining
    /// entries are left to the next flush, so that heartbeats and responses can be sent in between.
    pub(crate) fn apply(&mut self) {
        if self.replica.is_external && !self.lacks_commands() {
            return;
        }
        // By invariant 1, `min` has no effect. If a bug breaks the invariant, the node should expose it and not hang.
        let upto = self.commit.min(self.log.last_index());
        let budget = self.out.patience().map(|budget| budget.min(self.config.heartbeat / 2));
        // Apply entries in growing chunks, so that the cost of reading the clock is negligible.
        let mut part = if budget.is_some() { 2 } else { usize::MAX };
        let mut begun = None;
        while self.replica.applied < upto {
            let next = self.next_snapshot().min(self.replica.applied.plus(part));
            self.apply_upto(upto.min(next), S::apply);
            self.begin_snapshot_if_due();
            if let Some(budget) = budget.filter(|_| self.replica.applied < upto) {
                let now = platform::now();
                if now - *begun.get_or_insert(now) > budget {
                    self.replica.backlog.get_or_insert(0);
                    return;
                }
                part = (part * 2).min(64);
            }
        }
        self.replica.backlog = None;
    }

    /// Applies the committed entries up to `upto`. `run` returns the output of each new command.
    pub(crate) fn apply_upto(
        &mut self,
        upto: LogIndex,
        run: impl FnMut(&mut S, LogIndex, &S::Command) -> S::Output,
    ) {
        let applied = self.replica.applied;
        let count = upto.since(applied);
        self.completed.reserve(count);
        let own_from = self.leads_from().unwrap_or(LogIndex::new(u64::MAX));
        let batch = (self.log.slices(applied.next(), count), upto, own_from);
        let planted = (self.id, self.config.planted);
        let (bytes, repeats) =
            self.replica.apply(batch, &mut self.proposals, &mut self.completed, planted, run);
        self.snapshots.grown += bytes;
        self.counts.repeats += repeats;
    }

    /// Returns the completions since the last call, in order.
    ///
    /// After a flush, the state machine reflects all of these completions, and normally all committed entries. If the
    /// runtime sets a time budget ([`Effects::patience`](cluster::Effects::patience)), some entries may be left to the
    /// next flush. The [`deadline`](cluster::Node::deadline) is then due immediately.
    pub fn take_completed(&mut self) -> Vec<Completed<S>> {
        mem::take(&mut self.completed)
    }

    /// Like [`take_completed`](Raft::take_completed), but keeps the list's allocation for the next batch.
    pub fn drain_completed(&mut self) -> impl Iterator<Item = Completed<S>> + '_ {
        self.completed.drain(..)
    }

    /// Returns the events since the last call, in order.
    pub fn take_events(&mut self) -> Vec<Event> {
        mem::take(&mut self.events)
    }
}
