//! Changing the layout while the store serves.
//!
//! ```text
//!       layout 1              both layouts               layout 2
//!  ────────────────────┬─────────────────────────┬──────────────────────▶
//!   quorums of 1       │  quorums of 1 and of 2  │  quorums of 2
//!                   decided               outcome agreed
//! ```
//! 1. *It is decided.* The next layout is the value of a [cell](crate::Key::cell), which is written once. So two operators
//!    cannot begin two changes, and what one has begun goes on without the node that was asked.
//! 2. *Both count.* A node that hears of it writes it to its disk. From then on its requests need the quorums of both
//!    layouts, also those that are under way. It answers no node that goes by the old one alone, but tells it of the new one.
//! 3. *The new nodes are filled.* Each fetches the keys that it gains, from so many of the old nodes that the others are no
//!    quorum.
//! 4. *Only the new one counts,* once all its nodes are filled and the [outcome](super::outcome) is agreed. Nodes drop the
//!    keys that they have lost, and only then take part in the next change.
//!
//! # Why that is enough
//! Nodes at neighbouring stages have quorums that meet: with those of layout 1, those of both do; and so they do with those
//! of layout 2. What must not happen is that one node still goes by layout 1 alone, and another by layout 2 alone. For the
//! one it takes a quorum of old nodes that have not heard of the change, and the other has waited until there is none.
//!
//! A write that was complete by layout 1 alone was on the disks of a write quorum before these nodes heard of the change.
//! A node that is filled has asked one of them after that. The same holds of what a majority has promised for a cell.

use std::collections::BTreeMap;

use cluster::{NodeId, Now, PersistCount, RequestId};

use super::conflict::Conflicts;
use super::fill::Filling;
use super::{Layout, Layouts, Placement, Stage};
use crate::message::Message;
use crate::node::{Out, Replica};
use crate::repair::rebuild::Source;
use crate::storage::record::Record;
use crate::version::{Incarnation, Key, OpId};

/// How many keys a node looks at with each probe, to drop those that it has lost.
const TIDIED: usize = 8192;

/// What a node knows of a change of the layout.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Relayout {
    /// Whether the layout is on its disk: until then it is what the configuration says of a new store.
    pub(crate) is_recorded: bool,
    /// The record of the last change: once it is durable, the others are told.
    recorded: PersistCount,
    /// How far the others are, as they have told.
    told: BTreeMap<NodeId, Told>,
    pub(super) filling: Filling,
    tidying: Tidying,
    /// The next layout, once that is known.
    pub(super) decided: Option<Layout>,
    /// The layout that ends the current change, once it is agreed.
    pub(super) outcome: Option<Layout>,
    /// Requests that are answered when the change ends, each with the layout that it asks for.
    pub(super) waiting: Vec<(RequestId, Layout)>,
    /// The peers that have a different layout under this node's layout number.
    pub(super) conflicts: Conflicts,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
struct Told {
    /// In which of its lives: the next one may be on another disk.
    incarnation: Incarnation,
    stage: Stage,
    is_filled: bool,
}

/// Dropping the keys that the node has lost.
#[derive(Clone, Debug, Default, Hash)]
enum Tidying {
    #[default]
    Done,
    /// It has come to this key.
    After(Option<Key>),
}

impl Tidying {
    /// What there is to do when a node begins to go by `layouts`.
    fn begun(layouts: &Layouts) -> Self {
        match layouts.next.is_none() && layouts.newest() > 1 {
            true => Self::After(None),
            false => Self::Done,
        }
    }
}

impl Relayout {
    pub(crate) fn new(is_recorded: bool, layouts: &Layouts) -> Self {
        // The log and the table may still have what was lost.
        Self { is_recorded, tidying: Tidying::begun(layouts), ..Self::default() }
    }

    /// Whether the others have been told of the layout, as far as the disk has come.
    #[inline]
    pub(crate) fn is_told(&self, durable: PersistCount) -> bool {
        self.recorded <= durable
    }

    /// Whether it still drops what it has lost.
    pub(super) fn is_tidying(&self) -> bool {
        matches!(self.tidying, Tidying::After(_))
    }
}

// Going by a layout.
impl Replica {
    /// Whether a change is under way, or still leaves something to drop.
    pub(crate) fn is_layout_changing(&self) -> bool {
        self.layouts.next.is_some() || self.relayout.is_tidying()
    }

    /// Whether `key` belongs here: to this node, and not to a change that is complete.
    #[inline]
    pub(crate) fn keeps(&self, key: &Key) -> bool {
        self.places(key, self.id)
    }

    /// Whether `key` belongs to `node`.
    #[inline]
    pub(crate) fn places(&self, key: &Key, node: NodeId) -> bool {
        let current = self.layouts.current.number;
        let is_over = current > 1 && key.layout_number().is_some_and(|number| number <= current);
        self.placement.has(key, node) && !is_over
    }

    /// Goes by `layouts` from now on, and begins anew what is under way.
    pub(crate) fn go_by(&mut self, now: Now, layouts: Layouts, out: &mut Out) {
        let placement = match layouts.check(&self.members, &self.config) {
            Ok(()) => Placement::new(&layouts).ok(),
            Err(_) => None,
        };
        let Some(placement) = placement else {
            self.counts.dropped += 1;
            return;
        };
        // Their stragglers get hints, as long as it is known who they are.
        self.end_answered(out);
        self.cells.cancel(&Key::of_outcome(self.layouts.newest()));
        let over = self.layouts.current.number + 1..=layouts.current.number;
        (self.layouts, self.placement) = (layouts, placement);
        let persisted = self.record_layouts(out);
        self.relayout.recorded = persisted;
        for key in over.flat_map(|number| [Key::of_layout(number), Key::of_outcome(number)]) {
            self.storage.remove(&key, persisted);
        }
        self.forget_lost(out);
        self.anti_entropy.stop();
        self.tombstones.stop();
        self.relayout.filling = Filling::None;
        self.relayout.tidying = Tidying::begun(&self.layouts);
        // Before the requests that go by it.
        self.tell_all_layouts(out);
        self.begin_anew(now, None, out);
        self.batch_anew();
        self.answer_waiting(out);
        self.fill(out);
    }

    /// A node that comes up tells the others at once: until then they do not answer it.
    pub(crate) fn tell_all_layouts(&self, out: &mut Out) {
        for node in self.members.others(self.id) {
            self.tell_layouts(node, false, out);
        }
    }

    pub(crate) fn record_layouts(&mut self, out: &mut Out) -> PersistCount {
        self.relayout.is_recorded = true;
        self.write(Record::Layouts(Box::new(self.layouts.clone())), out)
    }

    /// Forgets hints for nodes that have lost the key, and promises of cells that this node has lost.
    pub(crate) fn forget_lost(&mut self, out: &mut Out) {
        let lost = self.hints.iter().filter(|(to, key, _)| !self.places(key, *to));
        let lost: Vec<_> = lost.map(|(to, key, entry)| (to, key.clone(), entry.version)).collect();
        for (to, key, version) in lost {
            self.forget_hint(to, &key, version, out);
        }
        let promised = self.cells.promised(None).filter(|key| !self.keeps(key));
        self.drop_lost(promised.cloned().collect(), out);
    }

    fn drop_lost(&mut self, keys: Vec<Key>, out: &mut Out) {
        if keys.is_empty() {
            return;
        }
        let persisted = self.write(self.tombstones.collected.record(keys.clone()), out);
        for key in &keys {
            self.cells.forget_promise(key);
            self.storage.remove(key, persisted);
        }
    }
}

// Telling each other.
impl Replica {
    /// Whether `node` may have begun `op` by an older layout alone: then it must not count an answer.
    #[inline]
    pub(crate) fn may_be_behind(&self, node: NodeId, op: OpId) -> bool {
        let newest = self.layouts.newest();
        newest > 1 && node != self.id && {
            let told = self.relayout.told.get(&node);
            let is_ahead =
                |told: &Told| told.stage.newest() >= newest && told.incarnation == op.incarnation;
            !told.is_some_and(is_ahead)
        }
    }

    /// Returns whether `node` has reported this node's stage, or a later one, in the incarnation that began `op`.
    pub(crate) fn has_caught_up(&self, node: NodeId, op: OpId) -> bool {
        let is_current =
            |told: &Told| told.stage >= self.layouts.stage() && told.incarnation == op.incarnation;
        self.layouts.newest() == 1 || self.relayout.told.get(&node).is_some_and(is_current)
    }

    /// Tells `node` how far this one is, once that is on the disk.
    pub(crate) fn tell_layouts(&self, node: NodeId, asks: bool, out: &mut Out) {
        let (incarnation, is_filled) = (self.incarnation, self.is_filled());
        let layouts = Box::new(self.layouts.clone());
        out.send(node, Message::Layouts { incarnation, layouts, is_filled, asks });
    }

    pub(crate) fn on_layouts(
        &mut self,
        now: Now,
        (from, incarnation): (NodeId, Incarnation),
        layouts: Layouts,
        (is_filled, asks): (bool, bool),
        out: &mut Out,
    ) {
        if !self.relayout.is_recorded {
            return;
        }
        if self.note_conflict(from, &layouts) {
            if asks {
                self.tell_layouts(from, false, out);
            }
            return;
        }
        let (theirs, own) = (layouts.stage(), self.layouts.stage());
        self.relayout.told.insert(from, Told { incarnation, stage: theirs, is_filled });
        if theirs > own {
            self.catch_up(now, layouts, out);
        } else if theirs < own || asks {
            self.tell_layouts(from, false, out);
        }
        self.settle(now, out);
    }

    /// Goes as far as another node is; in two steps, if there are two.
    fn catch_up(&mut self, now: Now, layouts: Layouts, out: &mut Out) {
        let Layouts { current, next } = layouts;
        if current.number > self.layouts.current.number {
            self.go_by(now, Layouts { current, next: None }, out);
        } else if !self.relayout.is_tidying() {
            self.go_by(now, Layouts { current, next }, out);
        }
    }

    /// With each probe: does what a change still needs.
    pub(crate) fn relayout_goes_on(&mut self, now: Now, out: &mut Out) {
        if !self.relayout.is_recorded {
            return;
        }
        // The node that was asked may be gone, with what it alone knew to be decided.
        let cell = Key::of_layout(self.layouts.current.number + 1);
        if self.layouts.next.is_none() && self.shown(&cell).value.is_some() {
            self.mend_cell(now, cell, out);
        }
        self.compare_layouts(out);
        if self.layouts.newest() == 1 {
            return;
        }
        self.tidy(out);
        if let Some(sources) = self.relayout.sources() {
            sources.values_mut().for_each(Source::time_passes);
        }
        self.fill(out);
        self.settle(now, out);
        let unfilled = self.layouts.next.as_ref().map(|next| self.unfilled(next));
        let is_asked = |&node: &NodeId| {
            let told = self.relayout.told.get(&node);
            told.is_none_or(|told| told.stage < self.layouts.stage())
                || unfilled.iter().flatten().any(|&it| it == node)
        };
        for node in self.members.others(self.id).filter(is_asked).collect::<Vec<_>>() {
            self.tell_layouts(node, true, out);
        }
    }

    /// The nodes of `next` that are not known to have all that they are to hold.
    pub(super) fn unfilled(&self, next: &Layout) -> Vec<NodeId> {
        let stage = self.layouts.stage();
        let is_filled = |node: &NodeId| match *node == self.id {
            true => self.is_filled(),
            false => {
                let told = self.relayout.told.get(node);
                told.is_some_and(|told| told.stage == stage && told.is_filled)
            }
        };
        next.nodes().into_iter().filter(|node| !is_filled(node)).collect()
    }
}

// Dropping keys that moved to other nodes.
impl Replica {
    /// With each probe: drops some of the keys that this node has lost. They are out of date soon, and must not be there
    /// when it gets them again.
    fn tidy(&mut self, out: &mut Out) {
        let Tidying::After(last) = &self.relayout.tidying else { return };
        let some = self.storage.after(last.as_ref()).take(TIDIED);
        let some: Vec<Key> = some.map(|(key, _)| key).collect();
        let lost: Vec<Key> = some.iter().filter(|key| !self.keeps(key)).cloned().collect();
        self.relayout.tidying = match some.len() < TIDIED {
            true => Tidying::Done,
            false => Tidying::After(some.last().cloned()),
        };
        self.drop_lost(lost, out);
    }
}
