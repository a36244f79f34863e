//! The replica's side of [tombstone collection](crate::repair::tombstones), and the removal of keys that have moved.

use std::collections::BTreeMap;

use cluster::NodeId;

use crate::env::Env;
use crate::message::Message;
use crate::mutants::Mutant;
use crate::replica::LocalReplica;
use crate::storage::record::Collected;
use crate::version::{Incarnation, Key, OpId, Version};

impl LocalReplica {
    /// Removes the promises for cells that have moved away from this node.
    pub(crate) fn drop_moved_promises(&mut self, env: &mut Env) {
        let promised = self.promises.promised(None).filter(|key| !env.keeps(key));
        self.drop_lost(env, promised.cloned().collect());
    }

    pub(crate) fn drop_lost(&mut self, env: &mut Env, keys: Vec<Key>) {
        if keys.is_empty() {
            return;
        }
        let persisted = env.write(self.collected.record(keys.clone()));
        self.remove(&keys, persisted);
    }

    /// Returns the latest known incarnation of `node` whose messages may still be in flight.
    pub(crate) fn heard(&self, node: NodeId) -> Incarnation {
        let fence = self.collected.fences.get(&node).map(|fence| fence.incarnation);
        self.heard.get(&node).copied().max(fence).unwrap_or_default()
    }

    pub(crate) fn on_collect(
        &mut self,
        env: &mut Env,
        tombstones: Vec<(Key, Version)>,
        fences: BTreeMap<NodeId, OpId>,
    ) {
        // A collector with a shorter member list has not waited for the operations of every coordinator.
        if env.layouts.next.is_some() || !env.members.iter().all(|node| fences.contains_key(&node))
        {
            return;
        }
        let is_held = |(key, version): &(Key, Version)| {
            let found = self.storage.find(key).filter(|found| found.header.version == *version);
            found.is_some_and(|found| found.header.is_tombstone() && found.persisted <= env.durable)
        };
        let tombstones: Vec<_> = tombstones.into_iter().filter(is_held).collect();
        let Some(counter) = tombstones.iter().map(|(_, version)| version.counter()).max() else {
            return;
        };
        let mut collected = Collected { counter, fences };
        if env.config.planted.is(Mutant::CollectsWithoutFences) {
            collected.fences.clear();
        }
        if env.config.planted.is(Mutant::CollectsCounters) {
            collected.counter = 0;
        }
        env.counts.collected += tombstones.len() as u64;
        let keys: Vec<Key> = tombstones.into_iter().map(|(key, _)| key).collect();
        self.collected.note_absent(|node| !collected.fences.contains_key(&node));
        self.collected.merge(&collected);
        let persisted = env.write(self.collected.record(keys.clone()));
        keys.iter().for_each(|key| self.storage.remove(key, persisted));
    }

    /// Returns `true` if a hint for `key` may be older than a tombstone whose collection did not wait for its writer.
    pub(super) fn may_be_outlived(&self, key: &Key, version: Version) -> bool {
        version.counter() <= self.collected.counter
            && self.collected.has_missed(version.writer())
            && !key.is_cell()
            && self.storage.find(key).is_none()
    }

    /// Returns `true` if operation `op` of `from` must not write `key`, because the operation may be older than a
    /// collected tombstone.
    pub(super) fn is_fenced(&mut self, env: &mut Env, from: NodeId, op: OpId, key: &Key) -> bool {
        let heard = self.heard.entry(from).or_default();
        *heard = op.incarnation.max(*heard);
        let Some(&fence) = self.collected.fences.get(&from) else { return false };
        if op >= fence || key.is_cell() || self.storage.find(key).is_some() {
            return false;
        }
        if op.incarnation < fence.incarnation {
            env.post(from, Message::Outlived { incarnation: fence.incarnation });
        }
        true
    }
}
