//! Fetches the keys that a node gains in a [layout change](super::change).

use std::collections::BTreeMap;

use cluster::{NodeId, PersistCount};

use super::Relayout;
use crate::level::Level;
use crate::message::Message;
use crate::mutants::Bug;
use crate::node::{Out, Replica};
use crate::repair::rebuild::Source;
use crate::version::OpId;

/// How much a node has fetched of the keys that it gains.
#[derive(Clone, Debug, Default, Hash)]
pub(super) enum Filling {
    #[default]
    None,
    /// The fetch is in progress from these nodes of the current layout.
    Some(BTreeMap<NodeId, Source>),
    /// The fetch is complete once this record is durable.
    All(PersistCount),
}

impl Relayout {
    /// Returns the nodes that are being fetched from, if a fetch is in progress.
    pub(crate) fn sources(&mut self) -> Option<&mut BTreeMap<NodeId, Source>> {
        match &mut self.filling {
            Filling::Some(sources) => Some(sources),
            Filling::None | Filling::All(_) => None,
        }
    }
}

impl Replica {
    pub(super) fn is_filled(&self) -> bool {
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

    /// Ends the fetch once the replicas that have not sent all their keys cannot form a quorum of any key.
    pub(crate) fn end_filling(&mut self, out: &mut Out) {
        let Filling::Some(sources) = &self.relayout.filling else { return };
        let is_pending = |node| sources.get(&node).is_some_and(|source| !source.is_done());
        // An unlisted replica is never asked, but it may hold one of the copies of an acknowledged write.
        let is_unheard = |node| {
            if self.config.planted.has(Bug::CountsUnlistedReplicas) {
                return is_pending(node);
            }
            is_pending(node) || !self.members.contains(node)
        };
        let may_miss_writes = |replicas: &[NodeId]| {
            self.is_quorum(replicas, self.config.write_level(), is_unheard)
                || self.is_quorum(replicas, Level::Quorum, is_unheard)
        };
        // These replicas may not know of the change, and may still serve reads by the current layout alone.
        let may_serve_reads =
            |replicas: &[NodeId]| self.is_quorum(replicas, self.config.read_level(), is_pending);
        let mut lists = self.placement.current().lists();
        if !lists.any(|replicas| may_miss_writes(replicas) || may_serve_reads(replicas)) {
            self.relayout.filling = Filling::All(out.persisted());
        }
    }
}
