//! Filling an empty disk from the other nodes.
//!
//! What a node has acknowledged is worth the disk that keeps it. A node that comes up on an empty disk may have had
//! another one, with writes that it and one other node acknowledged, and a third missed. If it counted, it and the
//! third would make a read quorum that knows of none of them. So it first asks every other node:
//!
//! ```text
//!  n1 (empty)               each other node
//!     │ ── Emptied ──────▶   asks anew what n1 has a part in, and counts none of its older answers
//!     │ ◀────── Noted ──
//!     │                     once all have noted it:
//!     │ ── Fetch ────────▶
//!     │ ◀─────── Page ──    the next of n1's keys, until there are no more
//!     ▼
//!  it is whole, and counts
//! ```
//! Until then it answers no read and no question for a version. What it is told to store it stores, and says that this
//! does not count.
//!
//! # A new store
//! All its disks are empty: its nodes tell each other, and count at once. If one is silent, the others go by this:
//! fewer than W replicas of a key lack what they had at any time, because they have lost their disks or have not been
//! up yet. So where W are empty, there never was anything.
//!
//! Each empty node derives the first layout from its own member list, and sends it with `Noted`. A node ignores the answer
//! of an empty node with a different layout, so nodes with different lists do not found a store together.
//!
//! # Why that is enough
//! Say that a write was complete with the help of the lost disk. Then one of the others, which is whole, has
//! acknowledged it too, and its coordinator has counted both answers. If it had done so when it noted that the disk was
//! emptied, the other had the write before it was asked for the first page, and that page or a later one has it. If
//! not, it has asked anew since, and counted no answer of the lost disk.

use std::collections::BTreeMap;

use cluster::{Members, NodeId, Now, PersistCount};

use crate::coordinator::operation::Tally;
use crate::layout::ring::Ring;
use crate::layout::{Layout, Layouts};
use crate::message::Message;
use crate::mutants::{Bug, Mutant};
use crate::node::{Out, Replica};
use crate::repair::tombstones::Collected;
use crate::storage::found::Found;
use crate::storage::record::Record;
use crate::version::{Entry, Incarnation, Key, OpId, Version};

/// About how many bytes of entries are sent at a time: both nodes have others to answer.
const PAGE_BYTES: usize = 1 << 20;
/// How many entries are looked at for one page: most may be others' keys.
const LOOKED_AT: usize = 4096;
/// How many bytes an entry takes at most in a page, beside its key and its value.
const HEAD: usize = 64;
/// After how many probes at most the same is asked again: what is long may be on its way.
const PATIENCE_MAX: u32 = 16;

/// What a node still has to fetch after its disk was emptied.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Rebuild {
    /// All other nodes.
    sources: BTreeMap<NodeId, Source>,
    /// Whether the store may be new, as far as is known.
    pub(crate) may_be_new: bool,
    /// Whether the node has lost its table. Then the store is known to have had data.
    pub(crate) replaces_table: bool,
    /// The record that ends it, once it is written.
    last: Option<PersistCount>,
    /// An empty node that would found the store with a different layout.
    dissenter: Option<(NodeId, Layout)>,
}

/// Another node, and what it is asked for.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Source {
    next: Next,
    /// After how many probes it is asked again.
    due_in: u32,
    /// How many probes it has to answer.
    patience: u32,
}

/// What is asked of a node next.
#[derive(Clone, PartialEq, Eq, Debug, Hash)]
enum Next {
    /// To note that the disk was emptied.
    Note,
    /// The page after this key, the first if that is none; and by which operation, if it was asked.
    Page { after: Option<Key>, asked: Option<OpId> },
    /// Nothing: it has sent all that it holds.
    Done,
    /// Nothing: its disk is empty too, or lacks something. What it has is no more than others will tell.
    Lacks,
}

impl Rebuild {
    pub(crate) fn new(own: NodeId, members: &Members) -> Self {
        let source = || Source { next: Next::Note, ..Source::new() };
        let sources = members.others(own).map(|node| (node, source())).collect();
        Self { sources, may_be_new: true, replaces_table: false, last: None, dissenter: None }
    }

    /// The disk has all that `from` held, up to the key `upto`; all, if that is none.
    pub(crate) fn restore(&mut self, from: NodeId, upto: Option<Key>) {
        // It was asked for pages, so all had noted that the disk was emptied.
        for source in self.sources.values_mut().filter(|source| source.next == Next::Note) {
            source.next = Next::Page { after: None, asked: None };
        }
        if let Some(source) = self.sources.get_mut(&from) {
            source.next = match upto {
                Some(key) => Next::Page { after: Some(key), asked: None },
                None => Next::Done,
            };
        }
    }

    /// What a disk must say to have it go on from here.
    pub(crate) fn records(&self) -> Vec<Record> {
        let noted = self.sources.iter().filter(|_| self.is_noted());
        let fetched = noted.filter_map(|(&from, source)| match &source.next {
            Next::Note | Next::Page { after: None, .. } => None,
            Next::Page { after, .. } => Some(Record::Fetched { from, upto: after.clone() }),
            Next::Done | Next::Lacks => Some(Record::Fetched { from, upto: None }),
        });
        let last = self.last.map(|_| Record::Whole);
        std::iter::once(Record::Emptied).chain(fetched).chain(last).collect()
    }

    /// Whether the store is new: where W replicas of a key are known to be empty, and all others are silent. The
    /// replicas of a tally have `has_write` if a write may have been complete with them alone, whichever node
    /// coordinated it.
    fn is_of_new_store(&self, ring: &Ring, own: NodeId, has_write: impl Fn(Tally) -> bool) -> bool {
        let is_empty = |node: &NodeId| {
            *node == own || self.sources.get(node).is_some_and(|it| it.next == Next::Lacks)
        };
        let knows_more = |source: &Source| matches!(source.next, Next::Page { .. } | Next::Done);
        let lists = ring.lists().filter(|replicas| replicas.contains(&own));
        let mut empty = lists.map(|replicas| {
            let mut empty = Tally::default();
            let slots = replicas.iter().enumerate().filter(|(_, node)| is_empty(node));
            slots.for_each(|(slot, _)| empty.add(slot));
            empty
        });
        !self.sources.values().any(knows_more) && empty.all(has_write)
    }

    /// Whether all others have noted that the disk was emptied.
    pub(crate) fn is_noted(&self) -> bool {
        self.sources.values().all(|source| source.next != Next::Note)
    }

    /// Whether it is over, as far as the disk has come.
    fn is_over(&self, durable: PersistCount) -> bool {
        self.last.is_some_and(|last| last <= durable)
    }
}

// At the node with the emptied disk.
impl Replica {
    /// Whether it is not known yet if the store is new. What it is asked waits for that: it takes no time if all
    /// nodes are there.
    pub(crate) fn may_be_new(&self) -> bool {
        self.rebuild.as_ref().is_some_and(|rebuild| rebuild.may_be_new)
    }

    /// With each probe: asks again those that have not answered in time.
    pub(crate) fn rebuild_goes_on(&mut self, out: &mut Out) {
        let Some(rebuild) = &mut self.rebuild else { return };
        let mut is_met = true;
        for (&node, source) in &mut rebuild.sources {
            source.time_passes();
            match source.next {
                Next::Done | Next::Lacks => {}
                Next::Note if self.peers.is_live(node) => is_met = false,
                Next::Note => {}
                // One that is whole had something to store.
                Next::Page { .. } => rebuild.may_be_new = false,
            }
        }
        if rebuild.replaces_table {
            return self.go_on(out);
        }
        if is_met && rebuild.last.is_none() {
            let has_write = |tally| {
                let spread = &self.quorums.spread;
                spread
                    .everywhere(self.config.write_level())
                    .all(|write| spread.is_met(tally, write))
            };
            let ring = self.placement.current();
            rebuild.may_be_new = rebuild.is_of_new_store(ring, self.id, has_write);
            if rebuild.may_be_new {
                self.write_last(out);
            }
        }
        self.go_on(out);
    }

    /// Says why the rebuild cannot finish without an operator, if it cannot.
    pub(crate) fn rebuild_obstacle(&self) -> Option<String> {
        let dissenter = self.rebuild.as_ref()?.dissenter.as_ref();
        match dissenter.filter(|_| !self.relayout.is_recorded) {
            Some((node, theirs)) => Some(self.describe_conflict(*node, theirs)),
            None => self.check_unlisted(Some(self.id)).err(),
        }
    }

    /// Writes down that the disk has all that it had.
    fn write_last(&mut self, out: &mut Out) {
        if self.check_unlisted(Some(self.id)).is_err() {
            return;
        }
        if !self.relayout.is_recorded {
            self.record_layouts(out);
        }
        let last = self.write(Record::Whole, out);
        if let Some(rebuild) = &mut self.rebuild {
            rebuild.last = Some(last);
        }
    }

    /// Asks each other node for what is next, unless that was done and may yet be answered.
    pub(crate) fn ask_sources(&mut self, out: &mut Out) {
        let Some(rebuild) = &mut self.rebuild else { return };
        let (incarnation, is_noted) = (self.incarnation, rebuild.is_noted());
        for (&node, source) in &mut rebuild.sources {
            if source.next == Next::Note && source.due_in == 0 {
                source.due_in = source.patience;
                out.send(node, Message::Emptied { incarnation });
            }
            let new_op = || {
                self.op_count += 1;
                OpId { incarnation, count: self.op_count }
            };
            if is_noted && let Some((op, after)) = source.next_page(new_op) {
                // Not before the last page is on the disk: so they come no faster than that takes them.
                out.send(node, Message::Fetch { op, after, layout: None });
            }
        }
    }

    pub(crate) fn on_noted(
        &mut self,
        now: Now,
        from: NodeId,
        (incarnation, is_whole): (Incarnation, bool),
        layouts: Option<Box<Layouts>>,
        out: &mut Out,
    ) {
        if let Some(rebuild) = self.rebuild.as_mut().filter(|_| !self.relayout.is_recorded) {
            rebuild.dissenter.take_if(|(node, _)| *node == from);
            let dissents =
                |it: &&Layouts| it.is_tentative() && !it.current.places_like(&self.layouts.current);
            if let Some(theirs) = layouts.as_deref().filter(dissents)
                && !self.config.planted.has(Bug::FoundsDifferentLayouts)
            {
                rebuild.dissenter = Some((from, theirs.current.clone()));
                return;
            }
        }
        let is_news = |it: &Layouts| match self.relayout.is_recorded {
            true => it.stage() > self.layouts.stage(),
            false => !it.is_tentative(),
        };
        if let Some(layouts) = layouts.filter(|it| is_news(it)).filter(|_| !self.is_whole()) {
            self.go_by(now, *layouts, out);
        }
        if !is_whole && self.must_wait_for(from) {
            return;
        }
        let source = self.rebuild.as_mut().and_then(|rebuild| rebuild.sources.get_mut(&from));
        match source {
            Some(source) if source.next == Next::Note && incarnation == self.incarnation => {
                source.answered(match is_whole {
                    true => Next::Page { after: None, asked: None },
                    false => Next::Lacks,
                });
                self.go_on(out);
            }
            Some(_) | None => self.counts.late += 1,
        }
    }

    /// Returns whether a node that has lost its table must wait for `other`, which lacks data too. It must if a write may
    /// have been acknowledged only by nodes that lack data: the rebuild would complete without that write.
    fn must_wait_for(&self, other: NodeId) -> bool {
        let Some(rebuild) = self.rebuild.as_ref().filter(|it| it.replaces_table) else {
            return false;
        };
        let (both, spread) = ([self.id, other], &self.quorums.spread);
        let lacks = |node: &NodeId| {
            both.contains(node)
                || rebuild.sources.get(node).is_some_and(|it| it.next == Next::Lacks)
        };
        let lists = self.placement.current().lists();
        lists.filter(|replicas| both.iter().all(|node| replicas.contains(node))).any(|replicas| {
            let mut lacking = Tally::default();
            let slots = replicas.iter().enumerate().filter(|(_, node)| lacks(node));
            slots.for_each(|(slot, _)| lacking.add(slot));
            spread.everywhere(self.config.write_level()).any(|it| spread.is_met(lacking, it))
        })
    }

    pub(crate) fn on_page(
        &mut self,
        from: NodeId,
        op: OpId,
        entries: Vec<(Key, Entry, Version)>,
        (is_last, collected): (bool, &Collected),
        out: &mut Out,
    ) {
        let is_asked = |sources: &BTreeMap<NodeId, Source>| {
            sources.get(&from).is_some_and(|source| source.is_asked(op))
        };
        let refills = self.rebuild.as_ref().is_some_and(|rebuild| is_asked(&rebuild.sources));
        if !refills && !self.relayout.sources().is_some_and(|sources| is_asked(sources)) {
            self.counts.late += 1;
            return;
        }
        let upto = entries.last().map(|(key, ..)| key.clone()).filter(|_| !is_last);
        let is_empty = entries.is_empty();
        if is_empty && !is_last || collected.counter > Version::COUNTER_MAX {
            self.counts.dropped += 1;
            return;
        }
        if self.tombstones.collected.merge(collected) {
            self.write(self.tombstones.collected.record(Vec::new()), out);
        }
        for (key, entry, promised) in entries {
            if self.keeps(&key) {
                self.keep_fetched(key, entry, promised, out);
            }
        }
        let next = match &upto {
            Some(key) => Next::Page { after: Some(key.clone()), asked: None },
            None => Next::Done,
        };
        if !refills {
            let source = self.relayout.sources().and_then(|sources| sources.get_mut(&from));
            source.into_iter().for_each(|source| source.answered(next.clone()));
            self.end_filling(out);
            return self.fill(out);
        }
        self.write(Record::Fetched { from, upto }, out);
        let Some(rebuild) = &mut self.rebuild else { return };
        rebuild.may_be_new &= is_empty;
        if let Some(source) = rebuild.sources.get_mut(&from) {
            source.answered(next);
        }
        self.go_on(out);
    }

    fn keep_fetched(&mut self, key: Key, entry: Entry, promised: Version, out: &mut Out) {
        let cell = key.is_cell().then(|| key.clone());
        if entry.version.is_credible()
            && let Some(news) = self.news(&key, entry, self.storage.version(&key))
        {
            self.hold(key, news, out);
        }
        if let Some(key) = cell {
            self.inherit_promise(key, promised, out);
        }
    }

    /// Asks for what is next, unless there is nothing more.
    fn go_on(&mut self, out: &mut Out) {
        let is_over = |source: &Source| matches!(source.next, Next::Done | Next::Lacks);
        let is_done = |rebuild: &Rebuild| {
            // Without a checkpoint of the new table, the next boot would take it for lost again.
            let waits = rebuild.replaces_table && self.needs_checkpoint();
            !waits && rebuild.last.is_none() && rebuild.sources.values().all(is_over)
        };
        if self.rebuild.as_ref().is_some_and(is_done) {
            self.write_last(out);
        }
        self.ask_sources(out);
    }

    /// After each sync: it may be whole now.
    pub(crate) fn end_rebuild(&mut self) {
        if self.rebuild.as_ref().is_some_and(|rebuild| rebuild.is_over(self.durable)) {
            self.rebuild = None;
        }
    }
}

// The others.
impl Replica {
    /// Counts no answer that `from` has given before.
    pub(crate) fn on_emptied(
        &mut self,
        now: Now,
        from: NodeId,
        incarnation: Incarnation,
        out: &mut Out,
    ) {
        self.forget_conflict(from);
        let is_news = self.peers.emptied(from, incarnation);
        if is_news && !self.config.planted.is(Mutant::CountsLostDisks) {
            self.begin_anew(now, Some(from), out);
        }
        let (is_whole, heard) = (self.is_whole(), self.tombstones.heard(from));
        let layouts = Some(Box::new(match self.relayout.is_recorded {
            true => self.layouts.clone(),
            false => Layouts::tentative(&self.members, &self.config),
        }));
        out.send_now(from, Message::Noted { incarnation, is_whole, heard, layouts });
        // It has just come up, and may have missed the same question. Two nodes that wait for each other ask only once
        // per probe.
        let waits = |rebuild: &Rebuild| rebuild.replaces_table || rebuild.dissenter.is_some();
        let rebuild = self.rebuild.as_mut().filter(|rebuild| is_news || !waits(rebuild));
        let source = rebuild.and_then(|rebuild| rebuild.sources.get_mut(&from));
        if let Some(source) = source.filter(|source| source.next == Next::Note) {
            source.due_in = 0;
            self.ask_sources(out);
        }
    }

    /// Answers with the next entries of the keys of `from`, or of those that it gains by a layout.
    pub(crate) fn on_fetch(
        &mut self,
        from: NodeId,
        op: OpId,
        (after, layout): (Option<&Key>, Option<u64>),
        out: &mut Out,
    ) {
        if layout.is_none() && !self.has_caught_up(from, op) {
            // This node may have dropped keys that the sender still expects from it.
            return self.tell_layouts(from, true, out);
        }
        let is_next = layout.is_some() && layout == self.layouts.next.as_ref().map(Layout::number);
        let (entries, is_last) = match layout {
            None if self.is_whole() => {
                self.page(after, |key| self.keeps(key) && self.places(key, from))
            }
            None => (Vec::new(), true),
            Some(_) if is_next && self.is_whole() => self.page(after, |key| {
                let is_held = self.placement.current().replicas(key).contains(&self.id);
                is_held && self.placement.gains(from, key)
            }),
            // What it has need not be all yet, or any more.
            Some(_) => return self.tell_layouts(from, true, out),
        };
        let collected = self.tombstones.collected.clone();
        out.send_now(from, Message::Page { op, entries, is_last, collected });
    }

    /// The next entries that are wanted, and whether there are no more. If there are, the last one may be another, without
    /// its value: it says how far the page goes.
    fn page(
        &self,
        after: Option<&Key>,
        is_wanted: impl Fn(&Key) -> bool,
    ) -> (Vec<(Key, Entry, Version)>, bool) {
        let bytes_max = PAGE_BYTES.min(self.config.entry_bytes_max());
        let (mut entries, mut bytes, mut passed) = (Vec::new(), 0, None);
        for (looked_at, (key, found)) in self.known_after(after).enumerate() {
            let (is_wanted, promised) = (is_wanted(&key), self.cells.promise(&key));
            let found = found.filter(|_| is_wanted);
            let size = found.as_ref().map_or(key.as_str().len(), |it| it.header.row.bytes())
                + if promised.is_zero() { HEAD } else { 2 * HEAD };
            if looked_at == LOOKED_AT || (looked_at > 0 && bytes + size > bytes_max) {
                entries.extend(passed.map(|key| (key, Entry::NEVER, Version::ZERO)));
                return (entries, false);
            }
            passed = if is_wanted {
                bytes += size;
                let entry = found.map_or(Entry::NEVER, |found| self.storage.entry(&key, found));
                entries.push((key, entry, promised));
                None
            } else {
                Some(key)
            };
        }
        (entries, true)
    }

    /// The keys after `after` that have an entry or a promise, in their order.
    fn known_after<'a>(
        &'a self,
        after: Option<&'a Key>,
    ) -> impl Iterator<Item = (Key, Option<Found<'a>>)> {
        let mut stored = self.storage.after(after).peekable();
        let mut promised = self.cells.promised(after).peekable();
        std::iter::from_fn(move || {
            let is_first = |key: &&Key| stored.peek().is_none_or(|(other, _)| *key < other);
            if let Some(key) = promised.next_if(is_first) {
                return Some((key.clone(), None));
            }
            let (key, found) = stored.next()?;
            promised.next_if(|other| **other == key);
            Some((key, Some(found)))
        })
    }
}

impl Source {
    /// One that is asked for all that it has.
    pub(crate) fn new() -> Self {
        Self { next: Next::Page { after: None, asked: None }, due_in: 0, patience: 1 }
    }

    /// With each probe.
    pub(crate) fn time_passes(&mut self) {
        self.due_in = self.due_in.saturating_sub(1);
    }

    /// Whether it has sent all that it has.
    pub(crate) fn is_done(&self) -> bool {
        self.next == Next::Done
    }

    /// Whether it was asked for a page by `op`, and has not answered.
    fn is_asked(&self, op: OpId) -> bool {
        matches!(self.next, Next::Page { asked: Some(asked), .. } if asked == op)
    }

    /// By which operation to ask it for the page after which key; none if it was asked, and may yet answer.
    pub(crate) fn next_page(
        &mut self,
        new_op: impl FnOnce() -> OpId,
    ) -> Option<(OpId, Option<Key>)> {
        let Next::Page { after, asked } = &mut self.next else { return None };
        if self.due_in > 0 {
            return None;
        }
        self.due_in = self.patience;
        self.patience = (2 * self.patience).min(PATIENCE_MAX);
        Some((*asked.get_or_insert_with(new_op), after.clone()))
    }

    /// It has answered, and is asked for something else at once.
    fn answered(&mut self, next: Next) {
        *self = Self { next, due_in: 0, patience: 1 };
    }
}
