//! Detects peers that place keys differently.
//!
//! Nodes found a store only if they agree on its first layout. Two groups that cannot reach each other can still found one
//! each, and an earlier release did not compare layouts at all. Quorums of different layouts need not intersect, so a node
//! ignores a peer that has a different layout under the same number.
//!
//! Nodes do not exchange their first layout while all is well. A node starts the comparison when it is asked for a key that
//! it does not own.

use std::collections::BTreeMap;

use cluster::NodeId;

use super::{Layout, Layouts};
use crate::node::{Out, Replica};

/// The peers with a conflicting layout.
#[derive(Clone, Debug, Default, Hash)]
pub(super) struct Conflicts {
    layouts: BTreeMap<NodeId, Layout>,
    /// Whether a request for a foreign key has arrived since the last probe.
    is_suspected: bool,
}

impl Replica {
    /// Returns whether `node` has a conflicting layout.
    #[inline]
    pub(crate) fn conflicts_with(&self, node: NodeId) -> bool {
        self.relayout.conflicts.layouts.contains_key(&node)
    }

    /// Schedules a comparison of layouts, because a peer sent a request for a key that this node does not own.
    pub(crate) fn suspect_conflict(&mut self) {
        self.relayout.conflicts.is_suspected = true;
    }

    /// Records whether the layout of `node` conflicts with this node's, and returns `true` if it does.
    pub(super) fn note_conflict(&mut self, node: NodeId, theirs: &Layouts) -> bool {
        let (own, theirs) = (&self.layouts.current, &theirs.current);
        let is_conflict = theirs.number == own.number && !theirs.places_like(own);
        match is_conflict {
            true => self.relayout.conflicts.layouts.insert(node, theirs.clone()),
            false => self.relayout.conflicts.layouts.remove(&node),
        };
        is_conflict
    }

    /// Stops ignoring `node`, because it has started again with an empty disk.
    pub(crate) fn forget_conflict(&mut self, node: NodeId) {
        self.relayout.conflicts.layouts.remove(&node);
    }

    /// Asks for the layouts of the peers that conflict or may conflict. Called with each probe.
    pub(super) fn compare_layouts(&mut self, out: &mut Out) {
        let is_suspected = std::mem::take(&mut self.relayout.conflicts.is_suspected);
        for node in self.members.others(self.id) {
            if is_suspected || self.conflicts_with(node) {
                self.tell_layouts(node, true, out);
            }
        }
    }

    /// Describes the first conflict for an operator.
    pub(crate) fn layout_conflict(&self) -> Option<String> {
        let (&node, theirs) = self.relayout.conflicts.layouts.first_key_value()?;
        Some(format!(
            "{}: empty the directory of the node that is wrong",
            self.describe_conflict(node, theirs)
        ))
    }

    /// Names the layout of this node and that of `node`.
    pub(crate) fn describe_conflict(&self, node: NodeId, theirs: &Layout) -> String {
        let describe = |layout: &Layout| {
            let datacentres = layout.datacentres.iter();
            let each = datacentres.map(|it| format!("{} in {}", it.describe_zones(), it.name()));
            each.collect::<Vec<_>>().join(" and ")
        };
        let (own, id) = (&self.layouts.current, self.id);
        format!(
            "the setting `nodes` differs: {id} has {}; {node} has {}",
            describe(own),
            describe(theirs)
        )
    }
}
