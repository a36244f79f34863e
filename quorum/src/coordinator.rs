//! Carrying out requests: ask all replicas at once, answer at quorum, listen to the stragglers.
//!
//! ```text
//!  put  ─ Query ─▶ all ─ Tag ≥ R ─▶ Store(max + 1) ─▶ all ─ Stored ≥ W ─▶ written ─ rest ─▶ over
//!                                                                    └ deadline: hint the rest
//!  get  ─ Read ─▶ all ─ Held ≥ R ─┬─ W carry the greatest ──────────────▶ value ─ rest ─▶ repair
//!                                 └─ Store(greatest) ─▶ rest ─ Stored ≥ W ─▶ value
//! ```

pub(crate) mod batch;
mod forward;
pub(crate) mod operation;
pub(crate) mod quorums;
mod reads;
pub(crate) mod speculation;
mod writes;

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{NodeId, Now, RequestId};

use crate::config::Guarantee;
use crate::coordinator::operation::{Operation, Phase, Shared, Tally};
use crate::error::Error;
use crate::layout::ring::Place;
use crate::level::{Level, Needed};
use crate::message::Message;
use crate::mutants::{Bug, Mutant};
use crate::node::{Out, Replica};
use crate::version::{Key, OpId, Version};

/// How long a replica in another datacentre has to answer before it is asked again: what it was sent may be on its way
/// around the world.
const FAR_PATIENCE: Duration = Duration::from_millis(500);

// Beginning.
impl Replica {
    /// Whether a request at this level, which needs all that is `needed`, can be begun for a key at `place`.
    pub(crate) fn admit(
        &mut self,
        place: Place,
        level: Option<Level>,
        needed: impl Iterator<Item = Needed> + Clone,
    ) -> Result<(), Error> {
        let replication = self.config.replication();
        if let Some(Level::Replicas(asked)) = level
            && !(1..=replication).contains(&asked)
        {
            return Err(Error::InvalidQuorum { asked, replication });
        }
        let operations = self.operations.len() + self.batches.len() + self.cells.len();
        if operations >= self.config.operations_max() {
            return Err(Error::Overloaded { operations });
        }
        // As a rule: and all of them are enough for anything.
        if self.placement.at(place).iter().all(|&node| self.counts_on(node)) {
            return Ok(());
        }
        let (mut live, mut counted) = (Tally::default(), Tally::default());
        for (slot, &node) in self.placement.at(place).iter().enumerate() {
            if self.peers.is_live(node) {
                live.add(slot);
            }
            if self.counts_on(node) {
                counted.add(slot);
            }
        }
        for tally in [live, counted] {
            let progress = needed.clone().map(|needed| self.progress(place, tally, needed));
            let missing = progress.filter(|(live, needed)| live < needed);
            if let Some((live, needed)) = missing.max_by_key(|&(_, needed)| needed) {
                self.counts.unavailable += 1;
                return Err(Error::Unavailable { live, needed });
            }
        }
        Ok(())
    }

    /// Begins what `request` asks of `key`, and the writes that go with it.
    pub(crate) fn begin(
        &mut self,
        now: Now,
        (request, key, also): (RequestId, Key, Vec<Shared>),
        guarantee: Guarantee,
        phase: Phase,
        out: &mut Out,
    ) {
        let deadline = now.monotonic + self.config.timeout();
        let patience = self.config.resend_interval();
        let wake = deadline.min(now.monotonic + patience);
        let began = self.new_op().count;
        let mut operation = Operation {
            request: Some(request),
            place: self.placement.place(&key),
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
        self.op_count += operation.sharing() as u64;
        self.stamp(now, began, &mut operation);
        self.speculate(now, &mut operation);
        self.ask_all(began, &operation, out);
        self.operations.put(began, Box::new(operation));
    }

    /// The name of what is begun now.
    pub(crate) fn new_op(&mut self) -> OpId {
        self.op_count += 1;
        OpId { incarnation: self.incarnation, count: self.op_count }
    }

    /// The version with this counter, of this node's operation number `count`.
    pub(crate) fn version(&self, counter: u64, count: u64) -> Version {
        Version::new(counter, self.id, OpId { incarnation: self.incarnation, count })
    }
}

// Asking.
impl Replica {
    /// Asks all replicas, the suspected ones too: if one is there after all, it stays up to date. One that
    /// [lags](Self::find_laggards) is asked only later, if the client still waits.
    pub(crate) fn ask_all(&mut self, count: u64, operation: &Operation, out: &mut Out) {
        let replicas = self.placement.at(operation.place).len();
        let forwarded = self.forward(count, operation, out);
        for nth in 0..replicas {
            let backwards = self.config.planted.is(Mutant::AsksBackwards);
            let slot = if backwards { replicas - 1 - nth } else { nth };
            let to = self.placement.at(operation.place)[slot];
            if !forwarded.has(slot) && !self.peers.lags(to) {
                self.ask(count, operation, slot, out);
            }
            if let Phase::Store { entry, .. } = &operation.phase
                && !self.peers.is_live(to)
            {
                // If there is no room, there may be when the operation ends.
                for (key, entry) in operation.written(entry) {
                    self.hint(to, key, entry, out);
                }
            }
        }
    }

    /// Asks replica number `slot` for what the operation still lacks from it. False if nothing.
    fn ask(&mut self, count: u64, operation: &Operation, slot: usize, out: &mut Out) -> bool {
        let op = OpId { incarnation: self.incarnation, count };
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
        self.post(self.placement.at(operation.place)[slot], message, out);
        true
    }

    /// Takes out the operation that an answer belongs to, with the number of the replica that
    /// answered. None, and counted, if it is over or `from` is no replica of its key.
    pub(crate) fn answered(&mut self, from: NodeId, op: OpId) -> Option<(Box<Operation>, usize)> {
        let is_own = op.incarnation == self.incarnation
            || self.config.planted.has(Bug::CountsRepliesToEarlierLives);
        // Nothing goes on under a name that is not on the disk yet.
        if !is_own || self.has_old_names {
            self.counts.late += 1;
            return None;
        }
        let Some(operation) = self.operations.take(op.count) else {
            self.counts.late += 1;
            return None;
        };
        let Some(slot) = self.placement.at(operation.place).iter().position(|&node| node == from)
        else {
            self.counts.dropped += 1;
            self.operations.put(op.count, operation);
            return None;
        };
        Some((operation, slot))
    }

    /// Counts an acknowledgement once.
    fn count(&self, tally: &mut Tally, slot: usize) {
        if self.config.planted.is(Mutant::DuplicateAcks) {
            tally.add_again(slot);
        } else {
            tally.add(slot);
        }
    }
}

// Beginning anew.
impl Replica {
    /// Ends the operations that are answered and listen to stragglers: those get hints.
    pub(crate) fn end_answered(&mut self, out: &mut Out) {
        let answered = self.operations.iter().filter(|(_, it)| it.request.is_none());
        for count in answered.map(|(count, _)| count).collect::<Vec<_>>() {
            if let Some(mut operation) = self.operations.take(count) {
                self.end(count, &mut operation, out);
            }
        }
        self.end_answered_proposals(out);
    }

    /// Restarts the unanswered operations that `node` has a part in, since its disk was emptied; all, if that is none. They
    /// are new operations, so that answers which are still on their way do not count.
    pub(crate) fn begin_anew(&mut self, now: Now, node: Option<NodeId>, out: &mut Out) {
        self.list_anew(out);
        self.propose_anew(now, node, out);
        let concerned = |(count, operation): (u64, &Operation)| {
            let is_replica = |node| self.placement.at(operation.place).contains(&node);
            let has_part = node.is_none_or(is_replica);
            (operation.request.is_some() && has_part).then_some(count)
        };
        let concerned: Vec<u64> = self.operations.iter().filter_map(concerned).collect();
        for count in concerned {
            let Some(mut operation) = self.operations.take(count) else { continue };
            self.operations.end(count, &mut operation);
            if let Phase::ReadMany { reads, .. } = &operation.phase {
                for place in 0..reads.len() {
                    // What was answered does not count any more.
                    if let Some(read) = operation.leave(place, 0) {
                        self.ask_anew(now, Box::new(read), out);
                    }
                }
                continue;
            }
            // Where the layout has changed, keys that had the same replicas may have others.
            let others = if node.is_none() { operation.part() } else { Vec::new() };
            for operation in std::iter::once(operation).chain(others.into_iter().map(Box::new)) {
                self.ask_anew(now, operation, out);
            }
        }
    }

    pub(crate) fn ask_anew(&mut self, now: Now, mut operation: Box<Operation>, out: &mut Out) {
        let place = self.placement.place(&operation.key);
        let replicas = self.placement.at(place).len();
        (operation.place, operation.speculation) = (place, None);
        operation.phase.begin_anew(replicas, |needed| self.unheard(place, needed));
        operation.wait(now, self.config.resend_interval());
        let count = self.new_op().count;
        self.op_count += operation.sharing() as u64;
        self.ask_all(count, &operation, out);
        self.operations.put(count, operation);
    }
}

// Ending.
impl Replica {
    /// Goes on with an operation, unless it is answered and has heard from all replicas; or from all that are believed
    /// live and do not lag, if there are many operations: the others could keep requests from being begun.
    fn put_back(&mut self, count: u64, mut operation: Box<Operation>, out: &mut Out) {
        let are_many = self.operations.len() >= self.config.operations_max() / 2;
        let is_given_up = |node| are_many && (!self.peers.is_live(node) || self.peers.lags(node));
        let mut replicas = self.placement.at(operation.place).iter().enumerate();
        let is_over = operation.request.is_none()
            && replicas.all(|(slot, &node)| operation.has_heard(slot) || is_given_up(node));
        if is_over {
            self.end(count, &mut operation, out);
        } else {
            self.operations.put(count, operation);
        }
    }

    /// Asks the replicas again that have not answered; at the deadline, ends the operation.
    pub(crate) fn on_wake(&mut self, now: Now, count: u64, out: &mut Out) {
        let Some(mut operation) = self.operations.take(count) else { return };
        if now.monotonic >= operation.deadline {
            return self.expire(count, operation, out);
        }
        if self.ask_spare(now, count, &mut operation, out) {
            return self.operations.put(count, operation);
        }
        let far_patience = match operation.phase {
            Phase::Store { .. } | Phase::WriteBack { .. } if operation.request.is_some() => {
                forward::PATIENCE
            }
            _ => FAR_PATIENCE,
        };
        let interval = self.config.resend_interval();
        let waited = operation.patience.saturating_mul(2).saturating_sub(interval);
        let mut is_backlog = false;
        for slot in 0..self.placement.at(operation.place).len() {
            let node = self.placement.at(operation.place)[slot];
            if operation.request.is_none() && !operation.has_heard(slot) && self.peers.lags(node) {
                is_backlog = true;
                continue;
            }
            let is_late = waited >= far_patience || !self.peers.is_far(node);
            if is_late && self.peers.is_live(node) && self.ask(count, &operation, slot, out) {
                self.counts.resends += 1;
            }
        }
        // What was sent may still be on its way, behind much else: more copies would only keep it longer.
        operation.wait(now, operation.patience.saturating_mul(2));
        match is_backlog {
            // It stays until the replica has answered: that is how the coordinator sees it catch up.
            true => self.operations.put(count, operation),
            false => self.put_back(count, operation, out),
        }
    }

    /// With each probe: finds the live replicas that lag. Such a replica has left more than half of the operations that a
    /// node may have unanswered, though their clients have answers. It gets hints in place of new writes until it has
    /// caught up: else its inbox would grow, and the coordinator would refuse requests that the others can serve.
    pub(crate) fn find_laggards(&mut self) {
        let limit = self.config.operations_max() / 2;
        let mut backlogs = BTreeMap::<NodeId, usize>::new();
        if self.operations.len() > limit {
            for (_, operation) in self.operations.iter().filter(|(_, it)| it.request.is_none()) {
                for (slot, &node) in self.placement.at(operation.place).iter().enumerate() {
                    if !operation.has_heard(slot) {
                        *backlogs.entry(node).or_default() += 1 + operation.sharing();
                    }
                }
            }
        }
        self.peers.set_laggards(|node| backlogs.get(&node).is_some_and(|&it| it > limit));
    }

    fn expire(&mut self, count: u64, operation: Box<Operation>, out: &mut Out) {
        self.counts.timeouts += u64::from(operation.request.is_some());
        let (tally, needed, may_be_written) = match &operation.phase {
            Phase::Query { needed, replied, .. }
            | Phase::ReadMany { needed, replied, .. }
            | Phase::Clocks { needed, agreed: replied, .. } => (*replied, *needed, false),
            Phase::Read { needed, replies, .. } | Phase::Gather { needed, replies, .. } => {
                (replies.replied, *needed, false)
            }
            Phase::WriteBack { needed, acked, .. } => (*acked, *needed, false),
            Phase::Store { needed, acked, .. } => {
                (*acked, *needed, !self.config.planted.is(Mutant::TimesOutAsUnwritten))
            }
        };
        let (counted, needed) = self.progress(operation.place, tally, needed);
        let error = match may_be_written {
            true => Error::Unknown { acked: counted, needed },
            false => Error::TimedOut { replied: counted, needed },
        };
        self.fail(count, operation, error, out);
    }

    /// Ends an operation. Its clients get `error`, unless they have their answers.
    pub(crate) fn fail(
        &mut self,
        count: u64,
        mut operation: Box<Operation>,
        error: Error,
        out: &mut Out,
    ) {
        if let Some(request) = operation.request.take() {
            if !matches!(operation.phase, Phase::ReadMany { .. }) {
                out.respond_now(request, Err(error));
            }
            for other in operation.also.iter().chain(operation.reads()) {
                out.respond_now(other.request, Err(error));
            }
        }
        self.end(count, &mut operation, out);
    }

    /// Sees to it that replicas that the operation has not reached, or has found stale, will have what it wrote or
    /// read.
    fn end(&mut self, count: u64, operation: &mut Operation, out: &mut Out) {
        self.operations.end(count, operation);
        self.end_addition(operation, out);
        if let Phase::Store { entry, acked, .. } = &operation.phase {
            for slot in 0..self.placement.at(operation.place).len() {
                let to = self.placement.at(operation.place)[slot];
                // Its own copy is written; there is nothing to hand off.
                if to != self.id && !acked.has(slot) {
                    for (key, entry) in operation.written(entry) {
                        self.hint_at_last(to, key, entry, out);
                    }
                }
            }
        }
        self.repair(count, operation, out);
    }
}
