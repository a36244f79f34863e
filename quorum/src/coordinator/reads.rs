//! Reading: what a coordinator asks, and what it makes of the replicas' answers.

use cluster::{NodeId, Now, RequestId};

use crate::config::{Guarantee, Repair};
use crate::coordinator::batch::{Needs, Terms};
use crate::coordinator::operation::{Operation, Phase, Replies, Shared, Tally};
use crate::expiry;
use crate::keyspace::siblings;
use crate::level::{Level, Needed};
use crate::message::Message;
use crate::mutants::{Bug, Mutant};
use crate::node::{Out, Replica};
use crate::request::Reply;
use crate::version::{Entry, Key, OpId};

impl Replica {
    pub(crate) fn begin_get(
        &mut self,
        now: Now,
        request: RequestId,
        key: Key,
        level: Option<Level>,
        out: &mut Out,
    ) {
        let (needed, guarantee) = self.quorums.read(level, &self.config);
        let of_store = guarantee;
        let guarantee = guarantee.min(self.quorums.best_of(key.keyspace()));
        // Writing back makes a read atomic only among quorums that meet; else it is only repair.
        // Siblings are written back like registers, although their reads promise less.
        let carriers_needed = match if key.has_siblings() { of_store } else { guarantee } {
            Guarantee::Linearizable => Some(self.quorums.write),
            Guarantee::Regular | Guarantee::Convergent => None,
        };
        let place = self.placement.place(&key);
        let all_needed = [Some(needed), carriers_needed];
        if let Err(error) = self.admit(place, level, all_needed.into_iter().flatten()) {
            return out.respond_now(request, Err(error));
        }
        let needs = Needs::Read { needed, carriers_needed };
        // Where each read has to write back, none goes with others.
        if carriers_needed.is_none_or(|carriers| self.quorums.spread.implies(needed, carriers)) {
            let terms = Terms { needs, guarantee };
            let read = Shared { request, key, entry: Entry::NEVER };
            return self.begin_with_others(place, terms, read);
        }
        let replies = Replies::new(self.placement.at(place).len(), self.unheard(place, needed));
        let phase = Phase::Read { needed, carriers_needed, replies };
        self.begin(now, (request, key, Vec::new()), guarantee, phase, out);
    }

    /// A replica has answered several reads. Those of which it holds something else than others go on alone.
    pub(crate) fn on_held_many(
        &mut self,
        now: Now,
        from: NodeId,
        op: OpId,
        entries: Vec<Option<Entry>>,
        out: &mut Out,
    ) {
        let is_credible = |entry: &Entry| *entry == Entry::NEVER || entry.version.is_credible();
        if !entries.iter().flatten().all(is_credible) {
            self.counts.dropped += 1;
            return;
        }
        let Some((mut operation, slot)) = self.answered(from, op) else { return };
        self.note_latency(now, &operation, slot, from);
        let Phase::ReadMany { replied, reads, alone, .. } = &mut operation.phase else {
            self.counts.late += 1;
            return self.operations.put(op.count, operation);
        };
        if entries.len() != reads.len() {
            self.counts.dropped += 1;
            return self.operations.put(op.count, operation);
        }
        let is_first = replied.count() == 0;
        let mut others = Vec::new();
        for (place, (read, entry)) in reads.iter_mut().zip(entries).enumerate() {
            match entry {
                Some(entry)
                    if !alone.contains(&place)
                        && (is_first || entry.version == read.entry.version) =>
                {
                    // The value of one may have expired.
                    if read.entry.value.is_none() {
                        read.entry = entry;
                    }
                }
                entry => others.push((place, entry)),
            }
        }
        let replicas = self.placement.at(operation.place).len();
        for &(place, _) in &others {
            if let Some(read) = operation.leave(place, replicas) {
                self.operations.put(op.count + 1 + place as u64, Box::new(read));
            }
        }
        if let Phase::ReadMany { needed, replied, .. } = &mut operation.phase {
            self.count(replied, slot);
            if self.is_met(operation.place, *replied, *needed) && operation.request.take().is_some()
            {
                for read in operation.reads() {
                    let found = (read.key.clone(), read.entry.clone());
                    self.answer_read(now, read.request, found, operation.guarantee, out);
                }
            }
        }
        self.put_back(op.count, operation, out);
        for (place, entry) in others {
            if let Some(entry) = entry {
                let op = OpId { count: op.count + 1 + place as u64, ..op };
                self.on_held(now, from, op, entry, out);
            }
        }
    }

    pub(crate) fn on_held(
        &mut self,
        now: Now,
        from: NodeId,
        op: OpId,
        entry: Entry,
        out: &mut Out,
    ) {
        if entry != Entry::NEVER && !entry.version.is_credible() {
            self.counts.dropped += 1;
            return;
        }
        let Some((mut operation, slot)) = self.answered(from, op) else { return };
        self.note_latency(now, &operation, slot, from);
        match &mut operation.phase {
            Phase::Read { needed, carriers_needed, replies } => {
                self.count(&mut replies.replied, slot);
                let is_planted = self.config.planted.has(Bug::MergesSiblingsOnlyToRepair);
                let newest = (is_planted && self.config.repair() == Repair::Off)
                    .then(|| replies.best.clone().merge(entry.clone()));
                replies.add(slot, &operation.key, entry);
                if let Some(newest) = newest {
                    replies.best = newest;
                }
                if self.is_met(operation.place, replies.replied, *needed)
                    && operation.request.is_some()
                {
                    let carriers_needed = *carriers_needed;
                    self.conclude_read(now, op.count, &mut operation, carriers_needed, out);
                }
            }
            Phase::Gather { needed, replies, .. } => {
                self.count(&mut replies.replied, slot);
                replies.add(slot, &operation.key, entry);
                if self.is_met(operation.place, replies.replied, *needed) {
                    if let Err(error) = self.add(&mut operation) {
                        return self.fail(op.count, operation, error, out);
                    }
                    operation.wait(now, self.config.resend_interval());
                    self.ask_all(op.count, &operation, out);
                }
            }
            Phase::WriteBack { needed, entry: chosen, acked, replies } => {
                // A replica that holds it, or more, need not say that it has stored it. A newer state of siblings may lack some.
                let is_newer = entry.version > chosen.version && !operation.key.has_siblings();
                if entry.version == chosen.version || is_newer {
                    acked.add(slot);
                }
                replies.add(slot, &operation.key, entry);
                if self.is_met(operation.place, *acked, *needed)
                    && let Some(request) = operation.request.take()
                {
                    let read = (operation.key.clone(), chosen.clone());
                    self.answer_read(now, request, read, operation.guarantee, out);
                }
            }
            Phase::Query { .. }
            | Phase::Clocks { .. }
            | Phase::ReadMany { .. }
            | Phase::Store { .. } => {
                self.counts.late += 1;
            }
        }
        self.put_back(op.count, operation, out);
    }

    /// A read quorum has answered: answers the client, or writes back first.
    fn conclude_read(
        &mut self,
        now: Now,
        count: u64,
        operation: &mut Operation,
        carriers_needed: Option<Needed>,
        out: &mut Out,
    ) {
        let Phase::Read { replies, .. } = &mut operation.phase else { return };
        let best = replies.best.clone();
        let acked = replies.carriers(best.version);
        // What was never written is older than anything: every replica carries it.
        let needed = carriers_needed
            .filter(|&needed| {
                !self.is_met(operation.place, acked, needed) && !best.version.is_zero()
            })
            .filter(|_| !self.config.planted.is(Mutant::NoWriteBack));
        let Some(needed) = needed else {
            if let Some(request) = operation.request.take() {
                self.answer_read(
                    now,
                    request,
                    (operation.key.clone(), best),
                    operation.guarantee,
                    out,
                );
            }
            return;
        };
        self.counts.write_backs += 1;
        let replies = std::mem::replace(replies, Replies::new(0, Tally::default()));
        operation.phase = Phase::WriteBack { needed, entry: best, acked, replies };
        operation.wait(now, self.config.resend_interval());
        self.ask_all(count, operation, out);
    }

    /// Writes the greatest version that a finished read has seen to the replicas that lack it.
    pub(super) fn repair(&mut self, count: u64, operation: &Operation, out: &mut Out) {
        let (replies, acked) = match &operation.phase {
            Phase::Read { replies, .. } => (replies, Tally::default()),
            // What was written back need not be sent again, unless a greater version turned up.
            Phase::WriteBack { entry, acked, replies, .. } => {
                let is_best = entry.version == replies.best.version;
                (replies, if is_best { *acked } else { Tally::default() })
            }
            // Replicas hold the same of what several reads still share.
            Phase::Query { .. }
            | Phase::Clocks { .. }
            | Phase::ReadMany { .. }
            | Phase::Gather { .. }
            | Phase::Store { .. } => return,
        };
        if self.config.repair() == Repair::Off {
            return;
        }
        let op = OpId { incarnation: self.incarnation, count };
        let stale: Vec<usize> = replies.stale().filter(|&slot| !acked.has(slot)).collect();
        for slot in stale {
            self.counts.repairs += 1;
            let (key, entry) = (operation.key.clone(), replies.best.clone());
            let to = self.placement.at(operation.place)[slot];
            self.post(to, Message::Store { op, key, entry }, out);
        }
    }

    pub(super) fn answer_read(
        &mut self,
        now: Now,
        request: RequestId,
        (key, mut entry): (Key, Entry),
        guarantee: Guarantee,
        out: &mut Out,
    ) {
        self.clock.observe(&key, entry.version);
        if key.has_siblings() {
            entry = siblings::shown(&entry, now);
        }
        let guarantee = expiry::seen(&mut entry, guarantee, now);
        let Entry { version, value } = entry;
        // Every replica that was counted answered for what is on its disk.
        out.respond_now(request, Ok(Reply::Value { value, version, guarantee }));
    }
}
