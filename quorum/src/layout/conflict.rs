//! Detects peers that place keys differently.
//!
//! Nodes bootstrap a store only if they agree on its first layout. Two groups that cannot reach each other can still
//! bootstrap separate stores, and an earlier release did not compare layouts at all. Quorums of different layouts need
//! not intersect, so a node ignores a peer that has a different layout under the same number.
//!
//! The nodes of the first layout do not exchange it in normal operation. A node starts the comparison when it receives a
//! request for a key that it does not own. It also asks each spare once per boot, because a node that owns every key
//! receives no such request.

use cluster::NodeId;

use crate::env::{Common, Env};
use crate::layout::change::LayoutManager;
use crate::layout::{Layout, Layouts};

impl LayoutManager {
    /// Returns whether `node` has a conflicting layout.
    #[inline]
    pub(crate) fn conflicts_with(&self, node: NodeId) -> bool {
        self.conflicts.contains_key(&node)
    }

    /// Records whether the layout of `node` conflicts with this node's, and returns `true` if it does.
    pub(super) fn note_conflict(&mut self, env: &Common, node: NodeId, theirs: &Layouts) -> bool {
        let (own, theirs) = (&env.layouts.current, &theirs.current);
        let is_conflict = theirs.number == own.number && !theirs.places_like(own);
        match is_conflict {
            true => self.conflicts.insert(node, theirs.clone()),
            false => self.conflicts.remove(&node),
        };
        is_conflict
    }

    /// Stops ignoring `node`, because it has started again with an empty disk.
    pub(crate) fn forget_conflict(&mut self, node: NodeId) {
        self.conflicts.remove(&node);
    }

    /// Requests the layouts of the peers that conflict or may conflict. Called once per probe interval.
    pub(super) fn compare_layouts(&mut self, env: &mut Env) {
        let is_suspected = std::mem::take(&mut env.suspects_conflict);
        // In later layouts, `poll_peers` asks all peers.
        let is_first = env.is_recorded && env.layouts.newest() == 1;
        let is_new_spare = |node| {
            !env.layouts.current.contains(node) && !self.has_told(node) && env.peers.is_live(node)
        };
        let is_asked = |&node: &NodeId| {
            is_suspected || self.conflicts_with(node) || is_first && is_new_spare(node)
        };
        for node in env.members.others(env.id).filter(is_asked).collect::<Vec<_>>() {
            self.send_layouts(env, node, true);
        }
    }

    /// Describes the first conflict for an operator.
    pub(crate) fn layout_conflict(&self, env: &Common) -> Option<String> {
        let (&node, theirs) = self.conflicts.first_key_value()?;
        Some(format!(
            "{}: empty the data directory of the misconfigured node; if it has served writes, back it up first",
            env.describe_conflict(node, theirs)
        ))
    }
}

impl Common {
    /// Describes the problem if this node's configuration and the newest layout have it in different datacentres.
    pub(crate) fn describe_misplacement(&self) -> Option<String> {
        let (id, newest) = (self.id, self.layouts.next.as_ref().unwrap_or(&self.layouts.current));
        let [own, stored] = [self.config.datacentres(), &newest.datacentres]
            .map(|all| all.iter().find(|it| it.zone_of(id).is_some()));
        let (own, stored) = (own?.name(), stored?.name());
        (own != stored).then(|| {
            format!(
                "{id} counts local quorums in {own}, but holds data in {stored}: correct the options, or apply them \
                 with `layout`"
            )
        })
    }

    /// Describes the layouts of this node and of `node` for an error message.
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
