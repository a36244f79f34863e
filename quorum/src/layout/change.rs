//! Changing the layout while the store serves.
//!
//! ```text
//!       layout 1              both layouts               layout 2
//!  ────────────────────┬─────────────────────────┬──────────────────────▶
//!   quorums of 1       │  quorums of 1 and of 2  │  quorums of 2
//!                   decided              all of 2 are filled
//! ```
//! 1. *It is decided.* The next layout is the value of a [cell](crate::Key::cell), which is written once. So two operators
//!    cannot begin two changes, and what one has begun goes on without the node that was asked.
//! 2. *Both count.* A node that hears of it writes it to its disk. From then on its requests need the quorums of both
//!    layouts, also those that are under way. It answers no node that goes by the old one alone, but tells it of the new one.
//! 3. *The new nodes are filled.* Each fetches the keys that it gains, from so many of the old nodes that the others are no
//!    quorum.
//! 4. *Only the new one counts,* as soon as all its nodes have told that they are filled. Nodes drop the keys that they have
//!    lost, and only then take part in the next change.
//!
//! # Why that is enough
//! Nodes at neighbouring stages have quorums that meet: with those of layout 1, those of both do; and so they do with those
//! of layout 2. What must not happen is that one node still goes by layout 1 alone, and another by layout 2 alone. For the
//! one it takes a quorum of old nodes that have not heard of the change, and the other has waited until there is none.
//!
//! A write that was complete by layout 1 alone was on the disks of a write quorum before these nodes heard of the change.
//! A node that is filled has asked one of them after that. The same holds of what a majority has promised for a cell.

use std::collections::BTreeMap;

use cluster::{Members, NodeId, Now, PersistCount, RequestId, encoding};

use super::{Layout, LayoutStatus, Layouts, Placement, Stage};
use crate::coordinator::operation::Tally;
use crate::error::Error;
use crate::keyspace::cell::{Change, Condition, Proposal};
use crate::level::Level;
use crate::message::Message;
use crate::mutants::Mutant;
use crate::node::{Out, Replica};
use crate::repair::rebuild::Source;
use crate::request::Reply;
use crate::storage::record::Record;
use crate::version::{Incarnation, Key, OpId, Value, Version};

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
    filling: Filling,
    tidying: Tidying,
    /// The next layout, once that is known.
    decided: Option<Layout>,
    /// The client that is answered when the change is complete.
    asked: Option<RequestId>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
struct Told {
    /// In which of its lives: the next one may be on another disk.
    incarnation: Incarnation,
    stage: Stage,
    is_filled: bool,
}

/// How much a node has of the keys that it gains.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) enum Filling {
    #[default]
    None,
    /// What it has asked the old nodes for.
    Some(BTreeMap<NodeId, Source>),
    /// All, once this record is durable.
    All(PersistCount),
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
    fn is_tidying(&self) -> bool {
        matches!(self.tidying, Tidying::After(_))
    }

    /// Which of the old nodes it asks for what.
    pub(crate) fn sources(&mut self) -> Option<&mut BTreeMap<NodeId, Source>> {
        match &mut self.filling {
            Filling::Some(sources) => Some(sources),
            Filling::None | Filling::All(_) => None,
        }
    }
}

// What an operator asks.
impl Replica {
    pub(crate) fn on_layout_request(
        &mut self,
        now: Now,
        request: RequestId,
        (nodes, weights): (Option<Vec<NodeId>>, &BTreeMap<NodeId, u32>),
        only_looks: bool,
        out: &mut Out,
    ) {
        let status = match nodes.map(|nodes| self.next_layout(nodes, weights)) {
            None => self.layout_status(),
            Some(Err(refused)) => LayoutStatus { refused: Some(refused), ..self.layout_status() },
            Some(Ok(next)) if only_looks => self.status_with(Some(&next)),
            Some(Ok(next)) if next.is_like(&self.layouts.current) => self.layout_status(),
            Some(Ok(next)) => {
                let (key, value) = (Key::of_layout(next.number), Some(Value::encoded(&next)));
                let condition = Some(Condition::Absent);
                let change = Change::Write { value, condition, time_to_live: None };
                return self.begin_change(now, request, key, change, None, out);
            }
        };
        self.tell_status(request, &status, out);
    }

    /// The one after the current, in which `nodes` hold the data; or why there is to be none.
    fn next_layout(
        &self,
        nodes: Vec<NodeId>,
        weights: &BTreeMap<NodeId, u32>,
    ) -> Result<Layout, String> {
        if let Some(next) = &self.layouts.next {
            let waits_for = self.unfilled(next);
            return Err(format!("the last change is under way, and waits for {waits_for:?}"));
        }
        let nodes = Members::new(nodes).map_err(|invalid| invalid.to_string())?;
        if let Some(stranger) = nodes.iter().find(|&node| !self.members.contains(node)) {
            return Err(format!("{stranger} is none of the nodes that {} was told of", self.id));
        }
        let next = self.layouts.current.next(&nodes, weights, &self.config)?;
        next.ring().map_err(|invalid| invalid.to_string())?;
        if next.is_like(&self.layouts.current) {
            return Ok(next);
        }
        if self.relayout.is_tidying() {
            let drops = "still drops what it had before the last change: try again in a moment";
            return Err(format!("{} {drops}", self.id));
        }
        if let Some(silent) = nodes.iter().find(|&node| !self.counts_on(node)) {
            let expected = "is not up, or still fetches what its disk has lost";
            return Err(format!(
                "{silent} {expected}: a change is complete when all have their data"
            ));
        }
        Ok(next)
    }

    pub(crate) fn layout_status(&self) -> LayoutStatus {
        let next = self.layouts.next.as_ref();
        let waits_for = next.map(|next| self.unfilled(next)).unwrap_or_default();
        LayoutStatus { is_changing: next.is_some(), waits_for, ..self.status_with(next) }
    }

    fn status_with(&self, next: Option<&Layout>) -> LayoutStatus {
        LayoutStatus::new(&self.layouts.current, next).expect("both have rings")
    }

    fn tell_status(&self, request: RequestId, status: &LayoutStatus, out: &mut Out) {
        let (value, version) = (Some(Value::encoded(status)), Version::ZERO);
        let guarantee = self.config.guarantee();
        out.respond(request, Ok(Reply::Value { value, version, guarantee }));
    }
}

// Deciding.
impl Replica {
    /// What became of a change of the cell that holds the next layout, or of a look at it.
    pub(crate) fn on_decided(
        &mut self,
        proposal: &mut Proposal,
        answer: Result<Reply, Error>,
        out: &mut Out,
    ) {
        let request = proposal.request.take();
        let (value, is_own) = match (&answer, &proposal.change) {
            (Ok(Reply::Written { .. }), Change::Write { value, .. }) => (value.clone(), true),
            (Ok(Reply::Value { value, .. }), _) => (value.clone(), false),
            _ => (None, false),
        };
        self.relayout.decided = value.and_then(|value| encoding::read(value.as_bytes()).ok());
        match (request, answer) {
            (None, _) => {}
            (Some(request), Ok(_)) if is_own => self.relayout.asked = Some(request),
            (Some(request), Ok(_)) => {
                let refused = Some("another change was begun at the same time".into());
                self.tell_status(request, &LayoutStatus { refused, ..self.layout_status() }, out);
            }
            (Some(request), Err(error)) => out.respond_now(request, Err(error)),
        }
    }

    /// Begins the change that was decided, unless this node has heard of it already.
    pub(crate) fn begin_decided(&mut self, now: Now, out: &mut Out) {
        let Some(next) = self.relayout.decided.take() else { return };
        let current = self.layouts.current.clone();
        let is_next = self.layouts.next.is_none() && next.number == current.number + 1;
        if is_next && !self.relayout.is_tidying() {
            self.go_by(now, Layouts { current, next: Some(next) }, out);
        }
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
        let over = self.layouts.current.number + 1..=layouts.current.number;
        (self.layouts, self.placement) = (layouts, placement);
        let persisted = self.record_layouts(out);
        self.relayout.recorded = persisted;
        over.for_each(|number| self.storage.remove(&Key::of_layout(number), persisted));
        self.forget_lost(out);
        self.anti_entropy.stop();
        self.tombstones.stop();
        self.relayout.filling = Filling::None;
        self.relayout.tidying = Tidying::begun(&self.layouts);
        // Before the requests that go by it.
        self.tell_all_layouts(out);
        self.begin_anew(now, None, out);
        self.batch_anew();
        if self.layouts.next.is_none()
            && let Some(request) = self.relayout.asked.take()
        {
            self.tell_status(request, &self.layout_status(), out);
        }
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
    fn unfilled(&self, next: &Layout) -> Vec<NodeId> {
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

    /// Once all nodes of the next layout are filled, goes by that one alone.
    fn settle(&mut self, now: Now, out: &mut Out) {
        let Some(next) = &self.layouts.next else { return };
        if self.unfilled(next).is_empty() || self.config.planted.is(Mutant::SettlesUnfilled) {
            let current = next.clone();
            self.go_by(now, Layouts { current, next: None }, out);
        }
    }
}

// A node that gains keys.
impl Replica {
    fn is_filled(&self) -> bool {
        matches!(self.relayout.filling, Filling::All(last) if last <= self.durable)
    }

    /// Asks the old nodes for what is next.
    pub(crate) fn fill(&mut self, out: &mut Out) {
        let Some(next) = self.layouts.next.as_ref().filter(|next| next.contains(self.id)) else {
            return;
        };
        if !self.is_whole() {
            return;
        }
        let layout = Some(next.number);
        if matches!(self.relayout.filling, Filling::None) {
            let old = self.layouts.current.nodes().into_iter();
            let old = old.filter(|&node| node != self.id && self.members.contains(node));
            self.relayout.filling = Filling::Some(old.map(|it| (it, Source::new())).collect());
            self.end_filling(out);
        }
        let (incarnation, op_count) = (self.incarnation, &mut self.op_count);
        for (&node, source) in self.relayout.sources().into_iter().flatten() {
            let new_op = || {
                *op_count += 1;
                OpId { incarnation, count: *op_count }
            };
            if let Some((op, after)) = source.next_page(new_op) {
                out.send(node, Message::Fetch { op, after, layout });
            }
        }
    }

    /// The node has all that it gains, once the old nodes that it has not heard out are no quorum of any key.
    pub(crate) fn end_filling(&mut self, out: &mut Out) {
        let Filling::Some(sources) = &self.relayout.filling else { return };
        let is_unheard = |node: &NodeId| sources.get(node).is_some_and(|source| !source.is_done());
        let spread = &self.quorums.spread;
        let levels = [self.config.read_level(), self.config.write_level(), Level::Quorum];
        let is_quorum = |replicas: &[NodeId]| {
            let mut unheard = Tally::default();
            let slots = replicas.iter().enumerate().filter(|(_, node)| is_unheard(node));
            slots.for_each(|(slot, _)| unheard.add(slot));
            let mut needed = levels.iter().flat_map(|&level| spread.everywhere(level));
            needed.any(|needed| spread.is_met(unheard, needed))
        };
        if !self.placement.current().lists().any(is_quorum) {
            self.relayout.filling = Filling::All(out.persisted());
        }
    }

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
