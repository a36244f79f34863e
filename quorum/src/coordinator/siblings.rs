//! The write path of [keys with siblings](crate::keyspace::siblings).

use cluster::RequestId;

use crate::coordinator::Coordinator;
use crate::coordinator::operation::{Operation, Phase, Replies, Stamp};
use crate::coordinator::pending::Own;
use crate::env::{Common, Env};
use crate::error::Error;
use crate::keyspace::siblings::Addition;
use crate::keyspace::{Keyspace, siblings};
use crate::layout::ring::Place;
use crate::level::{Level, Tally};
use crate::mutants::Mutant;
use crate::version::{ENTRY_HEAD, Entry, Key, size};

/// The maximum total size of the retained states. States with writes in progress are kept even beyond this limit.
const OWN_BYTES_MAX: usize = 32 << 20;

fn own_size(state: &Entry) -> usize {
    state.value.as_ref().map_or(0, |value| value.as_bytes().len())
}

impl Coordinator {
    /// Starts a write that replaces the values covered by its context.
    pub(crate) fn begin_addition(
        &mut self,
        env: &mut Env,
        (request, key): (RequestId, Key),
        addition: Addition,
        level: Option<Level>,
    ) {
        // Reserve space for the version vector and the dots.
        let limit = env.config.entry_bytes_max().saturating_sub(ENTRY_HEAD);
        let bytes = size(&key, addition.value.as_ref());
        if bytes > limit {
            return env.out.respond_now(request, Err(Error::TooLarge { bytes, limit }));
        }
        let (write_quorum, guarantee) = env.quorums.write(level, &env.config);
        let needed = env.quorums.query(write_quorum, guarantee);
        let place = env.placement.place(&key);
        if let Err(error) = env.admit(self.load(), place, level, [write_quorum, needed].into_iter())
        {
            return env.out.respond_now(request, Err(error));
        }
        let replies = Replies::new(env.placement.at(place).len(), env.unheard(place, needed));
        let phase = Phase::Gather { needed, replies, addition, write_quorum };
        let none = Own { last: Entry::NEVER, is_found: true, under_way: 0 };
        self.siblings.by_key.entry(key.clone()).or_insert(none).under_way += 1;
        let guarantee = guarantee.min(env.quorums.best_of(Keyspace::Siblings));
        self.begin(env, (request, key, Vec::new()), guarantee, phase);
    }

    /// Applies the write to the state that the read quorum returned, and moves the operation to the `Store` phase.
    ///
    /// # Errors
    /// Returns `TooLarge` if the resulting siblings exceed the entry size limit.
    pub(crate) fn add(&mut self, env: &mut Common, operation: &mut Operation) -> Result<(), Error> {
        let Phase::Gather { replies, addition, write_quorum, .. } = &operation.phase else {
            return Ok(());
        };
        let (needed, addition) = (*write_quorum, addition.clone());
        let own = self.siblings.by_key.get(&operation.key).map(|own| &own.last);
        let own = own.filter(|_| !env.config.planted.is(Mutant::ForgetsOwnSiblings));
        let dot = ((env.id, env.incarnation), env.new_op().count);
        let entry = siblings::apply(&replies.best, own, addition, dot);
        let (bytes, limit) = (entry.size(&operation.key), env.config.entry_bytes_max());
        if bytes > limit || !entry.version.is_credible() {
            return Err(Error::TooLarge { bytes, limit });
        }
        if let Some(own) = self.siblings.by_key.get_mut(&operation.key) {
            self.siblings.bytes = self.siblings.bytes + own_size(&entry) - own_size(&own.last);
            (own.last, own.is_found) = (entry.clone(), false);
        }
        operation.phase = Phase::store(needed, entry, Stamp::Final);
        Ok(())
    }

    /// Cleans up after a write to a key with siblings. The coordinator discards its own writes to the key if the next
    /// write is guaranteed to find them on the replicas.
    pub(super) fn end_addition(&mut self, env: &mut Env, operation: &Operation) {
        let found = match &operation.phase {
            _ if !operation.key.has_siblings() => return,
            Phase::Store { entry, acked, .. } => {
                self.is_found(env, operation.place, *acked).then_some(entry.version)
            }
            Phase::Gather { .. } => None,
            _ => return,
        };
        let Some(own) = self.siblings.by_key.get_mut(&operation.key) else { return };
        own.under_way -= 1;
        own.is_found |= found == Some(own.last.version);
        if own.under_way > 0 {
            return;
        }
        if own.is_found {
            self.siblings.bytes -= own_size(&own.last);
            self.siblings.by_key.remove(&operation.key);
        } else if self.siblings.by_key.len() > env.config.operations_max().saturating_mul(2)
            || self.siblings.bytes > platform::limit("own siblings", OWN_BYTES_MAX, 0..=1024)
        {
            self.siblings.by_key.retain(|_, own| own.under_way > 0);
            self.siblings.bytes =
                self.siblings.by_key.values().map(|own| own_size(&own.last)).sum();
            env.on_outlived(env.incarnation);
        }
    }

    /// Returns `true` if every later write by this node, at any level and under any layout, will read from a replica in
    /// `acked`.
    fn is_found(&self, env: &Common, place: Place, acked: Tally) -> bool {
        let others = acked.others(env.placement.at(place).len());
        env.is_met(place, acked, env.quorums.write)
            && !env.is_met(place, others, env.quorums.read)
            && !env.is_met(place, others, env.quorums.local())
    }
}
