//! The coordinator's write path: choosing a version and counting the replicas' acknowledgements.

use cluster::{NodeId, RequestId};

use crate::config::Versioning;
use crate::coordinator::Coordinator;
use crate::coordinator::operation::{Operation, Phase, Shared, Stamp};
use crate::coordinator::pending::{Needs, Terms};
use crate::env::Env;
use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::level::Level;
use crate::mutants::Mutant;
use crate::request::Reply;
use crate::version::{Entry, Key, OpId, Value, Version, size};

impl Coordinator {
    pub(crate) fn begin_put(
        &mut self,
        env: &mut Env,
        request: RequestId,
        (keyspace, key): (Keyspace, Key),
        value: Option<Value>,
        level: Option<Level>,
    ) {
        let (bytes, limit) = (size(&key, value.as_ref()), env.config.entry_bytes_max());
        if bytes > limit {
            return env.out.respond_now(request, Err(Error::TooLarge { bytes, limit }));
        }
        let (write_quorum, guarantee) = env.quorums.write(level, &env.config);
        let guarantee = guarantee.min(env.quorums.best_of(keyspace));
        let is_latest = keyspace == Keyspace::Latest;
        let asks = match env.config.versioning() {
            Versioning::Tagged => !is_latest && !env.config.planted.is(Mutant::NoTagQuery),
            Versioning::WallClock => false,
        };
        let query = asks.then_some(env.quorums.query(write_quorum, guarantee));
        let place = env.placement.place(&key);
        if let Err(error) =
            env.admit(self.load(), place, level, [write_quorum].into_iter().chain(query))
        {
            return env.out.respond_now(request, Err(error));
        }
        let needs = match query {
            Some(query) => Some(Needs::Write { query, store: write_quorum }),
            None => is_latest.then_some(Needs::Latest { store: write_quorum }),
        };
        if let Some(needs) = needs {
            let write = Shared { request, key, entry: Entry { version: Version::ZERO, value } };
            return self.begin_with_others(env, place, Terms { needs, guarantee }, write);
        }
        let counter = match env.config.versioning() {
            Versioning::WallClock => env.now.wall.as_nanos().clamp(1, Version::COUNTER_MAX),
            Versioning::Tagged => {
                self.own_counter += 1;
                self.own_counter
            }
        };
        let entry = Entry { version: env.version(counter, env.next_op().count), value };
        let phase = Phase::store(write_quorum, entry, Stamp::Final);
        self.begin(env, (request, key, Vec::new()), guarantee, phase);
    }

    pub(crate) fn on_tag(&mut self, env: &mut Env, from: NodeId, op: OpId, version: Version) {
        if version.counter() > Version::COUNTER_MAX {
            env.counts.dropped += 1;
            return;
        }
        let Some((mut operation, slot)) = self.answered(env, from, op) else { return };
        if let Phase::Query { needed, replied, counter, value, write_quorum } = &mut operation.phase
        {
            self.count(env, replied, slot);
            *counter = version.counter().max(*counter);
            if env.is_met(operation.place, *replied, *needed) {
                let version = env.version(*counter + 1, op.count);
                let (value, needed) = (value.take(), *write_quorum);
                operation.store(version, value, needed, Stamp::Final);
                self.begin_phase(env, op.count, &mut operation);
            }
        } else {
            env.counts.late += 1;
        }
        self.operations.put(op.count, operation);
    }

    /// Handles a replica's acknowledgement that `version`, or a newer version, is durable. For a last-write-wins key,
    /// `later` is the counter of the newer version, if there is any.
    pub(crate) fn on_stored(
        &mut self,
        env: &mut Env,
        from: NodeId,
        op: OpId,
        version: Version,
        later: Option<u64>,
    ) {
        if later.is_some_and(|counter| counter >= Version::COUNTER_MAX) {
            env.counts.dropped += 1;
            return;
        }
        let Some((mut operation, slot)) = self.answered(env, from, op) else { return };
        match &mut operation.phase {
            Phase::Store { needed, entry, acked, stamp } if entry.version == version => {
                self.count(env, acked, slot);
                if let Stamp::Tentative { superseded_by } = stamp {
                    *superseded_by = later.max(*superseded_by);
                }
                let is_due =
                    operation.request.is_some() && env.is_met(operation.place, *acked, *needed);
                if is_due
                    && let Stamp::Tentative { superseded_by: Some(counter) } = *stamp
                    && !env.config.planted.is(Mutant::AcceptsSuperseded)
                {
                    return self.restamp(env, (op.count, operation), counter);
                }
                if let Some(request) = operation.request.take_if(|_| is_due) {
                    // Every acknowledgement was sent after a sync, so the write is already durable.
                    let guarantee = operation.guarantee;
                    env.out.respond_now(request, Ok(Reply::Written { version, guarantee }));
                    for write in &operation.also {
                        let version = write.entry.version;
                        env.out
                            .respond_now(write.request, Ok(Reply::Written { version, guarantee }));
                    }
                }
                self.forget_hints(env, from, &operation);
            }
            Phase::WriteBack { needed, entry, acked, .. } if entry.version == version => {
                self.count(env, acked, slot);
                if env.is_met(operation.place, *acked, *needed)
                    && let Some(request) = operation.request.take()
                {
                    let read = (operation.key.clone(), entry.clone());
                    self.answer_read(env, request, read, operation.guarantee);
                }
            }
            _ => env.counts.late += 1,
        }
        self.put_back(env, op.count, operation);
    }

    /// Handles an acknowledgement from a rebuilding replica. The acknowledgement does not count towards the quorum.
    pub(crate) fn on_kept(&mut self, env: &mut Env, from: NodeId, op: OpId, version: Version) {
        let Some((mut operation, slot)) = self.answered(env, from, op) else { return };
        match &mut operation.phase {
            Phase::Store { entry, acked, .. } | Phase::WriteBack { entry, acked, .. }
                if entry.version == version =>
            {
                acked.hear(slot);
                self.forget_hints(env, from, &operation);
            }
            _ => env.counts.late += 1,
        }
        self.put_back(env, op.count, operation);
    }

    /// Removes the hints for the operation's writes after the replica `from` has acknowledged them.
    fn forget_hints(&mut self, env: &mut Env, from: NodeId, operation: &Operation) {
        if let Phase::Store { entry, .. } | Phase::WriteBack { entry, .. } = &operation.phase
            && self.hints.any_for(from)
        {
            for (key, entry) in operation.written(entry) {
                self.hints.forget_hint(env, from, key, entry.version);
            }
        }
    }
}
