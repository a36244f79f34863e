//! Request coordination. The coordinator sends a request to all replicas, replies to the client once a quorum has
//! responded, and then collects the replies of the remaining replicas (the stragglers).
//!
//! ```text
//!  put  ─ Query ─▶ all ─ Tag ≥ R ─▶ Store(max + 1) ─▶ all ─ Stored ≥ W ─▶ written ─ rest ─▶ over
//!                                                                    └ deadline: hint the rest
//!  get  ─ Read ─▶ all ─ Held ≥ R ─┬─ W carry the greatest ──────────────▶ value ─ rest ─▶ repair
//!                                 └─ Store(greatest) ─▶ rest ─ Stored ≥ W ─▶ value
//! ```

mod answers;
mod batch;
pub(crate) mod counted;
mod forward;
mod handoff;
pub(crate) mod hints;
mod latest;
mod listing;
mod operation;
mod pending;
mod proposal;
pub(crate) mod proposer;
mod reads;
mod siblings;
mod speculation;
mod writes;

use std::collections::BTreeMap;
use std::hash::Hash;
use std::time::Duration;

use cluster::explore::{Fingerprint, Frame};
use cluster::{NodeId, RequestId, Timestamp};

use crate::config::{Config, Guarantee};
use crate::coordinator::hints::Hints;
use crate::coordinator::operation::{Operation, Operations, Phase, Shared};
use crate::coordinator::pending::{Batches, Listing, OwnWrites};
use crate::coordinator::proposal::Proposals;
use crate::env::{Common, Env};
use crate::error::Error;
use crate::layout::change::LayoutManager;
use crate::level::Tally;
use crate::message::Message;
use crate::mutants::{Bug, Mutant};
use crate::replica::LocalReplica;
use crate::version::{Incarnation, Key, OpId};

/// The time before a request is resent to a replica in another datacentre. It allows for intercontinental latency.
const FAR_TIMEOUT: Duration = Duration::from_millis(500);

/// The time that the coordinator waits for a forwarded write before resending it directly, if a client is waiting. This
/// is about one round trip around the world.
const FORWARD_TIMEOUT: Duration = Duration::from_millis(300);

/// The coordinator role: the client requests in progress, and the hints for the replicas that missed a write.
#[derive(Clone, Debug)]
pub(crate) struct Coordinator {
    operations: Operations,
    batches: Batches,
    /// The listings in progress, by operation number.
    listings: BTreeMap<u64, Listing>,
    cells: Proposals,
    siblings: OwnWrites,
    hints: Hints,
    /// The local version counter that the planted bug `NoTagQuery` uses instead of querying a quorum.
    own_counter: u64,
}

impl Coordinator {
    pub(crate) fn new(config: &Config) -> Self {
        let (operations, batches, listings, cells, siblings) = Default::default();
        let hints = Hints::new(config);
        Self { operations, batches, listings, cells, siblings, hints, own_counter: 0 }
    }

    pub(crate) fn hints(&self) -> &Hints {
        &self.hints
    }

    pub(crate) fn hints_mut(&mut self) -> &mut Hints {
        &mut self.hints
    }

    /// Returns the number of operations and proposals that have started.
    pub(crate) fn in_progress(&self) -> usize {
        self.operations.len() + self.cells.len()
    }

    /// Returns the number of requests that count towards `operations_max`.
    fn load(&self) -> usize {
        self.in_progress() + self.batches.count + self.listings.len()
    }

    /// Returns the oldest operation whose writes may still be sent. A hint may be older than any operation.
    pub(crate) fn oldest_op(&self, env: &Common) -> Option<OpId> {
        if self.hints.count() > 0 {
            return Some(OpId { incarnation: Incarnation::ZERO, count: 0 });
        }
        self.operations.iter().map(|(_, operation)| env.op_id(operation.began)).min()
    }

    /// Returns the time at which the next timer of an operation or a proposal fires.
    pub(crate) fn next_wake(&self) -> Option<Timestamp> {
        self.operations.next_wake().into_iter().chain(self.cells.next_wake()).min()
    }

    /// Does the periodic work. Called once per probe interval.
    pub(crate) fn tick(&mut self, env: &mut Env) {
        self.hints.replay_hints(env);
        self.find_laggards(env);
        self.tick_listings(env);
    }

    /// Handles the operations whose timers are due.
    pub(crate) fn wake_due(&mut self, env: &mut Env) {
        while let Some(count) = self.operations.next_due(env.now.monotonic) {
            self.on_wake(env, count);
        }
    }

    /// Hashes the state for the model checker.
    pub(crate) fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        (self.own_counter, self.operations.len(), self.listings.len(), &self.siblings).hash(into);
        self.hints.iter().for_each(|hint| hint.hash(into));
        for (count, operation) in self.operations.iter() {
            count.hash(into);
            operation.fingerprint(frame, into);
        }
        for (count, Listing { request, wanted, pages, deadline }) in &self.listings {
            (count, request, wanted, pages, frame.until(*deadline)).hash(into);
        }
        self.cells.fingerprint(frame, into);
    }
}

// Starting operations.
impl Coordinator {
    /// Starts an operation for `request` on `key`. `also` contains the other writes in the same batch.
    fn begin(
        &mut self,
        env: &mut Env,
        (request, key, also): (RequestId, Key, Vec<Shared>),
        guarantee: Guarantee,
        phase: Phase,
    ) {
        let deadline = env.now.monotonic + env.config.timeout();
        let patience = env.config.resend_interval();
        let wake = deadline.min(env.now.monotonic + patience);
        let began = env.new_op().count;
        let mut operation = Operation {
            request: Some(request),
            place: env.placement.place(&key),
            key,
            also,
            guarantee,
            phase,
            began,
            deadline,
            patience,
            wake,
            alarm: None,
            speculation: None,
        };
        env.skip_ops(operation.sharing());
        self.stamp(env, began, &mut operation);
        self.speculate(env, &mut operation);
        self.ask_all(env, began, &operation);
        self.operations.put(began, Box::new(operation));
    }
}

// Sending requests to replicas.
impl Coordinator {
    /// Sends the request of the operation's new phase, and resets the resend timer.
    fn begin_phase(&mut self, env: &mut Env, count: u64, operation: &mut Operation) {
        operation.wait(env.now, env.config.resend_interval());
        self.ask_all(env, count, operation);
    }

    /// Sends the operation's current request to all replicas. Suspected replicas are included, so that a wrongly
    /// suspected replica stays up to date. A [lagging](Self::find_laggards) replica receives the request only on a
    /// resend, if the client is still waiting.
    fn ask_all(&mut self, env: &mut Env, count: u64, operation: &Operation) {
        let replicas = env.placement.at(operation.place).len();
        let forwarded = self.forward(env, count, operation);
        for nth in 0..replicas {
            let backwards = env.config.planted.is(Mutant::AsksBackwards);
            let slot = if backwards { replicas - 1 - nth } else { nth };
            let to = env.placement.at(operation.place)[slot];
            if !forwarded.has(slot) && !env.peers.lags(to) {
                self.ask(env, count, operation, slot);
            }
            if let Phase::Store { entry, .. } = &operation.phase
                && !env.peers.is_live(to)
            {
                // If the hint does not fit, `end` tries again when the operation finishes.
                for (key, entry) in operation.written(entry) {
                    self.hints.hint(env, to, key, entry);
                }
            }
        }
    }

    /// Sends the operation's current request to replica number `slot`. Returns `false`, without sending, if no reply is
    /// needed from that replica.
    fn ask(&mut self, env: &mut Env, count: u64, operation: &Operation, slot: usize) -> bool {
        let op = env.op_id(count);
        let key = operation.key.clone();
        let message = match &operation.phase {
            Phase::Read { .. } | Phase::ReadMany { .. } if operation.spares(slot) => return false,
            Phase::Query { replied, .. } if !replied.has(slot) => match operation.also[..] {
                [] => Message::Query { op, key },
                _ => {
                    let also = operation.also.iter().map(|write| write.key.clone());
                    Message::QueryMany { op, keys: std::iter::once(key).chain(also).collect() }
                }
            },
            Phase::Clocks { agreed, .. } if !agreed.has(slot) => Message::ReadClock { op },
            Phase::Read { replies, .. } | Phase::Gather { replies, .. }
                if !replies.replied.has(slot) =>
            {
                Message::Read { op, key }
            }
            Phase::ReadMany { replied, reads, .. } if !replied.has(slot) => {
                Message::ReadMany { op, keys: reads.iter().map(|read| read.key.clone()).collect() }
            }
            Phase::Store { entry, acked, .. } | Phase::WriteBack { entry, acked, .. }
                if !acked.has(slot) =>
            {
                match operation.also[..] {
                    [] => Message::Store { op, key, entry: entry.clone() },
                    _ => Message::StoreMany { op, entries: operation.entries(entry) },
                }
            }
            Phase::Query { .. }
            | Phase::Clocks { .. }
            | Phase::Read { .. }
            | Phase::ReadMany { .. }
            | Phase::Gather { .. }
            | Phase::Store { .. }
            | Phase::WriteBack { .. } => return false,
        };
        env.post(env.placement.at(operation.place)[slot], message);
        true
    }

    /// Removes and returns the operation that a reply belongs to, with the slot of the replying replica. Returns `None`
    /// and updates the metrics if the operation has ended or `from` is not a replica of its key.
    pub(crate) fn answered(
        &mut self,
        env: &mut Common,
        from: NodeId,
        op: OpId,
    ) -> Option<(Box<Operation>, usize)> {
        let is_own = op.incarnation == env.incarnation
            || env.config.planted.has(Bug::CountsRepliesToEarlierLives);
        // Operations from an abandoned incarnation make no progress until the new incarnation is durable.
        if !is_own || env.has_stale_ids {
            env.counts.late += 1;
            return None;
        }
        let Some(operation) = self.operations.take(op.count) else {
            env.counts.late += 1;
            return None;
        };
        let Some(slot) = env.placement.at(operation.place).iter().position(|&node| node == from)
        else {
            env.counts.dropped += 1;
            self.operations.put(op.count, operation);
            return None;
        };
        Some((operation, slot))
    }

    /// Counts an acknowledgement once.
    fn count(&self, env: &Common, tally: &mut Tally, slot: usize) {
        if env.config.planted.is(Mutant::DuplicateAcks) {
            return tally.add_again(slot);
        }
        tally.add(slot);
    }
}

// Restarting operations.
impl Coordinator {
    /// Ends the operations that have replied to their clients and only wait for stragglers. The stragglers get hints.
    pub(crate) fn end_answered(
        &mut self,
        env: &mut Env,
        replica: &LocalReplica,
        layout: &mut LayoutManager,
    ) {
        let answered = self.operations.iter().filter(|(_, it)| it.request.is_none());
        for count in answered.map(|(count, _)| count).collect::<Vec<_>>() {
            if let Some(mut operation) = self.operations.take(count) {
                self.end(env, count, &mut operation);
            }
        }
        self.proposer(replica, layout).end_answered_proposals(env);
    }

    /// Restarts the pending operations that involve `node`, whose disk was wiped. With `None`, restarts all pending
    /// operations. Restarted operations get new ids, so replies that are still in transit are ignored.
    pub(crate) fn restart(
        &mut self,
        env: &mut Env,
        replica: &LocalReplica,
        layout: &mut LayoutManager,
        node: Option<NodeId>,
    ) {
        self.restart_listings(env);
        self.proposer(replica, layout).restart_proposals(env, node);
        let concerned = |(count, operation): (u64, &Operation)| {
            let is_replica = |node| env.placement.at(operation.place).contains(&node);
            let has_part = node.is_none_or(is_replica);
            (operation.request.is_some() && has_part).then_some(count)
        };
        let concerned: Vec<u64> = self.operations.iter().filter_map(concerned).collect();
        for count in concerned {
            let Some(mut operation) = self.operations.take(count) else { continue };
            self.operations.end(count, &mut operation);
            if let Phase::ReadMany { reads, .. } = &operation.phase {
                for place in 0..reads.len() {
                    // Discard the replies received so far.
                    if let Some(read) = operation.leave(place, 0) {
                        self.restart_one(env, Box::new(read));
                    }
                }
                continue;
            }
            // After a layout change, the keys in a batch may have different replicas, so split the batch.
            let others = if node.is_none() { operation.part() } else { Vec::new() };
            for operation in std::iter::once(operation).chain(others.into_iter().map(Box::new)) {
                self.restart_one(env, operation);
            }
        }
    }

    fn restart_one(&mut self, env: &mut Env, mut operation: Box<Operation>) {
        let place = env.placement.place(&operation.key);
        let replicas = env.placement.at(place).len();
        (operation.place, operation.speculation) = (place, None);
        operation.phase.restart(replicas, |needed| env.unheard(place, needed));
        let count = env.new_op().count;
        env.skip_ops(operation.sharing());
        self.begin_phase(env, count, &mut operation);
        self.operations.put(count, operation);
    }
}

// Ending operations.
impl Coordinator {
    /// Puts an operation back, or ends it if the client has its reply and all replicas have responded. Under high load,
    /// the operation does not wait for suspected or lagging replicas, because that could block new requests.
    fn put_back(&mut self, env: &mut Env, count: u64, mut operation: Box<Operation>) {
        let are_many = self.operations.len() >= env.config.operations_max() / 2;
        let is_given_up = |node| match node == env.id {
            true => env.awaits_table,
            false => are_many && (!env.peers.is_live(node) || env.peers.lags(node)),
        };
        let mut replicas = env.placement.at(operation.place).iter().enumerate();
        let is_over = operation.request.is_none()
            && replicas.all(|(slot, &node)| operation.has_heard(slot) || is_given_up(node));
        if is_over {
            self.end(env, count, &mut operation);
        } else {
            self.operations.put(count, operation);
        }
    }

    /// Handles an operation's timer. Resends the request to replicas that have not replied, or ends the operation at
    /// its deadline.
    fn on_wake(&mut self, env: &mut Env, count: u64) {
        let Some(mut operation) = self.operations.take(count) else { return };
        if env.now.monotonic >= operation.deadline {
            return self.expire(env, count, operation);
        }
        if self.ask_spare(env, count, &mut operation) {
            return self.operations.put(count, operation);
        }
        let far_patience = match operation.phase {
            Phase::Store { .. } | Phase::WriteBack { .. } if operation.request.is_some() => {
                FORWARD_TIMEOUT
            }
            _ => FAR_TIMEOUT,
        };
        let interval = env.config.resend_interval();
        let waited = operation.patience.saturating_mul(2).saturating_sub(interval);
        let mut is_backlog = false;
        for slot in 0..env.placement.at(operation.place).len() {
            let node = env.placement.at(operation.place)[slot];
            if operation.request.is_none() && !operation.has_heard(slot) && env.peers.lags(node) {
                is_backlog = true;
                continue;
            }
            let is_late = waited >= far_patience || !env.peers.is_far(node);
            if is_late && env.peers.is_live(node) && self.ask(env, count, &operation, slot) {
                env.counts.resends += 1;
            }
        }
        // Back off: the request may be waiting in a long queue, and more copies would only add to the delay.
        operation.wait(env.now, operation.patience.saturating_mul(2));
        match is_backlog {
            // Keep the operation until the lagging replica replies, so that the coordinator notices when the replica
            // catches up.
            true => self.operations.put(count, operation),
            false => self.put_back(env, count, operation),
        }
    }

    /// Finds the live replicas that are lagging. Called once per probe interval.
    ///
    /// A replica is lagging if it owes replies to more than `operations_max / 2` requests whose clients already have
    /// their replies. It receives hints instead of new writes until it catches up. Otherwise its inbox would grow, and
    /// the coordinator would reject requests that the other replicas can serve.
    fn find_laggards(&mut self, env: &mut Common) {
        let limit = env.config.operations_max() / 2;
        let mut backlogs = BTreeMap::<NodeId, usize>::new();
        if self.operations.len() > limit {
            for (_, operation) in self.operations.iter().filter(|(_, it)| it.request.is_none()) {
                for (slot, &node) in env.placement.at(operation.place).iter().enumerate() {
                    if !operation.has_heard(slot) {
                        *backlogs.entry(node).or_default() += operation.requests();
                    }
                }
            }
        }
        env.peers.set_laggards(|node| backlogs.get(&node).is_some_and(|&it| it > limit));
    }

    fn expire(&mut self, env: &mut Env, count: u64, operation: Box<Operation>) {
        env.counts.timeouts += operation.request.map_or(0, |_| operation.requests() as u64);
        let (tally, needed, may_be_written) = match &operation.phase {
            Phase::Query { needed, replied, .. }
            | Phase::ReadMany { needed, replied, .. }
            | Phase::Clocks { needed, agreed: replied, .. } => (*replied, *needed, false),
            Phase::Read { needed, replies, .. } | Phase::Gather { needed, replies, .. } => {
                (replies.replied, *needed, false)
            }
            Phase::WriteBack { needed, acked, .. } => (*acked, *needed, false),
            Phase::Store { needed, acked, .. } => {
                (*acked, *needed, !env.config.planted.is(Mutant::TimesOutAsUnwritten))
            }
        };
        let (counted, needed) = env.progress(operation.place, tally, needed);
        let error = match may_be_written {
            true => Error::Unknown { acked: counted, needed },
            false => Error::TimedOut { replied: counted, needed },
        };
        self.fail(env, count, operation, error);
    }

    /// Ends an operation and sends `error` to the clients that are still waiting.
    pub(crate) fn fail(
        &mut self,
        env: &mut Env,
        count: u64,
        mut operation: Box<Operation>,
        error: Error,
    ) {
        if let Some(request) = operation.request.take() {
            if !matches!(operation.phase, Phase::ReadMany { .. }) {
                env.out.respond_now(request, Err(error));
            }
            for other in operation.also.iter().chain(operation.reads()) {
                env.out.respond_now(other.request, Err(error));
            }
        }
        self.end(env, count, &mut operation);
    }

    /// Ends an operation. Stores hints for the replicas that did not acknowledge a write, and repairs the replicas that
    /// a read found stale.
    fn end(&mut self, env: &mut Env, count: u64, operation: &mut Operation) {
        self.operations.end(count, operation);
        self.end_addition(env, operation);
        if let Phase::Store { entry, acked, .. } = &operation.phase {
            for slot in 0..env.placement.at(operation.place).len() {
                let to = env.placement.at(operation.place)[slot];
                // The coordinator has written its own copy, so it needs no hint.
                if to != env.id && !acked.has(slot) {
                    for (key, entry) in operation.written(entry) {
                        self.hints.hint_at_last(env, to, key, entry);
                    }
                }
            }
        }
        self.repair(env, count, operation);
    }
}
