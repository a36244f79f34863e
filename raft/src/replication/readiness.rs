//! Tracks whether a node has caught up with a leader since it started, which decides its readiness.
//!
//! A node that lags may not know the latest configuration, and thus that its own disk does not count. An operator who
//! took it for ready and stopped the next node could lose the majority.

use crate::StateMachine;
use crate::message::Append;
use crate::node::Raft;
use crate::replication::readiness_target::ReadinessTarget;

impl<S: StateMachine> Raft<S> {
    /// Takes the target from a leader's first append.
    pub(crate) fn note_readiness_target(&mut self, append: &Append<S::Command>) {
        // A later leader may lack the entries up to the target of an earlier one.
        let is_outdated = |it: ReadinessTarget| it.term != append.term && self.commit < it.index;
        if self.readiness_target.is_none_or(is_outdated) {
            // A new leader's commit index may lag, but it will commit its entire log.
            let index = append.commit.max(append.prev.index);
            self.readiness_target = Some(ReadinessTarget { term: append.term, index });
        }
    }

    pub(crate) fn is_catching_up(&self) -> bool {
        self.leader.is_some()
            && self.readiness_target.is_none_or(|target| self.commit < target.index)
    }
}
