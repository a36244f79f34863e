//! What makes the state of a node, for the search of every schedule.
//!
//! Left out, and why that loses no state:
//! - the configuration and the members: they never change; and the ring, which follows from the layout;
//! - `counts`, `life` and the revisions of the storage and the hints: people and monitors look at
//!   them, the node does not;
//! - the count of tombstones: it follows from the entries;
//! - how long ago an entry was written, once it is durable: the node asks only whether it is;
//! - the alarms of the operations: they say what each operation's `wake` says;
//! - how long the log is: no model comes to where it is shortened;
//! - on a disk, records that later ones overrule: a boot folds them away.
//!
//! Nodes are not interchangeable: versions are ordered by writer.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

use cluster::explore::{Explorable, Fingerprint, Frame};

use crate::coordinator::operation::Operation;
use crate::node::Replica;
use crate::repair::tombstones::Collected;
use crate::storage::record::Record;
use crate::version::{Incarnation, Key, Version};

impl Explorable for Replica {
    const BOOT_SEED_MATTERS: bool = false;

    /// Nothing is drawn but the first incarnation and the moment of the first probe, from the boot seed, which is the
    /// same at every boot.
    fn reseed(&mut self, _seed: u64) {}

    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.incarnation.hash(into);
        self.op_count.hash(into);
        self.own_counter.hash(into);
        into.write_u8(u8::from(self.is_ready()));
        into.write_u64(frame.until(self.next_probe));
        for (key, slot) in self.storage.in_memory() {
            key.hash(into);
            slot.entry.hash(into);
            into.write_u64(match slot.persisted <= self.durable {
                true => 0,
                false => frame.behind(slot.persisted) + 1,
            });
        }
        for hint in self.hints.iter() {
            hint.hash(into);
        }
        self.peers.hash(into);
        into.write_usize(self.operations.len());
        for (count, operation) in self.operations.iter() {
            count.hash(into);
            operation.fingerprint(frame, into);
        }
        into.write_usize(self.listings.len());
        for (count, listing) in &self.listings {
            count.hash(into);
            listing.fingerprint(frame, into);
        }
        self.siblings.hash(into);
        self.cells.fingerprint(self.durable, frame, into);
        self.clock.fingerprint(frame, into);
        self.anti_entropy.fingerprint(into);
        self.tombstones.hash(into);
        self.horizon.fingerprint(frame, into);
        self.has_old_names.hash(into);
        self.early.hash(into);
        self.rebuild.hash(into);
        self.layouts.hash(into);
        self.relayout.hash(into);
        self.inbox.hash(into);
        into.write_usize(self.held.len());
        for (needed, message) in &self.held {
            into.write_u64(frame.behind(*needed));
            message.hash(into);
        }
    }

    /// What [`restore`](Replica) folds them to: the incarnation, the last entry of each key, the
    /// hints, and what an emptied disk lacks. Which of two entries is the greater is not asked: they were written in that order.
    fn fingerprint_disk(records: &[Record], _frame: &Frame<'_>, into: &mut Fingerprint) {
        let mut incarnation = Incarnation::ZERO;
        let (mut entries, mut hints) = (BTreeMap::new(), BTreeMap::new());
        let mut fetched = None;
        let mut promises: BTreeMap<&Key, (Version, bool)> = BTreeMap::new();
        let mut collected = Collected::default();
        let mut layouts = None;
        for record in records {
            match record {
                Record::Booted { incarnation: up } | Record::Again { incarnation: up } => {
                    incarnation = *up;
                }
                Record::Stored { key, entry } => {
                    if promises.get(key).is_some_and(|ballot| ballot.0 <= entry.version) {
                        promises.remove(key);
                    }
                    entries.insert(key, entry);
                }
                Record::Promised { key, ballot } => {
                    let is_inherited = promises.get(key).is_some_and(|promise| promise.1);
                    promises.insert(key, (*ballot, is_inherited));
                }
                Record::Inherited { key, ballot } => {
                    promises.insert(key, (*ballot, true));
                }
                Record::Hinted { to, key, entry } => {
                    hints.insert((to, key), entry);
                }
                Record::HintDone { to, key } => {
                    hints.remove(&(to, key));
                }
                Record::Emptied => fetched = Some(BTreeMap::new()),
                Record::Fetched { from, upto } => {
                    fetched.get_or_insert_default().insert(from, upto);
                }
                Record::Whole => fetched = None,
                // The first one is what the configuration says.
                Record::Layouts(it) => layouts = Some(it).filter(|it| it.newest() > 1),
                // No model has tables.
                Record::Spilled { .. } => {}
                Record::Collected { keys, collected: more } => {
                    entries.retain(|key, _| !keys.contains(key));
                    collected.clone_from(more);
                }
            }
        }
        incarnation.hash(into);
        entries.hash(into);
        hints.hash(into);
        fetched.hash(into);
        promises.hash(into);
        collected.hash(into);
        layouts.hash(into);
    }
}

impl Operation {
    fn fingerprint(&self, frame: &Frame<'_>, into: &mut Fingerprint) {
        self.request.hash(into);
        self.key.hash(into);
        self.also.hash(into);
        self.guarantee.hash(into);
        self.phase.hash(into);
        self.began.hash(into);
        into.write_u64(frame.until(self.deadline));
        self.patience.hash(into);
        // When replicas were asked follows from the deadline, and from the next wake.
        self.speculation.map(|it| (it.spare, it.spare_asked.is_some())).hash(into);
        into.write_u64(frame.until(self.wake));
    }
}
