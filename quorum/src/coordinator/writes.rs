//! Writing: how a coordinator finds a version, and what it makes of the replicas' acknowledgements.

use cluster::{NodeId, Now, RequestId};

use crate::config::Versioning;
use crate::coordinator::batch::{Needs, Terms};
use crate::coordinator::operation::{Operation, Phase, Shared, Stamp};
use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::level::Level;
use crate::mutants::Mutant;
use crate::node::{Out, Replica};
use crate::request::Reply;
use crate::version::{Entry, Key, OpId, Value, Version, size};

impl Replica {
    pub(crate) fn begin_put(
        &mut self,
        now: Now,
        request: RequestId,
        key: Key,
        value: Option<Value>,
        level: Option<Level>,
        out: &mut Out,
    ) {
        let (bytes, limit) = (size(&key, value.as_ref()), self.config.entry_bytes_max());
        if bytes > limit {
            return out.respond_now(request, Err(Error::TooLarge { bytes, limit }));
        }
        let (write_quorum, guarantee) = self.quorums.write(level, &self.config);
        let guarantee = guarantee.min(self.quorums.best_of(key.keyspace()));
        let is_latest = key.keyspace() == Keyspace::Latest;
        let asks = match self.config.versioning() {
            Versioning::Tagged => !is_latest && !self.config.planted.is(Mutant::NoTagQuery),
            Versioning::WallClock => false,
        };
        let query = asks.then_some(self.quorums.query(write_quorum));
        let place = self.placement.place(&key);
        if let Err(error) = self.admit(place, level, [write_quorum].into_iter().chain(query)) {
            return out.respond_now(request, Err(error));
        }
        let needs = match query {
            Some(query) => Some(Needs::Write { query, store: write_quorum }),
            None => is_latest.then_some(Needs::Latest { store: write_quorum }),
        };
        if let Some(needs) = needs {
            let write = Shared { request, key, entry: Entry { version: Version::ZERO, value } };
            return self.begin_with_others(place, Terms { needs, guarantee }, write);
        }
        let counter = match self.config.versioning() {
            Versioning::WallClock => now.wall.as_nanos().clamp(1, Version::COUNTER_MAX),
            Versioning::Tagged => {
                self.own_counter += 1;
                self.own_counter
            }
        };
        let entry = Entry { version: self.version(counter, self.op_count + 1), value };
        let phase = Phase::store(write_quorum, entry, Stamp::Final);
        self.begin(now, (request, key, Vec::new()), guarantee, phase, out);
    }

    pub(crate) fn on_tag(
        &mut self,
        now: Now,
        from: NodeId,
        op: OpId,
        version: Version,
        out: &mut Out,
    ) {
        if version.counter() > Version::COUNTER_MAX {
            self.counts.dropped += 1;
            return;
        }
        let Some((mut operation, slot)) = self.answered(from, op) else { return };
        if let Phase::Query { needed, replied, counter, value, write_quorum } = &mut operation.phase
        {
            self.count(replied, slot);
            *counter = version.counter().max(*counter);
            if self.is_met(operation.place, *replied, *needed) {
                let version = self.version(*counter + 1, op.count);
                let (value, needed) = (value.take(), *write_quorum);
                operation.store(version, value, needed, Stamp::Final);
                operation.wait(now, self.config.resend_interval());
                self.ask_all(op.count, &operation, out);
            }
        } else {
            self.counts.late += 1;
        }
        self.operations.put(op.count, operation);
    }

    /// A replica has `version` on its disk, or a later one; of a key in `latest`, it names the counter of that.
    pub(crate) fn on_stored(
        &mut self,
        now: Now,
        from: NodeId,
        op: OpId,
        (version, later): (Version, Option<u64>),
        out: &mut Out,
    ) {
        if later.is_some_and(|counter| counter >= Version::COUNTER_MAX) {
            self.counts.dropped += 1;
            return;
        }
        let Some((mut operation, slot)) = self.answered(from, op) else { return };
        match &mut operation.phase {
            Phase::Store { needed, entry, acked, stamp } if entry.version == version => {
                self.count(acked, slot);
                if let Stamp::Tentative { superseded_by } = stamp {
                    *superseded_by = later.max(*superseded_by);
                }
                let is_due =
                    operation.request.is_some() && self.is_met(operation.place, *acked, *needed);
                if is_due
                    && let Stamp::Tentative { superseded_by: Some(counter) } = *stamp
                    && !self.config.planted.is(Mutant::AcceptsSuperseded)
                {
                    return self.restamp(now, (op.count, operation), counter, out);
                }
                if let Some(request) = operation.request.take_if(|_| is_due) {
                    // All acknowledgements came after a sync: this promises nothing undurable.
                    let guarantee = operation.guarantee;
                    out.respond_now(request, Ok(Reply::Written { version, guarantee }));
                    for write in &operation.also {
                        let version = write.entry.version;
                        out.respond_now(write.request, Ok(Reply::Written { version, guarantee }));
                    }
                }
                self.forget_hints(from, &operation, out);
            }
            Phase::WriteBack { needed, entry, acked, .. } if entry.version == version => {
                self.count(acked, slot);
                if self.is_met(operation.place, *acked, *needed)
                    && let Some(request) = operation.request.take()
                {
                    let read = (operation.key.clone(), entry.clone());
                    self.answer_read(now, request, read, operation.guarantee, out);
                }
            }
            Phase::Query { .. }
            | Phase::Clocks { .. }
            | Phase::Read { .. }
            | Phase::ReadMany { .. }
            | Phase::Gather { .. }
            | Phase::Store { .. }
            | Phase::WriteBack { .. } => self.counts.late += 1,
        }
        self.put_back(op.count, operation, out);
    }

    /// A replica has stored what it was told to after its disk was emptied.
    pub(crate) fn on_kept(&mut self, from: NodeId, op: OpId, version: Version, out: &mut Out) {
        let Some((mut operation, slot)) = self.answered(from, op) else { return };
        match &mut operation.phase {
            Phase::Store { entry, acked, .. } | Phase::WriteBack { entry, acked, .. }
                if entry.version == version =>
            {
                acked.hear(slot);
                self.forget_hints(from, &operation, out);
            }
            Phase::Query { .. }
            | Phase::Clocks { .. }
            | Phase::Read { .. }
            | Phase::ReadMany { .. }
            | Phase::Gather { .. }
            | Phase::Store { .. }
            | Phase::WriteBack { .. } => self.counts.late += 1,
        }
        self.put_back(op.count, operation, out);
    }

    /// Forgets the hints for a replica that has acknowledged what the operation writes.
    fn forget_hints(&mut self, from: NodeId, operation: &Operation, out: &mut Out) {
        if let Phase::Store { entry, .. } | Phase::WriteBack { entry, .. } = &operation.phase
            && self.hints.any_for(from)
        {
            for (key, entry) in operation.written(entry) {
                self.forget_hint(from, key, entry.version, out);
            }
        }
    }
}
