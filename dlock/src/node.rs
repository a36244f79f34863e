//! One node of the lock service: the log, the table, the leader's clock, and who waits for answers.

mod explore;

use std::collections::BTreeMap;
use std::path::Path;

use cluster::store::Journal;
use cluster::{
    Boot, CorruptRecords, EffectsOf, Input, InputOf, InvalidConfig, Members, Node, NodeId, Now,
    Redirect, RequestId, Standing, Timestamp,
};
use raft::recovery::{RecoveryError, Survivor};
use raft::{Completed, LogIndex, MemberStatus, Raft};

use crate::clock::LogClock;
use crate::config::Limits;
use crate::mutants::Mutant;
use crate::table::{Change, Outcome, Output, Query};
use crate::{
    Action, AttemptId, Command, Config, Error, Event, Grant, LockTable, LogTime, Owner, Reply,
    Request, Resource, Response,
};

/// How many requests of one attempt wait beside each other.
const SENDINGS_MAX: usize = 2;

/// A node of a lock service: a [`LockTable`] replicated by [`Raft`].
///
/// **Every request that changes something is stamped by the leader with the log's time, committed,
/// and applied on every node; the node that took the request answers it when it applies it.** An
/// attempt that has to wait is answered by that node too, when a later command ends its wait, or when
/// the node ceases to lead: then with [`Error::Unknown`].
#[derive(Clone)]
pub struct LockNode {
    raft: Raft<LockTable>,
    config: Config,
    /// Invariant: there while this node leads, for the term it leads in.
    clock: Option<LogClock>,
    /// Not to propose a tick before, after the log refused one.
    tick_not_before: Timestamp,
    /// Where in the log it has proposed its own limits, since it began to lead.
    limited_at: LogIndex,
    /// Requests that wait in line, with the stamps they came with. A retry adds another one, up to
    /// [`SENDINGS_MAX`]. Invariant: none between two turns of a node that does not lead.
    waiting: BTreeMap<(Resource, Owner, AttemptId), Vec<(RequestId, LogTime)>>,
    /// Reads that wait for the log to confirm them.
    reads: BTreeMap<RequestId, Query>,
    /// The last request to remove a node. There is one change of the members at a time.
    removal: Option<RequestId>,
    ticks: u64,
}

// Looking inside.
impl LockNode {
    /// The [gauge](Node::gauges) that is 1 while the node counts, and 0 while it waits for [`Request::Readmit`] or, in
    /// a new service, for the other nodes.
    pub const COUNTS: &str = "counts";

    /// The table, as far as this node has applied the log.
    pub fn table(&self) -> &LockTable {
        self.raft.machine()
    }

    /// The log under the table.
    pub fn raft(&self) -> &Raft<LockTable> {
        &self.raft
    }

    /// The log alone.
    pub(crate) fn into_raft(self) -> Raft<LockTable> {
        self.raft
    }

    /// How many requests of this node's clients wait in line.
    pub fn waiting_requests(&self) -> usize {
        self.waiting.values().map(Vec::len).sum()
    }

    /// What the log's time is at `now`, by this node's estimate: its own clock's while it leads.
    fn log_time(&self, now: Now) -> LogTime {
        let table = self.table().time();
        self.clock.map_or(table, |clock| clock.read(now.monotonic).max(table))
    }

    /// When the next lease or wait will have to be ended by a tick; none if this node does not lead,
    /// nothing is due ever, or a command that will end it is in the log already.
    fn tick_due(&self) -> Option<Timestamp> {
        let clock = self.clock.filter(|_| !self.config.planted.is(Mutant::NeverTicks))?;
        let next = self.table().next_deadline()?;
        (clock.last() < next).then(|| clock.when(next).max(self.tick_not_before))
    }
}

// When a majority is lost for good.
impl LockNode {
    /// The journal of `node` in its directory `path`, for going on by hand with those that are left: see
    /// [`raft::recovery`]. `members` as in the cluster. The lost ones are added later, by [`Request::Readmit`].
    ///
    /// # Errors
    /// As [`Survivor::open`].
    pub fn survivor(
        path: impl AsRef<Path>,
        node: NodeId,
        members: Members,
    ) -> Result<Survivor<LockTable, Journal<<Self as Node>::Record>>, RecoveryError> {
        // What is in the log depends on no setting.
        Survivor::open(path, node, members, &Config::default().raft())
    }
}

impl Node for LockNode {
    const PATTERN: &'static str = "dlock";
    const TRACKS_DISKS: bool = true;

    type Config = Config;
    type Request = Request;
    type Response = Response;
    type Message = raft::Message<Command>;
    type Record = raft::Record<Command>;
    type Event = Event;

    fn validate(config: &Config, members: &Members) -> Result<(), InvalidConfig> {
        config.check()?;
        config.raft().validate(members)
    }

    fn settings(config: &Config, members: &Members) -> cluster::Settings {
        Raft::settings(&config.raft(), members)
    }

    fn message_max(config: &Config) -> usize {
        Raft::message_max(&config.raft())
    }

    fn boot(
        config: &Config,
        boot: Boot<Self::Record>,
        _out: &mut EffectsOf<Self>,
    ) -> Result<Self, CorruptRecords> {
        Ok(Self {
            raft: Raft::boot_core(&config.raft(), boot)?,
            config: config.clone(),
            clock: None,
            tick_not_before: Timestamp::ZERO,
            limited_at: LogIndex::ZERO,
            waiting: BTreeMap::new(),
            reads: BTreeMap::new(),
            removal: None,
            ticks: 0,
        })
    }

    fn handle(&mut self, now: Now, input: InputOf<Self>, out: &mut EffectsOf<Self>) {
        match input {
            Input::Request { id, body } => self.request(now, id, body, out),
            Input::Message { from, body } => self.raft.receive(now, from, body, out),
            Input::Ended { node } => self.raft.ended(now, node),
            Input::Timer => self.raft.tick(now, out),
            Input::Durable(upto) => self.raft.durable(now, upto, out),
        }
    }

    fn flush(&mut self, now: Now, out: &mut EffectsOf<Self>) {
        self.follow_leadership(now);
        self.limit_if_due(now);
        self.tick_if_due(now);
        self.table().own_clock().set(now.monotonic);
        self.raft.flush_core(now, out);
        for settled in self.raft.take_completed() {
            self.settle(now, settled, out);
        }
        for event in self.raft.take_events().into_iter().filter_map(Event::of_log) {
            out.emit(event);
        }
        self.follow_leadership(now);
        self.send_waiters_on(out);
    }

    fn deadline(&self) -> Option<Timestamp> {
        match (Node::deadline(&self.raft), self.tick_due()) {
            (Some(raft), Some(tick)) => Some(raft.min(tick)),
            (raft, tick) => raft.or(tick),
        }
    }

    fn standing(&self, now: Now) -> Standing {
        self.raft.standing(now)
    }

    fn gauges(&self) -> Vec<(&'static str, u64)> {
        let mut gauges = self.raft.gauges();
        let table = self.table();
        gauges.extend([
            ("locks", table.held_count() as u64),
            ("waiters", table.waiting_count() as u64),
            ("last token", table.last_token().get()),
            ("requests in line", self.waiting_requests() as u64),
            ("ticks", self.ticks),
            (LockNode::COUNTS, u64::from(self.raft.recognition() == MemberStatus::Voter)),
        ]);
        gauges
    }

    fn message_size(message: &Self::Message) -> usize {
        Raft::<LockTable>::message_size(message)
    }

    fn redirect(response: &Response) -> Option<Redirect> {
        match response {
            Err(Error::NotLeader { leader }) => Some(Redirect { to: *leader }),
            Ok(_)
            | Err(
                Error::Held { .. }
                | Error::WaitTimedOut
                | Error::Cancelled
                | Error::QueueFull { .. }
                | Error::TooManyHolds { .. }
                | Error::NotHolder
                | Error::StaleToken { .. }
                | Error::InvalidTtl { .. }
                | Error::NotHandedOver
                | Error::NotReadmitted
                | Error::NotRemoved
                | Error::Overloaded
                | Error::TooLarge { .. }
                | Error::Unknown,
            ) => None,
        }
    }
}

// Taking requests.
impl LockNode {
    fn request(&mut self, now: Now, id: RequestId, body: Request, out: &mut EffectsOf<Self>) {
        let action = match self.plan(body) {
            Ok(Plan::Write(action)) => action,
            Ok(Plan::Read(query)) => return self.read(now, id, query, out),
            Ok(Plan::HandOver) => return self.hand_over(now, id, out),
            Ok(Plan::Readmit(node)) => return self.readmit(now, id, node, out),
            Ok(Plan::Remove(node)) => return self.remove(now, id, node, out),
            Err(error) => return out.respond_now(id, Err(error)),
        };
        self.follow_leadership(now);
        let Some(clock) = self.clock else {
            let leader = self.raft.leader();
            return out.respond_now(id, Err(Error::NotLeader { leader }));
        };
        let at = clock.read(now.monotonic);
        // A waiter asks again each second or so, which the log is told only now and then. But until an entry of this
        // leader's is committed another may come with a time that is far ahead.
        if self.raft.leads_from().is_some_and(|first| first <= self.raft.applied_index())
            && let Some(attempt) = self.table().in_line(&action, at)
        {
            return self.wait_in_line(attempt, id, at, out);
        }
        let mut request = Some(id);
        if self.config.planted.is(Mutant::AnswersBeforeCommit) {
            let command = Command { at, action: action.clone() };
            let outcome = self.table().clone().apply_command(&command).outcome;
            if let Outcome::Answer(response) = outcome {
                out.respond_now(id, response);
                request = None;
            }
        }
        if let Err(error) = self.write(now, request, action) {
            out.respond_now(id, Err(error.into()));
        }
    }

    /// Puts `action` into the log, with the time.
    fn write(
        &mut self,
        now: Now,
        request: Option<RequestId>,
        action: Action,
    ) -> Result<LogIndex, raft::Error> {
        let Some(clock) = &mut self.clock else {
            return Err(raft::Error::NotLeader { leader: self.raft.leader() });
        };
        let command = Command { at: clock.read(now.monotonic), action };
        let index = self.raft.propose(now, request, command)?;
        // Not before: what the log did not take ends nothing, and a tick is still due.
        clock.stamp(now.monotonic);
        Ok(index)
    }

    /// What `body` comes to; TTLs are checked here, before anything is done.
    fn plan(&self, body: Request) -> Result<Plan, Error> {
        let acquire = |resource, owner, attempt, ttl, wait| {
            let ttl = self.config.ttl(ttl)?;
            Ok(Plan::Write(Action::Acquire { resource, owner, attempt, ttl, wait }))
        };
        match body {
            Request::TryAcquire { resource, owner, attempt, ttl } => {
                acquire(resource, owner, attempt, ttl, None)
            }
            Request::Acquire { resource, owner, attempt, ttl, wait } => {
                let silence_max = self.config.waiter_silence_max();
                if wait <= silence_max {
                    return acquire(resource, owner, attempt, ttl, Some(wait));
                }
                let ttl = self.config.ttl(ttl)?;
                let action = Action::Wait { resource, owner, attempt, ttl, wait, silence_max };
                Ok(Plan::Write(action))
            }
            Request::Release { resource, owner, token, attempt } => {
                Ok(Plan::Write(Action::Release { resource, owner, token, attempt }))
            }
            Request::Renew { resource, owner, token, ttl } => {
                let ttl = self.config.ttl(ttl)?;
                Ok(Plan::Write(Action::Renew { resource, owner, token, ttl }))
            }
            Request::Cancel { resource, owner, attempt } => {
                Ok(Plan::Write(Action::Cancel { resource, owner, attempt }))
            }
            Request::IsLocked { resource } => Ok(Plan::Read(Query::IsLocked(resource))),
            Request::Info { resource } => Ok(Plan::Read(Query::Info(resource))),
            Request::List => Ok(Plan::Read(Query::List)),
            Request::HandOver => Ok(Plan::HandOver),
            Request::Readmit { node } => Ok(Plan::Readmit(node)),
            Request::Remove { node } => Ok(Plan::Remove(node)),
        }
    }

    fn hand_over(&mut self, now: Now, id: RequestId, out: &mut EffectsOf<Self>) {
        if let Err(error) = self.raft.transfer(now, Some(id), None) {
            out.respond_now(id, Err(error.into()));
        }
    }

    fn readmit(&mut self, now: Now, id: RequestId, node: NodeId, out: &mut EffectsOf<Self>) {
        let change = match self.raft.configuration().votes(node) {
            true => raft::Change::Renew(node),
            false => raft::Change::AddVoter(node),
        };
        match self.raft.change(now, Some(id), &change) {
            Ok(()) => {}
            Err(raft::Error::NoSuchMember) => out.respond_now(id, Err(Error::NotReadmitted)),
            Err(error) => out.respond_now(id, Err(error.into())),
        }
    }

    fn remove(&mut self, now: Now, id: RequestId, node: NodeId, out: &mut EffectsOf<Self>) {
        match self.raft.change(now, Some(id), &raft::Change::Remove(node)).map_err(Error::from) {
            Ok(()) => self.removal = Some(id),
            Err(Error::NotReadmitted | Error::NotHandedOver) => {
                out.respond_now(id, Err(Error::NotRemoved));
            }
            Err(error) => out.respond_now(id, Err(error)),
        }
    }

    fn read(&mut self, now: Now, id: RequestId, query: Query, out: &mut EffectsOf<Self>) {
        if self.config.planted.is(Mutant::LocalReads) {
            return out.respond_now(id, Ok(self.table().look(&query, self.log_time(now))));
        }
        match self.raft.read_index(now, id) {
            Ok(()) => {
                self.reads.insert(id, query);
            }
            Err(error) => out.respond_now(id, Err(error.into())),
        }
    }
}

enum Plan {
    Write(Action),
    Read(Query),
    HandOver,
    Readmit(NodeId),
    Remove(NodeId),
}

// Leading.
impl LockNode {
    /// Starts the log's clock when this node begins to lead, and drops it when it no longer does.
    fn follow_leadership(&mut self, now: Now) {
        let leads_in = self.raft.is_leader().then(|| self.raft.term());
        if leads_in != self.clock.map(|clock| clock.term) {
            self.clock =
                leads_in.map(|term| LogClock::start(term, self.last_stamp(), now.monotonic));
            self.limited_at = LogIndex::ZERO;
        }
    }

    /// The stamp of the last command in the log, committed or not.
    fn last_stamp(&self) -> LogTime {
        let mut index = self.raft.last_index();
        let mut last = self.table().time();
        while let Some(entry) = self.raft.entry(index) {
            if let Some(command) = entry.payload.command() {
                last = last.max(command.at);
                break;
            }
            index = index.prev();
        }
        if self.config.planted.is(Mutant::LeasesLostOnFailover) && last > LogTime::ZERO {
            last = last.after(std::time::Duration::from_secs(86_400));
        }
        last
    }

    /// Proposes the limits that this node is configured with, if others hold.
    fn limit_if_due(&mut self, now: Now) {
        let Limits { waiters_max, holds_max } = self.config.limits();
        let holds = self.table().limits() == self.config.limits();
        // What it has proposed may still have to be applied.
        if holds || self.clock.is_none() || self.raft.applied_index() < self.limited_at {
            return;
        }
        // If there is no room for it now, the next turn tries again.
        if let Ok(index) = self.write(now, None, Action::Limit { waiters_max, holds_max }) {
            self.limited_at = index;
        }
    }

    /// Proposes that time has passed, if that ends a lease or a wait and nothing in the log does so
    /// already. An idle service writes nothing.
    fn tick_if_due(&mut self, now: Now) {
        if self.tick_due().is_none_or(|due| due > now.monotonic) {
            return;
        }
        if self.config.planted.is(Mutant::TicksTwice) {
            self.ticks += u64::from(self.write(now, None, Action::Tick).is_ok());
        }
        match self.write(now, None, Action::Tick) {
            Ok(_) => self.ticks += 1,
            Err(_) => {
                // The commands that crowd the log bring later stamps with them, and those end what
                // is due as well. If they do not, a little later will do.
                self.tick_not_before = now.monotonic + self.config.tick_retry();
            }
        }
    }
}

// Answering. None of it waits for this node's own disk: what is committed is on a majority's.
impl LockNode {
    fn settle(&mut self, now: Now, settled: Completed<LockTable>, out: &mut EffectsOf<Self>) {
        match settled {
            // Sessions are the log's own: the table makes its requests count once by their attempts.
            Completed::Opened { .. } | Completed::Closed { .. } => {}
            // Only a follower is sent a snapshot, and clients that wait there are redirected.
            Completed::Restored { .. } => {}
            Completed::Applied { request, output, .. }
            | Completed::Repeated { request, output, .. } => {
                self.applied(request, output, out);
            }
            Completed::Readable { request } => {
                if let Some(query) = self.reads.remove(&request) {
                    let at = self.log_time(now);
                    out.respond_now(request, Ok(self.table().look(&query, at)));
                }
            }
            Completed::Transferred { request, to } => {
                out.respond_now(request, Ok(Reply::HandedOver { to }));
            }
            Completed::Changed { request, .. } => {
                if let Some(request) = request {
                    out.respond_now(request, Ok(Reply::MembersChanged));
                }
            }
            Completed::Failed { request, error } => {
                let was_read = self.reads.remove(&request).is_some();
                let error = match error {
                    // A read that failed has done nothing, whatever the reason.
                    raft::Error::Deposed if was_read => {
                        Error::NotLeader { leader: self.raft.leader() }
                    }
                    raft::Error::NotCaughtUp if self.removal == Some(request) => Error::NotRemoved,
                    error => error.into(),
                };
                out.respond_now(request, Err(error));
            }
        }
    }

    /// Redirects clients that wait here, if this node no longer leads: the next leader has the same line, and a client
    /// that asks there with the same attempt keeps its place. Else a node that retires would wait for them.
    fn send_waiters_on(&mut self, out: &mut EffectsOf<Self>) {
        if self.clock.is_some() {
            return;
        }
        for (request, _) in std::mem::take(&mut self.waiting).into_values().flatten() {
            out.respond_now(request, Err(Error::Unknown));
        }
    }

    /// Answers the client of a command that was applied, and those that it let through or sent away.
    fn applied(&mut self, request: Option<RequestId>, output: Output, out: &mut EffectsOf<Self>) {
        for change in output.changes {
            self.changed(change, out);
        }
        let Some(request) = request else { return };
        match output.outcome {
            Outcome::Answer(response) => out.respond_now(request, response),
            Outcome::Queued(attempt) => self.wait_in_line(*attempt, request, output.at, out),
            Outcome::Ticked => {}
        }
    }

    /// The request, taken `at` that time, is answered when the attempt's wait ends.
    fn wait_in_line(
        &mut self,
        attempt: (Resource, Owner, AttemptId),
        request: RequestId,
        at: LogTime,
        out: &mut EffectsOf<Self>,
    ) {
        let sendings = self.waiting.entry(attempt).or_default();
        // The client does not listen any more for what became of the earlier ones. They must not pile up.
        if sendings.len() == SENDINGS_MAX {
            let (oldest, _) = sendings.remove(0);
            out.respond_now(oldest, Err(Error::Unknown));
        }
        sendings.push((request, at));
    }

    fn changed(&mut self, change: Change, out: &mut EffectsOf<Self>) {
        match change {
            Change::Granted {
                resource,
                owner,
                attempt,
                token,
                arrival,
                ttl,
                holds,
                expires_at,
            } => {
                for (request, asked_at) in self.no_longer_waiting(resource, owner, attempt) {
                    let valid_for = expires_at.since(asked_at);
                    let grant = Grant { token, arrival, ttl, holds, valid_for };
                    out.respond_now(request, Ok(Reply::Acquired(grant)));
                }
            }
            Change::WaitEnded { resource, owner, attempt, why } => {
                for (request, _) in self.no_longer_waiting(resource, owner, attempt) {
                    out.respond_now(request, Err(why.error()));
                }
            }
            Change::Expired { resource, owner, token } => {
                out.emit(Event::Expired { resource, owner, token });
            }
        }
    }

    fn no_longer_waiting(
        &mut self,
        resource: Resource,
        owner: Owner,
        attempt: AttemptId,
    ) -> Vec<(RequestId, LogTime)> {
        if self.waiting.is_empty() {
            return Vec::new();
        }
        self.waiting.remove(&(resource, owner, attempt)).unwrap_or_default()
    }
}
