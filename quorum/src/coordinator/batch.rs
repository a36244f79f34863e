//! Requests that a node is asked at the same time.
//!
//! What a request costs is above all its messages. So of the writes in one batch of inputs those with the same replicas
//! share theirs: they are one [operation](crate::coordinator::operation). Each has a version of its own, and its own answer. So do the
//! reads; but one goes on alone once two replicas have answered it with different versions.

use std::collections::BTreeSet;
use std::mem::take;

use cluster::{NodeId, Now};

use crate::config::Guarantee;
use crate::coordinator::operation::{Phase, Replies, Shared};
use crate::layout::ring::Place;
use crate::level::Needed;
use crate::message::Message;
use crate::node::{ENTRY_HEAD, Out, Replica};
use crate::replica::{Overwrite, Safe};
use crate::version::{Entry, Key, OpId, Version};

/// How many bytes the entries in one message may have together: a long one keeps others waiting.
const BYTES_MAX: usize = 1 << 20;
/// How many keys one message may have where nodes have tables. A replica may have to read each from its disk, and is
/// suspected if it is silent for long.
const TABLE_KEYS_MAX: usize = 64;

/// The requests that begin when the batch of inputs ends.
#[derive(Clone, Debug, Default)]
pub(crate) struct Batches {
    waiting: Vec<Batch>,
    count: usize,
}

impl Batches {
    /// How many requests wait.
    pub(crate) fn len(&self) -> usize {
        self.count
    }
}

/// Requests that will be one operation.
#[derive(Clone, Debug)]
struct Batch {
    place: Place,
    terms: Terms,
    requests: Vec<Shared>,
    bytes: usize,
}

/// What a request needs, and promises.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Terms {
    pub(crate) needs: Needs,
    pub(crate) guarantee: Guarantee,
}

/// Which answers a request needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Needs {
    Write {
        /// To its question for the largest version.
        query: Needed,
        /// Which acknowledgements.
        store: Needed,
    },
    /// Of a write to a key in `latest`.
    Latest { store: Needed },
    Read {
        needed: Needed,
        /// Which replicas must carry what it returns; none if that does not matter.
        carriers_needed: Option<Needed>,
    },
}

// Coordinating.
impl Replica {
    /// How many bytes the entries in one message may have together.
    fn shared_bytes_max(&self) -> usize {
        BYTES_MAX.min(self.config.entry_bytes_max())
    }

    /// Has `request` begin with others, at the end of the batch.
    pub(crate) fn begin_with_others(&mut self, place: Place, terms: Terms, request: Shared) {
        let bytes = request.entry.size(&request.key) + ENTRY_HEAD;
        let bytes_max = self.shared_bytes_max();
        let keys_max = self.storage.spilled().map_or(usize::MAX, |_| TABLE_KEYS_MAX);
        let fits = |batch: &&mut Batch| {
            batch.terms == terms
                && batch.requests.len() < keys_max
                && batch.bytes + bytes <= bytes_max
                && self.placement.are_alike(batch.place, place)
        };
        self.batches.count += 1;
        // The last ones are those with room.
        match self.batches.waiting.iter_mut().rev().find(fits) {
            Some(batch) => {
                batch.bytes += bytes;
                batch.requests.push(request);
            }
            None => {
                self.batches.waiting.push(Batch { place, terms, requests: vec![request], bytes });
            }
        }
    }

    /// The layout has changed, and with it who has the same replicas.
    pub(crate) fn batch_anew(&mut self) {
        for Batch { terms, requests, .. } in take(&mut self.batches).waiting {
            for request in requests {
                self.begin_with_others(self.placement.place(&request.key), terms, request);
            }
        }
    }

    /// The batch of inputs ends.
    pub(crate) fn begin_batches(&mut self, now: Now, out: &mut Out) {
        self.batches.count = 0;
        for Batch { place, terms, mut requests, .. } in take(&mut self.batches.waiting) {
            let Shared { request, key, entry } = requests[0].clone();
            let phase = match terms.needs {
                Needs::Write { query, store } => {
                    requests.remove(0);
                    let replied = self.unheard(place, query);
                    let value = entry.value;
                    Phase::Query { needed: query, replied, counter: 0, value, write_quorum: store }
                }
                Needs::Latest { store } => {
                    requests.remove(0);
                    let agreed = self.agreeing_clocks(now, place, store);
                    Phase::Clocks { needed: store, agreed, value: entry.value }
                }
                Needs::Read { needed, carriers_needed } => {
                    let (replied, reads) = (self.unheard(place, needed), take(&mut requests));
                    match reads.len() {
                        1 => {
                            let replies = Replies::new(self.placement.at(place).len(), replied);
                            Phase::Read { needed, carriers_needed, replies }
                        }
                        _ => {
                            let alone = BTreeSet::new();
                            Phase::ReadMany { needed, carriers_needed, replied, reads, alone }
                        }
                    }
                }
            };
            self.begin(now, (request, key, requests), terms.guarantee, phase, out);
        }
    }
}

// Being a replica.
impl Replica {
    /// As [`on_read`](Self::on_read), of several keys. Those that must wait for the disk, and those for which there is no
    /// room, are answered alone, after the others.
    pub(crate) fn on_read_many(&mut self, from: NodeId, op: OpId, keys: &[Key], out: &mut Out) {
        let (mut entries, mut alone) = (Vec::with_capacity(keys.len()), Vec::new());
        let mut room = self.shared_bytes_max();
        self.storage.prefetch(keys.iter());
        for (nth, key) in (1..).zip(keys) {
            let count = op.count.saturating_add(nth);
            let Some((entry, safe)) = self.held_entry(key) else { return };
            let bytes = entry.size(key) + ENTRY_HEAD;
            if safe == Safe::Yes && bytes <= room {
                room -= bytes;
                entries.push(Some(entry));
            } else {
                entries.push(None);
                alone.push((Message::Held { op: OpId { count, ..op }, entry }, safe));
            }
        }
        self.answer_now(from, Message::HeldMany { op, entries }, out);
        for (held, safe) in alone {
            self.answer(from, held, safe, out);
        }
    }

    /// As [`on_query`](Self::on_query), of several keys: answers with a version whose counter none of theirs exceeds.
    pub(crate) fn on_query_many(&mut self, from: NodeId, op: OpId, keys: &[Key], out: &mut Out) {
        let mut counter = 0;
        self.storage.prefetch(keys.iter());
        for key in keys {
            let Some((held, _)) = self.held(key) else { return };
            let bound =
                if held.is_zero() { self.tombstones.collected.counter } else { held.counter() };
            counter = counter.max(bound);
        }
        let version = Version::new(counter, self.id, op);
        self.answer_now(from, Message::Tag { op, version }, out);
    }

    /// As [`on_store`](Self::on_store), of several keys: acknowledges all at once.
    pub(crate) fn on_store_many(
        &mut self,
        from: NodeId,
        op: OpId,
        entries: Vec<(Key, Entry)>,
        out: &mut Out,
    ) {
        let Some(version) = entries.first().map(|(_, entry)| entry.version) else {
            self.counts.dropped += 1;
            return;
        };
        let (mut all, mut later) = (Safe::Yes, None);
        self.storage.prefetch(entries.iter().map(|(key, _)| key));
        for (key, entry) in entries {
            if key.is_cell() {
                self.counts.dropped += 1;
                return;
            }
            if self.is_fenced(from, op, &key, out) {
                return;
            }
            later = later.max(self.superseding(&key, entry.version));
            match self.store(key, entry, Overwrite::No, out) {
                Some(Safe::Yes) => {}
                Some(Safe::No) => all = Safe::No,
                None => return,
            }
        }
        self.answer(from, self.acknowledgement(op, version, later), all, out);
    }
}
