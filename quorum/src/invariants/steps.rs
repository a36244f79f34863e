//! The rules on which the guarantees rest.
//!
//! A miscounted quorum loses a write only if the right replicas then fail. These rules fail at the step that miscounts.

mod collections;
mod fetches;
mod replies;

use self::collections::Collections;
use self::fetches::Fetches;
use self::replies::Replies;
use super::Violation;
use crate::node::Replica;

/// Checks each step of a node against the state of the other nodes.
///
/// Unlike [`Monitor`](super::Monitor), this type must observe every step, and all nodes must have the same member list.
#[derive(Debug, Default)]
pub struct StepMonitor {
    replies: Replies,
    fetches: Fetches,
    collections: Collections,
}

impl StepMonitor {
    /// Checks the step that `node` has taken. `running` are the nodes that are running or paused, including that node.
    ///
    /// # Errors
    /// Returns the first violation found.
    pub fn observe(&mut self, node: &Replica, running: &[&Replica]) -> Result<(), Violation> {
        self.replies.observe(node, running)?;
        self.fetches.observe(node, running)?;
        self.collections.observe(node)
    }
}
