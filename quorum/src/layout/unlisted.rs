//! Handles replicas that are in the layout but missing from the member list.
//!
//! An operator may remove a lost machine from the member list before removing it from the layout. Such an *unlisted*
//! replica cannot be queried, so its copies count as lost. A layout change or a rebuild must not proceed if the lost
//! copies could be all the copies of an acknowledged write.

use cluster::NodeId;

use crate::env::Common;
use crate::layout::list;
use crate::level::{Level, Tally};

impl Common {
    /// Returns `true` if the `replicas` that satisfy `is_counted` form a quorum at `level` for some coordinator.
    pub(crate) fn is_quorum(
        &self,
        replicas: &[NodeId],
        level: Level,
        is_counted: impl Fn(NodeId) -> bool,
    ) -> bool {
        let tally = Tally::matching(replicas, is_counted);
        let spread = &self.quorums.spread;
        spread.everywhere(level).any(|needed| spread.is_met(tally, needed))
    }

    /// Checks that no acknowledged write can have all its copies on unlisted replicas and on the `emptied` node.
    ///
    /// # Errors
    /// Returns a message that lists the unlisted replicas and the remedy.
    pub(crate) fn check_unlisted(&self, emptied: Option<NodeId>) -> Result<(), String> {
        let mut unlisted = self.layouts.current.nodes();
        unlisted.retain(|&node| !self.members.contains(node));
        if unlisted.is_empty() {
            return Ok(());
        }
        let is_lost = |node| unlisted.contains(&node) || Some(node) == emptied;
        let is_at_risk = |replicas: &[NodeId]| {
            let levels = [self.config.write_level(), Level::Quorum];
            replicas.iter().any(|node| unlisted.contains(node))
                && emptied.is_none_or(|node| replicas.contains(&node))
                && levels.into_iter().any(|level| self.is_quorum(replicas, level, is_lost))
        };
        if !self.placement.current().lists().any(is_at_risk) {
            return Ok(());
        }
        Err(format!(
            "the node list of {} lacks {}, which may hold the only copies of acknowledged writes: \
             add them to the list, and start any lost machine with an empty directory",
            self.id,
            list(&unlisted),
        ))
    }
}
