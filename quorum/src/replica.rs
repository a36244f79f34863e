//! The replica role: serves reads and writes of local entries, and replies once the entry is durable.

mod acceptor;
mod fences;
mod promises;
pub(crate) mod scan;

use std::collections::BTreeMap;
use std::hash::Hash;

use cluster::explore::{Fingerprint, Frame};
use cluster::{NodeId, PersistCount};

use crate::env::{Common, Env, Safe};
use crate::keyspace::{Keyspace, siblings};
use crate::message::Message;
use crate::mutants::{Mutant, Planted};
use crate::replica::promises::Promises;
use crate::storage::Storage;
use crate::storage::found::{Found, Slot};
use crate::storage::record::{Collected, Record};
use crate::version::{ENTRY_HEAD, Entry, Incarnation, Key, OpId, Version};

/// The replica role: the entries of this node's keys, and the promises and fences that protect them.
#[derive(Clone, Debug, Default)]
pub(crate) struct LocalReplica {
    storage: Storage,
    promises: Promises,
    collected: Collected,
    /// The latest incarnation of each coordinator that has sent this node a write.
    heard: BTreeMap<NodeId, Incarnation>,
}

impl LocalReplica {
    pub(crate) fn new(planted: Planted) -> Self {
        Self { storage: Storage::new(planted), ..Self::default() }
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.storage
    }

    /// Returns the storage for maintenance, such as log compaction. New entries must go through `hold`.
    pub(crate) fn storage_mut(&mut self) -> &mut Storage {
        &mut self.storage
    }

    pub(crate) fn promises(&self) -> &Promises {
        &self.promises
    }

    pub(crate) fn collected(&self) -> &Collected {
        &self.collected
    }

    /// Replays a log record, if the record belongs to the replica.
    pub(crate) fn restore(&mut self, record: Record) {
        let persisted = PersistCount::default();
        match record {
            Record::Stored { key, entry } => {
                self.promises.holds(&key, entry.version);
                self.storage.put(key, entry, persisted);
            }
            Record::Promised { key, ballot } => self.promises.restore(key, ballot),
            Record::Inherited { key, ballot } => self.promises.inherit(key, ballot, persisted),
            Record::Collected { keys, collected } => {
                self.remove(&keys, persisted);
                self.collected = collected;
            }
            _ => {}
        }
    }

    /// Removes the entries and promises of `keys`. `persisted` is the number of the log record of the removal.
    fn remove(&mut self, keys: &[Key], persisted: PersistCount) {
        for key in keys {
            self.promises.forget_promise(key);
            self.storage.remove(key, persisted);
        }
    }

    /// Hashes the state for the model checker.
    pub(crate) fn fingerprint(&self, env: &Common, frame: &Frame<'_>, into: &mut Fingerprint) {
        for (key, Slot { entry, persisted, .. }) in self.storage.in_memory() {
            (key, entry, (*persisted > env.durable).then(|| frame.behind(*persisted))).hash(into);
        }
        self.promises.fingerprint(env.durable, frame, into);
        (&self.collected, &self.heard).hash(into);
    }

    /// Returns the entry for `key` in its stored form. For a cell, this is the ballot and the encoded cell state.
    pub(crate) fn raw_entry(&self, key: &Key) -> Entry {
        self.storage.find(key).map_or(Entry::NEVER, |found| self.storage.entry(key, found))
    }

    /// Handles a write from a coordinator.
    pub(crate) fn on_write(
        &mut self,
        env: &mut Env,
        from: NodeId,
        op: OpId,
        key: Key,
        entry: Entry,
    ) {
        if self.is_fenced(env, from, op, &key) {
            return;
        }
        let later = self.superseding(&key, entry.version);
        let ack = env.acknowledgement(op, entry.version, later);
        match key.is_cell() {
            true => self.on_accept(env, from, Some(op), (key, entry), ack),
            false => self.on_store(env, from, key, entry, ack),
        }
    }

    /// Handles a write that this replica has missed.
    pub(crate) fn on_hint(&mut self, env: &mut Env, from: NodeId, key: Key, entry: Entry) {
        let version = entry.version;
        let ack = Message::HintStored { key: key.clone(), version };
        // The version of a key with siblings does not identify a writer, so the fence does not apply.
        if !key.has_siblings()
            && (self.is_fenced(env, version.writer(), version.op(), &key)
                || self.may_be_outlived(&key, version))
        {
            return env.post(from, ack);
        }
        if key.is_cell() {
            return self.on_accept(env, from, None, (key, entry), ack);
        }
        if env.config.planted.is(Mutant::HintsOverwrite) && env.keeps(&key) {
            self.hold(env, key.clone(), entry.clone());
        }
        self.on_store(env, from, key, entry, ack);
    }

    pub(crate) fn on_read(&mut self, env: &mut Env, from: NodeId, op: OpId, key: &Key) {
        let Some((entry, safe)) = self.held_entry(env, key) else { return };
        env.answer(from, Message::Held { op, entry }, safe);
    }

    pub(crate) fn on_query(&mut self, env: &mut Env, from: NodeId, op: OpId, key: &Key) {
        if let Some((mut version, _)) = self.held(env, key) {
            if version.is_zero() {
                version = Version::new(self.collected.counter, env.id, op);
            }
            // This reply need not wait for a sync: a version that a crash undoes is still a valid bound.
            env.post(from, Message::Tag { op, version });
        }
    }

    /// Stores `entry` if it is newer than the local entry. Sends `ack` once the resulting local entry is durable.
    fn on_store(&mut self, env: &mut Env, from: NodeId, key: Key, entry: Entry, ack: Message) {
        if let Some(safe) = self.store(env, key, entry) {
            env.answer(from, ack, safe);
        }
    }

    /// Stores `entry` if it is newer than the local entry, and returns whether the resulting local entry is durable.
    ///
    /// Returns `None` and counts a dropped message if a correct node cannot have sent the entry to this replica.
    pub(crate) fn store(&mut self, env: &mut Env, key: Key, entry: Entry) -> Option<Safe> {
        if !entry.version.is_credible() {
            env.counts.dropped += 1;
            return None;
        }
        let (held, safe) = self.held(env, &key)?;
        let Some(news) = self.news(env, &key, entry, held) else { return Some(safe) };
        self.hold(env, key, news);
        Some(Safe::No)
    }

    /// Returns the entry that replaces the local version `held` after receiving `entry`, or `None` if nothing changes.
    fn news(&self, env: &Common, key: &Key, entry: Entry, held: Version) -> Option<Entry> {
        if key.has_siblings() && !env.config.planted.is(Mutant::KeepsNewerSiblings) {
            let merged = siblings::merge(&self.raw_entry(key), &entry);
            return (merged.version != held).then_some(merged);
        }
        let restores_value = || {
            entry.version == held
                && entry.value.as_ref().is_some_and(|value| value.expiry().is_some())
                && self.storage.find(key).is_some_and(|found| found.header.is_tombstone())
        };
        (self.storage.is_news(entry.version, held) || restores_value()).then_some(entry)
    }

    /// Logs `entry` and makes it the local entry of `key`. The caller has checked that it is newer.
    fn hold(&mut self, env: &mut Env, key: Key, entry: Entry) {
        let record = Record::Stored { key: key.clone(), entry: entry.clone() };
        let persisted = env.write(record);
        env.clock.observe(&key, entry.version);
        self.promises.holds(&key, entry.version);
        self.storage.put(key, entry, persisted);
    }

    /// Returns the local version of `key` and whether that version is durable.
    ///
    /// Returns `None` and counts a dropped message if this node is not a replica of `key`.
    pub(crate) fn held(&mut self, env: &mut Common, key: &Key) -> Option<(Version, Safe)> {
        self.look_up(env, key, Version::ZERO, |_, found| found.header.version)
    }

    /// Like `held`, but returns the entry with its value.
    fn held_entry(&mut self, env: &mut Common, key: &Key) -> Option<(Entry, Safe)> {
        self.look_up(env, key, Entry::NEVER, |storage, found| storage.entry(key, found))
    }

    fn look_up<T>(
        &mut self,
        env: &mut Common,
        key: &Key,
        never: T,
        of: impl FnOnce(&Storage, Found<'_>) -> T,
    ) -> Option<(T, Safe)> {
        if !env.keeps(key) {
            env.counts.dropped += 1;
            env.suspects_conflict = true;
            return None;
        }
        let Some(found) = self.storage.find(key) else { return Some((never, Safe::Yes)) };
        let is_safe =
            found.persisted <= env.durable || env.config.planted.is(Mutant::AckBeforeDurable);
        Some((of(&self.storage, found), if is_safe { Safe::Yes } else { Safe::No }))
    }

    /// Like [`on_read`](Self::on_read), for several keys. Entries that are not yet durable or do not fit into the reply
    /// are sent afterwards in separate messages.
    pub(crate) fn on_read_many(&mut self, env: &mut Env, from: NodeId, op: OpId, keys: &[Key]) {
        let (mut entries, mut alone) = (Vec::with_capacity(keys.len()), Vec::new());
        let mut room = env.shared_bytes_max();
        self.storage.prefetch(keys.iter());
        for (nth, key) in (1..).zip(keys) {
            let count = op.count.saturating_add(nth);
            let Some((entry, safe)) = self.held_entry(env, key) else { return };
            let bytes = entry.size(key) + ENTRY_HEAD;
            if safe == Safe::Yes && bytes <= room {
                room -= bytes;
                entries.push(Some(entry));
            } else {
                entries.push(None);
                alone.push((Message::Held { op: OpId { count, ..op }, entry }, safe));
            }
        }
        env.post(from, Message::HeldMany { op, entries });
        for (held, safe) in alone {
            env.answer(from, held, safe);
        }
    }

    /// Like [`on_query`](Self::on_query), for several keys. Replies with a version whose counter is at least the
    /// counter of every key.
    pub(crate) fn on_query_many(&mut self, env: &mut Env, from: NodeId, op: OpId, keys: &[Key]) {
        let mut counter = 0;
        self.storage.prefetch(keys.iter());
        for key in keys {
            let Some((held, _)) = self.held(env, key) else { return };
            let bound = if held.is_zero() { self.collected.counter } else { held.counter() };
            counter = counter.max(bound);
        }
        let version = Version::new(counter, env.id, op);
        env.post(from, Message::Tag { op, version });
    }

    /// Like [`on_store`](Self::on_store), for several keys. Sends a single acknowledgement for all entries.
    pub(crate) fn on_store_many(
        &mut self,
        env: &mut Env,
        from: NodeId,
        op: OpId,
        entries: Vec<(Key, Entry)>,
    ) {
        let Some(version) = entries.first().map(|(_, entry)| entry.version) else {
            env.counts.dropped += 1;
            return;
        };
        let (mut all, mut later) = (Safe::Yes, None);
        self.storage.prefetch(entries.iter().map(|(key, _)| key));
        for (key, entry) in entries {
            if key.is_cell() {
                env.counts.dropped += 1;
                return;
            }
            if self.is_fenced(env, from, op, &key) {
                return;
            }
            later = later.max(self.superseding(&key, entry.version));
            match self.store(env, key, entry) {
                Some(Safe::Yes) => {}
                Some(Safe::No) => all = Safe::No,
                None => return,
            }
        }
        env.answer(from, env.acknowledgement(op, version, later), all);
    }

    pub(crate) fn drop_values(&mut self, env: &mut Env, keys: Vec<Key>) {
        for key in keys {
            let version = self.storage.version(&key);
            self.hold(env, key, Entry { version, value: None });
        }
    }

    /// Returns the timestamp that a write to `key` must exceed, or `None` if `version` is recent enough. Dropped
    /// tombstones count, because another replica may still hold them.
    #[inline]
    fn superseding(&self, key: &Key, version: Version) -> Option<u64> {
        if key.keyspace() != Keyspace::Latest {
            return None;
        }
        let (held, collected) = (self.storage.version(key), self.collected.counter);
        (held > version || collected >= version.counter()).then(|| held.counter().max(collected))
    }
}
