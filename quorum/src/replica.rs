//! Being a replica: answering for what is held, once it is safe.

use cluster::NodeId;

use crate::keyspace::siblings;
use crate::message::Message;
use crate::mutants::Mutant;
use crate::node::{Out, Replica};
use crate::storage::Storage;
use crate::storage::found::Found;
use crate::storage::record::Record;
use crate::version::{Entry, Key, OpId, Version};

impl Replica {
    pub(crate) fn on_read(&mut self, from: NodeId, op: OpId, key: &Key, out: &mut Out) {
        let Some((entry, safe)) = self.held_entry(key) else { return };
        self.answer(from, Message::Held { op, entry }, safe, out);
    }

    pub(crate) fn on_query(&mut self, from: NodeId, op: OpId, key: &Key, out: &mut Out) {
        if let Some((mut version, _)) = self.held(key) {
            if version.is_zero() {
                version = Version::new(self.tombstones.collected.counter, self.id, op);
            }
            // Nothing is promised: a version that a crash undoes was a bound all the same.
            self.answer_now(from, Message::Tag { op, version }, out);
        }
    }

    /// Stores `entry` if it is news, and acknowledges once it, or what is held in its place, is
    /// durable.
    pub(crate) fn on_store(
        &mut self,
        from: NodeId,
        key: Key,
        entry: Entry,
        ack: Message,
        overwrite: Overwrite,
        out: &mut Out,
    ) {
        if let Some(safe) = self.store(key, entry, overwrite, out) {
            self.answer(from, ack, safe, out);
        }
    }

    /// The answer to a store of `version`, which may be [superseded](Self::superseding) by a `later` counter.
    pub(crate) fn acknowledgement(
        &self,
        op: OpId,
        version: Version,
        later: Option<u64>,
    ) -> Message {
        match later {
            _ if !self.is_whole() => Message::Kept { op, version },
            Some(counter) => Message::Superseded { op, version, counter },
            None => Message::Stored { op, version },
        }
    }

    /// Stores `entry` if it is news. Whether what is held then is durable; none, and counted, if no right node can have
    /// sent it here.
    pub(crate) fn store(
        &mut self,
        key: Key,
        entry: Entry,
        overwrite: Overwrite,
        out: &mut Out,
    ) -> Option<Safe> {
        if !entry.version.is_credible() {
            self.counts.dropped += 1;
            return None;
        }
        let (held, safe) = self.held(&key)?;
        let news = match overwrite {
            Overwrite::Yes => Some(entry),
            Overwrite::No => self.news(&key, entry, held),
        };
        let Some(news) = news else { return Some(safe) };
        self.hold(key, news, out);
        Some(Safe::No)
    }

    /// What is to take the place of the version `held`, now that there is `entry`; none if that is no news.
    pub(crate) fn news(&self, key: &Key, entry: Entry, held: Version) -> Option<Entry> {
        if key.has_siblings() && !self.config.planted.is(Mutant::KeepsNewerSiblings) {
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

    /// Holds `entry`, which is news, from now on.
    pub(crate) fn hold(&mut self, key: Key, entry: Entry, out: &mut Out) {
        let record = Record::Stored { key: key.clone(), entry: entry.clone() };
        let persisted = self.write(record, out);
        self.clock.observe(&key, entry.version);
        self.cells.holds(&key, entry.version);
        self.storage.put(key, entry, persisted);
    }

    /// Which version is held of `key`, and whether that survives a crash. None, and counted, if this node is no
    /// replica of it.
    pub(crate) fn held(&mut self, key: &Key) -> Option<(Version, Safe)> {
        self.look_up(key, Version::ZERO, |_, found| found.header.version)
    }

    /// The same, with its value.
    pub(crate) fn held_entry(&mut self, key: &Key) -> Option<(Entry, Safe)> {
        self.look_up(key, Entry::NEVER, |storage, found| storage.entry(key, found))
    }

    fn look_up<T>(
        &mut self,
        key: &Key,
        never: T,
        of: impl FnOnce(&Storage, Found<'_>) -> T,
    ) -> Option<(T, Safe)> {
        if !self.keeps(key) {
            self.counts.dropped += 1;
            self.suspect_conflict();
            return None;
        }
        let Some(found) = self.storage.find(key) else { return Some((never, Safe::Yes)) };
        let is_safe =
            found.persisted <= self.durable || self.config.planted.is(Mutant::AckBeforeDurable);
        Some((of(&self.storage, found), if is_safe { Safe::Yes } else { Safe::No }))
    }

    /// Answers `to`, after the next sync if what the answer promises is not safe yet.
    pub(crate) fn answer(&mut self, to: NodeId, message: Message, safe: Safe, out: &mut Out) {
        let safe = match self.config.planted.is(Mutant::AckBeforeDurable) {
            true => Safe::Yes,
            false => safe,
        };
        match safe {
            Safe::Yes => self.answer_now(to, message, out),
            Safe::No if to == self.id => self.held.push_back((out.persisted(), message)),
            Safe::No => out.send(to, message),
        }
    }

    pub(crate) fn answer_now(&mut self, to: NodeId, message: Message, out: &mut Out) {
        self.post(to, message, out);
    }

    /// Sends what promises nothing, to another node or to itself.
    pub(crate) fn post(&mut self, to: NodeId, message: Message, out: &mut Out) {
        if to == self.id {
            self.inbox.push_back(message);
        } else if self.relayout.is_told(self.durable) {
            out.send_now(to, message);
        } else {
            // Behind the news, without which a request is not answered.
            out.send(to, message);
        }
    }
}

/// Whether a replica stores what is not news.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Overwrite {
    /// Never.
    No,
    /// What a mutant does.
    Yes,
}

/// Whether something survives any crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Safe {
    Yes,
    No,
}
